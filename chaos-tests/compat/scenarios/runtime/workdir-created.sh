# A missing working directory is created for root with mode 755, and is a change of the container.
# Source: moby TestCreateWithWorkdir, TestWorkingDirNormalization and TestRunWorkdirExistsAndIsFile.
docker run --name box -u 1000 -w /a/b/../c/ busybox sh -c 'pwd; stat -c "%n %u:%g %a" /a /a/*'
docker diff box | sort
quiet docker create --name new -w /only/created busybox true
docker cp new:/only - | tar t
mentions 'not a directory' docker run --rm -w /etc/passwd busybox true
mentions 'absolute' docker run --rm -w relative busybox true

# `cp` treats files, directories, trailing slashes and symlinks as cp(1) does, in both directions.
# Source: the TestCpToCase and TestCpFromCase tests in moby's integration-cli.
mkdir -p dir/sub out
echo text >dir/file
chmod 640 dir/file
chown 33:33 dir/file
ln -s file dir/link
quiet docker create --name box --network none busybox sh -c 'cd /tmp; find . -mindepth 1 | sort | xargs stat -c "%n %F %u"'
try() { echo "$*: $(status docker cp "$@")"; }
try dir box:/tmp/new
try dir box:/tmp/new
try dir/. box:tmp/new/sub
try dir/file box:/tmp/missing/
try dir box:/tmp/new/file
try -L dir/link box:/tmp/followed
docker start -a box
try box:/tmp/new/sub out
try box:/tmp/new/link out/link
try -L box:/tmp/new/link out/followed
try box:/tmp/missing out
try box:/tmp/new/file/ out
try box:/../../tmp/new/file out/missing/file
find out -mindepth 1 | sort | xargs stat -c '%n %F %a'
docker cp box:/tmp/new/dir - | tar t | sort

# A container that failed to start records Docker's exit code for the failure.
# Source: moby daemon/errors.go (setExitCodeFromError).
touch file
try() {
  docker run --name box "$@" >&2
  echo "exit $?, $(docker inspect -f '{{.State.Status}} {{.State.ExitCode}} {{ne .State.Error ""}}' box)"
  quiet docker rm box
}
try busybox missing
try busybox /etc/passwd
try -v "$PWD/file:/etc" busybox true
try -v "$PWD:/etc/passwd" busybox true
try -u missing busybox true

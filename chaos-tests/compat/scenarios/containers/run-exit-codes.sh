# `run` exits with the container's code, 127 if the command is missing, 126 if it cannot run, and otherwise 125.
# Source: the TestRunExitCode and TestRunNonExisting tests in moby's integration-cli.
run() { status docker run --rm --network none "$@"; }
run busybox sh -c 'exit 42'
run busybox no-such-command
run busybox /etc
run busybox /etc/passwd
run --init busybox sh -c 'kill -TERM $$'
run -u no-such-user busybox true
run --no-such-flag busybox true
run --restart always busybox true
docker ps -aq | wc -l

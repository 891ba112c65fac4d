# A container that fails to start stays `created`, records an error and an exit code, and is not restarted.
# Source: TestStartRecordError and TestStartReturnCorrectExitCode in moby's integration-cli.
state() { docker inspect -f '{{.State.Status}} {{.State.ExitCode}} error={{ne .State.Error ""}} restarts={{.RestartCount}} {{.State.StartedAt}} {{.State.FinishedAt}}' "$1"; }
quiet docker create --name missing --network none --restart always busybox no-such-command
status docker start missing
state missing
status docker start -a missing
docker wait missing
quiet docker create --name user --network none -u no-such-user busybox true
status docker start user
state user
docker ps -a --format '{{.Names}} {{.State}} {{.Status}}'
docker ps -aq --filter exited=127 | wc -l

# An attached `up` shows the output of a container that stores no logs, also when it starts that container again.
# Source: docker/compose, attachContainer in pkg/compose/attach.go.
. "$COMPAT_DIR/compose.sh"
services <<X
  job:
    image: busybox
    command: sh -c 'echo hello; echo oops >&2;
      $(until_shown hello /app/says.log); $(until_shown oops /app/says.log); exit 3'
    volumes: [".:/app"]
    logging: {driver: none}
X
for _ in 1 2; do says 'job-1 +\| [a-z]+|exited with code [0-9]+|incomplete' up --exit-code-from job; done

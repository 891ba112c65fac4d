# The exit codes of an exec that cannot start.
# Source: moby TestExecStartFails and TestExecExitStatus.
quiet docker run -d --name box busybox sleep 300
mentions 'executable file not found' docker exec box missing
mentions 'no such file' docker exec box /missing
mentions 'permission denied' docker exec box /etc/passwd
mentions '/tmp' docker exec box /tmp
mentions 'no such file' docker exec -w /missing box true
mentions 'not a directory' docker exec -w /etc/passwd box true
mentions 'absolute' docker exec -w tmp box true
mentions 'unable to find user' docker exec -u missing box true
status docker exec box sh -c 'kill -TERM $$'

# --init runs the command under /sbin/docker-init, which forwards signals and returns the command's exit code.
# Source: moby daemon/oci_linux.go (withCommonOptions); the docker run reference, "Specify an init process".
docker run --rm --init -u 1000 busybox sh -c 'tr "\0" " " </proc/1/cmdline | cut -d" " -f1-3; cat /proc/1/comm; env | sort | cut -d= -f1 | xargs'
status docker run --rm --init busybox sh -c 'kill -USR1 1; sleep 300'
status docker run --rm --init busybox missing
status docker run --rm --init busybox /etc/passwd

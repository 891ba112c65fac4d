# The attributes for file systems, devices and kernel parameters reach the container.
# Source: https://docs.docker.com/reference/compose-file/services/.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, read_only: true, shm_size: 2m, devices: ["/dev/null:/dev/sink:rw", "/dev/zero:rw"],
  sysctls: [net.core.somaxconn=99, kernel.msgmax=4321, kernel.domainname=example.test],
  volumes: [{type: tmpfs, target: /scratch, tmpfs: {size: 1m, mode: 0700}}]'
up
inside 'touch /file 2>/dev/null || echo read-only; stat -c "%n %a" /scratch; stat -c "%n %t:%T" /dev/sink /rw
  df -k /dev/shm /scratch | awk "NR > 1 {print \$6, \$2}"
  cat /proc/sys/net/core/somaxconn /proc/sys/kernel/msgmax /proc/sys/kernel/domainname'

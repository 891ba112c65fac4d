# `cp` reads the /etc files and volumes of a stopped container, and does not write to read-only mounts.
# Source: TestCpSpecialFiles, TestCpVolumePath and TestCpToErrReadOnlyRootfs in moby's integration-cli.
docker run --name box --hostname own --dns 10.0.0.1 --network none --read-only -v data:/data -v fixed:/fixed:ro busybox \
  sh -c 'echo volume >/data/file'
read_file() { docker cp "box:$1" - | tar xO; }
read_file /etc/hostname
read_file /etc/hosts | grep -c '^127.0.0.1.localhost'
read_file /etc/resolv.conf | grep ^nameserver
read_file /data/file
touch file
for target in /data /fixed /tmp; do echo "$target: $(status docker cp file box:$target)"; done

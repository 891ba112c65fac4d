# Docker does nothing special for systemd, under `run` or Compose. A script stands in for it here.
# Source: https://systemd.io/CONTAINER_INTERFACE/.
cat >systemd <<'EOF'
#!/bin/sh
trap 'echo SIGTERM; exit' 15
trap 'echo SIGRTMIN+3; exit' 37
cd /sys/fs/cgroup; [ ! -d systemd ] || cd systemd
mkdir unit 2>/dev/null && cgroups=writable
echo "container=$container cgroups=$cgroups tmpfs=$(grep -cE ' /(run|run/lock|tmp|var/log/journal) tmpfs' /proc/mounts)"
sleep 300 & wait
EOF
chmod +x systemd
build_image app <<'EOF'
FROM busybox
COPY systemd /lib/systemd/
RUN mkdir -p /sbin && ln -s /lib/systemd/systemd /sbin/init
CMD ["/sbin/init"]
EOF
cat >compose.yml <<'EOF'
services:
  detected: {image: app, network_mode: none}
  never: {image: app, network_mode: none, x-orca-systemd: false}
EOF
quiet docker run -d --name box --network none app
quiet docker compose up -d
for name in box app-detected-1 app-never-1; do
  retry sh -c "docker logs $name | grep container"
  quiet docker stop $name
  docker logs $name | xargs
done

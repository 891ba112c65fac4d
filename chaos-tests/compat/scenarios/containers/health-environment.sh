# A health check runs with /bin/sh, whatever the image's SHELL is, and with the container's user, directory and variables.
# Source: TestHealthCheckWorkdir in moby's integration/container.
build_image app <<'EOF'
FROM busybox
SHELL ["/bin/false"]
HEALTHCHECK --interval=200ms CMD echo image
EOF
quiet docker run -d --name own --network none -u 33 -w /tmp -e A=1 --health-cmd 'echo $(id -u) $(pwd) $A' app sleep 300
quiet docker run -d --name inherited --network none app sleep 300
for name in own inherited; do
  retry has_state $name '{{.State.Health.Status}}' healthy
  docker inspect -f '{{json (index .State.Health.Log 0).Output}}' $name
done

# A health check in shell form runs with /bin/sh, whatever the image's SHELL is.
# Source: moby daemon/health.go (getShell) and daemon/commit.go (merge).
build_image shell <<'END'
FROM busybox
SHELL ["/bin/env", "VIA=shell", "/bin/sh", "-c"]
HEALTHCHECK --interval=100ms CMD echo "image $VIA"
END
quiet docker run -d --name image shell sleep 300
quiet docker run -d --name own --health-cmd 'echo "own $VIA"' shell sleep 300
for name in image own; do
  retry has_state $name '{{.State.Health.Status}}' healthy
  docker inspect -f '{{(index .State.Health.Log 0).Output}}' $name
done

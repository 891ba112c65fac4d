# Testcontainers for Python and Node start PostgreSQL and clean up, also after a test that exits abruptly.
program_image reaper "$CLIENTS_DIR/images/reaper" "$(command -v docker)"
cp "$COMPAT_CACHE/images/postgres.tar" .
tar -rf postgres.tar -C "$CLIENTS_DIR/images" postgres
docker import -c 'ENV PATH=/usr/lib/postgresql/15/bin:/bin' -c 'USER postgres' -c 'VOLUME /var/lib/postgresql/data' \
  -c 'ENTRYPOINT ["/postgres"]' postgres.tar postgres:15

# The cleanup must leave these alone.
docker create --name bystander busybox
docker network create bystander
docker volume create bystander
objects() { { docker ps -aq && docker network ls -q && docker volume ls -q && docker images -q; } | sort; }
before=$(objects)

# Both libraries must find the socket at its usual path. Inside a container, they would guess another host address.
unset DOCKER_HOST
export RYUK_CONTAINER_IMAGE=reaper:latest TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1 TESTCONTAINERS_CONNECTION_MODE=docker_host
export NODE_PATH=$TOOLS/node_modules TMPDIR=$PWD
for ending in stop abandon; do
  prints 42 timeout 300 "$TOOLS/venv/bin/python" "$CLIENTS_DIR/tests/postgres.py" $ending
  retry prints "$before" objects
  prints 42 timeout 300 "$TOOLS/conda/bin/node" "$CLIENTS_DIR/tests/postgres.js" $ending
  retry prints "$before" objects
done

# `events` reports the events of a service's containers, and rejects an unknown service.
# Source: docker/compose, TestEventsUnknownService in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: *idle
  other: *idle
X
since=$(date +%s.%N)
compose up -d; compose pause web
docker compose events --since "$since" --until "$(date +%s.%N)" --json web | grep -oE '"(action|service)":"[a-z]*"' | xargs -n2
docker compose events --since "$since" --until "$(date +%s.%N)" web | tail -n 2 | sed -E 's/[0-9a-f]{64}.*/ID/; s/[0-9]/0/g'
says 'no such service: nobody' events --until 1 nobody

# `up` replaces a changed service before its dependencies have run, so the old container does not outlive their failure.
# Source: docker/compose, which creates all containers before it starts any.
. "$COMPAT_DIR/compose.sh"
for code in 0 4; do
  services <<X
  db: {<<: *idle, command: sh -c "exit $code"}
  web: {<<: *idle, environment: [V=$code], depends_on: {db: {condition: service_completed_successfully}}}
X
  says "service \"db\" didn't.*" up -d; states
done

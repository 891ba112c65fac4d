# Build settings, including a missing build secret, do not stop a service whose image exists.
# Source: docker/compose, pkg/compose/build.go (ensureImagesExists).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
try 'network_mode: none, build: {secrets: [{source: token, mode: 0400}], sbom: true, provenance: mode=max, privileged: true, isolation: process}' \
  'secrets: {token: {file: absent}}'

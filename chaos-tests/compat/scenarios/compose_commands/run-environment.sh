# `run -e NAME` without a value keeps the value of the service or image, and env files use the `.env` syntax.
# Source: docker/compose, TestEnvPriority in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
printf 'FROM busybox\nENV IMAGE=image\n' | build_image with-env
services <<'X'
  web: {image: with-env, environment: {SERVICE: service, BOTH: service}}
X
printf 'FILE="from file" # comment\nBOTH=file\nDERIVED=${BOTH}!\n' >run.env
echo DOT=dot >.env
docker compose run --rm -e IMAGE -e SERVICE -e DOT -e BOTH=flag --env-from-file run.env web env | grep -v -e ^PATH -e ^HO | sort

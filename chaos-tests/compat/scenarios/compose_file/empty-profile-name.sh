# A service whose profile is an empty variable is enabled unless another profile is selected.
# Source: compose-spec/compose-go, cli/options.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
echo 'services: {app: {image: busybox, profiles: ["${PROFILE:-}"]}}' >compose.yaml
echo "default: $(docker compose config --services)"
echo "other profile: $(docker compose --profile other config --services)"

# Rootless Podman with delegated cgroups behaves the same with `orca runtime` as with runc.
. "$COMPAT_DIR/scenarios/rootless/functions.bash"
start_logind
quiet loginctl enable-linger tester
quiet systemctl start user@$USER_ID
"$COMPAT_DIR/compare-podman" rootless systemd && echo same

# Podman with systemd's cgroups behaves the same with `orca runtime` as with runc.
"$COMPAT_DIR/compare-podman" root systemd && echo same

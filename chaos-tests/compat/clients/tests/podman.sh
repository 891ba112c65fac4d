# Podman behaves the same with `orca runtime` as with runc.
"$COMPAT_DIR/compare-podman" root cgroupfs
"$COMPAT_DIR/compare-podman" rootless cgroupfs

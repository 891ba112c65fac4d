# Cache mounts of RUN.
# Source: BuildKit's testCacheMountUser, testCacheMountDefaultID and testCacheMountParallel.
. "$COMPAT_DIR/dockerfile.sh"

built_log <<'EOF'
FROM busybox
RUN --mount=type=cache,target=/first/ --mount=type=cache,target=/first/inner,id=named,sharing=LOCKED \
    --mount=type=cache,target=/blank,id=$none touch /first/a /first/inner/b /blank/c
WORKDIR /work
RUN --mount=type=cache,target=/first --mount=type=cache,id=named --mount=type=cache,target=/other,id=$none \
    --mount=type=cache,target=/other ls /first/a /work /other >>/log
RUN --mount=type=cache,target=/first,uid=5,gid=6,mode=0750 stat -c '%u:%g %a' /first >>/log && ls /first >>/log
EOF
each_line built_log busybox <<'EOF'
RUN --mount=type=cache,source=/missing,target=/c ls -d /c >/log
EOF

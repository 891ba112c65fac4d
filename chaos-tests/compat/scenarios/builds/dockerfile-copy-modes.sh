# The modes that COPY gives to files.
# Source: BuildKit's testCopyChmod; moby's TestBuildAddWholeDirToRoot.
. "$COMPAT_DIR/dockerfile.sh"

add_files file dir/sub/file
chmod 700 context/dir context/dir/sub
built_files <<'EOF'
FROM scratch
COPY dir /plain
COPY --chmod=0 file /none
COPY --chmod=4755 file /setuid
COPY --chmod= file /empty
COPY --chmod=755 dir /all
COPY --chmod=600 file /parent/file
EOF

# A stage that the target does not need is not evaluated.
# Source: BuildKit's testEagerNamedContextLookup, and parseMount, which runs when a step is reached.
. "$COMPAT_DIR/dockerfile.sh"

built_files <<'EOF'
FROM no.such.registry/image AS unused
ENV note=it's
RUN --mount=type=unknown false
ONBUILD UNKNOWN instruction
COPY missing /
FROM scratch
WORKDIR /built
EOF

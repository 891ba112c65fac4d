# COPY --link creates its directories with the requested owner.
# Source: BuildKit's testCopyLinkDotDestDir and testCopyLinkEmptyDestDir.
. "$COMPAT_DIR/dockerfile.sh"

add_files a b dir/file
mkdir context/empty
built_files <<'EOF'
FROM scratch
WORKDIR /app
COPY --link a .
COPY --link=TRUE b $none
COPY --link --chown=5:6 dir /owned/dir
COPY --link empty /empty
WORKDIR /existing
COPY --link a /existing
WORKDIR /several
COPY --link a b /several
EOF

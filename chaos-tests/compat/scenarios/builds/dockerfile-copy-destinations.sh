# Where COPY puts files and directories.
# Source: BuildKit's testCopyRelative, testEmptyDestDir, testPreserveDestDirSlash and testCopyOverrideFiles.
. "$COMPAT_DIR/dockerfile.sh"

add_files a b dir/c dir/sub/d other/sub/e
chmod 700 context/other/sub
built_files <<'EOF'
FROM scratch
WORKDIR /app
COPY a b /app
COPY a b /last-wins
COPY dir a /directory-first
COPY dir other /merged
COPY a ../up/
COPY ../../b /outside
COPY "a" '/quoted'
COPY dir/c $none
COPY ["dir/sub/d", ""]
COPY a/ /slash
COPY dir/sub/. /dot
COPY b /quoted
EOF

# Docker refuses a layer that has a path twice.
printf 'FROM scratch\nCOPY a a* dir other /\n' | try_build -t result
docker save result | tar x
for blob in blobs/sha256/*; do tar tf "$blob" 2>/dev/null | sort; done

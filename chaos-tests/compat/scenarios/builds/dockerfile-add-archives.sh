# ADD extracts local archives.
# Source: BuildKit's dockerfile_add_test.go; moby's TestBuildAddTar*, TestBuildAddNonTar and TestBuildAddBrokenTar.
. "$COMPAT_DIR/dockerfile.sh"

add_files tree/sub/file text.tar
pack() { tar -C context --owner=3 --group=4 -caf "context/$1" "${@:2}"; }
pack plain.tar tree
pack a.tar.gz tree/sub/file
pack b.tar.xz text.tar
pack absolute.tar -P --transform 's|^|/top/|' text.tar
chmod 750 context/tree
pack dot.tar -C tree .
seq 2000 | gzip >context/large.gz
built_files <<'EOF'
FROM scratch
ADD plain.tar /plain
ADD ?.tar.* /several
ADD absolute.tar /absolute
ADD dot.tar /dot
ADD text.tar large.gz /not-archives/
ADD --chmod=700 b.tar.xz /mode/
ADD --keep-git-dir text.tar /ignored-flag
COPY plain.tar /copied
EOF
pack replace.tar --transform 's|.*|tree|' text.tar
pack devices.tar -C / dev/null
each_line built_files scratch <<'EOF'
ADD plain.tar /\nADD replace.tar /
ADD devices.tar /
EOF

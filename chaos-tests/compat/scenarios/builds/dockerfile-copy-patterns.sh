# Wildcards in the sources of COPY.
# Source: BuildKit's testCopyWildcards and testEmptyWildcard; moby's TestBuildCopyWildcard and
# TestBuildCopyWildcardInName.
. "$COMPAT_DIR/dockerfile.sh"

add_files a.txt b.txt .hidden.txt 'pages/[id].js' tree/one/x tree/two/y
built_files <<'EOF'
FROM scratch
COPY *.txt /star/
COPY ?.txt /one-file
COPY [^a].tx[s-u] /class/
COPY a.txt none* /optional/
COPY none* /nothing/
COPY tree/* /flat/
COPY tree/*/x /renamed
COPY **/one /double/
COPY pages/[[]id].js /escaped/
EOF
each_line built_files scratch <<'EOF'
COPY a.txt [ /
EOF

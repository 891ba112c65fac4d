# Heredocs as sources of COPY.
# Source: BuildKit's testCopyHeredoc, testCopyHeredocSpecialSymbols, testHeredocIndent and testHeredocVarSubstitution.
. "$COMPAT_DIR/dockerfile.sh"

add_files file
built_files <<'EOF'
FROM scratch
ARG v=value
COPY <<expanded <<'literal' <<-"tabs" file /dir/
"$v" '${v}' \$v \\ \n \" ${none:-"quoted"} ${1:-first} \
# no comment

expanded
$v \$v \\
literal
		indented
	tabs
COPY --chmod=755 --chown=1:2 <<END /empty
END
COPY <<\END /backslash
$v
END
EOF

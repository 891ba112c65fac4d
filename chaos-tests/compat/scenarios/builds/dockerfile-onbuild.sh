# ONBUILD triggers run once, before the instructions of the next build.
# Source: BuildKit's dockerfile_onbuild_test.go and testOnBuildHeredoc; moby's TestBuildOnBuildLowercase.
. "$COMPAT_DIR/dockerfile.sh"

add_files file
built_config -t parent <<'EOF'
FROM scratch
onbuild arg v=default
ONBUILD ENV seen=$v
ONBUILD COPY file /$v
ONBUILD COPY <<END /note
$seen
END
EOF
printf 'FROM parent\nCOPY file /$seen.again\n' | built_files --build-arg v=given
echo 'FROM parent' | built_config

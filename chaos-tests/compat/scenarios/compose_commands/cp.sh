# `cp` copies to every replica, and from the selected one.
# Source: docker/compose, copy in pkg/compose/cp.go.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, scale: 2}'
compose up -d
echo all >file; says 'app-web-. Copied .*[a-z]' cp file web:/file
echo second >file; compose cp --index 2 file web:/file
compose cp --index 1 web:/file first; compose cp --index 2 web:/file second; cat first second

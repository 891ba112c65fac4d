# `pause` fails for a paused container, and `up` does not resume it.
# Source: docker/compose, TestPauseServiceAlreadyPaused and TestPauseServiceNotRunning in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: *idle'
steps pause web
compose up -d
steps pause; says 'already paused' pause web
says 'cannot start a paused container' up -d
steps unpause; says 'is not paused' unpause

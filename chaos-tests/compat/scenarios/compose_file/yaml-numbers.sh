# Text that only resembles a number stays a string.
# Source: go-yaml v4, internal/libyaml/resolver.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute environment '    environment: {A: 1e400, B: 12e45678, C: 0xFFFFFFFFFFFFFFFFF, D: -0, E: 1_0, F: ._5, G: 1.10, H: 0755, I: 22:22, J: yes}\n'

# A tab may separate tokens but cannot indent a line.
# Source: go-yaml v4, internal/libyaml/scanner.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute hostname '    hostname:\ta\t# comment\n'
attribute hostname '    hostname\t: "a"\t\n'
attribute hostname '    hostname: a\n     \tb\n'
attribute hostname '\thostname: a\n'
attribute command '    command:\n    \t- a\n'

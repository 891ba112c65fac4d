# Plain scalars in a flow collection may contain dashes, colons and question marks, but no braces.
# Source: go-yaml v4, internal/libyaml/scanner.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute command '    command: [cat, -, --, -x, a:b, :80, http://h/?a=b&c, a#b, -]\n'
attribute environment '    environment: {A, B:, C: , "D":1, E:F, ? G: 2}\n'
attribute ports '    ports: [target: 80]\n'
attribute command '    command: [${A}]\n'
attribute command '    command: [a, - b]\n'
attribute command '    command: [a,,b]\n'

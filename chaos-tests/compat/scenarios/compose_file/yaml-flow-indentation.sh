# Lines inside brackets and braces may have any indentation, including tabs.
# Source: docker-compose.yml of getsentry/self-hosted; go-yaml v4, internal/libyaml/scanner.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute command '    command: [\n      "a",\n      "b"\n    ]\n'
attribute command '    command: [\n"a",\n\tb,\n]\n'
attribute command '    command:\n      [a\n  b, # comment\n c]\n'
attribute labels '    labels: {\n  a: 1,\n\n b: "2"\n}\n'
attribute command '    command:\n    [a]\n'

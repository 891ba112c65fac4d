# Explicit tags select a type. Unknown tags are ignored.
# Source: go-yaml v4, internal/libyaml/resolver.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute environment '    environment: !!map {A: !!str 010, B: !!int "010", C: !!float 1, D: !!binary aGk=, E: !x 010, F: ! 010}\n'
attribute labels '    labels:\n      !!merge <<: {a: 1}\n      !!str 2: !<tag:yaml.org,2002:str> 0x10\n'
attribute command '    command: !!seq\n    - a\n'
attribute hostname '    hostname: !!int a\n'

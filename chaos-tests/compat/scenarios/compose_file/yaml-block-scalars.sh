# Literal, folded and multi-line plain scalars keep or fold their line breaks.
# Source: go-yaml v4, internal/libyaml/scanner.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute hostname '    hostname: |\n\n      a\n      \tb\n       # c\n\n    # d\n'
attribute hostname '    hostname: >- # comment\n      a\n      b\n\n      c\n        d\n      e\n'
attribute hostname '    hostname: |+2\n        a\n\n'
attribute hostname '    hostname:\n    |\n      a'
attribute hostname '    hostname: a\n      - b "c"\n\n     [d] # e\n'
attribute hostname '    hostname: a: b\n'

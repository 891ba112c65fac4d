# Quoted scalars may continue at any indentation, and a comment may follow the quote directly.
# Source: go-yaml v4, internal/libyaml/scanner.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
attribute hostname '    hostname: "\n      a b\n    "\n'
attribute hostname "    hostname: 'it''s\nhere\n\n  too'#comment\n"
attribute hostname '    hostname: "a\\\n  b \\\n\\ c"\n'
attribute hostname '    hostname: "\\x41\\u00e9\\U0001F600\\t\\\047\\""\n'
attribute hostname '    hostname: "C:\\data"\n'
attribute hostname '    hostname: "a" b\n'

# A file may have a byte order mark, Windows line ends, directives and explicit keys, or be in UTF-16.
# Source: go-yaml v4, internal/libyaml/reader.go and parser.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
printf '\xef\xbb\xbfservices:\r\n  app:\r\n    image: |\r\n      a\r\n      b\r\n' >compose.yaml
values image
printf '\xef\xbb\xbfservices: {app: {image: utf16}}\r\n' | iconv -f UTF-8 -t UTF-16LE >compose.yaml
values image
printf '%%YAML 1.1\n--- # first\n? services\n: app:\n    image: explicit\n...\n' >compose.yaml
values image

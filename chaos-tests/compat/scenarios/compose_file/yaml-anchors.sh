# Anchors may be redefined, name keys and empty values, and be used in later documents.
# Source: go-yaml v4, internal/libyaml/composer.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
cat >compose.yaml <<'YAML'
x-first: &env.v1/a {A: 1, B: 1}
x-second: &more
  B: 2
  &key C: &empty
x-third: &value one
x-fourth: &value two
services:
  app:
    image: busybox
    environment:
      <<: [*env.v1/a, *more]
      D: *value
      E: *empty
---
services:
  app:
    labels: {*key: *value}
YAML
values environment labels
attribute hostname '    hostname: *absent\n'

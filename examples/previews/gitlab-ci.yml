# Copy this file to .gitlab-ci.yml, for a runner that has orca and git. Set the variable ORCA_HOST, and ORCA_BUNDLE to
# the output of `tar -czC BUNDLE . | base64`.
variables:
  ORCA_TLS_VERIFY: "1"
  PREVIEW: mr-$CI_MERGE_REQUEST_IID

default:
  # The key stays outside the checkout, so that a build cannot copy it into an image.
  before_script:
    - export ORCA_CERT_PATH="$(mktemp -d)"
    - trap 'rm -r "$ORCA_CERT_PATH"' EXIT
    - printf %s "$ORCA_BUNDLE" | base64 -d | tar -xzC "$ORCA_CERT_PATH"

preview:
  rules: [if: $CI_MERGE_REQUEST_IID]
  resource_group: $PREVIEW
  script:
    - orca stack deploy --build --preview "$PREVIEW" --format 'URL={{.URL}}' --env-file staging.env -c compose.yml shop >"$ORCA_CERT_PATH/url"
    - mv "$ORCA_CERT_PATH/url" preview.env
  artifacts: {reports: {dotenv: preview.env}}
  environment: {name: preview/$PREVIEW, url: $URL, on_stop: remove-preview}

remove-preview:
  rules: [{if: $CI_MERGE_REQUEST_IID, when: manual, allow_failure: true}]
  resource_group: $PREVIEW
  variables: {GIT_STRATEGY: none}
  script:
    - orca stack rm --preview "$PREVIEW" shop
  environment: {name: preview/$PREVIEW, action: stop}

staging:
  rules: [if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH]
  resource_group: staging
  script:
    - orca stack deploy --build --env-file staging.env -c compose.yml shop-staging

production:
  stage: deploy
  rules: [{if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH, when: manual}]
  resource_group: production
  script:
    - orca stack deploy --images-from shop-staging --env-file production.env -c compose.yml shop

# Copy this file to .github/workflows. Set the variables ORCA_HOST and ORCA_BINARY_URL, an HTTPS address where you keep
# the orca binary. The secret ORCA_BUNDLE is the output of `tar -czC BUNDLE . | base64`. Pull requests from forks get no
# secrets, and so no preview.
name: ship
on:
  pull_request:
    types: [opened, reopened, synchronize, closed]
  push:
    branches: [main]
  workflow_dispatch:
concurrency: ship-${{ github.event.number || 'main' }}
jobs:
  ship:
    if: ${{ !github.event.pull_request.head.repo.fork }}
    runs-on: ubuntu-latest
    env:
      ORCA_HOST: ${{ vars.ORCA_HOST }}
      ORCA_TLS_VERIFY: 1
      PREVIEW: pr-${{ github.event.number }}
    steps:
      - uses: actions/checkout@v4
        with:
          ref: ${{ github.event.pull_request.head.sha }}
      # The key stays outside the checkout, so that a build cannot copy it into an image.
      - name: Install Orca
        run: |
          curl -fsSL -o "$RUNNER_TEMP/orca" "$ORCA_BINARY_URL"
          sudo install "$RUNNER_TEMP/orca" /usr/local/bin/orca
          mkdir -m 700 "$RUNNER_TEMP/bundle"
          printf %s "$ORCA_BUNDLE" | base64 -d | tar -xzC "$RUNNER_TEMP/bundle"
          echo "ORCA_CERT_PATH=$RUNNER_TEMP/bundle" >>"$GITHUB_ENV"
        env:
          ORCA_BINARY_URL: ${{ vars.ORCA_BINARY_URL }}
          ORCA_BUNDLE: ${{ secrets.ORCA_BUNDLE }}
      - name: Preview
        if: github.event_name == 'pull_request' && github.event.action != 'closed'
        run: orca stack deploy --build --preview "$PREVIEW" --format '{{.URL}}' --env-file staging.env -c compose.yml shop >>"$GITHUB_STEP_SUMMARY"
      - name: Remove the preview
        if: github.event.action == 'closed'
        run: orca stack rm --preview "$PREVIEW" shop
      - name: Staging
        if: github.event_name == 'push'
        run: orca stack deploy --build --env-file staging.env -c compose.yml shop-staging
      - name: Production
        if: github.event_name == 'workflow_dispatch'
        run: orca stack deploy --images-from shop-staging --env-file production.env -c compose.yml shop

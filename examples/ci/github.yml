# Runs the pipeline on GitHub Actions. Copy this file to .github/workflows. The secrets hold a TLS client certificate
# (see docs/guides/install.md), whose name appears in `orca system audit`. Set the variables ORCA_HOST, APP_URL
# and ORCA_BINARY_URL, which is an HTTPS address where you keep the orca binary.
name: deploy
on:
  push:
    branches: [main]
concurrency: deploy
jobs:
  deploy:
    runs-on: ubuntu-latest
    env:
      ORCA_HOST: ${{ vars.ORCA_HOST }}
      ORCA_TLS_VERIFY: 1
    steps:
      - uses: actions/checkout@v4
      - name: Install Orca
        run: |
          curl -fsSL -o "$RUNNER_TEMP/orca" "$ORCA_BINARY_URL"
          sudo install "$RUNNER_TEMP/orca" /usr/local/bin/orca
        env:
          ORCA_BINARY_URL: ${{ vars.ORCA_BINARY_URL }}
      # Keep the key outside the checkout, so that a build cannot copy it into an image.
      - name: Certificates
        run: |
          ORCA_CERT_PATH=$RUNNER_TEMP/certificates
          echo "ORCA_CERT_PATH=$ORCA_CERT_PATH" >> "$GITHUB_ENV"
          umask 077
          mkdir -p "$ORCA_CERT_PATH"
          printf '%s\n' "$CA" > "$ORCA_CERT_PATH/ca.pem"
          printf '%s\n' "$CERTIFICATE" > "$ORCA_CERT_PATH/cert.pem"
          printf '%s\n' "$KEY" > "$ORCA_CERT_PATH/key.pem"
        env:
          CA: ${{ secrets.ORCA_CA }}
          CERTIFICATE: ${{ secrets.ORCA_CERTIFICATE }}
          KEY: ${{ secrets.ORCA_KEY }}
      - name: Deploy
        run: examples/ci/pipeline
        env:
          VERSION: ${{ github.sha }}
          URL: ${{ vars.APP_URL }}

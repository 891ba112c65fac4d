# Runs the pipeline on GitHub Actions. Copy this file to .github/workflows. The secrets hold a TLS client certificate
# (see docs/guides/install.md), whose name appears in `orca system audit`.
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
      ORCA_CERT_PATH: ${{ github.workspace }}/certificates
    steps:
      - uses: actions/checkout@v4
      - name: Certificates
        run: |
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

# Secrets and configs can be mounted through symlinks of the image.
# Source: the Compose file reference, "secrets"; opencontainers/runc#5090.
edit_image links 'ln -s /vault run/secrets; ln -s /missing/app.conf etc/app.conf'
echo secret >secret && echo config >config
cat >compose.yaml <<'END'
services:
  box:
    image: links
    network_mode: none
    secrets: [token]
    configs: [{source: settings, target: /etc/app.conf}]
secrets: {token: {file: ./secret}}
configs: {settings: {file: ./config}}
END
docker compose run --rm -T box cat /vault/token /missing/app.conf

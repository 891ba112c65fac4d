# Login and logout keep credentials in config.json or in a helper, under the registry's host.
# Source: docker/cli TestRunLogin, TestLoginNonInteractive, TestNativeStoreGet, TestFileStoreGet; moby TestLogoutWithExternalAuth.
start_registry --auth basic --seed app
export DOCKER_CONFIG=$PWD
stored() { jq -cS '.auths // {}' config.json; }
echo '{}' >config.json

status docker login -u user -p wrong $REGISTRY
status docker login -u user $REGISTRY
status docker login --password-stdin $REGISTRY <<<secret
stored
printf 'secret\r\n' | status docker login -u user --password-stdin http://$REGISTRY/team/app
stored
mentions 'login succeeded' docker login $REGISTRY
docker logout https://$REGISTRY
stored
status docker logout $REGISTRY

echo "== entries that other tools write"
for entry in "\"https://$REGISTRY/v2/\": {\"auth\": \"dXNlcjpzZWNyZXQ=\"}" "\"$REGISTRY\": {\"username\": \"user\", \"password\": \"secret\"}" \
  "\"$REGISTRY\": {\"auth\": \"dXNlcjpz\\nZWNyZXQ=\\n\"}" \
  "\"http://$REGISTRY\": {\"auth\": \"b2xkOm9sZA==\"}, \"$REGISTRY\": {\"auth\": \"dXNlcjpzZWNyZXQ=\"}"; do
  echo "{\"auths\": {$entry}}" >config.json
  status docker pull $REGISTRY/app
done

echo "== helper"
cat >docker-credential-file <<'HELPER'
#!/bin/sh
case $1 in
  store) cat >vault ;;
  erase) rm vault ;;
  get) cat vault 2>/dev/null || { echo "credentials not found in native keychain"; exit 1; } ;;
esac
HELPER
chmod +x docker-credential-file
PATH=$PWD:$PATH
echo "{\"credsStore\": \"missing\", \"credHelpers\": {\"$REGISTRY\": \"file\"}}" >config.json
registry_login
stored
jq -cS . vault
status docker pull $REGISTRY/app
quiet docker logout $REGISTRY
status docker pull $REGISTRY/app

echo "== a public image, with a missing helper and with a broken file"
start_registry 5001 --seed app
status docker pull $REGISTRY/app
echo '{' >config.json
status docker pull $REGISTRY/app

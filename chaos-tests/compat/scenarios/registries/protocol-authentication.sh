# Credentials reach registries with unusual challenges and tokens, and a name may redirect to another registry.
# Source: containerd TestRefreshTokenResolver, TestFetchRefreshToken, TestWrongBasicAuthResolver; containerd#3291.
echo one >file && tar cf image.tar file
round_trip() {
  echo "== $*"
  registry habits "$@"
  registry_login
  quiet docker import image.tar $REGISTRY/$1
  status docker push $REGISTRY/$1
  status docker pull $REGISTRY/$1
}

start_registry 5000 --auth basic
round_trip challenge-only-on-ping
registry user user:changed
status docker pull $REGISTRY/challenge-only-on-ping

start_registry 5001 --auth token --seed public
round_trip challenge-only-on-ping
round_trip no-scope access-token
round_trip identity-token
jq -c ".auths[\"$REGISTRY\"].identitytoken" ~/.docker/config.json
quiet docker logout $REGISTRY

echo "== a name that redirects"
registry habits anonymous-pull blob-redirect
start_registry 5002 --redirect http://127.0.0.2:5001
status docker pull $REGISTRY/public

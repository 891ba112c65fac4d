# The integration suite of docker-py, Docker's SDK for Python. PYTEST_ADDOPTS='-k logs' selects tests.
start_registry
reset_daemon --registry-mirror http://127.0.0.1:5000

# The suite pulls these images from Docker Hub. The mirror serves copies of busybox instead.
edit_image alpine 'mkdir var/opt' -c 'CMD ["/bin/sh"]'
edit_image hello-world true -c 'CMD ["echo", "Hello from Docker!"]'
docker tag alpine alpine:3.10
for image in alpine:3.10 alpine:latest busybox:latest hello-world:latest; do
  docker save -o image.tar $image
  skopeo --insecure-policy copy -q --dest-tls-verify=false docker-archive:image.tar docker://127.0.0.1:5000/library/$image
done
docker rmi hello-world

DOCKER_TEST_API_VERSION=$(docker version -f '{{.Server.APIVersion}}')
export DOCKER_TEST_API_VERSION PYTHONPATH=$CLIENTS_DIR/docker-py TMPDIR=$PWD
cd "$TOOLS/docker-py"
"$TOOLS/venv/bin/python" -m pytest -c /dev/null --rootdir . -p orca_plugin -p no:cacheprovider --timeout 120 \
  -q --tb=short --disable-warnings tests/integration

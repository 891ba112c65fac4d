# Names and relative paths come from $PWD if it is an absolute name of the working directory.
# Source: Go's os.Getwd and filepath.Abs; the layout of moby#16339.
mkdir -p releases/1/{sub,data} shared
ln -s releases/1 current
echo A=beside-link >shared/vars
echo A=beside-target >releases/vars
echo A=beside-link >vars
cd current
touch vars
echo 'services: {base: {image: busybox, network_mode: none, volumes: ["./extended:/extended"]}}' >sub/base.yaml
echo 'services: {included: {build: ./context}}' >sub/included.yaml
cat >compose.yaml <<'X'
include: [sub/included.yaml]
services:
  web:
    extends: {file: sub/base.yaml, service: base}
    env_file: ../shared/vars
    volumes: ["./data:/data", "../shared:/shared"]
X
docker compose config | grep -E '^name:|source:|context:| A:'
quiet docker compose --env-file ./sub/../vars create web
docker inspect -f '{{range $k, $v := .Config.Labels}}{{println $k $v}}{{end}}' current-web-1 | grep compose.project

echo 'services: {web: {image: "x${A:-}"}}' >compose.yaml
name() { echo "$*:" $("$@" config | grep -E '^name:|image:'); }
name docker compose -f compose.yaml
name docker compose --project-directory .
name docker compose --env-file ../vars
(cd sub && name docker compose && name docker compose -f ../compose.yaml)
for value in / . /missing '' "$PWD/" "$PWD/sub/.."; do name env PWD="$value" docker compose; done
name env -u PWD docker compose

quiet docker create --name box -v ./data:/a --mount type=bind,src=./sub,dst=/b busybox
docker inspect -f '{{range .Mounts}}{{println .Source}}{{end}}' box | sort
quiet docker cp ../vars box:/vars
quiet docker cp box:/vars ../copied
(cd .. && grep -r --include copied A= .)

mkdir removed && cd removed && rmdir "$PWD"
status docker create busybox
status docker cp /etc/passwd box:/

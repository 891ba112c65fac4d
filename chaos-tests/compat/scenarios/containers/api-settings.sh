# Settings that only clients of the Engine API can send.
# Source: TestCreateWithCustomMaskedPaths, TestCreateWithCustomReadonlyPaths and TestReplaceAndAppendEnvVars in moby.
. "$COMPAT_DIR/read-back.sh"

# start NAME HOST_CONFIG
start() {
  quiet engine "/containers/create?name=$1" \
    '{"Image": "busybox", "Cmd": ["sleep", "600"], "Env": ["A=1", "B=2"], "HostConfig": {"NetworkMode": "none", '"$2"'}}'
  quiet docker start "$1"
  docker exec "$1" cut -d' ' -f2 /proc/mounts | grep -xE '/proc/(sys|cpuinfo)|/sys/firmware|/tmp|/etc/group' | sort | xargs
}

start own '"MaskedPaths": ["/proc/cpuinfo", "/etc/group", "/missing"], "ReadonlyPaths": ["/tmp"]'
fields /containers/own/json HostConfig.MaskedPaths HostConfig.ReadonlyPaths
docker exec own sh -c 'wc -c </proc/cpuinfo; touch /tmp/new || echo read-only'
start unmasked '"MaskedPaths": []'
fields /containers/unmasked/json HostConfig.MaskedPaths

# A name without a value unsets the container's variable.
id=$(engine /containers/own/exec '{"Cmd": ["env"], "Env": ["A", "C=3", "C"], "AttachStdout": true, "Tty": true}' | cut -d'"' -f4)
engine "/exec/$id/start" '{"Tty": true}' | grep '^[ABC]' | sort
docker exec -e B own env | grep '^[AB]'
echo 'services: {a: {image: busybox, command: sleep 600, network_mode: none, environment: [A=1, B=2]}}' >compose.yaml
quiet docker compose up -d
docker compose exec -T -e B a env | grep '^[AB]'

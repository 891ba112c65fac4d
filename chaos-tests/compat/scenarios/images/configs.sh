# An image's config is read by the rules of Go's encoding/json.
# Source: encoding/json's decode_test.go, moby's image/image_test.go and api/types/strslice.
PYTHONPATH=$COMPAT_DIR/scenarios/images python3 -B - <<'PY'
from archives import *

layer = entry("f") + END
for name, fields in {
    "letter-case": b'"Config": {"cmd": ["a"], "ENV": ["A=1"], "labels": {"k": "1", "K": "2"}, "workingdir": "/w"}',
    "repeated-keys": b'"config": {"Cmd": ["a"], "User": "1", "Cmd": ["b"], "user": "2"}',
    "nulls": b'"author": null, "config": {"Labels": {"a": null}, "Volumes": {"/v": null}, "ExposedPorts": {"80/tcp": null}}',
    "strings-as-lists": b'"config": {"Entrypoint": "/a b", "Cmd": "c d", "Shell": "sh"}',
    "invalid-text": b'"config": {"Labels": {"latin": "caf\xe9", "surrogate": "\\ud800x"}}',
    "time-with-offset": b'"created": "2020-01-02T03:04:05.5+02:00", "config": {}',
    "zero-time": b'"created": "0001-01-01T00:00:00Z", "config": {}',
    "wrong-type": b'"config": {"Env": "A=1"}',
}.items():
    if not load(saved(name, config([layer])[:-1] + b", " + fields + b"}", [layer])):
        print(name, "refused")
        continue
    image = json.loads(run("docker", "image", "inspect", name))[0]
    settings = {key: value for key, value in image["Config"].items() if value}
    print(name, json.dumps(settings, sort_keys=True), image["Created"] if "time" in name else "")

print("no layers", load(saved("no-layers", config([]))))
print("no platform", load(saved("no-platform", config([layer], os="", architecture=""), [layer])))
print("other architecture", load(saved("foreign", config([layer], architecture="s390x"), [layer])))
print("windows", load(saved("windows", config([layer], os="windows"), [layer])))
PY
docker images --format '{{.Repository}} {{.CreatedAt}}' 'time*'
docker images --format '{{.Repository}}' -f label=K=2
quiet docker create --pull never --name strings strings-as-lists
docker inspect -f '{{.Path}} {{json .Args}}' strings
status docker create --pull never no-platform true

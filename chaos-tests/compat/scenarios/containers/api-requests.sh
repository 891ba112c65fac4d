# Which spellings of a request the Engine API accepts.
# Source: Go's net/http and encoding/json, gorilla/mux, and api/server/httputils in moby.
python3 -S - <<'PYTHON'
import json, os, socket

JSON, FORM = "application/json", "application/x-www-form-urlencoded"

def send(line, body=b"", kind=JSON):
    client = socket.socket(socket.AF_UNIX)
    client.connect(os.environ.get("DOCKER_HOST", os.environ["ORCA_HOST"]).removeprefix("unix://"))
    content_type = f"Content-Type: {kind}\r\n" if kind else ""
    client.sendall(f"{line} HTTP/1.0\r\n{content_type}Content-Length: {len(body)}\r\n\r\n".encode() + body)
    head, _, rest = client.makefile("rb").read().partition(b"\r\n\r\n")
    headers = dict(header.split(": ", 1) for header in head.decode().split("\r\n")[1:])
    if "Location" in headers:
        return send(f"{line.split()[0]} {headers['Location']}", body, kind)
    return int(head.split()[1]), json.loads(rest) if rest[:1] in (b"{", b"[") else rest

def show(line, body=b"", kind=JSON, pick=lambda reply: ""):
    status, reply = send(line, body, kind)
    print(ascii(line), body, "->", status, ascii(pick(reply)) if status < 300 else "")

print("# Paths and methods")
for path in "//version", "/v1.44//version", "//v1.44/version", "/./a/../version", "/networks/", "/v1.44.0/version":
    show(f"GET {path}")
for line in "GET http://docker/version", "GET /%76ersion", "HEAD /_ping", "HEAD /version", "PUT /version":
    show(line)
for line in "OPTIONS /", "OPTIONS /v1.44/containers/json":
    show(line)
show("GET /plugins", pick=len)
show("GET /plugins?filters={%22enabled%22:[%22true%22]}", pick=len)
show("GET /plugins/none/json")

print("# JSON")
for labels in b'"\xff\xe2\x82"', rb'"\ud800 \udc00 \ud83d\ude00 \\ud800"', b"null", b"1", b'"1","a":"2"':
    show("POST /volumes/create", b'{"Labels":{"a":%s}}' % labels, pick=lambda it: it["Labels"]["a"])
for body in b"", b"null", b"{}\n", b"{}}", b"{} {}", b"{}x", b"\xef\xbb\xbf{}", b"[]":
    show("POST /volumes/create", body)
for kind in "Application/JSON; charset=UTF-8", "text/plain", FORM, "":
    print(kind, end=" ")
    show("POST /volumes/create", b"{}", kind)

def create(name, host="", end=""):
    body = '{"Image":"busybox","Cmd":["sleep","600"],"Labels":{"a":"<b> c"},"HostConfig":{%s}}%s' % (host, end)
    show(f"POST /containers/create?name={name}", body.encode())

create("box", '"PortBindings":{"80/tcp":[{"HostPort":"8080/tcp"}]}')
create("upper", '"PortBindings":{"80/TCP":[{"HostPort":"8081"}],"81":[{}]}')
create("trailing", end="{}")
for body in b"", b"null":
    show("POST /containers/create", body)
show("POST /containers/box/start", b"{}", FORM)
show("GET /containers//box/json", pick=lambda it: it["HostConfig"]["PortBindings"])

print("# Parameters")
for query in "all=True", "all=yes", "all=+NONE", "all", "all=0&all=1", "&&all=1&", "All=1", "limit=-1", "limit=%2B1":
    show(f"GET /containers/json?{query}", pick=len)
for filters in '{"name":["box"]}', '{"name":{"box":true}}', '{"label":["a=<b>+c"]}', '{"name":["é`"]}', "null", "{}":
    show(f"GET /containers/json?all=1&filters={filters}", pick=len)
for filters in "{%22name%22:null}", "{%22name%22:[]}", "{%22name%22:{%22box%22:null}}", "{%22name%22:%22box%22}", "[]":
    show(f"GET /containers/json?all=1&filters={filters}", pick=len)
for query in "all=%zz", "all=1;size=1":
    show(f"GET /containers/json?{query}")

print("# Forms")
show("POST /images/busybox/tag?repo=copy&tag=url", b"tag=form", FORM)
show("GET /images/copy:form/json")
show("GET /containers/json", b"all=1", FORM, len)
show("POST /containers/upper/rename", b"name=renamed", FORM)
show("DELETE /containers/box", b"force=1", FORM)
show("POST /commit", b"container=renamed", FORM)
show("POST /containers/box/kill", b"signal=NONE", FORM)
show("POST /images/create", b"fromImage=UPPER", FORM)
PYTHON

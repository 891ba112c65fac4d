#!/usr/bin/env python3
"""An in-memory registry for scenarios, with the habits of public registries and with scripted faults.

It logs a line for each request, before it responds: METHOD PATH STATUS CALLER. registry.sh starts and controls it.
"""
import argparse
import base64
import gzip
import hashlib
import http.server
import json
import re
import socket
import socketserver
import ssl
import tarfile
import threading
import urllib.parse
import uuid

HABITS = {
    "anonymous-pull": "anyone can pull, except from repositories with `private` in their name",
    "open-reads": "reads are never challenged, except for /v2/",
    "challenge-only-on-ping": "only /v2/ has a challenge, and other paths answer 403 without credentials",
    "no-scope": "challenges name no scope",
    "token-denies": "the token service answers 403 instead of issuing a token without access",
    "access-token": "the token is only in the field access_token",
    "no-oauth": "the token service refuses POST (containerd#8630)",
    "identity-token": "a login gets a refresh token",
    "hide-missing": "a missing repository answers 401",
    "must-exist": "a push does not create a repository",
    "immutable-tags": "a tag cannot be moved",
    "blob-redirect": "blobs come from --blob-host, which refuses Authorization",
    "no-mount": "a request to mount a blob starts an upload",
    "absolute-location": "upload locations are absolute URLs",
    "strict-accept": "a manifest whose type is not in Accept is missing",
    "no-head": "HEAD of a manifest answers 405 (distribution#1485)",
    "no-digest": "manifests have no Docker-Content-Digest (containerd#3238)",
    "digest-only-on-head": "GET of a manifest has no Docker-Content-Digest (distribution#3792)",
    "separate-accept": "each media type needs its own Accept header (containerd#5632)",
    "no-range": "Range is ignored",
    "no-oci": "OCI manifests and indexes are refused",
    "pull-limit": "each GET of a manifest counts against --pull-limit",
}
# A profile combines the habits of several versions and settings of a product.
PROFILES = {
    "hub": ("token", "anonymous-pull hide-missing blob-redirect absolute-location pull-limit"),
    "ghcr": ("token", "anonymous-pull token-denies no-oauth blob-redirect strict-accept"),
    "ecr": ("basic", "blob-redirect no-mount digest-only-on-head must-exist immutable-tags absolute-location"),
    "quay": ("token", "anonymous-pull hide-missing no-oauth blob-redirect absolute-location"),
    "harbor": ("token", "anonymous-pull no-oauth separate-accept immutable-tags absolute-location"),
    "artifactory": ("token", "no-oauth no-mount no-oci no-range absolute-location"),
}
OCI = "application/vnd.oci.image."
REFRESH_TOKEN = "refresh-token"

content = {}  # digest -> bytes
blobs = set()  # (repository, digest)
manifests = {}  # repository -> tag or digest -> (media type, digest)
uploads = {}  # session -> bytes
tokens = {}  # token -> (user, {(repository, action)})
faults = []
lock = threading.Lock()


class Refusal(Exception):
    """An error response in the format of the distribution specification."""

    def __init__(self, status, code, message, headers=None):
        body = json.dumps({"errors": [{"code": code, "message": message}]}).encode()
        self.response = status, body, headers or {}


def has(habit):
    return habit in options.habit


def store(data):
    digest = "sha256:" + hashlib.sha256(data).hexdigest()
    content[digest] = data
    return digest


def store_manifest(repository, tag, kind, data):
    digest = store(data)
    for name in (tag or digest, digest):
        manifests.setdefault(repository, {})[name] = kind, digest
    return {"mediaType": kind, "digest": digest, "size": len(data)}


def seed(repository, tag, text):
    """Stores an index for two platforms. Each image has one empty file named `text`, and that label."""

    def blob(kind, data):
        blobs.add((repository, store(data)))
        return {"mediaType": OCI + kind, "digest": store(data), "size": len(data)}

    def document(name, kind, **fields):
        data = json.dumps({"schemaVersion": 2, "mediaType": OCI + kind, **fields}).encode()
        return store_manifest(repository, name, OCI + kind, data)

    tar = tarfile.TarInfo(text).tobuf() + bytes(1024)
    layer = blob("layer.v1.tar+gzip", gzip.compress(tar, mtime=0))
    entries = []
    for architecture in ("amd64", "arm64"):
        platform = {"os": "linux", "architecture": architecture}
        rootfs = {"type": "layers", "diff_ids": [store(tar)]}
        config = {**platform, "config": {"Labels": {"text": text}}, "rootfs": rootfs}
        config = blob("config.v1+json", json.dumps(config).encode())
        entries.append({**document(None, "manifest.v1+json", config=config, layers=[layer]), "platform": platform})
    document(tag, "index.v1+json", manifests=entries)
    return layer["digest"]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def handle(self):
        # A TLS handshake need not contain the newline that the parser waits for.
        if self.rfile.peek(1)[:1] == b"\x16":
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
        else:
            super().handle()

    def read_body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        chunks = []
        while size := int(self.rfile.readline(), 16):
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
        self.rfile.readline()
        return b"".join(chunks)

    def serve(self):
        self.route, _, query = self.path.partition("?")
        self.pairs = urllib.parse.parse_qsl(query)
        self.query = dict(self.pairs)
        self.body = self.read_body()
        self.origin = f"{scheme}://{self.headers['Host']}"

        with lock:
            self.user, self.access = self.identify()
            action, extra = self.take_fault()
            try:
                if action.isdigit():
                    raise Refusal(int(action), "UNKNOWN", "scripted fault")
                status, body, headers = self.dispatch()
            except Refusal as refusal:
                status, body, headers = refusal.response
            if not self.route.startswith("/_/"):
                print(self.command, urllib.parse.unquote(self.path), status, self.user, flush=True)
        self.reply(action, status, body, {**headers, **extra})

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = serve

    def reply(self, action, status, body, headers):
        self.close_connection |= action in ("drop", "cut")
        if action == "drop":
            return
        self.send_response(status)
        usual = {"Content-Type": "application/json", "Docker-Distribution-Api-Version": "registry/2.0"}
        for header in {**usual, "Content-Length": len(body), **headers}.items():
            self.send_header(*header)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body[: len(body) // 2] if action == "cut" else body[::-1] if action == "corrupt" else body)

    def take_fault(self):
        for fault in [] if self.route.startswith("/_/") else faults:
            if fault["count"] and re.search(fault["pattern"], f"{self.command} {self.path}"):
                fault["count"] -= 1
                if fault["action"] == "expire":
                    tokens.clear()
                    self.user, self.access = self.identify()
                return fault["action"], fault["headers"]
        return "", {}

    def control(self, command, arguments):
        if command == "seed":
            repository, _, tag = arguments[0].partition(":")
            return seed(repository, tag or "latest", arguments[-1].replace("/", "-")) + "\n"
        if command == "fault":
            pattern, count, action, *headers = arguments
            headers = dict(header.split(": ", 1) for header in headers)
            faults.append({"pattern": pattern, "count": int(count), "action": action, "headers": headers})
        elif command == "heal":
            faults.clear()
        elif command == "habits":
            options.habit = arguments
        elif command == "pull-limit":
            options.pull_limit = int(arguments[0])
        elif command == "user":
            options.user = arguments[0]
            tokens.clear()
        else:
            raise Refusal(404, "UNSUPPORTED", "unknown command")
        return ""

    def dispatch(self):
        if self.route.startswith("/_/"):
            return 200, self.control(self.route[3:], [line for line in self.body.decode().split("\n") if line]).encode(), {}
        if options.redirect:
            return 307, b"", {"Location": options.redirect + self.path}
        if self.route == "/token":
            return self.issue_token()
        if self.route.startswith("/cdn/"):
            if self.headers["Authorization"]:
                return 400, b"<Error>Only one auth mechanism allowed</Error>", {"Content-Type": "application/xml"}
            return self.send_blob(self.route[5:])
        if self.route == "/v2/":
            if options.auth != "none" and self.access is None:
                raise self.challenge()
            return 200, b"{}", {}

        match = re.fullmatch("/v2/(.+?)/(manifests|blobs/uploads|blobs|tags)/([^/]*)", self.route)
        if not match:
            raise Refusal(404, "NOT_FOUND", "not found")
        repository, kind, name = match.groups()
        self.authorize(repository, "pull" if self.command in ("GET", "HEAD") else "push")
        if has("must-exist") and repository not in manifests:
            raise Refusal(404, "NAME_UNKNOWN", f"The repository with name '{repository}' does not exist in the registry")
        handlers = {"manifests": self.manifest, "blobs": self.blob, "blobs/uploads": self.upload, "tags": self.tags}
        return handlers[kind](repository, name)

    def identify(self):
        """Returns the caller's name for the log, and its access, which is None unless it is authenticated."""
        kind, _, value = (self.headers["Authorization"] or "").partition(" ")
        if kind == "Basic" and base64.b64decode(value).decode() == options.user:
            return options.user.split(":")[0], set() if options.auth == "basic" else None
        return tokens.get(value, ("invalid" if kind else "-", None))

    def may(self, repository, action):
        if options.auth == "none" or (action == "pull" and has("open-reads")):
            return True
        return self.access is not None and (options.auth == "basic" or (repository, action) in self.access)

    def authorize(self, repository, action):
        if self.may(repository, action):
            return
        if has("challenge-only-on-ping"):
            raise Refusal(403, "DENIED", "access denied")
        raise self.challenge(f"repository:{repository}:{'pull' if action == 'pull' else 'pull,push'}")

    def challenge(self, scope=None):
        value = 'Basic realm="registry"'
        if options.auth == "token":
            value = f'Bearer realm="{options.realm or self.origin + "/token"}",service="registry"'
            if scope and not has("no-scope"):
                value += f',scope="{scope}"'
            if self.access is not None:
                value += ',error="insufficient_scope"'
        return Refusal(401, "UNAUTHORIZED", "authentication required", {"WWW-Authenticate": value})

    def issue_token(self):
        pairs = self.pairs
        if self.command == "POST":
            if has("no-oauth"):
                raise Refusal(405, "UNSUPPORTED", "method not allowed")
            pairs = urllib.parse.parse_qsl(self.body.decode())
            form = dict(pairs)
            valid = form.get("refresh_token") == REFRESH_TOKEN or f"{form.get('username')}:{form.get('password')}" == options.user
            self.user = options.user.split(":")[0] if valid else "invalid"
        if self.user == "invalid":
            raise Refusal(401, "UNAUTHORIZED", "incorrect username or password")

        scopes = [scope.split(":") for key, value in pairs if key == "scope" for scope in value.split()]
        access = {(scope[1], action) for scope in scopes for action in scope[-1].split(",")}
        if self.user == "-":
            access = {(name, action) for name, action in access if has("anonymous-pull") and action == "pull" and "private" not in name}
            if has("token-denies") and scopes and not any(name in manifests for name, _ in access):
                raise Refusal(403, "DENIED", "requested access to the resource is denied")

        token = uuid.uuid4().hex
        tokens[token] = "anonymous" if self.user == "-" else self.user, access
        response = {"access_token" if has("access-token") or self.command == "POST" else "token": token, "expires_in": 300}
        if has("identity-token") and "offline_token" in self.query:
            response["refresh_token"] = REFRESH_TOKEN
        return 200, json.dumps(response).encode(), {}

    def tags(self, repository, _):
        """Lists the tags in pages of two."""
        names = sorted(name for name in manifests.get(repository, {}) if ":" not in name and name > self.query.get("last", ""))
        link = {"Link": f'<{self.route}?last={names[1]}>; rel="next"'} if names[2:] else {}
        return 200, json.dumps({"name": repository, "tags": names[:2]}).encode(), link

    def manifest(self, repository, name):
        if self.command == "PUT":
            return self.put_manifest(repository, name)
        if self.command == "HEAD" and has("no-head"):
            raise Refusal(405, "UNSUPPORTED", "method not allowed")
        if has("hide-missing") and repository not in manifests:
            raise self.challenge(f"repository:{repository}:pull")
        kind, digest = manifests.get(repository, {}).get(name, (None, None))
        accept = self.headers.get_all("Accept", [])
        if not kind or (has("strict-accept") and kind not in ",".join(accept)) or (has("separate-accept") and kind not in accept):
            raise Refusal(404, "MANIFEST_UNKNOWN", "manifest unknown")

        omits_digest = has("no-digest") or (has("digest-only-on-head") and self.command == "GET")
        headers = {} if omits_digest else {"Docker-Content-Digest": digest}
        if has("pull-limit"):
            headers.update({"RateLimit-Limit": "100;w=21600", "RateLimit-Remaining": f"{options.pull_limit};w=21600"})
            if self.command == "GET" and not options.pull_limit:
                raise Refusal(429, "TOOMANYREQUESTS", "You have reached your pull rate limit.", headers)
            options.pull_limit -= self.command == "GET"
        return 200, content[digest], {"Content-Type": kind, **headers}

    def put_manifest(self, repository, name):
        kind = self.headers["Content-Type"]
        document = json.loads(self.body)
        known = manifests.get(repository, {})
        parts = document.get("manifests") or [document["config"], *(document["layers"] or [])]
        if has("no-oci") and any(OCI in text for text in [kind, *(part["mediaType"] for part in parts)]):
            raise Refusal(400, "MANIFEST_INVALID", "manifest invalid")
        if not all(part.get("urls") or part["digest"] in known or (repository, part["digest"]) in blobs for part in parts):
            raise Refusal(400, "MANIFEST_BLOB_UNKNOWN", "blob unknown to registry")
        if has("immutable-tags") and name in known and known[name][1] != store(self.body):
            refusal = (412, "PRECONDITION") if options.profile == "harbor" else (400, "TAG_INVALID")
            raise Refusal(*refusal, f"The tag '{name}' already exists and is immutable")
        digest = store_manifest(repository, name, kind, self.body)["digest"]
        return 201, b"", {"Docker-Content-Digest": digest, "Location": f"/v2/{repository}/manifests/{digest}"}

    def blob(self, repository, digest):
        if (repository, digest) not in blobs:
            raise Refusal(404, "BLOB_UNKNOWN", "blob unknown to registry")
        if has("blob-redirect") and self.command == "GET":
            return 307, b"", {"Location": f"{scheme}://{options.blob_host}:{options.port}/cdn/{digest}?signature=a%2Fb"}
        return self.send_blob(digest)

    def send_blob(self, digest):
        data = content[digest]
        headers = {"Content-Type": "application/octet-stream", "Docker-Content-Digest": digest}
        wanted = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers["Range"] or "")
        if not wanted or has("no-range"):
            return 200, data, headers
        start, end = int(wanted[1]), min(int(wanted[2] or len(data)), len(data) - 1)
        if start > end:
            return 416, b"", {}
        return 206, data[start : end + 1], {**headers, "Content-Range": f"bytes {start}-{end}/{len(data)}"}

    def upload(self, repository, session):
        if self.command == "POST":
            source, digest = self.query.get("from"), self.query.get("mount")
            if (source, digest) in blobs and self.may(source, "pull") and not has("no-mount"):
                return self.link(repository, digest)
            session = uuid.uuid4().hex
            uploads[session] = b""
        elif session not in uploads or self.query.get("_state") != "a=":
            raise Refusal(404, "BLOB_UPLOAD_UNKNOWN", "blob upload unknown to registry")

        uploads[session] += self.body
        if self.command == "DELETE":
            del uploads[session]
            return 204, b"", {}
        if "digest" in self.query:
            if store(uploads.pop(session)) != self.query["digest"]:
                raise Refusal(400, "DIGEST_INVALID", "provided digest did not match uploaded content")
            return self.link(repository, self.query["digest"])

        origin = self.origin if has("absolute-location") else ""
        return 204 if self.command == "GET" else 202, b"", {
            "Location": f"{origin}/v2/{repository}/blobs/uploads/{session}?_state=a%3D",
            "Range": f"0-{max(len(uploads[session]) - 1, 0)}",
            "Docker-Upload-UUID": session,
        }

    def link(self, repository, digest):
        blobs.add((repository, digest))
        return 201, b"", {"Docker-Content-Digest": digest, "Location": f"/v2/{repository}/blobs/{digest}"}


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128
    tls = None

    def finish_request(self, request, address):
        try:
            super().finish_request(self.tls.wrap_socket(request, server_side=True) if self.tls else request, address)
        except OSError:
            pass  # Clients reject certificates and abandon requests.


def parse_options():
    epilog = "habits:\n" + "\n".join(f"  {name}: {text}" for name, text in HABITS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=epilog, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--address", default="0.0.0.0")
    parser.add_argument("--port", type=int, default=5000)
    parser.add_argument("--cert", help="serve HTTPS with this certificate chain")
    parser.add_argument("--key")
    parser.add_argument("--client-ca", help="require a client certificate from this authority")
    parser.add_argument("--auth", choices=["none", "basic", "token"])
    parser.add_argument("--user", default="user:secret", metavar="NAME:PASSWORD")
    parser.add_argument("--profile", choices=PROFILES)
    parser.add_argument("--habit", choices=HABITS, action="append", default=[], metavar="HABIT")
    parser.add_argument("--realm", help="the URL of the token service")
    parser.add_argument("--blob-host", default="127.0.0.9")
    parser.add_argument("--redirect", metavar="ORIGIN", help="redirect every request to another registry")
    parser.add_argument("--pull-limit", type=int, default=100)
    parser.add_argument("--seed", action="append", default=[], metavar="REPOSITORY", help="start with a tiny image there")
    parser.add_argument("--ready", metavar="FILE", help="create this file when the port is open")
    parsed = parser.parse_args()

    auth, habits = PROFILES.get(parsed.profile, ("none", ""))
    parsed.auth = parsed.auth or auth
    parsed.habit += habits.split()
    return parsed


options = parse_options()
scheme = "https" if options.cert else "http"
for seeded in options.seed:
    seed(seeded, "latest", seeded.replace("/", "-"))

if options.cert:
    Server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    Server.tls.load_cert_chain(options.cert, options.key)
if options.client_ca:
    Server.tls.verify_mode = ssl.CERT_REQUIRED
    Server.tls.load_verify_locations(options.client_ca)

Server.address_family = socket.AF_INET6 if ":" in options.address else socket.AF_INET
server = Server((options.address, options.port), Handler)
if options.ready:
    open(options.ready, "w").close()
server.serve_forever()

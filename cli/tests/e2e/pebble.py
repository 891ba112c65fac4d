"""Forwards HTTPS from port 14001 to Pebble, and injects the fault named in the file `fault`."""

import base64
import http.client
import http.server
import json
import pathlib
import ssl
import time


def fault():
    return pathlib.Path("fault").read_text()


def decode(body, part):
    return json.loads(base64.urlsafe_b64decode(json.loads(body)[part] + "=="))


def error(kind, detail):
    return json.dumps({"type": f"urn:ietf:params:acme:error:{kind}", "detail": detail}).encode()


class Handler(http.server.BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if fault() == "Down":
            return
        if fault() == "RateLimited" and self.command == "POST":
            problem = b'{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}'
            self.respond(429, [("Retry-After", "259200")], problem)
            return
        if fault() == "LaggingReplica" and self.path.startswith("/certZ/") and self.path not in lagged:
            lagged.add(self.path)
            self.respond(404, [], error("malformed", "Certificate not found"))
            return
        if fault() == "DeactivatedAccount" and self.command == "POST":
            account = decode(body, "protected").get("kid")
            if deactivated.setdefault("account", account) == account:
                self.respond(403, [], error("unauthorized", 'Account is not valid, has status "deactivated"'))
                return
        if self.path.startswith("/renewal-info/"):
            window = {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}
            self.respond(200, [], json.dumps({"suggestedWindow": window}).encode())
            return
        if self.path == "/order-plz" and "replaces" in decode(body, "payload"):
            print("order with replaces", flush=True)
            self.respond(409, [], error("alreadyReplaced", "the certificate has a replacement"))
            return
        while fault() == "StalledDownloads" and self.path.startswith("/certZ/"):
            time.sleep(0.05)
        pebble = http.client.HTTPSConnection("127.0.0.1", 14000, context=client)
        pebble.request(self.command, self.path, body, dict(self.headers))
        response = pebble.getresponse()
        headers = [pair for pair in response.getheaders() if pair[0] not in ("Transfer-Encoding", "Content-Length")]
        content = response.read()
        if fault() == "Revocation" and self.path == "/dir":
            offer = {"renewalInfo": f"https://{self.headers['Host']}/renewal-info"}
            content = json.dumps(json.loads(content) | offer).encode()
        self.respond(response.status, headers, content)

    def respond(self, status, headers, body):
        self.send_response(status)
        for name, value in [*headers, ("Content-Length", len(body))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = forward


lagged = set()
deactivated = {}
client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
client.load_verify_locations("server.pem")
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("server.pem", "server.key")
server = http.server.ThreadingHTTPServer(("", 14001), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()

"""Forwards HTTPS from port 14001 to Pebble, and injects the fault named in the file `fault`."""

import http.client
import http.server
import pathlib
import ssl
import time


def fault():
    return pathlib.Path("fault").read_text()


class Handler(http.server.BaseHTTPRequestHandler):
    def forward(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if fault() == "Down":
            return
        if fault() == "RateLimited" and self.command == "POST":
            problem = b'{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many certificates"}'
            self.respond(429, [("Retry-After", "259200")], problem)
            return
        while fault() == "StalledDownloads" and self.path.startswith("/certZ/"):
            time.sleep(0.05)
        pebble = http.client.HTTPSConnection("127.0.0.1", 14000, context=client)
        pebble.request(self.command, self.path, body, dict(self.headers))
        response = pebble.getresponse()
        headers = [pair for pair in response.getheaders() if pair[0] not in ("Transfer-Encoding", "Content-Length")]
        self.respond(response.status, headers, response.read())

    def respond(self, status, headers, body):
        self.send_response(status)
        for name, value in [*headers, ("Content-Length", len(body))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = forward


client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
client.load_verify_locations("server.pem")
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("server.pem", "server.key")
server = http.server.ThreadingHTTPServer(("", 14001), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()

"""Servers without content, which append to the file `seen` how they were reached.

Each argument is one server:
  web:PORT[:CERTIFICATE[:CLIENT_CA]]  HTTP or HTTPS, and also a proxy to this machine
  web12:PORT:CERTIFICATE              the same with TLS 1.2
  socks:PORT                          a SOCKS5 proxy to this machine, with a login
  dns:NAME                            a name server that knows only NAME
"""

import base64
import http.server
import socket
import socketserver
import ssl
import sys
import threading
from select import select


def note(text):
    with open("seen", "a") as file:
        file.write(text + "\n")


def relay(client, port):
    with socket.create_connection(("127.0.0.1", port)) as server:
        while True:
            for source in select([client, server], [], [])[0]:
                data = source.recv(65536)
                if not data:
                    return
                (server if source is client else client).sendall(data)


class Web(http.server.BaseHTTPRequestHandler):
    def handle(self):
        # A TLS handshake need not contain the line end that the parser waits for.
        if self.rfile.peek(1).startswith(b"\x16"):
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def login(self):
        return base64.b64decode(self.headers.get("Proxy-Authorization", "")[6:]).decode() or "nobody"

    def do_CONNECT(self):
        note(f"tunnel to {self.path} as {self.login()}")
        self.send_response(200)
        self.end_headers()
        relay(self.connection, int(self.path.split(":")[-1]))

    def do_GET(self):
        note("reached" if self.path.startswith("/") else f"forwarded as {self.login()}")
        self.send_response(200 if self.path.endswith("/v2/") else 404)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_HEAD = do_GET


class Socks(socketserver.StreamRequestHandler):
    def field(self, skipped):
        return self.rfile.read(self.rfile.read(skipped + 1)[-1]).decode()

    def handle(self):
        self.field(1)
        self.wfile.write(b"\5\2")
        login = f"{self.field(1)}:{self.field(0)}"
        self.wfile.write(b"\1\0")

        host = self.field(4)
        port = int.from_bytes(self.rfile.read(2), "big")
        note(f"socks to {host}:{port} as {login}")
        self.wfile.write(b"\5\0\0\1" + bytes(6))
        relay(self.connection, port)


class Dns(socketserver.BaseRequestHandler):
    def handle(self):
        query, channel = self.request
        question = query[12 : query.index(0, 12) + 5]
        is_known = question[:-5] == b"".join(bytes([len(label)]) + label for label in self.server.labels)
        has_answer = is_known and question[-3] == 1
        note("DNS query")

        header = query[:2] + bytes([0x85, 0x80 if is_known else 0x83, 0, 1, 0, has_answer, 0, 0, 0, 0])
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton("10.98.0.254")
        channel.sendto(header + question + (answer if has_answer else b""), self.client_address)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True

    def handle_error(self, *_):
        """Ignores failed handshakes, which the scenarios cause on purpose."""


def create(kind, where, certificate=None, client_ca=None):
    if kind == "dns":
        server = socketserver.UDPServer(("", 53), Dns)
        server.labels = where.encode().split(b".")
        return server

    server = Server(("", int(where)), Socks if kind == "socks" else Web)
    if certificate:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate + ".pem", certificate + ".key")
        if kind == "web12":
            tls.maximum_version = ssl.TLSVersion.TLSv1_2
        if client_ca:
            tls.verify_mode = ssl.CERT_REQUIRED
            tls.load_verify_locations(client_ca + ".pem")
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    return server


for argument in sys.argv[1:]:
    threading.Thread(target=create(*argument.split(":")).serve_forever, daemon=True).start()
open("listening", "w").close()
threading.Event().wait()

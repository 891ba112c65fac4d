"""The servers behind the proxy. Each has the host name NAME.site.test."""

import asyncio
import contextlib
import random
import shlex
import socket
import socketserver
import subprocess
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import websockets

PORTS = {"nginx": 8001, "gunicorn": 8002, "grpc": 8003, "registry": 8004, "socket": 8005, "script": 8006}
TIMEOUT = 30

OK = b"HTTP/1.1 200 OK\r\nConnection: close\r\n"
BODY = b"Content-Length: 2\r\n\r\nok"
CHUNK = b"Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n"
# The scripted server answers /NAME with these bytes, and closes the connection without reading a body.
RESPONSES = {
    "repeated-field": OK + b"X-Test: a\r\nX-Test: b\r\n" + BODY,
    "hop-by-hop": b"HTTP/1.1 200 OK\r\nConnection: X-Test\r\nX-Test: a\r\n" + BODY,
    "many-fields": OK + b"Link: </a>\r\n" * 500 + BODY,
    "large-field": OK + b"Link: " + b"x" * 40_000 + b"\r\n" + BODY,
    "latin1-field": OK + b"X-Test: caf\xe9\r\n" + BODY,
    "space-before-colon": OK + b"Link : a\r\n" + BODY,
    "space-in-name": OK + b"Last Modified: a\r\n" + BODY,
    "line-without-colon": OK + b"nonsense\r\n" + BODY,
    "bare-line-feeds": (OK + BODY).replace(b"\r", b""),
    "no-reason": OK.replace(b" OK", b"") + BODY,
    "status-999": OK.replace(b"200", b"999") + BODY,
    "no-content-with-body": OK.replace(b"200", b"204") + BODY,
    "not-modified-with-length": OK.replace(b"200", b"304") + b"Content-Length: 2\r\n\r\n",
    "until-close": b"HTTP/1.0 200 OK\r\n\r\nok",
    "equal-lengths": OK + b"Content-Length: 2\r\n" + BODY,
    "different-lengths": OK + b"Content-Length: 1\r\n" + BODY,
    "length-and-chunks": OK + b"Content-Length: 9\r\n" + CHUNK + b"0\r\n\r\n",
    "trailer": OK + b"Trailer: X-Test\r\n" + CHUNK + b"0\r\nX-Test: end\r\n\r\n",
    "unannounced-trailer": OK + CHUNK + b"0\r\nX-Test: end\r\n\r\n",
    "early-hints": b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK + BODY,
    "unasked-upgrade": b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: other\r\n\r\n",
    "cut-chunks": OK + CHUNK,
    "cut-body": OK + BODY[:-1],
    "hangup": b"",
    "not-http": b"SSH-2.0\r\n",
}
stream_closed = threading.Event()


def run(command):
    return subprocess.run(command, shell=True, check=True, capture_output=True, timeout=120).stdout


def spawn(command):
    return subprocess.Popen(shlex.split(command), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


class Script(socketserver.StreamRequestHandler):
    """Sends one of RESPONSES, an endless event stream, or the request as it arrived."""

    def handle(self):
        with contextlib.suppress(ConnectionError):
            if head := self.read_block():
                self.respond(head.split(b" ")[1][1:].decode("latin1"), head)

    def respond(self, name, head):
        if name in RESPONSES:
            self.wfile.write(RESPONSES[name])
        elif name == "events":
            self.wfile.write(OK + b"Content-Type: text/event-stream\r\n\r\ndata: first\n\n")
            self.rfile.read()
            stream_closed.set()
        else:
            request = head + (self.read_block() if b"chunked" in head else b"")
            self.wfile.write(OK + b"Content-Length: %d\r\n\r\n" % len(request) + request)

    def read_block(self):
        block = b""
        while (line := self.rfile.readline()).strip():
            block += line
        return block


def application(environ, start_response):
    """The application that Gunicorn runs."""
    if environ["PATH_INFO"] == "/private":
        start_response("401 Unauthorized", [("Content-Length", "2")])
        return [b"no"]

    body = environ["wsgi.input"].read()
    start_response("200 OK", [])
    return [b"%d bytes, checksum %d" % (len(body), zlib.crc32(body))]


def grpc_echo(messages, context):
    context.set_trailing_metadata([("test-bin", b"\0\xff")])
    for message in messages:
        if message == b"fail":
            context.abort(grpc.StatusCode.NOT_FOUND, "no such café")
        if message == b"late":
            time.sleep(62)
        yield message


def serve_grpc():
    handler = grpc.method_handlers_generic_handler("test", {"Echo": grpc.stream_stream_rpc_method_handler(grpc_echo)})
    server = grpc.server(ThreadPoolExecutor(20), [handler], options=[("grpc.max_concurrent_streams", 2)])
    server.add_insecure_port(f"127.0.0.1:{PORTS['grpc']}")
    server.start()
    server.wait_for_termination()


async def serve_websockets():
    async def echo(client):
        await client.send(await client.recv())
        await client.close(4000, "done")

    async with websockets.serve(echo, "127.0.0.1", PORTS["socket"], subprotocols=["chat"]):
        await asyncio.Future()


def prepare_host():
    Path("hosts").write_text("".join(f"127.0.0.1 {name}.site.test\n" for name in PORTS))
    run("mount --bind hosts /etc/hosts")
    run("ip link set lo up mtu 1500")
    # curl 7.88 corrupts an HTTP/2 upload that fills its send buffer.
    Path("/proc/sys/net/ipv4/tcp_wmem").write_text("4096 2097152 4194304")
    run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem"
        " -subj /CN=site.test -addext 'subjectAltName=DNS:*.site.test'"
    )

    Path("large").write_bytes(random.Random(1).randbytes(3_000_000))
    Path(".gitconfig").write_text(
        "[user]\nname=a\nemail=a@site.test\n[http]\nsslVerify=false\nreceivepack=true\n[core]\ncompression=0\n"
    )
    run("git init source && cp large source && cd source && git add . && git commit -m large")


def wait_for(name):
    for _ in range(600):
        with contextlib.suppress(ConnectionError):
            return socket.create_connection(("127.0.0.1", PORTS[name])).close()
        time.sleep(0.1)
    raise TimeoutError(f"the server {name} did not start")


def start():
    prepare_host()
    Path("registry.yml").write_text(f"version: 0.1\nstorage: inmemory\nhttp: {{addr: ':{PORTS['registry']}'}}\n")
    spawn("docker-registry serve registry.yml")
    spawn("fcgiwrap -s unix:cgi.sock")
    spawn(f"nginx -e stderr -p '{Path.cwd()}' -c '{Path(__file__).parent}/nginx.conf'")
    spawn(f"gunicorn -b 127.0.0.1:{PORTS['gunicorn']} servers")
    spawn("/usr/bin/python3 -c 'import servers; servers.serve_grpc()'")
    spawn("/usr/bin/python3 -c 'import asyncio, servers; asyncio.run(servers.serve_websockets())'")

    script = socketserver.ThreadingTCPServer(("127.0.0.1", PORTS["script"]), Script)
    threading.Thread(target=script.serve_forever, daemon=True).start()
    for name in PORTS:
        wait_for(name)

"""What clients observe through a proxy. Names that start with Test are from Go's httputil/reverseproxy_test.go."""

import asyncio
import hashlib
import http.client
import queue
import re
import shlex
import socket
import ssl
import subprocess
import time
from functools import partial
from pathlib import Path
from urllib.parse import unquote_to_bytes

import grpc
import websockets

from servers import RESPONSES, TIMEOUT, run, stream_closed

CHECKS = {}
# How often a check repeats an exchange whose result depends on a race.
ROUNDS = 16


def check(function):
    CHECKS[function.__name__.replace("_", "-")] = function


def add_for_both_versions(name, function, *arguments):
    for version in ("1.1", "2"):
        CHECKS[f"{name}/http{version}"] = partial(function, version, *arguments)


def check_both_versions(function):
    add_for_both_versions(function.__name__.replace("_", "-"), function)


def curl(version, server, path, options=""):
    """Returns every status, the X-Test fields and trailers, and the body of a successful response."""
    command = f"curl -gsk -m {TIMEOUT} --http{version} -D head {options} 'https://{server}.site.test{path}'"
    result = subprocess.run(shlex.split(command), capture_output=True)
    if result.returncode:
        return "incomplete"

    head = Path("head").read_text("latin1")
    statuses = re.findall(r"(?m)^HTTP/\S+ (\d+)", head)
    fields = re.findall(r"(?mi)^x-test: (.*)", head)
    body = result.stdout if statuses[-1].startswith("2") else b""
    # Go sometimes sends its own 100 and the server's.
    return f"{' '.join(dict.fromkeys(statuses))} {fields} {body if len(body) < 100 else digest(body)}"


def digest(data):
    return "sha256:" + hashlib.sha256(data).hexdigest()


def send(text):
    stream = socket.create_connection(("127.0.0.1", 80), TIMEOUT)
    stream.sendall(text.replace("\n", "\r\n").encode("latin1"))
    return stream


def receive(stream):
    response = http.client.HTTPResponse(stream)
    response.begin()
    return response.status, response.read()


def request(line="GET / HTTP/1.1", fields="", body="", host="script.site.test"):
    return f"{line}\nHost: {host}\n{fields}\n{body}"


def forwarded(text, pattern="x-test", decode=bytes):
    """Returns the status, and the request line and matching fields that the server received."""
    status, body = receive(send(text))
    if status != 200 or not body:
        return status

    line, *fields = body.splitlines()
    fields = sorted(field.lower() for field in fields if re.match(pattern.encode(), field.lower()))
    return f"{status} {decode(line)[:60]} {fields}"


# TestReverseProxy: repeated and hop-by-hop fields, trailers, and a server that hangs up. RFC 9112 for the rest.
for name in RESPONSES:
    add_for_both_versions(f"response/{name}", curl, "script", f"/{name}", "-H TE:trailers")

for name, arguments in {
    "response/trailer-without-te": ("script", "/trailer"),
    "nginx/folded-field": ("nginx", "/folded"),
    "nginx/download": ("nginx", "/large"),
    "nginx/range": ("nginx", "/large", "-r 1000-2000"),
    "nginx/head": ("nginx", "/large", "-I -o /dev/null"),
    "nginx/conditional": ("nginx", "/large", "-H If-None-Match:*"),
    "nginx/gzip": ("nginx", "/gzip", "--compressed"),
    "nginx/quotes": ("nginx", '/?q={"a":1}'),
    "nginx/other-name-of-certificate": ("script", "/", "-H Host:nginx.site.test"),
    "gunicorn/upload": ("gunicorn", "/x", "-T large -H Expect:"),
    "gunicorn/chunks": ("gunicorn", "/x", "-T large -H Expect: -H Transfer-Encoding:chunked"),
    "gunicorn/expect": ("gunicorn", "/", f"-d x -H Expect:100-continue --expect100-timeout 12"),
    "gunicorn/empty-post": ("gunicorn", "/", "-X POST"),
    "gunicorn/get-with-body": ("gunicorn", "/", "-X GET -d x"),
}.items():
    add_for_both_versions(name, curl, *arguments)

CHUNKED = "Transfer-Encoding: chunked\n"
for name, arguments in {
    # TestReverseProxyStripHeadersPresentInConnection, TestReverseProxyStripEmptyConnection, TestXForwardedFor
    "hop-by-hop": [request(fields="Connection:\nConnection: X-Test\nX-Test: a\nProxy-Connection: a\n"), "x-test|proxy"],
    "te": [request(fields="TE: gzip, trailers\n"), "te:"],
    "forwarding-fields": [request(fields="X-Forwarded-For: 192.0.2.1\n"), "x-forwarded-(for|host|proto)|user-agent"],
    # TestReverseProxyQuery
    "query": [request("GET /?b=1&a=%2f+&a HTTP/1.1")],
    "empty-query": [request("GET /? HTTP/1.1")],
    "encoded-path": [request("GET /a%2Fb%20c;d HTTP/1.1")],
    "dot-segments": [request("GET //a/../b HTTP/1.1")],
    "raw-path": [request('GET /"<>`{|}^\xe9 HTTP/1.1'), "x-test", unquote_to_bytes],
    "raw-query": [request('GET /?"<>`{|}^\xe9 HTTP/1.1'), "x-test", unquote_to_bytes],
    "control-byte": [request("GET /\1 HTTP/1.1")],
    "long-target": [request(f"GET /?{'x' * 60_000} HTTP/1.1")],
    "http1.0": [request("GET / HTTP/1.0")],
    "absolute-form": [request("GET http://script.site.test?a HTTP/1.1")],
    "absolute-form-with-other-host": [request("GET http://script.site.test/ HTTP/1.1", host="other.test")],
    "asterisk": [request("OPTIONS * HTTP/1.1")],
    "webdav": [request("PROPFIND / HTTP/1.1")],
    "host-spelling": [request(host="SCRIPT.site.test:80"), "host"],
    "two-hosts": [request(fields="Host: other.test\n")],
    "many-fields": [request(fields="Link: a\n" * 500)],
    "large-field": [request(fields=f"Cookie: {'x' * 60_000}\n")],
    "huge-field": [request(fields=f"Cookie: {'x' * 100_000}\n")],
    "odd-values": [request(fields="X-Test:\nX-Test: caf\xe9\n")],
    "folded-field": [request(fields="X-Test: a\n b\n")],
    "trailer": [request("POST / HTTP/1.1", CHUNKED + "Trailer: X-Test\n", "1;a=b\nx\n0\nX-Test: end\n\n")],
    "length-and-chunks": [request("POST / HTTP/1.1", CHUNKED + "Content-Length: 3\n", "1\nx\n0\n\n"), "content-l"],
    "different-lengths": [request(fields="Content-Length: 0\nContent-Length: 1\n")],
    "other-upgrade": [request(fields="Connection: Upgrade\nUpgrade: other\n"), "upgrade"],
}.items():
    CHECKS[f"request/{name}"] = partial(forwarded, *arguments)


@check
def field_name_case():
    return re.findall(b"(?i)x-test", receive(send(request(fields="X-Test: a\n")))[1])


@check
def pipelining():
    stream = send(request('GET /?" HTTP/1.1') * 2 + request(fields="Connection: close\n"))
    return re.findall(rb"HTTP/1.1 (\d+)", stream.makefile("rb").read())


@check
def half_close_cancels_request():
    stream_closed.clear()
    stream = send(request("GET /events HTTP/1.1"))
    stream.recv(1)
    stream.shutdown(socket.SHUT_WR)
    return stream_closed.wait(TIMEOUT)


@check_both_versions
def event_stream(version):
    """TestReverseProxyFlushInterval, TestReverseProxyCancellation"""
    stream_closed.clear()
    command = f"curl -skN -m {TIMEOUT} --http{version} https://script.site.test/events"
    with subprocess.Popen(command.split(), stdout=subprocess.PIPE) as client:
        first = client.stdout.readline()
        client.kill()
    return first, stream_closed.wait(TIMEOUT)


def early_response(version, url):
    command = f"curl -sk -m {TIMEOUT} --http{version} -H Expect: -T large -o /dev/null -w %{{http_code}} {url} || true"
    return sorted({int(run(command)) for _ in range(ROUNDS)})


add_for_both_versions("early-response/nginx", early_response, "https://nginx.site.test/small")
add_for_both_versions("early-response/gunicorn", early_response, "https://gunicorn.site.test/private")


@check
def early_response_to_slow_writer():
    """Python's and Java's clients read only after they have sent the whole body."""
    stream = send(request("PUT /small HTTP/1.1", "Content-Length: 4000000\n", host="nginx.site.test"))
    try:
        for _ in range(40):
            stream.sendall(bytes(100_000))
            time.sleep(0.1)
    except ConnectionError:
        return "reset"
    return receive(stream)[0]


@check_both_versions
def git_push_and_clone(version):
    git = f"git -c http.version=HTTP/{version}"
    url = "https://nginx.site.test/repo.git"
    for _ in range(ROUNDS):
        run(f"rm -rf repo.git clone && git init --bare repo.git && {git} -C source push {url} HEAD")
    return digest(run(f"{git} clone {url} clone && cat clone/large"))


@check_both_versions
def registry_blob(version):
    blob = digest(Path("large").read_bytes())
    curl(version, "registry", "/v2/app/blobs/uploads/", "-X POST")
    location = re.search(r"(?i)location: https://registry.site.test(\S+)", Path("head").read_text())[1]
    pushed = curl(version, "registry", f"{location}&digest={blob}", "-T large -H Expect:")
    return pushed, curl(version, "registry", f"/v2/app/blobs/{blob}")


@check
def nghttp_many_streams():
    return run("nghttp -m 300 https://nginx.site.test/").count(b"ok")


@check
def nghttp_small_window():
    return digest(run("nghttp -w 12 https://nginx.site.test/large"))


@check
def nghttp_padded_upload():
    return run("nghttp -b 100 -d large https://gunicorn.site.test/")


@check
def websocket():
    async def talk():
        context = ssl.create_default_context(cafile="cert.pem")
        async with websockets.connect("wss://socket.site.test/", ssl=context, subprotocols=["chat"]) as client:
            await client.send(Path("large").read_bytes()[:500_000])
            echo = await client.recv()
            await client.wait_closed()
            return client.subprotocol, digest(echo), client.close_code

    return asyncio.run(asyncio.wait_for(talk(), TIMEOUT))


def grpc_call(messages, timeout=TIMEOUT):
    credentials = grpc.ssl_channel_credentials(Path("cert.pem").read_bytes())
    channel = grpc.secure_channel("grpc.site.test:443", credentials, [("grpc.use_local_subchannel_pool", 1)])
    return channel.stream_stream("/test/Echo")(iter(messages), timeout)


@check
def grpc_messages_and_trailers():
    call = grpc_call([b"a", bytes(3_000_000)])
    return [len(message) for message in call], dict(call.trailing_metadata())["test-bin"]


@check
def grpc_error():
    call = grpc_call([b"fail"])
    return call.code().name, call.details()


@check
def grpc_more_streams_than_the_server_allows():
    calls = []
    for _ in range(10):
        messages = queue.Queue()
        messages.put(b"a")
        calls.append(grpc_call(iter(messages.get, None)))
        next(calls[-1])
    return sum(call.cancel() for call in calls)


@check
def late_first_grpc_message():
    return list(grpc_call([b"late"], 120))

"""A gRPC client for load generation. It sends encoded requests, and does not decode responses or their headers."""

import contextlib
import re
import socket
import ssl
import struct
import subprocess
import urllib.parse
from typing import NamedTuple

from .measure import COMMAND_TIMEOUT, Failed

ADDRESS = ("127.0.0.1", 2376)
SERVICE = "/orca.control.v1.Control"
# Frame types, flags and settings of HTTP/2 (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
DEFAULT_WINDOW, MAX_WINDOW, FRAME_BYTES = 65535, (1 << 31) - 1, 16384


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields):
    """Encodes (number, value) pairs as Protocol Buffers. A value is an integer, a string or an encoded message."""
    parts = []
    for number, value in fields:
        if isinstance(value, int):
            parts += [varint(number << 3), varint(value)]
        else:
            value = value.encode() if isinstance(value, str) else value
            parts += [varint(number << 3 | 2), varint(len(value)), value]
    return b"".join(parts)


class Request(NamedTuple):
    method: str
    body: bytes


def request(method, encoded):
    """Returns a request to the managers' `Control` service."""
    return Request(method, struct.pack(">BI", 0, len(encoded)) + encoded)


def error_of(bundle, request):
    """Sends one request as the user of `bundle`, and returns its error message, or None. nghttp decodes the headers."""
    argv = ["nghttp", "--verbose", "--null-out", "--data=-", "--cert", bundle / "cert.pem", "--key", bundle / "key.pem"]
    argv += ["-H", "content-type: application/grpc", f"https://{ADDRESS[0]}:{ADDRESS[1]}{SERVICE}/{request.method}"]
    process = subprocess.run(argv, input=request.body, capture_output=True, timeout=COMMAND_TIMEOUT)

    headers = dict(re.findall(r"(grpc-\w+): (.*)", process.stdout.decode()))
    if "grpc-status" not in headers:
        raise Failed(f"{request.method} returned no status: {process.stderr.decode().strip()}")
    return None if headers["grpc-status"] == "0" else urllib.parse.unquote(headers["grpc-message"])


class Abandoned(Exception):
    """Another thread ended the connection."""


class Call:
    def __init__(self, body):
        self.unsent = memoryview(body)
        # The change of the stream's send window since it was opened.
        self.credit = 0
        self.has_response = False


class Connection:
    """An HTTP/2 connection of the user of `bundle`. Unless it `reads`, it accepts one byte of each response."""

    def __init__(self, bundle, reads):
        context = ssl.create_default_context(cafile=bundle / "ca.pem")
        context.load_cert_chain(bundle / "cert.pem", bundle / "key.pem")
        context.set_alpn_protocols(["h2"])
        self.socket = context.wrap_socket(socket.create_connection(ADDRESS, COMMAND_TIMEOUT), server_hostname=ADDRESS[0])
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rwb", 1 << 18)

        self.reads = reads
        self.window = self.stream_window = DEFAULT_WINDOW
        self.next_stream = 1
        self.pending = {}
        self.is_abandoned = False

        self.file.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._send(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, MAX_WINDOW if reads else 1))
        self._send(WINDOW_UPDATE, 0, 0, struct.pack(">I", MAX_WINDOW - DEFAULT_WINDOW))

    def abandon(self):
        """Makes `call_all` raise `Abandoned` in the thread that uses the connection."""
        self.is_abandoned = True
        with contextlib.suppress(OSError):
            # The override in `SSLSocket` would drop the TLS state that the other thread uses.
            socket.socket.shutdown(self.socket, socket.SHUT_RDWR)

    def close(self):
        with contextlib.suppress(OSError):
            self.file.close()
        self.socket.close()

    def call_all(self, requests):
        """Sends the requests concurrently, and returns whether each succeeded. A failed call returns no message."""
        calls = [self._open(request) for request in requests]
        try:
            while self.pending:
                while any([self._upload(stream, call) for stream, call in self.pending.items()]):
                    pass
                self.file.flush()
                self._receive()
        except (OSError, Failed) as error:
            raise Abandoned if self.is_abandoned else error
        return [call.has_response for call in calls]

    def _send(self, kind, flags, stream, payload=b""):
        self.file.write(struct.pack(">IBI", len(payload) << 8 | kind, flags, stream))
        self.file.write(payload)

    def _open(self, request):
        headers = {
            ":method": "POST",
            ":scheme": "https",
            ":authority": ADDRESS[0],
            ":path": f"{SERVICE}/{request.method}",
            "content-type": "application/grpc",
        }
        # Literal fields without indexing (RFC 7541, section 6.2.2).
        block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items())
        self._send(HEADERS, END_HEADERS, self.next_stream, block.encode())

        call = self.pending[self.next_stream] = Call(request.body)
        self.next_stream += 2
        return call

    def _upload(self, stream, call):
        """Sends one frame of a request, and returns whether there was anything that the windows allowed."""
        size = min(len(call.unsent), FRAME_BYTES, self.window, self.stream_window + call.credit)
        if size <= 0:
            return False

        self._send(DATA, END_STREAM if size == len(call.unsent) else 0, stream, call.unsent[:size])
        call.unsent = call.unsent[size:]
        call.credit -= size
        self.window -= size
        return True

    def _receive(self):
        head = self.file.read(9)
        if len(head) < 9 or head[3] == GOAWAY:
            raise Failed("the daemon closed a gRPC connection")
        kind, flags, stream = struct.unpack(">3xBBI", head)
        payload = self.file.read(int.from_bytes(head[:3], "big"))

        if stream in self.pending:
            self._on_stream(kind, flags, stream, payload)
        elif kind == WINDOW_UPDATE and stream == 0:
            self.window += int.from_bytes(payload, "big")
        elif kind == SETTINGS and not flags & ACK:
            self.stream_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.stream_window)
            self._send(SETTINGS, ACK, 0)
        elif kind == PING and not flags & ACK:
            self._send(PING, ACK, 0, payload)

    def _on_stream(self, kind, flags, stream, payload):
        call = self.pending[stream]
        if kind == WINDOW_UPDATE:
            call.credit += int.from_bytes(payload, "big")
        elif kind == DATA and payload:
            call.has_response = True
            self._send(WINDOW_UPDATE, 0, 0, struct.pack(">I", len(payload)))

        if kind == RST_STREAM or flags & END_STREAM or call.has_response and not self.reads:
            del self.pending[stream]

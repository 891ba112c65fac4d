"""Loads views from the dashboard's server, without a browser."""

import base64
import http.client
import json
import os
import re
import socket
import subprocess
import time
from typing import BinaryIO

from ..engines import Engine
from ..measure import Failed

TEXT_FRAME = 0x81


class Dashboard:
    """Runs `orca dashboard`, whose CPU time counts towards the engine, and signs in."""

    def __init__(self, engine: Engine) -> None:
        metered = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', engine.meter.procs]
        argv = [*metered, *engine.client, "dashboard", "--listen", "127.0.0.1:0", "--no-open"]
        server = subprocess.Popen(argv, env=engine.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        engine.sandbox.at_exit(server.kill)

        links = (re.search(rb"http://127.0.0.1:(\d+)/\S*#\w+=(\S+)", line) for line in server.stdout or [])
        if not (link := next(filter(None, links), None)):
            raise Failed("the dashboard printed no link")
        self.port = int(link[1])

        connection = http.client.HTTPConnection("127.0.0.1", self.port)
        headers = {"Origin": f"http://127.0.0.1:{self.port}", "Content-Type": "application/json"}
        connection.request("POST", "/api/sign-in", json.dumps({"token": link[2].decode()}), headers)
        response = connection.getresponse()
        self.cookie = response.getheader("Set-Cookie", "").split(";")[0]
        self.key = json.load(response)["key"]

    def load(self, view: dict[str, str]) -> float:
        """Returns the milliseconds from connecting until the view's data has arrived."""
        request = json.dumps({"subscribe": {"id": 1, "query": view}}).encode()
        begin = time.perf_counter()
        with socket.create_connection(("127.0.0.1", self.port)) as connection, connection.makefile("rb") as replies:
            connection.sendall(self._handshake())
            while replies.readline().strip():
                pass

            # A short frame whose mask is zero (RFC 6455, section 5.2).
            connection.sendall(bytes([TEXT_FRAME, 0x80 | len(request), 0, 0, 0, 0]) + request)
            message = read_text(replies)
            elapsed = time.perf_counter() - begin

        if "data" not in json.loads(message):
            raise Failed(f"the dashboard's answer to {view} is {message[:200]!r}")
        return elapsed * 1000

    def _handshake(self) -> bytes:
        lines = [
            "GET /api/live HTTP/1.1",
            f"Host: 127.0.0.1:{self.port}",
            f"Origin: http://127.0.0.1:{self.port}",
            f"Cookie: {self.cookie}",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {base64.b64encode(os.urandom(16)).decode()}",
            f"Sec-WebSocket-Protocol: orca, key.{self.key}",
        ]
        return "\r\n".join([*lines, "", ""]).encode()


def read_text(frames: BinaryIO) -> bytes:
    """Returns the payload of the next text frame."""
    while True:
        kind, length = frames.read(2)
        if length >= 126:
            length = int.from_bytes(frames.read(2 if length == 126 else 8))
        payload = frames.read(length)
        if kind == TEXT_FRAME:
            return payload

"""Minimal PostgreSQL and Redis clients. Running psql or redis-cli for each write would use too much CPU."""

import socket
import struct

from orca_bench.measure import Failed

from .waiting import require

# Timeouts for a connection and for each read, in seconds.
CONNECT_TIMEOUT, READ_TIMEOUT = 1, 3


class Connection:
    """A connection to a published port. After an error, it must be closed, because a response may still arrive."""

    port: int

    def __init__(self, address, port=None):
        self.socket = socket.create_connection((address, port or self.port), CONNECT_TIMEOUT)
        self.socket.settimeout(READ_TIMEOUT)
        self.reader = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.reader.close()
        self.socket.close()

    def read(self, size):
        data = self.reader.read(size)
        require(len(data) == size, "the server closed the connection")
        return data


class PostgresConnection(Connection):
    """The simple query protocol, version 3.0, with trust authentication."""

    port = 5432

    def log_in(self):
        self._request(b"", struct.pack("!HH", 3, 0) + b"user\0postgres\0\0")

    def query(self, sql):
        """Runs and commits a statement that returns at most one column, and returns the values as text."""
        return self._request(b"Q", sql.encode() + b"\0")

    def _request(self, kind, body):
        self.socket.sendall(kind + struct.pack("!I", len(body) + 4) + body)
        values = []
        while True:
            kind, length = struct.unpack("!cI", self.read(5))
            body = self.read(length - 4)
            if kind == b"E":  # ErrorResponse
                raise Failed(next(field[1:] for field in body.decode().split("\0") if field.startswith("M")))
            if kind == b"D":  # DataRow: the value follows the column count and its length.
                values.append(body[6:].decode())
            if kind == b"Z":  # ReadyForQuery
                return values


class RedisConnection(Connection):
    """Inline commands with RESP2 responses."""

    port = 6379

    def query(self, command):
        self.socket.sendall(f"{command}\r\n".encode())
        return self._response()

    def _response(self):
        line = self.reader.readline().decode()
        require(line.endswith("\r\n"), "the server closed the connection")
        kind, text = line[0], line[1:-2]
        require(kind != "-", text)
        if kind == "*":
            return [self._response() for _ in range(int(text))]
        return self.read(int(text) + 2)[:-2].decode() if kind == "$" else text

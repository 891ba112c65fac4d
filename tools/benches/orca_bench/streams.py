"""Measures `exec` streams, published ports, and the overhead of `stats` and `events`."""

import os
import subprocess
import time

from .measure import Failed, compare
from .hosts import Host, gigabits, join

STREAM_BYTES = 1 << 30
ROUNDS = 5
CONTAINERS = 200
WATCHED_SECONDS = 20
PORT = 8080


def exec_rate(engines, directory):
    """Compares the throughput through `exec`, in MB/s."""
    # Reading a sparse file needs no disk I/O.
    source = directory / "stream"
    with source.open("wb") as file:
        file.truncate(STREAM_BYTES)
    for engine in engines:
        engine.run("run", "-d", "--name=stream", "-v", f"{source}:/stream", "busybox", "sleep", "10000")

    def sample(engine):
        with source.open("rb") as file:
            return {
                # `cat` echoes its input, so this case transfers data in both directions.
                "both_ways_mb_per_s": _rate(engine, file, ["exec", "-i", "stream", "cat"]),
                "out_mb_per_s": _rate(engine, subprocess.DEVNULL, ["exec", "stream", "cat", "/stream"]),
            }

    results = compare(engines, sample, ROUNDS)
    for engine in engines:
        engine.remove_all()
    source.unlink()
    return results


def _rate(engine, stdin, argv):
    begin = time.perf_counter()
    child = subprocess.Popen([*engine.client, *argv], env=engine.environment, stdin=stdin, stdout=subprocess.PIPE)
    count = 0
    buffer = bytearray(1 << 20)
    while got := os.readv(child.stdout.fileno(), [buffer]):
        count += got
    if child.wait() != 0 or count != STREAM_BYTES:
        raise Failed(f"`{engine.name} {' '.join(argv)}` wrote {count} bytes and exited with {child.returncode}")
    return STREAM_BYTES / 1e6 / (time.perf_counter() - begin)


def watch_cost(engine):
    """Returns the fraction of a core that daemon and client use while `stats` or `events` watches idle containers."""
    for _ in range(CONTAINERS):
        engine.run("run", "-d", "busybox", "sleep", "10000")
    time.sleep(3)
    shares = {}
    for name, argv in [("idle", None), ("stats", ["stats"]), ("events", ["events"])]:
        shares[name] = _core_fraction(engine, argv)
    engine.remove_all()
    return shares


def _core_fraction(engine, argv):
    client = None
    if argv:
        client = subprocess.Popen(
            [*engine.client, *argv],
            env=engine.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        time.sleep(2)
    before = engine.meter.milliseconds() + _cpu_ms(client)
    time.sleep(WATCHED_SECONDS)
    used = engine.meter.milliseconds() + _cpu_ms(client) - before
    if client:
        client.terminate()
        client.wait()
    return float(f"{used / WATCHED_SECONDS / 1000:.4f}")


def _cpu_ms(client):
    """Returns the CPU time of a running process in milliseconds (fields 14 and 15 of proc_pid_stat(5))."""
    if not client:
        return 0
    with open(f"/proc/{client.pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) * 1000 / os.sysconf("SC_CLK_TCK")


class Peer(Host):
    """An external host that connects to an engine's published ports."""

    ADDRESS, ENGINE_ADDRESS = "10.99.0.2", "10.99.0.1"

    def __init__(self, engine):
        super().__init__(engine.sandbox)
        join((engine.daemon.pid, f"{self.ENGINE_ADDRESS}/24"), (self.pid, f"{self.ADDRESS}/24"), "cable")


def serve(engine, program, *arguments):
    """Runs a host binary in a container, through a bind mount of `/`, and publishes its port."""
    chroot = ["chroot", "/host", program, *arguments]
    # iperf3 writes into /tmp.
    mounts = ["-v", "/:/host:ro", "--tmpfs", "/host/tmp"]
    engine.run("run", "-d", "-p", f"{PORT}:{PORT}", *mounts, "busybox", *chroot)
    time.sleep(1)


def throughput(peer):
    """Returns the throughput of one TCP connection in Gbit/s."""
    return gigabits(peer.pid, Peer.ENGINE_ADDRESS, PORT)


SERVER_SCRIPT = f"""
import socket
server = socket.create_server(("", {PORT}), backlog=1024)
while True:
    server.accept()[0].close()
"""
CLIENT_SCRIPT = f"""
import socket, time
end, count = time.monotonic() + 1, 0
while time.monotonic() < end:
    connection = socket.create_connection(("{Peer.ENGINE_ADDRESS}", {PORT}))
    connection.recv(1)
    connection.close()
    count += 1
print(count)
"""


def connections(peer):
    """Returns sequential connections per second."""
    return float(peer.run("python3", "-c", CLIENT_SCRIPT))


def port_rate(engines):
    """Measures the throughput and connection rate of each engine in alternating rounds."""
    results = {}
    for name, metric, server in [
        ("gbit_per_s", throughput, ["iperf3", "--server", "--port", str(PORT)]),
        ("connections_per_s", connections, ["python3", "-c", SERVER_SCRIPT]),
    ]:
        for engine in engines:
            serve(engine, *server)
        peers = {engine: Peer(engine) for engine in engines}
        results |= compare(engines, lambda engine: {name: metric(peers[engine])}, ROUNDS)
        for peer in peers.values():
            peer.close()
        for engine in engines:
            engine.remove_all()
    return results

"""Compares Orca's Engine API with dockerd's, using the same clients for both."""

import socket
import subprocess
import time

from .measure import Failed, compare, pss_mib, rounded, timed

CONTAINERS = 500
EVENT_STREAMS = 1000
STREAM_MIB = 512


def request(path, line):
    """Sends a request to the socket at `path`, and returns the connection once the response has started."""
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(str(path))
    connection.sendall(f"{line} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n".encode())
    if (status := connection.recv(12)) != b"HTTP/1.1 200":
        raise Failed(f"{line} returned {status}")
    return connection


def list_ms(path):
    begin = time.perf_counter()
    with request(path, "GET /containers/json?all=1") as connection:
        while connection.recv(1 << 20):
            pass
    return (time.perf_counter() - begin) * 1000


def event_streams_mib(orca, path):
    before = pss_mib([orca.daemon.pid])
    connections = [request(path, "GET /events") for _ in range(EVENT_STREAMS)]
    time.sleep(1)
    growth = pss_mib([orca.daemon.pid]) - before
    for connection in connections:
        connection.close()
    return rounded(growth)


def measure(orca, docker):
    """Returns the times of both daemons in alternating pairs, and the memory of Orca's idle event streams."""
    sockets = {"orca": orca.run_dir / "orca.sock", "docker": docker.dir / "docker.sock"}

    def times(rounds, target, sample):
        return {**compare(sockets, lambda name: {"ms": sample(sockets[name])}, rounds, warm_up=True), "target": target}

    def cli(*args):
        return lambda path: timed([*docker.client, "-H", f"unix://{path}", *args], docker.environment).wall_ms

    def stdin_ms(path):
        begin = time.perf_counter()
        argv = [*docker.client, "-H", f"unix://{path}", "exec", "-i", "idle", "dd", "of=/dev/null", "bs=1M"]
        subprocess.run(argv, input=bytes(STREAM_MIB << 20), env=docker.environment, check=True, capture_output=True)
        return (time.perf_counter() - begin) * 1000

    results = {"event_streams_mib": event_streams_mib(orca, sockets["orca"]), "event_streams_target_mib": 20}
    results["run_rm"] = times(20, 0.25, cli("run", "--rm", "busybox", "true"))
    output = ["dd", "if=/dev/zero", "bs=1M", f"count={STREAM_MIB}"]
    results["attach"] = times(5, 1, cli("run", "--rm", "--log-driver=none", "--network=none", "busybox", *output))
    for engine in (orca, docker):
        engine.run("run", "-d", "--name=idle", "busybox", "sleep", "1000")
    results["exec_stdout"] = times(5, 1, cli("exec", "idle", *output))
    results["exec_stdin"] = times(5, 1, stdin_ms)
    for engine in (orca, docker):
        for _ in range(CONTAINERS - 1):
            engine.run("create", "--label=app=web", "-p", "80", "busybox", "true")
    results["list"] = times(20, 0.5, list_ms)
    for engine in (orca, docker):
        engine.remove_all()
    return results

"""Measures the CPU time of a health check and of an HTTP probe."""

import subprocess
import sys
import time

from .measure import Failed, round_count, spread, timeout

# The first checks are not counted, because they overlap with the start of the container.
SKIPPED, CHECKS = 2, 12
PROBES = 50

PROJECT = """
name: probed
services:
  web:
    image: busybox
    command: sleep 1000
    x-orca-probes: {readiness: {http: {port: 80}, interval: 100ms}}
"""
# Prints a line for each request.
SERVER = r"""
import socket
server = socket.create_server(("", 80))
while True:
    with server.accept()[0] as client:
        client.recv(4096)
        client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
    print(flush=True)
"""


def sample(engine):
    """Returns the CPU time per check of the daemons, the shim, the runtime and the check's own process."""
    # Each check appends one byte to this file, which is on a tmpfs.
    counter = engine.sandbox.run_dir / "checks"
    counter.write_bytes(b"")
    options = ["-v", f"{counter}:/checks", "--health-cmd", "echo >>/checks", "--health-interval", "100ms"]
    engine.run("run", "-d", *options, "busybox", "sleep", "1000")

    def after(checks):
        with timeout(60, f"{checks} health checks on {engine.name}"):
            while (count := counter.stat().st_size) < checks:
                time.sleep(0.002)
        return count, engine.meter.milliseconds()

    first, before = after(SKIPPED)
    last, total = after(first + CHECKS)
    engine.remove_all()
    return {"cpu_ms": (total - before) / (last - first)}


def sample_probe(engine):
    """Returns the milliseconds of CPU time per HTTP probe. The server runs outside the metered cgroups."""
    file = engine.sandbox.run_dir / "probed.yml"
    file.write_text(PROJECT)
    engine.run("compose", "-f", file, "up", "-d")
    pid = engine.run("inspect", "-f", "{{.State.Pid}}", "probed-web-1").strip()

    def after(server, probes):
        with timeout(60, f"{probes} HTTP probes"):
            if not all(server.stdout.readline() for _ in range(probes)):
                raise Failed("the probed server has exited")
        return engine.meter.milliseconds()

    with subprocess.Popen(["nsenter", "-n", "-t", pid, sys.executable, "-c", SERVER], stdout=subprocess.PIPE) as server:
        try:
            before = after(server, CHECKS)
            return (after(server, PROBES) - before) / PROBES
        finally:
            server.kill()
            engine.run("compose", "-f", file, "down", "-t", "0")


def compare_probe(engine):
    """Measures HTTP probes and command checks in turns."""
    rounds = [(sample_probe(engine), sample(engine)["cpu_ms"]) for _ in range(round_count(3))]
    return {
        "http_ms": spread([http for http, _ in rounds]),
        "command_ms": spread([command for _, command in rounds]),
        "percent": spread([100 * http / command for http, command in rounds]),
        "target_percent": 10,
    }

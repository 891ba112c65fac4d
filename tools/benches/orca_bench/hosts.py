"""Simulated hosts: network namespaces connected by veth pairs."""

import ctypes
import json
import os
import subprocess
import threading
import time

from .measure import COMMAND_TIMEOUT, Failed, timeout, format_command

# Timeout for a server or namespace to become ready, in seconds.
READY_TIMEOUT = 30


def enter(pid, argv):
    """Wraps a command so that it runs in the network namespace of `pid`."""
    return ["nsenter", "--net", "--target", str(pid), "--", *map(str, argv)]


def enter_thread(pid):
    """Moves this thread, and the threads and processes that it starts later, to the network namespace of `pid`."""
    with open(f"/proc/{pid}/ns/net") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0) != 0:
            raise Failed(f"cannot enter {namespace.name}: {os.strerror(ctypes.get_errno())}")


def run(pid, *argv):
    """Runs a command in the network namespace of `pid` and returns its stdout."""
    with timeout(COMMAND_TIMEOUT, f"{format_command(argv)} to exit"):
        process = subprocess.run(enter(pid, argv), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if process.returncode != 0:
        raise Failed(f"{format_command(argv)} exited with {process.returncode}: {process.stderr.strip() or process.stdout[-500:]}")
    return process.stdout


def retry(attempt):
    """Retries `attempt` until it succeeds or the timeout expires."""
    deadline = time.monotonic() + READY_TIMEOUT
    while True:
        try:
            return attempt()
        except (Failed, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def start(sandbox, pid, *argv):
    """Starts a server in the network namespace of `pid` and waits for its first line of output."""
    child = subprocess.Popen(enter(pid, argv), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    sandbox.at_exit(lambda: (child.kill(), child.wait()))
    with timeout(READY_TIMEOUT, f"{format_command(argv)} to become ready"):
        line = child.stdout.readline()
    if not line:
        raise Failed(f"{format_command(argv)} exited before it was ready")
    # Drain the remaining output so that the server does not block.
    threading.Thread(target=child.stdout.read, daemon=True).start()


def serve_iperf(sandbox, pid, port=5201):
    """Starts an iperf3 server in the network namespace of `pid`."""
    start(sandbox, pid, "iperf3", "--server", "--forceflush", "--port", port)


def iperf(pid, address, *options, port=5201, size=None):
    """Transfers `size` bytes, or for one second, and returns iperf3's summary."""
    limit = ["--bytes", size] if size else ["--time", 1]
    argv = ["iperf3", "--json", *limit, "--client", address, "--port", port, *options]
    report = json.loads(run(pid, *argv))
    if "error" in report:
        raise Failed(f"iperf3: {report['error']}")
    return report["end"]


def gigabits(pid, address, port=5201, size=None):
    """Returns the throughput of one TCP connection in Gbit/s."""
    return iperf(pid, address, port=port, size=size)["sum_received"]["bits_per_second"] / 1e9


class Host:
    """A separate network namespace."""

    def __init__(self, sandbox):
        self.holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self.pid = self.holder.pid
        sandbox.at_exit(self.close)
        with timeout(READY_TIMEOUT, "a new network namespace"):
            while os.readlink(f"/proc/{self.pid}/ns/net") == os.readlink("/proc/self/ns/net"):
                time.sleep(0.01)
        self.run("ip", "link", "set", "lo", "up")

    def close(self):
        """Deletes the namespace and its interfaces."""
        self.holder.kill()
        self.holder.wait()

    def run(self, *argv):
        """Runs a command on this host and returns its stdout."""
        return run(self.pid, *argv)


def join(one, other, device):
    """Connects two network namespaces with a veth pair. Each end is a (PID, CIDR address or None) tuple."""
    (one, here), (other, there) = one, other
    run(one, "ip", "link", "add", device, "type", "veth", "peer", "name", device, "netns", other)
    for pid, address in ((one, here), (other, there)):
        if address:
            run(pid, "ip", "address", "add", address, "dev", device)
        run(pid, "ip", "link", "set", device, "up")


class Switch(Host):
    """A host with a bridge that connects other hosts."""

    def __init__(self, sandbox):
        super().__init__(sandbox)
        self.run("ip", "link", "add", "switch", "type", "bridge")
        self.run("ip", "link", "set", "switch", "up")

    def plug(self, number, pid):
        """Connects the network namespace of `pid` to the bridge and returns its address."""
        port, address = f"port{number}", f"10.98.0.{number}"
        join((pid, f"{address}/24"), (self.pid, None), port)
        self.run("ip", "link", "set", port, "master", "switch")
        return address

"""Hosts beside those of the engines: network namespaces with cables between them, and the programs that run there."""

import json
import os
import subprocess
import threading
import time

from bench_figures import COMMAND, Failed, within, words

# Seconds until a program that was started is ready, or something else works that needs a moment.
READY = 30


def enter(pid, argv):
    """The command that runs another one in the network namespace of a process."""
    return ["nsenter", "--net", "--target", str(pid), "--", *map(str, argv)]


def run(pid, *argv):
    """What a program prints there, which must succeed."""
    with within(COMMAND, f"the end of {words(argv)}"):
        done = subprocess.run(enter(pid, argv), stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode != 0:
        raise Failed(f"{words(argv)} ended with {done.returncode}: {done.stderr.strip() or done.stdout[-500:]}")
    return done.stdout


def patiently(attempt):
    """Tries something again until it works."""
    deadline = time.monotonic() + READY
    while True:
        try:
            return attempt()
        except (Failed, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def start(sandbox, pid, *argv):
    """Starts a program there that says when it is ready, and ends with the benchmark."""
    child = subprocess.Popen(enter(pid, argv), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    sandbox.at_exit(lambda: (child.kill(), child.wait()))
    with within(READY, f"{words(argv)}, ready"):
        line = child.stdout.readline()
    if not line:
        raise Failed(f"{words(argv)} ended before it was ready")
    # Nobody asks for the rest, which must go somewhere.
    threading.Thread(target=child.stdout.read, daemon=True).start()


def serve_iperf(sandbox, pid, port=5201):
    """Has iperf3 answer there."""
    start(sandbox, pid, "iperf3", "--server", "--forceflush", "--port", port)


def iperf(pid, address, *options, port=5201, size=None):
    """The report of iperf3 about a transfer from there to an address: of so many bytes, or for two seconds."""
    limit = ["--bytes", size] if size else ["--time", 2]
    argv = ["iperf3", "--json", *limit, "--client", address, "--port", port, *options]
    report = json.loads(run(pid, *argv))
    if "error" in report:
        raise Failed(f"iperf3: {report['error']}")
    return report["end"]


def gigabits(pid, address, port=5201, size=None):
    """Gigabits a second of one connection."""
    return iperf(pid, address, port=port, size=size)["sum_received"]["bits_per_second"] / 1e9


class Host:
    """A machine of its own, as far as the network goes."""

    def __init__(self, sandbox):
        self.holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self.pid = self.holder.pid
        sandbox.at_exit(self.close)
        with within(READY, "a new network namespace"):
            while os.readlink(f"/proc/{self.pid}/ns/net") == os.readlink("/proc/self/ns/net"):
                time.sleep(0.01)
        self.run("ip", "link", "set", "lo", "up")

    def close(self):
        """Ends it, and with it its cables."""
        self.holder.kill()
        self.holder.wait()

    def run(self, *argv):
        """What a program prints on it."""
        return run(self.pid, *argv)


def join(one, other, device):
    """Lays a cable between the network namespaces of two processes, each of which has an address with a prefix."""
    (one, here), (other, there) = one, other
    run(one, "ip", "link", "add", device, "type", "veth", "peer", "name", device, "netns", other)
    for pid, address in ((one, here), (other, there)):
        if address:
            run(pid, "ip", "address", "add", address, "dev", device)
        run(pid, "ip", "link", "set", device, "up")


class Switch(Host):
    """A host whose only work is to connect others."""

    def __init__(self, sandbox):
        super().__init__(sandbox)
        self.run("ip", "link", "add", "switch", "type", "bridge")
        self.run("ip", "link", "set", "switch", "up")

    def plug(self, number, pid):
        """Gives the network of a process an address on the switch; which."""
        port, address = f"port{number}", f"10.98.0.{number}"
        join((pid, f"{address}/24"), (self.pid, None), port)
        self.run("ip", "link", "set", port, "master", "switch")
        return address

"""Measures the first response of a service at zero replicas, and the requests that fail while it scales."""

import contextlib
import json
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from .measure import Failed, round_count, spread, timeout

HOST = "nap.localhost"
ROUNDS = 10
IDLE_SECONDS = 1
REPLICAS = 4
CLIENTS = 16
# Longer than the autoscaler waits before it removes replicas.
SCALING_TIMEOUT = 600
# httpd closes each connection. Unless the response says so, a POST may be sent on it and fail, even without scaling.
SLOW_PAGE = "#!/bin/sh\nsleep 0.2\nprintf 'Connection: close\\r\\nContent-Length: 2\\r\\n\\r\\nok'\n"


class Site:
    """An autoscaled busybox server, and the outcomes of the requests to it."""

    def __init__(self, orca):
        self.orca = orca
        self.outcomes = []

    def deploy(self):
        autoscale = {"min": 0, "max": REPLICAS, "concurrency": 2, "idle": f"{IDLE_SECONDS}s"}
        service = {
            "image": "busybox",
            "command": "httpd -f -h /",
            "stop_signal": "SIGKILL",
            "configs": [{"source": "slow", "target": "/cgi-bin/slow", "mode": 0o755}],
            "x-orca-routes": [{"host": HOST, "target": 80, "tls": "off"}],
            "deploy": {"x-orca-autoscale": autoscale},
        }
        file = self.orca.dir / "nap.yml"
        file.write_text(json.dumps({"services": {"web": service}, "configs": {"slow": {"content": SLOW_PAGE}}}))
        self.orca.run("stack", "deploy", "-d", "-c", file, "nap")

        with timeout(60, "the route to work"):
            while self.request("/etc/group") is None:
                time.sleep(0.1)
        self.outcomes.clear()

    def request(self, path, *options):
        """Returns the milliseconds from connecting to the end of the response, or None if the request fails."""
        enter = ["nsenter", f"--net=/proc/{self.orca.daemon.pid}/ns/net"]
        curl = ["curl", "-fsSm90", "--noproxy", "*", "-o/dev/null", "-w%{time_total}", f"-HHost: {HOST}", *options]
        process = subprocess.run([*enter, *curl, f"http://127.0.0.1{path}"], capture_output=True, text=True)
        self.outcomes.append(process.returncode == 0)
        if process.returncode != 0:
            print(f"request {len(self.outcomes)}, after {process.stdout} s: {process.stderr.strip()}", file=sys.stderr)
            return None
        return float(process.stdout) * 1000

    def post(self):
        """Sends a slow request that the proxy may not repeat."""
        self.request("/cgi-bin/slow", "--data", "x")

    def wait_for_replicas(self, count):
        with timeout(SCALING_TIMEOUT, f"{count} replicas"):
            while len(self.orca.run("ps", "-q", "--filter", "name=nap_web").split()) != count:
                time.sleep(0.2)

    def first_response_ms(self):
        self.wait_for_replicas(0)
        time.sleep(0.5)
        if (elapsed := self.request("/etc/group")) is None:
            raise Failed(f"a request to a service at zero replicas failed\n{self.orca.log_tail()}")
        return elapsed

    @contextlib.contextmanager
    def clients(self, count):
        """Keeps `count` requests in progress during the block."""
        done = threading.Event()

        def client():
            while not done.is_set():
                self.post()

        with ThreadPoolExecutor(count) as pool:
            futures = [pool.submit(client) for _ in range(count)]
            try:
                yield
            finally:
                done.set()
        for future in futures:
            future.result()

    def scale_both_ways(self):
        self.wait_for_replicas(0)
        with self.clients(1):
            with self.clients(CLIENTS - 1):
                self.wait_for_replicas(REPLICAS)
            self.wait_for_replicas(1)

        # These requests arrive around the time at which the last task stops.
        for step in range(20):
            time.sleep(IDLE_SECONDS + step / 10)
            self.post()


def measure(orca):
    """Returns the time to the first response, and the number of failed requests."""
    site = Site(orca)
    site.deploy()
    first = [site.first_response_ms() for _ in range(round_count(ROUNDS))]
    site.scale_both_ways()
    orca.run("stack", "rm", "nap")

    counts = {"requests": len(site.outcomes), "lost": site.outcomes.count(False)}
    return {"first_ms": spread(first), "target_ms": 150, **counts, "target_lost": 0}

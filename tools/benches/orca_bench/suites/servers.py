"""Measures the way from a laptop and three blank servers to a site, and the release of a one-line change."""

import re
import subprocess
import time

from ..guest import rootfs
from ..measure import COMMAND_TIMEOUT, Failed, round_count, rounded, spread, testkit_binary, timed, timeout
from ..sandbox import busybox

ADDRESSES = ["10.77.0.1", "10.77.0.2", "10.77.0.3"]
ROUNDS = 5
MONITOR_SECONDS = 1
# For each node.
REQUESTS_PER_SECOND = 50

DOCKERFILE = """FROM scratch
COPY root /
COPY index.html /www/
CMD ["httpd", "-f", "-h", "/www"]
"""
# As PID 1, httpd would ignore SIGTERM.
COMPOSE = f"""services:
  web:
    build: .
    init: true
    deploy:
      replicas: 3
      update_config: {{monitor: {MONITOR_SECONDS}s}}
    x-orca-routes: ['shop.test:80']
"""


class Suite:
    def __init__(self, orca_binary, sandbox):
        self.orca_binary = orca_binary
        self.sandbox = sandbox
        self.project = sandbox.dir / "shop"
        self.laptop = None

    def boot(self):
        # In its own session, the driver survives Ctrl-C and can remove the guests.
        argv = [testkit_binary(self.orca_binary, "servers"), rootfs("sshd")]
        driver = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True)
        self.sandbox.at_exit(driver.communicate)
        self.laptop = driver.stdout.readline().strip()
        if not self.laptop:
            raise Failed("the servers did not boot")

    def write_project(self):
        busybox(self.project / "root")
        (self.project / "Dockerfile").write_text(DOCKERFILE)
        (self.project / "compose.yml").write_text(COMPOSE)

    def orca(self, *args):
        return timed([self.laptop, self.orca_binary, *args]).wall_ms / 1000

    def curl(self, address, *args):
        return [self.laptop, "curl", "-sk", "--max-time", "5", "--connect-to", f"::{address}:", *args]

    def release(self, page):
        """Deploys a page, and returns the seconds until the command has ended and every node serves the page."""
        (self.project / "index.html").write_text(page)
        begin = time.monotonic()
        self.orca("stack", "deploy", "--build", "-c", self.project / "compose.yml", "shop")

        with timeout(COMMAND_TIMEOUT, "every node to serve the page"):
            for address in ADDRESSES:
                request = self.curl(address, "https://shop.test/")
                while subprocess.run(request, capture_output=True, text=True).stdout != page:
                    time.sleep(0.05)
        return time.monotonic() - begin

    def start_load(self, address):
        """Starts a client that logs the HTTP status and curl's exit code for each request."""
        options = ["--rate", f"{REQUESTS_PER_SECOND}/s", "-w", "%{stderr}%{http_code} %{exitcode}\n"]
        argv = self.curl(address, *options, "https://shop.test/?[1-1000000]")
        with (self.sandbox.dir / address).open("w") as log:
            client = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=log)
        self.sandbox.at_exit(client.kill)
        return client

    def changes(self):
        clients = [self.start_load(address) for address in ADDRESSES]
        samples = [self.release(f"version {number}") for number in range(round_count(ROUNDS))]

        # A request that hangs must have time to fail.
        time.sleep(6)
        for client in clients:
            if client.poll() is not None:
                raise Failed("curl ended early; --rate needs version 7.84")
            client.kill()
            client.wait()

        logs = [(self.sandbox.dir / address).read_text() for address in ADDRESSES]
        results = [line for log in logs for line in re.findall(r"(.*)\n", log)]
        lost = sum(line != "200 0" for line in results)
        return {"s": spread(samples), "target_s": 5 + MONITOR_SECONDS, "requests": len(results), "lost": lost, "target_lost": 0}

    def two_commands(self):
        """`node add` and `stack deploy --build` until HTTPS works, and then one-line changes under load."""
        self.boot()
        self.write_project()

        add = self.orca("node", "add", "alice@one", "alice@two", "alice@three")
        deploy = self.release("first version")
        yield "first", {"add_s": rounded(add), "deploy_s": rounded(deploy), "s": rounded(add + deploy), "target_s": 60}
        yield "change", self.changes()


MEASUREMENTS = [Suite.two_commands]

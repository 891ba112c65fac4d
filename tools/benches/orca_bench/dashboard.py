"""Measures `orca dashboard` in Chromium, on the leader of a cluster with 100 nodes and 5,000 tasks."""

import contextlib
import json
import os
import shutil
import signal
import statistics
import subprocess
import threading
import time
from pathlib import Path

from .hosts import READY_TIMEOUT, Host, enter
from .measure import MIB, Failed, pss_mib, rounded, spread, timeout
from .stub_cluster import REPLICAS
from .stubs import Coprocess

DRIVER = Path(__file__).resolve().parents[3] / "crates/dashboard/web/bench/driver.mjs"
NODES, TASKS = 100, 5000
LOADS, CHANGES = 3, 5
# The dashboard reads the counters of 100 nodes every 30 seconds. The three pages together cover one such round.
PAGE_SECONDS = 10
LINES_PER_SECOND, LOG_SECONDS = 10_000, 16
WRITES_PER_SECOND = 50


class Dashboard:
    """`orca dashboard` and a browser, in a network namespace of their own."""

    def __init__(self, sandbox, node):
        if not (chromium := shutil.which("chromium")):
            raise Failed("chromium is missing; install Debian's chromium package")
        host = Host(sandbox)
        self.browser = Coprocess(sandbox, "the browser", enter(host.pid, ["node", DRIVER, chromium]))
        argv = enter(host.pid, [*node.client, "dashboard", "--no-open", "--listen", "127.0.0.1:0"])
        if assets := os.environ.get("ASSETS"):
            argv += ["--assets", assets]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "text": True}
        self.server = subprocess.Popen(argv, env=node.environment, **pipes)

    def next_link(self):
        """Returns an unused sign-in link. The server prints one when it starts, and one for each SIGUSR1."""
        with timeout(READY_TIMEOUT, "a link from `orca dashboard`"):
            if not (link := self.server.stdout.readline().strip()):
                raise Failed(f"`orca dashboard` exited with {self.server.wait()}")
        return link

    def call(self, *command):
        self.browser.send(json.dumps(command))
        return self.browser.receive()

    def memory_mib(self):
        browser = self.call("memory")
        heap, renderer = rounded(browser["heap"] / MIB), pss_mib(browser["renderers"])
        return {"server": pss_mib([self.server.pid]), "renderer": renderer, "js_heap": heap}

    def close(self):
        self.browser.close()
        self.server.kill()
        self.server.wait()


def measure(cluster):
    begin = time.perf_counter()
    cluster.grow(NODES)
    cluster.deploy(TASKS, os.environ.get("WORKLOAD", "plain"))
    cluster.wait_for_tasks()
    cluster.wait_until_quiet()
    yield "setup", {"s": rounded(time.perf_counter() - begin), "wrongly_down": len(cluster.marked_down())}
    leader = cluster.leader()
    closed = cluster.cpu_percent(PAGE_SECONDS)[leader]
    with contextlib.closing(Dashboard(cluster.sandbox, leader)) as dashboard:
        yield "load", first_load(dashboard)
        yield "change", change(dashboard, cluster, leader)
        yield "pages", pages(dashboard, cluster, leader, closed)
        yield "logs", logs(dashboard, cluster, leader)


def first_load(dashboard):
    """Time and bytes from opening a sign-in link until the overview shows every task."""
    loads = []
    for _ in range(LOADS):
        loads.append(dashboard.call("load", dashboard.next_link(), TASKS))
        dashboard.server.send_signal(signal.SIGUSR1)
    times, size = [load["ms"] for load in loads], max(load["bytes"] for load in loads)
    usable = spread(times) | {"first": rounded(times[0])}
    return {"usable_ms": usable, "target_ms": 1000, "kb": rounded(size / 1000), "target_kb": 300}


def change(dashboard, cluster, leader):
    """Time from starting `service scale` until the overview counts the new task as running."""
    samples = []
    for added in range(1, CHANGES + 1):
        dashboard.browser.send(json.dumps(["waitForTasks", TASKS + added]))
        begin = time.time() * 1000
        leader.run("service", "scale", "--detach", f"{cluster.services[0]}={REPLICAS + added}")
        samples.append(dashboard.browser.receive()["at"] - begin)
    return {"ms": spread(samples), "target_ms": 1000}


def pages(dashboard, cluster, leader, closed):
    """The leader's CPU usage without a dashboard process, and with each page open."""
    views = {
        "overview": ("/", ".stat-value"),
        "topology": ("/topology", ".topology-node"),
        "service": (f"/services/{cluster.services[0]}", "main .card"),
    }
    percent, open_ms = {"closed": rounded(closed)}, {}
    retries, begin, before = cluster.stubs.counters()["retries"], time.perf_counter(), leader.meter.milliseconds()
    for name, (path, selector) in views.items():
        open_ms[name] = rounded(dashboard.call("open", path, selector))
        percent[name] = rounded(cluster.cpu_percent(PAGE_SECONDS)[leader])
        if directory := os.environ.get("SCREENSHOTS"):
            dashboard.call("screenshot", f"{directory}/{name}.png")
    mean = (leader.meter.milliseconds() - before) / (time.perf_counter() - begin) / 10
    return {
        "open_ms": open_ms,
        "manager_percent": percent,
        "added_percent": rounded(mean - closed),
        "target_percent": 2,
        "session_retries": cluster.stubs.counters()["retries"] - retries,
    }


class LogWriter(threading.Thread):
    """Writes lines of about 100 bytes at a fixed rate. Each has the time at which it was due."""

    def __init__(self, pipe):
        super().__init__(daemon=True)
        self.pipe, self.rate = pipe, 0

    def run(self):
        begin, batch = time.time(), LINES_PER_SECOND // WRITES_PER_SECOND
        for write in range(1, LOG_SECONDS * WRITES_PER_SECOND + 1):
            due = begin + write / WRITES_PER_SECOND
            time.sleep(max(due - time.time(), 0))
            prefix = f"written={due * 1000:.0f} level=info method=GET status=200 duration=12ms path=/api/v1/orders/"
            self.pipe.write("".join(f"{prefix}{write * batch + line}\n" for line in range(batch)).encode())
            self.rate = write * batch / (time.time() - begin)


def logs(dashboard, cluster, leader):
    """Delay and memory of a log view. A real container on another node copies a named pipe to its output."""
    node, path = next(node for node in cluster.managers if node is not leader), cluster.sandbox.dir / "log-lines"
    os.mkfifo(path)
    with path.open("r+b", buffering=0) as pipe:
        flags = ["--constraint", f"node.hostname=={node.name}", "--mount", f"type=bind,src={path},dst=/lines"]
        leader.run("service", "create", "-d", "--no-resolve-image", "--name", "log", *flags, "busybox", "cat", "/lines")
        pipe.write(f"written={time.time() * 1000:.0f} ready\n".encode())
        dashboard.call("open", "/services/log/logs", ".log-line")
        memory, samples, writer = {"before": dashboard.memory_mib()}, [], LogWriter(pipe)
        writer.start()
        begin = time.perf_counter()
        for name, end in {"halfway": LOG_SECONDS / 2, "after": LOG_SECONDS}.items():
            while time.perf_counter() - begin < end - 0.5:
                time.sleep(0.5)
                samples.append(dashboard.call("readLog"))
            memory[name] = dashboard.memory_mib()
        with timeout(READY_TIMEOUT, "the container to read its input"):
            writer.join()
    lags = [sample["lag"] for sample in samples]
    return {
        "lines_per_s": rounded(writer.rate),
        "lag_ms": {"median": statistics.median(lags), "max": max(lags), "last": lags[-1]},
        "skipped": samples[-1]["skipped"],
        "mib": memory,
    }

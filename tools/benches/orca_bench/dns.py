"""Compares Orca's container DNS server with Docker's embedded one."""

import json

from .measure import compare
from .hosts import run
from .ports import inspect

ROUNDS = 5
SECONDS = 0.5
RATE = 10_000


def start_client(engine):
    """Starts a container named `web` and a client on the same network, and returns the client's PID."""
    engine.run("network", "create", "names")
    engine.run("run", "-d", "--network", "names", "--name", "web", "busybox", "sleep", "10000")
    name = engine.run("run", "-d", "--network", "names", "busybox", "sleep", "10000").strip()
    return inspect(engine, name)["State"]["Pid"]


def measure(orca, docker, load):
    """Measures queries per second with 1 and 16 in flight, and latency at a fixed rate."""
    clients = {engine.name: start_client(engine) for engine in (orca, docker)}

    def query(engine, pace):
        return json.loads(run(clients[engine], load, "dns", "127.0.0.11:53", "web", pace, SECONDS))

    def sample(engine):
        rates = {"one_at_a_time": query(engine, 1)["per_s"], "sixteen_at_a_time": query(engine, 16)["per_s"]}
        # This can leave a backlog, so it comes last.
        paced = query(engine, f"{RATE}/s")
        return rates | {"p50_us": paced["p50_us"], "p99_us": paced["p99_us"]}

    results = compare(clients, sample, ROUNDS)
    for engine in (orca, docker):
        engine.remove_all()
        engine.run("network", "rm", "names")
    return {**results, "target_ratio": 1, "target_p99_us": 1000}

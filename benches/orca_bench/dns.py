"""Compares Orca's container DNS server with Docker's embedded one."""

import json

from .measure import rounded
from .hosts import run
from .ports import inspect

ROUNDS = 4
SECONDS = 2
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

    results = {}
    for name, pace in [("one_at_a_time", 1), ("sixteen_at_a_time", 16)]:
        rounds = [{engine: query(engine, pace)["per_s"] for engine in clients} for _ in range(ROUNDS)]
        ours, theirs = (max(rates[engine] for rates in rounds) for engine in clients)
        results[name] = {"orca": rounded(ours), "docker": rounded(theirs), "ratio": rounded(ours / theirs)}
    for engine in clients:
        report = min((query(engine, f"{RATE}/s") for _ in range(ROUNDS)), key=lambda report: report["p99_us"])
        results[f"{engine}_at_{RATE}"] = {key: rounded(value) for key, value in report.items() if value}
    for engine in (orca, docker):
        engine.remove_all()
        engine.run("network", "rm", "names")
    return {**results, "target_ratio": 1, "target_p99_us": 1000}

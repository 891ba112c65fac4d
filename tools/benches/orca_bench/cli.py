"""Runs one suite, printing JSON lines and appending them to the results file."""

import json
import os
import subprocess
import sys
from pathlib import Path

from . import environment, peers
from .measure import Failed, timeout
from .sandbox import Sandbox, cpu_utilization, enter_mount_namespace
from .suites import data, engine, host, images, matrix, net, scale, servers, swarm, tenants

SUITES = {"engine": engine, "host": host, "net": net, "swarm": swarm, "images": images, "scale": scale, "servers": servers, "tenants": tenants, "data": data, "matrix": matrix}
RESULTS = Path(__file__).resolve().parents[3] / "target/bench/results.jsonl"
# Timeout for one measurement, in seconds.
MEASUREMENT_TIMEOUT = 1800


def measurements_of(suite):
    return {function.__name__: function for function in SUITES[suite].MEASUREMENTS}


def usage():
    suites = (f"  {suite}: {' '.join(measurements_of(suite))}" for suite in SUITES)
    return "\n".join(["usage: tools/benches/run SUITE ORCA [MEASUREMENT...]", "", "Suites and their measurements:", *suites])


def emit(suite, name, fields):
    line = json.dumps({"bench": name, "suite": suite} | fields)
    print(line, flush=True)
    RESULTS.parent.mkdir(parents=True, exist_ok=True)
    with RESULTS.open("a") as file:
        print(line, file=file)


def run_measurement(suite, name, state):
    """Emits the results of one measurement, and returns whether it succeeded."""
    try:
        with timeout(MEASUREMENT_TIMEOUT, f"{name} to finish"):
            results = measurements_of(suite)[name](state)
            for part, fields in [("", results)] if isinstance(results, dict) else results:
                emit(suite, f"{name} {part}".strip(), fields)
    except (Failed, OSError, subprocess.SubprocessError) as error:
        print(f"bench: {name}: {error}", file=sys.stderr)
        emit(suite, name, {"failed": True})
        return False
    return True


def run_suite(suite, orca, names):
    """Runs the measurements, and returns whether all succeeded."""
    pending, succeeded = list(names), True
    while pending:
        with Sandbox() as sandbox:
            state = SUITES[suite].Suite(orca, sandbox)
            while pending:
                if not run_measurement(suite, pending.pop(0), state):
                    # Start new engines, because the containers that are left would distort the next results.
                    succeeded = False
                    break
    return succeeded


def main():
    if len(sys.argv) < 3 or sys.argv[1] not in SUITES:
        sys.exit(usage())
    suite, orca, selected = sys.argv[1], Path(sys.argv[2]).resolve(), sys.argv[3:]
    measurements = measurements_of(suite)
    if not set(selected) <= set(measurements):
        sys.exit(usage())
    if os.geteuid() != 0:
        sys.exit("bench: the benchmarks create containers and need root; use sudo")
    if not orca.is_file():
        sys.exit(f"bench: {orca} does not exist; run: make build")
    enter_mount_namespace()
    # These suites need no private copy of a peer.
    if suite not in ("scale", "servers", "tenants", "data"):
        try:
            peers.install(only_docker=suite in ("host", "matrix"))
        except Failed as error:
            sys.exit(f"bench: {error}")
    # The kernel may still be removing the namespaces of the previous suite.
    for _ in range(3):
        if (busy := cpu_utilization()) <= 10:
            break
    else:
        print(f"bench: warning: the CPUs are already {busy}% busy, so results will be unreliable", file=sys.stderr)
    emit(suite, "environment", environment.describe(orca) | {"busy_percent": busy})
    sys.exit(0 if run_suite(suite, orca, selected or measurements) else 1)

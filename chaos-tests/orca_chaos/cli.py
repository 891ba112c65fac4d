"""Parses the arguments, runs the trials and writes the report."""

import argparse
import contextlib
import itertools
import os
import random
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

from orca_bench.measure import Failed
from orca_bench.sandbox import Sandbox, enter_mount_namespace

from . import (
    deployment_faults,
    faults,
    node_faults,
    release_faults,
    report,
    sabotage,
    soak,
    standby_faults,
    storage_faults,
    usage,
    volume_faults,
    waiting,
)
from .application import Application
from .client import Client
from .cluster import IMAGES, STACK, Cluster
from .databases import DATABASES
from .trial import Trial

ROOT = Path(__file__).resolve().parents[2]
OUTPUT = ROOT / "target/chaos"
GROUPS = {
    "crashes": faults.FAULTS,
    "volumes": volume_faults.FAULTS + standby_faults.FAULTS,
    "releases": release_faults.FAULTS,
    "deployments": deployment_faults.FAULTS + storage_faults.FAULTS,
    "nodes": node_faults.FAULTS,
}
FAULTS = {fault.__name__: fault for group in GROUPS.values() for fault in group}
SABOTAGE = {fault.__name__: fault for fault in sabotage.FAULTS}
# Seconds of undisturbed writes before each fault.
QUIET_SECONDS = 2


def fault_names(word: str) -> list[str]:
    """Expands the name of a group to those of its faults."""
    return [fault.__name__ for fault in GROUPS[word]] if word in GROUPS else [word]


def parse_arguments():
    parser = argparse.ArgumentParser(description="Run databases and a web application on five nodes under random faults.")
    parser.add_argument("orca", type=Path, help="the binary to test")
    parser.add_argument("--minutes", type=float, default=10, help="duration; 0 runs each fault once (default: 10)")
    parser.add_argument("--rounds", type=int, help="run each fault this often, regardless of --minutes")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: random")
    choices = f"the groups {', '.join(GROUPS)}, and the faults {', '.join(FAULTS)}"
    parser.add_argument("--faults", default=",".join(FAULTS), help=f"a comma-separated subset of {choices}")
    parser.add_argument("--sabotage", choices=SABOTAGE, help="cause damage that must make the run fail")
    long_help = "inject no faults, deploy N releases (default: 1500), and check that resources level off"
    parser.add_argument("--long", type=int, nargs="?", const=1500, metavar="N", help=long_help)
    options = parser.parse_args()
    options.faults = [name for word in options.faults.split(",") for name in fault_names(word)]
    if options.rounds:
        options.minutes = 0
    if unknown := set(options.faults) - set(FAULTS):
        parser.error(f"unknown fault {min(unknown)!r}; see --help")
    if not options.orca.is_file():
        parser.error(f"{options.orca} does not exist; run: make quick")
    if os.geteuid() != 0:
        parser.error("the chaos test creates containers and needs root; use sudo")
    return options


def build_images():
    """Builds the root file systems that are missing or older than their script, and returns their directory."""
    script, directory = ROOT / "tools/scripts/rootfs", OUTPUT / "images"
    directory.mkdir(parents=True, exist_ok=True)
    for name in IMAGES:
        archive = directory / f"{name}.tar"
        if not archive.exists() or archive.stat().st_mtime < script.stat().st_mtime:
            with tempfile.TemporaryDirectory(dir=directory) as partial:
                subprocess.run([script, partial, name], check=True, env={**os.environ, "TMPDIR": partial})
                Path(partial, archive.name).rename(archive)
    return directory


def create_output():
    """Creates the directory for the logs of a run."""
    output = OUTPUT / f"{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    output.mkdir(parents=True, exist_ok=True)
    return output


def schedule(options):
    """Yields faults in shuffled rounds, so that every kind occurs equally often."""
    if options.sabotage:
        yield SABOTAGE[options.sabotage]
        return
    generator, end = random.Random(options.seed), time.monotonic() + options.minutes * 60
    for _ in itertools.count() if options.minutes else range(options.rounds or 1):
        for name in generator.sample(options.faults, len(options.faults)):
            yield FAULTS[name]
            if options.minutes and time.monotonic() > end:
                return


def run_trials(options, cluster, result):
    clients = {database: Client(database, cluster.nodes) for database in DATABASES}
    for client in clients.values():
        waiting.eventually(f"{client.database} to start", client.prepare)
    application = Application(cluster)
    application.deploy(cluster.managers[0])
    try:
        for client in clients.values():
            client.start()
        application.visitor.start()
        Trial("start", options.seed, cluster, clients, application).check()
        usage.record(cluster.nodes, "start")
        result.clients, result.began = list(clients.values()), time.monotonic()
        for number, fault in enumerate(schedule(options)):
            waiting.sleep(QUIET_SECONDS)
            trial = Trial(fault.__name__, f"{options.seed}/{number}", cluster, clients, application)
            result.trials.append(trial)
            trial.run(fault)
        usage.record(cluster.nodes, "end")
    finally:
        result.ended = time.monotonic()
        application.visitor.stopped.set()
        for client in clients.values():
            client.stopped.set()


def main():
    options = parse_arguments()
    enter_mount_namespace()
    output = create_output()
    if options.long:
        sys.exit(soak.run(options.orca, output, options.long))
    print(f"chaos: seed {options.seed}, logs in {output}", flush=True)
    result, cluster = report.Result(options.seed), None
    with Sandbox("chaos") as sandbox:
        waiting.catch_signals()
        try:
            cluster = Cluster(sandbox, options.orca, output, build_images())
            cluster.form()
            cluster.deploy("stack.yml", STACK)
            run_trials(options, cluster, result)
            result.verdict = "passed"
        except Exception as error:
            # Ctrl-C also kills helper processes, so an interruption can cause any error.
            if not waiting.signals:
                result.verdict = "failed"
                result.error = str(error) if isinstance(error, (Failed, waiting.Violation)) else traceback.format_exc()
        (output / "report.html").write_text(report.page(result), encoding="utf-8")
        if result.error and cluster:
            with contextlib.suppress(waiting.Interrupted):
                cluster.write_diagnostics(output / "diagnostics.txt")
    print(f"\n{report.summary(result)}\nReport: {output / 'report.html'}")
    sys.exit(128 + waiting.signals[0] if result.verdict == "interrupted" else int(result.verdict == "failed"))

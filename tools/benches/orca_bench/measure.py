"""Timing, memory usage and summary statistics."""

import contextlib
import json
import os
import signal
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

MIB = 1 << 20
# Timeout for one command, in seconds.
COMMAND_TIMEOUT = 300


class Failed(Exception):
    """A measurement could not be completed."""


class Cost(NamedTuple):
    """Wall time of a command, and the user and system CPU time of the command and the children it waited for."""

    wall_ms: float
    cpu_ms: float


@contextlib.contextmanager
def timeout(seconds, what):
    """Raises Failed if the block runs for more than `seconds`. Works only on the main thread."""

    def on_alarm(*_):
        raise Failed(f"timed out after {seconds} s waiting for {what}")

    outer, _ = signal.getitimer(signal.ITIMER_REAL)
    if outer and outer < seconds:
        # The enclosing timeout expires first.
        yield
        return
    begin, before = time.monotonic(), signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)
        if outer:
            signal.setitimer(signal.ITIMER_REAL, max(outer - (time.monotonic() - begin), 0.001))


def format_command(argv):
    """Formats a command for an error message."""
    return f"`{' '.join(map(str, argv))}`"


def timed(argv, env=None):
    """Runs a command and returns its Cost. Raises Failed if the command fails."""
    with tempfile.TemporaryFile() as errors:
        begin = time.perf_counter()
        child = subprocess.Popen(
            argv, env=env, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=errors
        )
        try:
            with timeout(COMMAND_TIMEOUT, f"{format_command(argv)} to exit"):
                # wait4(2) reports this child only, whereas getrusage(RUSAGE_CHILDREN) sums all children.
                _, status, usage = os.wait4(child.pid, 0)
        except BaseException:
            child.kill()
            child.wait()
            raise
        wall = time.perf_counter() - begin
        child.returncode = os.waitstatus_to_exitcode(status)
        if child.returncode != 0:
            errors.seek(0)
            text = errors.read().decode(errors="replace").strip()
            raise Failed(f"{format_command(argv)} exited with {child.returncode}: {text}")
    return Cost(wall * 1000, (usage.ru_utime + usage.ru_stime) * 1000)


def bench_binary(orca, name):
    """Returns the path of an `orca-benches` binary, which Cargo builds next to the `orca` binary."""
    path = orca.with_name(name)
    if not path.is_file():
        raise Failed(f"{path} does not exist; run: cargo build --release -p orca -p orca-benches")
    return path


def testkit_binary(orca, name):
    """Returns the path of a debug build of a `testkit` binary, in the target directory of the `orca` binary."""
    path = orca.parent.parent / "debug" / name
    if not path.is_file():
        raise Failed(f"{path} does not exist; run: cargo build -p testkit --bin {name}")
    return path


def run_json(argv):
    """Runs a command and parses its stdout as JSON. Raises Failed if the command fails."""
    process = subprocess.run(argv, capture_output=True, text=True)
    if process.returncode != 0:
        raise Failed(f"{format_command(argv)} exited with {process.returncode}: {process.stderr.strip()[-500:]}")
    return json.loads(process.stdout)


def spread(samples):
    """Returns the median, the quartiles, the extremes and the number of samples."""
    low, high = min(samples), max(samples)
    q1, _, q3 = statistics.quantiles(samples) if len(samples) > 2 else (low, None, high)
    values = {"median": statistics.median(samples), "q1": q1, "q3": q3, "min": low, "max": high}
    return {name: rounded(value) for name, value in values.items()} | {"rounds": len(samples)}


def round_count(default):
    """Returns the number of rounds to run. The ROUNDS variable overrides the measurement's default."""
    text = os.environ.get("ROUNDS") or str(default)
    if not text.isdigit() or int(text) < 1:
        raise Failed(f"ROUNDS must be a positive number, not {text!r}")
    return int(text)


def compare(sides, sample, rounds, warm_up=False):
    """Calls `sample(side)` once per side and round, and returns the `summarize`d results.

    A side is a name or an object with a `name`. The order rotates, so that no side is always first. `warm_up` adds a
    round that is not counted.
    """
    sides = list(sides)
    if warm_up:
        for side in sides:
            sample(side)
    samples = {side: [] for side in sides}
    for _ in range(round_count(rounds)):
        for side in sides:
            samples[side].append(sample(side))
        sides.append(sides.pop(0))
    return summarize({getattr(side, "name", side): values for side, values in samples.items()})


def summarize(samples):
    """Converts {side: [{metric: value}]} to {metric: {side: spread}}. A peer's `ratio` is Orca's median over its own."""
    results = {}
    for side, rounds in samples.items():
        for metric in rounds[0]:
            results.setdefault(metric, {})[side] = spread([values[metric] for values in rounds])
    for sides in results.values():
        for side, result in sides.items():
            if side != "orca" and result["median"]:
                result["ratio"] = rounded(sides["orca"]["median"] / result["median"])
    return results


def ratios(ours, theirs):
    """Returns the ratio of the medians and the ratio of the minima, which is less sensitive to background load."""
    return {
        "ratio_median": rounded(statistics.median(ours) / statistics.median(theirs)),
        "ratio_min": rounded(min(ours) / min(theirs)),
    }


def rounded(number):
    """Rounds to three significant digits."""
    return float(f"{number:.3g}")


def kib_field(path, name):
    """Returns a field of a file in /proc that has lines such as `Pss: 12 kB`."""
    for line in path.read_text().splitlines():
        if line.startswith(f"{name}:"):
            return int(line.split()[1])
    raise Failed(f"{path} has no {name} line")


def pss_bytes(pid):
    """Returns the proportional set size of a process (proc_pid_smaps(5))."""
    return kib_field(Path(f"/proc/{pid}/smaps_rollup"), "Pss") * 1024


def pss_mib(pids):
    """Returns the total proportional set size of the processes, in MiB."""
    return rounded(sum(map(pss_bytes, pids)) / MIB)

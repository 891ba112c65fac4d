"""Measures whether starting a container gets slower as the number of running containers grows. Machine speed drifts, so
the small case runs both before and after the large one. Running them concurrently would charge the large case's kernel
overhead to both.
"""

import time
from typing import NamedTuple

from .measure import ratios, spread, timed

FEW, MANY = 10, 500
# Timed containers per batch, and batches per case. Each batch is removed before the next.
BATCH, BATCHES = 10, 8
# Number of background containers to start concurrently.
CONCURRENCY = 50
# Seconds to pause before each batch, and after removing the large set.
SETTLE_SECONDS, LONG_SETTLE_SECONDS = 0.5, 3
# Largest acceptable change in machine speed between the two cases.
DRIFT = 1.07


class Sample(NamedTuple):
    """One `run -d`, and a client-only command that serves as a baseline for machine speed."""

    wall_ms: float
    cpu_ms: float
    baseline_ms: float


def collect_samples(orca, others, batches, options):
    """Collects samples while `others` containers are running on average."""
    while (missing := others - BATCH // 2 - len(background := orca.running())) > 0:
        orca.run_concurrently(min(missing, CONCURRENCY), *options)
    samples = []
    for _ in range(batches):
        time.sleep(SETTLE_SECONDS)
        for _ in range(BATCH):
            cost = orca.timed("run", "-d", *options, "busybox", "sleep", "1000")
            samples.append(Sample(*cost, timed([*orca.client, "run", "--help"], orca.environment).wall_ms))
        orca.run("rm", "-f", *(orca.running() - background))
    return samples


def measure(orca, *options):
    """Compares `run -d` with many and with few running containers, all started with `options`."""
    before = collect_samples(orca, FEW, BATCHES // 2, options)
    loaded = collect_samples(orca, MANY, BATCHES, options)
    orca.remove_all()
    time.sleep(LONG_SETTLE_SECONDS)
    after = collect_samples(orca, FEW, BATCHES // 2, options)
    orca.remove_all()
    (few, few_cpu, few_baseline), (many, many_cpu, many_baseline) = zip(*before, *after), zip(*loaded)
    machine = ratios(many_baseline, few_baseline)["ratio_median"]
    return {
        # Reported separately, to expose slowdowns that persist after the large case.
        "few_before_ms": spread(few[: len(before)]),
        "many_ms": spread(many),
        "few_after_ms": spread(few[len(before) :]),
        **ratios(many, few),
        "cpu_ratio_median": ratios(many_cpu, few_cpu)["ratio_median"],
        "machine_ratio_median": machine,
        # If false, the ratios are unreliable. They are not normalized by the baseline, because the containers
        # themselves may be what slows the machine.
        "steady": 1 / DRIFT <= machine <= DRIFT,
        "target": 1.2,
    }

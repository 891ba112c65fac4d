"""What one more container costs beside few and beside many.

A shared machine changes its speed within a minute, so the few are measured before and after the many. They cannot be measured at the
same time, on a second node: what the many cost the kernel would count on both sides.
"""

import time
from typing import NamedTuple

from bench_figures import ratios, spread, timed

FEW, MANY = 10, 500
# Containers that are timed before they are removed again, and how often that is done on each side.
BATCH, BATCHES = 10, 8
# Of those that are not timed, so many start at once.
AT_ONCE = 50
# Seconds that daemon and kernel are left after others have come or gone, and after the many have gone.
REST, LONG_REST = 0.5, 3
# By so much the machine's speed may differ between the two sides.
DRIFT = 1.07


class Sample(NamedTuple):
    """One `run -d`, and a command that asks no daemon, which tells the speed of the machine."""

    wall_ms: float
    cpu_ms: float
    blank_ms: float


def beside(orca, others, batches, options):
    """Samples beside so many others on average."""
    while (lacking := others - BATCH // 2 - len(staying := orca.running())) > 0:
        orca.run_at_once(min(lacking, AT_ONCE), *options)
    samples = []
    for _ in range(batches):
        time.sleep(REST)
        for _ in range(BATCH):
            cost = orca.timed("run", "-d", *options, "busybox", "sleep", "1000")
            samples.append(Sample(*cost, timed([*orca.client, "run", "--help"], orca.environment).wall_ms))
        orca.ask("rm", "-f", *(orca.running() - staying))
    return samples


def measure(orca, *options):
    """What `run -d` with these options costs beside many of its kind, and beside few."""
    before = beside(orca, FEW, BATCHES // 2, options)
    among = beside(orca, MANY, BATCHES, options)
    orca.remove_all()
    time.sleep(LONG_REST)
    after = beside(orca, FEW, BATCHES // 2, options)
    orca.remove_all()
    (few, few_cpu, few_blank), (many, many_cpu, many_blank) = zip(*before, *after), zip(*among)
    machine = ratios(many_blank, few_blank)["ratio_median"]
    return {
        # Each by itself: what the many leave behind shows here.
        "few_before_ms": spread(few[: len(before)]),
        "many_ms": spread(many),
        "few_after_ms": spread(few[len(before) :]),
        **ratios(many, few),
        "cpu_ratio_median": ratios(many_cpu, few_cpu)["ratio_median"],
        "machine_ratio_median": machine,
        # Else the ratios say little, whether good or bad. They are not divided by it: the many may be what slows the machine.
        "steady": 1 / DRIFT <= machine <= DRIFT,
        "target": 1.2,
    }

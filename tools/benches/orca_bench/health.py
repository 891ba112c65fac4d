"""Measures the CPU time of a health check."""

import time

from .measure import timeout

# The first checks are not counted, because they overlap with the start of the container.
SKIPPED, CHECKS = 2, 12


def sample(engine):
    """Returns the CPU time per check of the daemons, the shim, the runtime and the check's own process."""
    # Each check appends one byte to this file, which is on a tmpfs.
    counter = engine.sandbox.run_dir / "checks"
    counter.write_bytes(b"")
    options = ["-v", f"{counter}:/checks", "--health-cmd", "echo >>/checks", "--health-interval", "100ms"]
    engine.run("run", "-d", *options, "busybox", "sleep", "1000")

    def after(checks):
        with timeout(60, f"{checks} health checks on {engine.name}"):
            while (count := counter.stat().st_size) < checks:
                time.sleep(0.002)
        return count, engine.meter.milliseconds()

    first, before = after(SKIPPED)
    last, total = after(first + CHECKS)
    engine.remove_all()
    return {"cpu_ms": (total - before) / (last - first)}

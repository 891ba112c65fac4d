"""Measures `compose up -d` and `compose down -v`."""

from .measure import Failed, compare

SERVICES = 10
ROUNDS = 5


def compose_file(path):
    """Writes a project of independent services that exit as soon as they are stopped."""
    service = "{image: busybox, init: true, command: sleep 1000}"
    path.write_text("name: bench\nservices:\n" + "".join(f"  s{number}: {service}\n" for number in range(SERVICES)))
    return path


def cycle(engine, file):
    """Starts and removes the project. Returns the milliseconds that each command took."""
    others = engine.running()
    up = engine.timed("compose", "-f", file, "up", "-d")
    if (running := len(engine.running() - others)) != SERVICES:
        raise Failed(f"only {running} of {SERVICES} {engine.name} containers are running")
    return {"up_ms": up.wall_ms, "down_ms": engine.timed("compose", "-f", file, "down", "-v").wall_ms}


def measure(engines, directory):
    """Times both commands on each engine."""
    file = compose_file(directory / "project.yml")
    results = compare(engines, lambda engine: cycle(engine, file), ROUNDS, warm_up=True)
    return {"services": SERVICES, **results, "target_up": 0.05, "target_down": 0.15}

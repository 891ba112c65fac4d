"""Measures `compose up -d` and `compose down -v`."""

from .measure import Failed, ratios, spread

SERVICES = 10
PAIRS = 9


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
    return {"up": up.wall_ms, "down": engine.timed("compose", "-f", file, "down", "-v").wall_ms}


def measure(orca, docker, directory):
    """Times both commands on each engine, in alternating pairs."""
    file = compose_file(directory / "project.yml")
    results = {"services": SERVICES, "pairs": PAIRS, "compose": docker.install_compose()}
    # The first pair warms the caches.
    pairs = [(cycle(orca, file), cycle(docker, file)) for _ in range(PAIRS + 1)][1:]
    for command in ("up", "down"):
        ours, theirs = ([times[command] for times in side] for side in zip(*pairs))
        results[command] = {"orca_ms": spread(ours), "docker_ms": spread(theirs), **ratios(ours, theirs)}
    return results

"""Measures `orca plan` on a large Compose file."""

import time

from .measure import Failed, spread

SERVICES = 500
ROUNDS = 10
# Exit code of a plan that has changes.
CHANGES = 2


def compose_file(path):
    """Writes a Compose file in which every tenth service publishes a port and each depends on an earlier one."""
    lines = ["services:"]
    for number in range(SERVICES):
        lines += [f"  s{number}:", "    image: busybox", f"    command: sleep {number}", "    environment:"]
        lines += [f"      NAME: service {number}", "      LEVEL: info", f"    labels: {{team: t{number % 7}}}"]
        if number % 10 == 0:
            lines += [f'    ports: ["{20000 + number}:80"]']
        if number:
            lines += [f"    depends_on: [s{number // 2}]"]
    path.write_text("\n".join(lines) + "\n")
    return path


def measure(engine, directory):
    """Times `orca plan` for a local project and for a stack."""
    file = compose_file(directory / "plan.yml")
    results = {"services": SERVICES}
    for name, more in [("project", []), ("stack", ["--stack", "shop"])]:
        samples = []
        for _ in range(ROUNDS):
            begin = time.perf_counter()
            process = engine.try_run("plan", "-f", file, *more)
            samples.append((time.perf_counter() - begin) * 1000)
            if process.returncode != CHANGES or process.stdout.count("Create service") != SERVICES:
                raise Failed(f"`orca plan` exited with {process.returncode}: {process.stderr.strip()[-500:]}")
        results[f"{name}_ms"] = spread(samples)
    return {**results, "target_ms": 500}

"""Builds a Dockerfile of ten stages and forty steps with Orca, BuildKit and buildah."""

import os

from .measure import compare, spread, timed
from .sandbox import without_hybrid

STAGES = 10
WARM, COLD = 20, 3
BUILDKIT_ROUNDS = 7


def context(directory):
    """Writes a build context with nine independent stages and a final stage that copies from all of them."""
    directory.mkdir(exist_ok=True)
    lines = []
    for stage in range(1, STAGES):
        (directory / f"{stage}.txt").write_text(f"source {stage}\n" * 100)
        lines += [f"FROM busybox AS s{stage}", "WORKDIR /work", f"COPY {stage}.txt .", f"RUN wc {stage}.txt > counted"]
        lines += [f"RUN echo {stage} >> counted"] if stage <= 4 else []
    lines += ["FROM busybox"] + [f"COPY --from=s{stage} /work/counted /from/{stage}" for stage in range(1, STAGES)]
    (directory / "Dockerfile").write_text("\n".join(lines) + "\n")
    return directory


def warm(orca):
    """Times a fully cached build."""
    source = context(orca.sandbox.dir / "context")
    orca.run("build", "-q", "-t", "built", source)
    costs = [orca.timed("build", "-q", "-t", "built", source) for _ in range(WARM)]
    return {"wall_ms": spread([cost.wall_ms for cost in costs]), "cpu_ms": spread([cost.cpu_ms for cost in costs])}


def buildkit(orca, docker):
    """Times cold and fully cached builds, alternating with the BuildKit in dockerd."""
    source = context(orca.sandbox.dir / "context")

    def sample(engine):
        engine.run("builder", "prune", "-af")
        build = ("buildx", "build", "-q", "-t", "built", source)
        cold = engine.timed(*build)
        cached = engine.timed(*build)
        engine.run("rmi", "-f", "built")
        return {"cold_ms": cold.wall_ms, "cached_ms": cached.wall_ms}

    return compare([orca, docker], sample, BUILDKIT_ROUNDS, warm_up=True)


def scratch(orca, archive):
    """Times an uncached build, alternating with buildah in its default mode and with `--layers`."""
    source = context(orca.sandbox.dir / "context")
    store = orca.sandbox.dir / "buildah"
    buildah = ["buildah", "--root", store / "root", "--runroot", store / "run", "--storage-driver", "overlay"]
    environment = {**os.environ, "BUILDAH_HISTORY": "false"}
    root = store / "context"
    root.mkdir(parents=True)
    os.link(archive, root / "busybox.tar")
    (root / "Dockerfile").write_text("FROM scratch\nADD busybox.tar /\n")
    timed([*buildah, "bud", "-q", "-t", "busybox", root], environment)
    # `--jobs=0` builds stages in parallel, as Orca does.
    build = [*buildah, "bud", "-q", "--pull-never", "--no-cache", "--jobs=0", "--net=host", "-t", "built"]
    commands = {
        "orca": ([*orca.client, "build", "-q", "--no-cache", "-t", "built", source], orca.environment),
        "buildah": ([*build, source], environment),
        "buildah_layers": ([*build, "--layers", source], environment),
    }
    with without_hybrid():
        results = compare(commands, lambda name: {"ms": timed(*commands[name]).wall_ms}, COLD)
    orca.run("rmi", "-f", "built")
    return results

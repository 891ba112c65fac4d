"""Operations that move many bytes or files: logs, copies, image archives, builds and backups."""

import shutil
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from .. import pull
from .sides import Argument, Cell, Lab, Side

LOG_LINE_BYTES = 100


def logs(lab: Lab, megabytes: int) -> Iterator[Cell]:
    line = " ".join(lab.inputs.variables(20))[: LOG_LINE_BYTES - 1]
    script = f'yes "$0" | head -n {megabytes * 1_000_000 // LOG_LINE_BYTES}'
    # Orca's default rotation would otherwise keep less than Docker does.
    options = ["--name", "chatty", "--network", "none", "--log-opt", "max-size=1g"]

    def create(side: Side) -> None:
        side.run("rm", "--force", "chatty")
        side.run("create", *options, "busybox", "sh", "-c", script, line)

    yield Cell("start --attach", ["start", "--attach", "chatty"], before=create)
    yield Cell("logs", ["logs", "chatty"])
    yield Cell("logs --tail", ["logs", "--tail", "100", "chatty"])
    yield Cell("logs --since", ["logs", "--since", str(time.time()), "chatty"])


def transfers(lab: Lab, source: Path) -> Iterator[Cell]:
    def create(side: Side) -> None:
        side.run("rm", "--force", "box")
        side.run("run", "--detach", "--name", "box", "--network", "none", "busybox", "sleep", "9000")

    yield Cell("cp into a container", ["cp", source, "box:/data"], before=create)
    yield Cell("cp out of it", ["cp", "box:/data", "-"])
    yield Cell("export", ["export", "box"])

    def remove(side: Side) -> None:
        side.run("rmi", pull.IMAGE)

    yield Cell("commit", ["commit", "box", pull.IMAGE], after=remove)

    for side in lab.daemons:
        side.run("commit", "box", pull.IMAGE)
    yield Cell("save", ["save", pull.IMAGE])

    archive = lab.sandbox.dir / "image.tar"
    lab.docker.run("save", "--output", archive, pull.IMAGE)
    for side in lab.daemons:
        remove(side)
    yield Cell("load", ["load", "--input", archive], after=remove)

    # Both registries serve one directory.
    storage = lab.sandbox.dir / "registry"
    for side in lab.daemons:
        pull.registry(side.engine, storage)

    def load(side: Side) -> None:
        shutil.rmtree(storage, ignore_errors=True)
        side.run("load", "--input", archive)

    yield Cell("push", ["push", pull.IMAGE], before=load, after=remove)
    yield Cell("pull", ["pull", pull.IMAGE], after=remove)


def builds(lab: Lab, source: Path, dockerfile: str) -> Iterator[Cell]:
    (source / "Dockerfile").write_text(dockerfile)
    build: list[Argument] = ["build", "--quiet", "--tag", "built", source]

    def change(_: Side) -> None:
        (source / "version").write_text(lab.inputs.word())

    def forget(side: Side) -> None:
        change(side)
        side.run("rmi", "--force", "built")
        side.run("image", "prune", "--force")
        side.run("builder", "prune", "--all", "--force")

    yield Cell("build, empty cache", build, before=forget)

    for side in [lab.orca, lab.api, lab.docker]:
        side.run(*build)
    yield Cell("build, unchanged", build)
    yield Cell("build, one file changed", build, before=change)


def backups(lab: Lab, source: Path) -> Iterator[Cell]:
    lab.orca.run("volume", "create", "data")
    volume = Path(lab.orca.run("volume", "inspect", "--format", "{{.Mountpoint}}", "data").strip())
    source.rename(volume / "files")

    target = lab.sandbox.dir / "target"
    restored = lab.sandbox.dir / "restored"
    sides = [lab.orca, lab.restic]

    def either(orca: list[Argument], restic: list[Argument]) -> Callable[[Side], list[Argument]]:
        return lambda side: orca if side is lab.orca else restic

    def new_repository(side: Side) -> None:
        if side is lab.restic:
            shutil.rmtree(lab.sandbox.dir / "restic", ignore_errors=True)
            side.run("init")
            return

        if target.exists():
            side.run("backup", "target", "rm", "--force", "local")
            shutil.rmtree(target)
        target.mkdir()
        side.run("backup", "target", "create", "local", target)

    def remove_restored(side: Side) -> None:
        if side is lab.restic:
            shutil.rmtree(restored)
        else:
            side.run("volume", "rm", "restored")

    backup = either(["backup", "create", "--target", "local", "data"], ["backup", volume])
    restore = either(["backup", "restore", "--name", "restored", "data"], ["restore", "latest", "--target", restored])
    yield Cell("first backup", backup, before=new_repository, sides=sides)
    yield Cell("backup, unchanged", backup, sides=sides)
    yield Cell("restore", restore, after=remove_restored, sides=sides)


def large_transfers(lab: Lab, megabytes: int) -> Iterator[Cell]:
    return transfers(lab, lab.inputs.large_file("source", megabytes))


def small_transfers(lab: Lab, files: int) -> Iterator[Cell]:
    return transfers(lab, lab.inputs.tree("source", files))


def large_builds(lab: Lab, megabytes: int) -> Iterator[Cell]:
    return builds(lab, lab.inputs.large_file("source", megabytes), "FROM busybox\nCOPY data /\nCOPY version /\n")


def small_builds(lab: Lab, files: int) -> Iterator[Cell]:
    return builds(lab, lab.inputs.tree("source", files), "FROM busybox\nCOPY . /app\n")


def large_backups(lab: Lab, megabytes: int) -> Iterator[Cell]:
    return backups(lab, lab.inputs.large_file("source", megabytes))


def small_backups(lab: Lab, files: int) -> Iterator[Cell]:
    return backups(lab, lab.inputs.tree("source", files))

"""Runs the cells of the matrix. Each subject gets new daemons for each size."""

import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from ..matrix import data, objects
from ..matrix.sides import Cell, Lab, Sample
from ..measure import compare
from ..sandbox import Sandbox

ROUNDS = 3
Subject = Callable[[Lab, int], Iterator[Cell]]
Lines = Iterator[tuple[str, dict[str, Any]]]

# Each subject with its usual size, and the unit of that size.
SUBJECTS: list[tuple[Subject, int, str]] = [
    (objects.containers, 30, "containers"),
    (objects.images, 100, "images"),
    (objects.volumes, 50, "volumes"),
    (objects.networks, 10, "networks"),
    (objects.project, 5, "services of a project"),
    (objects.stack, 50, "services of a stack"),
    (data.logs, 10, "MB of logs"),
    (data.large_transfers, 20, "MB in one file"),
    (data.small_transfers, 500, "files"),
    (data.large_builds, 50, "MB in a build context"),
    (data.small_builds, 5000, "files in a build context"),
    (data.large_backups, 100, "MB in a volume"),
    (data.small_backups, 10_000, "files in a volume"),
]


class Suite:
    def __init__(self, orca_binary: Path, _: Sandbox) -> None:
        self.orca_binary = orca_binary
        self.seed = int(os.environ.get("SEED") or random.randrange(1_000_000))

    def measure(self, subject: Subject, usual: int, unit: str) -> Lines:
        """Yields one line, with the cells of both sizes."""
        cells: dict[str, list[Any]] = {}
        for size in (usual, 10 * usual):
            with Sandbox("matrix") as sandbox:
                lab = Lab(sandbox, self.orca_binary, self.seed)
                for cell in subject(lab, size):
                    cells.setdefault(cell.label, []).append(measure_cell(lab, cell))

        yield "", {"seed": self.seed, "sizes": [usual, 10 * usual], "unit": unit, "cells": cells}


def measure_cell(lab: Lab, cell: Cell) -> dict[str, dict[str, float]]:
    """Returns the medians of each side, and the number of rounds."""
    sides = {side.name: side for side in cell.sides or [lab.orca, lab.api, lab.docker]}

    def sample(name: str) -> Sample:
        if name not in sides:
            return lab.sample_view(cell.view or {})

        side = sides[name]
        cell.before(side)
        # Otherwise a command that syncs would also write the other side's files.
        os.sync()
        result = side.sample(cell.args(side) if callable(cell.args) else cell.args)
        cell.after(side)
        return result

    names = [*sides, *(["dashboard"] if cell.view else [])]
    spreads = compare(names, sample, ROUNDS)
    return {
        name: {metric: by_side[name]["median"] for metric, by_side in spreads.items()}
        | {"rounds": spreads["wall_ms"][name]["rounds"]}
        for name in names
    }


def measurement(subject: Subject, usual: int, unit: str) -> Callable[[Suite], Lines]:
    def measure(suite: Suite) -> Lines:
        return suite.measure(subject, usual, unit)

    measure.__name__ = f"matrix_{subject.__name__}"
    return measure


MEASUREMENTS = [measurement(*entry) for entry in SUBJECTS]

"""Merges the JSON lines of benchmark runs. Results are a dictionary from a line's name to its `Result`."""

import json
from typing import NamedTuple

from . import matrix
from .rows import COMPARISONS, field

MIN_ROUNDS = 3


class Result(NamedTuple):
    record: dict
    # The `environment` line of the run.
    run: dict


def group(name):
    """Returns the name that the parts of one measurement share, such as `cluster 100 plain` for its phases."""
    return name.rsplit(" ", 1)[0]


def objection(record):
    """Returns the reason why a line cannot be published, or None."""
    if record.get("failed"):
        return "it failed"
    paths = [metric.path for metric in COMPARISONS if metric.line == record["bench"]]
    rounds = [matrix.rounds(record)] if "cells" in record else [field(record, f"{path}.orca.rounds") or 0 for path in paths]
    if any(count < MIN_ROUNDS for count in rounds):
        return f"a comparison needs at least {MIN_ROUNDS} rounds"
    return None


def merge(results, text):
    """Adds the lines of `text` to `results`, and returns a warning for each line that was skipped.

    A line replaces all parts of its measurement from other runs, unless those have a later date.
    """
    runs, warnings = {}, []
    for record in map(json.loads, filter(str.strip, text.splitlines())):
        name, suite = record["bench"], record["suite"]
        if name == "environment":
            runs[suite] = record
            continue
        if not (run := runs.get(suite)):
            raise ValueError(f"no environment line precedes {name}; use the file that tools/benches/run wrote")
        replaced = [key for key, result in results.items() if group(key) == group(name) and result.run is not run]
        if reason := objection(record):
            warnings.append(f"skipped {name}: {reason}")
        elif all(results[key].run["date"] <= run["date"] for key in replaced):
            for key in replaced:
                del results[key]
            results[name] = Result(record, run)
    return warnings


def dump(results):
    """Returns the results in the format of tools/benches/run."""
    lines, previous = [], None
    for record, run in results.values():
        lines += [record] if run == previous else [run, record]
        previous = run
    return "".join(f"{json.dumps(line)}\n" for line in lines)

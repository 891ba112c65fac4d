"""Formats the results as Markdown."""

import textwrap

from . import matrix, rows
from .rows import BEHIND, EQUAL, field, is_rate, percent
from .store import group

# The programs behind a peer, if its name is not their name.
DOCKER = ["Docker", "runc", "Docker CLI"]
PROGRAMS = {
    "Docker": [*DOCKER, "Compose"],
    "Swarm": DOCKER,
    "containerd": ["containerd", "runc"],
    "Podman": ["Podman", "crun"],
    "rsync over SSH": ["rsync"],
}


class Runs:
    """Numbers the dates, machines and versions that the tables refer to."""

    def __init__(self):
        self.cited = []

    def cite(self, run, peer=None):
        """Returns the number of a run, whose description will include the version of `peer`."""
        text = "{date}, {cpu}, {cores} cores, {memory_gib:g} GiB, Linux {kernel}, cgroup v{cgroup}".format(**run)
        if run["busy_percent"] > 10:
            text += ", **with other load on the machine**"
        names = filter(run["versions"].get, ["Orca", *PROGRAMS.get(peer, [peer])])
        programs = {name: f"{name} {run['versions'][name]}" for name in names}
        for index, (other, known) in enumerate(self.cited, 1):
            if other == text and all(known.get(name, version) == version for name, version in programs.items()):
                known.update(programs)
                return index
        self.cited.append((text, programs))
        return len(self.cited)

    def descriptions(self):
        return [f"{text}: {', '.join(programs.values())}." for text, programs in self.cited]


def wrap(text, indent=""):
    return textwrap.fill(text, 120, subsequent_indent=indent, break_on_hyphens=False)


def blocks(*parts):
    return "\n\n".join(filter(None, parts))


def section(title, *parts):
    return blocks(f"### {title}", *parts) if any(parts) else ""


def table(header, body):
    rule = ["---" if name in ("Measurement", "Peer", "Orca is") else "--:" for name in header]
    return "\n".join(f"| {' | '.join(map(str, cells))} |" for cells in [header, rule, *body]) if body else ""


def number(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def quantity(value, unit):
    """Formats a number, or a median with its quartiles."""
    if value is None:
        return "–"
    if isinstance(value, dict):
        if "error" in value:
            return "**failed**"
        quartiles = f" ({number(value['q1'])}–{number(value['q3'])})" if "q1" in value else ""
        return quantity(value["median"], unit) + quartiles
    if unit == "bytes":
        value, unit = value / 1e6, "MB"
    return f"{number(value)}{'' if unit.startswith('%') else ' '}{unit}".strip()


def cell(metric, record):
    """Formats a result without a peer, in bold if it misses its target."""
    value, target = field(record, metric.path), record.get(metric.target)
    text, median = quantity(value, metric.unit), value.get("median") if isinstance(value, dict) else value
    misses = None not in (median, target) and (median < target if is_rate(metric.unit) else median > target)
    return f"**{text}**" if misses else text


COMPARISON_HEADER = ["Measurement", "Orca", "Peer", "Peer's result", "Orca's cost", "Rounds"]


def comparison_cells(row):
    ours, theirs = (quantity(side, row.metric.unit) for side in (row.ours, row.theirs))
    return [row.metric.label, ours, row.peer, theirs, percent(row.share), row.ours["rounds"]]


def not_ahead(compared):
    """Returns a list of the comparisons in which Orca is behind or within the noise."""
    found = {}
    for verdict, phrase in [(BEHIND, "behind"), (EQUAL, "within the noise of")]:
        for row in compared:
            if row.verdict == verdict:
                found.setdefault(row.metric.label, []).append(f"{phrase} {row.peer} ({percent(row.share)})")
    if not found:
        return "Orca is ahead in every comparison that was measured." if compared else ""
    items = (wrap(f"- {label}: {'; '.join(phrases)}.", "  ") for label, phrases in found.items())
    return blocks("Orca is not ahead in these comparisons (its cost as a share of the peer's):", "\n".join(items))


def targets(compared):
    body = [
        [row.metric.label, row.peer, percent(row.share), f"{row.target:.0%}", "yes" if row.share <= row.target else "**no**"]
        for row in compared
        if row.target
    ]
    return table(["Measurement", "Peer", "Orca's cost", "Target", "Met"], body)


def standalone(metrics, results, runs):
    body = []
    for metric in metrics:
        if metric.line in results:
            record, run = results[metric.line]
            target = quantity(record.get(metric.target), metric.unit)
            body.append([metric.label, cell(metric, record), target, runs.cite(run)])
    return table(["Measurement", "Result", "Target", "Run"], body)


def clusters(results, runs):
    """Returns a table with a column for each cluster size and workload."""
    found = {}
    for name, (record, run) in results.items():
        if name.startswith("cluster "):
            _, nodes, workload = group(name).split()
            found.setdefault((int(nodes), workload), (run, {}))[1][name.split()[-1]] = record
    if not found:
        return ""
    labels = [metric.label for metric in rows.CLUSTER]
    columns = [["Measurement", *labels, "All phases: peak RSS of a manager", "All phases: healthy nodes marked down", "Run"]]
    for (nodes, workload), (run, phases) in sorted(found.items()):
        cells = [cell(metric, phases.get(metric.line, {})) for metric in rows.CLUSTER]
        peak = max(phase.get(key, 0) for phase in phases.values() for key in ("manager_peak_mib", "leader_peak_mib"))
        down = sum(phase["wrongly_down"] for phase in phases.values())
        columns.append([f"{nodes:,} nodes, {workload}", *cells, quantity(peak, "MiB"), number(down), runs.cite(run)])
    header, *body = zip(*columns)
    note = "Each column is a single run of three managers with [stub agents](#stub-agents). A dash means no result."
    return blocks(note, table(header, body))


def matrix_section(results):
    """Returns the matrix section of docs/benchmarks.md."""
    runs, lines = Runs(), [result for name, result in results.items() if name.startswith("matrix_")]
    for _, run in lines:
        runs.cite(run, "Docker")
        runs.cite(run, "restic")
    measured = (wrap(f"Measured on {text}") for text in runs.descriptions())
    return blocks(lines and wrap(matrix.LEGEND), matrix.table(record for record, _ in lines), *measured)


def details(results):
    """Returns the results section of tools/benches/README.md."""
    runs, compared = Runs(), rows.comparisons(results)
    body = [[*comparison_cells(row), row.verdict, runs.cite(row.run, row.peer)] for row in compared]
    missing = dict.fromkeys(f"`{group(metric.line)}`" for metric in rows.COMPARISONS if metric.line not in results)
    return blocks(
        section(
            "Comparisons",
            table([*COMPARISON_HEADER, "Orca is", "Run"], body),
            missing and wrap(f"These comparisons have no stored result: {', '.join(missing)}."),
        ),
        section("Where Orca is not ahead", not_ahead(compared)),
        section("Targets", targets(compared)),
        section("Scale", clusters(results, runs), standalone(rows.CONTAINERS, results, runs)),
        section("Measurements without a peer", standalone(rows.STANDALONE, results, runs)),
        section("Runs", "\n".join(wrap(f"{n}. {text}", "   ") for n, text in enumerate(runs.descriptions(), 1))),
    )


def summary(results):
    """Returns the results section of docs/benchmarks.md: the comparisons with a target, and where Orca is not ahead."""
    runs, compared = Runs(), rows.comparisons(results)
    for row in compared:
        runs.cite(row.run, row.peer)
    return blocks(
        table(COMPARISON_HEADER, [comparison_cells(row) for row in compared if row.metric.target]),
        not_ahead(compared),
        *(wrap(f"Measured on {text}") for text in runs.descriptions()),
        section("Every operation, at two sizes", matrix_section(results)),
    )

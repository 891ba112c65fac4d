"""Formats the matrix: one row for each operation, with its results at both sizes."""

from collections.abc import Iterable, Mapping
from typing import Any

TARGET = 0.5
MAX_GROWTH = 12
HEADER = ["Operation", "Peer's time", "CLI: time", "CLI: CPU", "API: time", "API: CPU", "Dashboard", "Growth", "RSS"]
LEGEND = (
    "Each cell has the results at both sizes. Percentages are Orca's cost as a share of Docker's, or for backups of "
    "restic's, and bold ones are above half. *Growth* divides the CLI's time at the larger size by the smaller's. "
    "*RSS* is the daemon's peak in MiB. The [method](../tools/benches/README.md#matrix) explains the interfaces."
)

# The medians of each side at one size.
Medians = Mapping[str, Mapping[str, float]]


def peer(medians: Medians) -> Mapping[str, float]:
    return medians.get("docker") or medians["restic"]


def emphasized(text: str, misses_target: bool) -> str:
    return f"**{text}**" if misses_target else text


def shares(sizes: list[Medians], side: str, metric: str) -> str:
    """Formats a side's cost as a share of the peer's."""
    values = [medians[side][metric] / peer(medians)[metric] for medians in sizes if side in medians]
    return ", ".join(emphasized(f"{value:.0%}", round(value, 2) > TARGET) for value in values)


def duration(milliseconds: float) -> str:
    return f"{milliseconds:.0f} ms" if milliseconds < 1000 else f"{milliseconds / 1000:.1f} s"


def row(label: str, sizes: list[Medians]) -> list[str]:
    small, large = (medians["orca"] for medians in sizes)
    growth = round(large["wall_ms"] / small["wall_ms"], 1)

    return [
        label,
        ", ".join(duration(peer(medians)["wall_ms"]) for medians in sizes),
        shares(sizes, "orca", "wall_ms"),
        shares(sizes, "orca", "cpu_ms"),
        shares(sizes, "api", "wall_ms"),
        shares(sizes, "api", "daemon_ms"),
        shares(sizes, "dashboard", "wall_ms"),
        emphasized(f"{growth:g}", growth > MAX_GROWTH),
        f"{small['daemon_mib']:.0f}, {large['daemon_mib']:.0f}",
    ]


def table(records: Iterable[Mapping[str, Any]]) -> str:
    """Returns a Markdown table of the lines of the `matrix` suite."""
    rows = []
    for record in records:
        small, large = record["sizes"]
        rows.append([f"*{small:,} and {large:,} {record['unit']}*", *[""] * (len(HEADER) - 1)])
        rows += [row(label, sizes) for label, sizes in record["cells"].items()]

    rule = ["---", *["--:"] * (len(HEADER) - 1)]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in [HEADER, rule, *rows]) if rows else ""


def rounds(record: Mapping[str, Any]) -> int:
    """Returns the fewest rounds of any cell in a line."""
    return int(min(medians["orca"]["rounds"] for sizes in record["cells"].values() for medians in sizes))

"""Generates the tables and the chart in the documentation from the stored results."""

import sys
from pathlib import Path

from ..peers import ROOT
from . import chart, rows, store, tables

STORED = ROOT / "tools/benches/results/results.jsonl"
BEGIN, END = "<!-- results:begin -->", "<!-- results:end -->"


def with_section(path, text):
    """Returns the contents of a Markdown file with `text` between the markers."""
    before, _, rest = path.read_text().partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise ValueError(f"{path} must contain {BEGIN} and {END}")
    return f"{before}{BEGIN}\n{text}\n{END}{after}"


def generate(results):
    """Maps each generated file to its contents."""
    sections = {
        ROOT / "docs/benchmarks.md": tables.summary(results),
        ROOT / "tools/benches/README.md": tables.details(results),
    }
    files = {path: with_section(path, text) for path, text in sections.items()}
    return files | {STORED: store.dump(results), STORED.with_name("chart.svg"): chart.draw(rows.comparisons(results))}


def main(arguments):
    results = {}
    for path in [STORED, *map(Path, arguments)]:
        try:
            for warning in store.merge(results, path.read_text()):
                print(f"report: {path}: {warning}", file=sys.stderr)
        except (OSError, ValueError) as error:
            sys.exit(f"report: cannot read {path}: {error}")
    try:
        for path, text in generate(results).items():
            path.write_text(text)
    except (OSError, ValueError) as error:
        sys.exit(f"report: {error}")

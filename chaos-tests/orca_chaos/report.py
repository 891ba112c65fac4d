"""Formats the result of a run as a terminal summary and as a self-contained HTML page."""

import dataclasses
import itertools
import statistics
from html import escape

# A longer time between two acknowledgements counts as an outage, in seconds.
OUTAGE_SECONDS = 1
# The layout of the timeline, in pixels.
LABEL_WIDTH, PLOT_WIDTH, ROW_HEIGHT = 140, 940, 22
COLOURS = {"accepts writes": "#a9dbb8", "outage": "#c62f2f", "fault": "#38598c", "recovery and checks": "#f0b44c"}
STYLE = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 1100px; margin: 2em auto; padding: 0 1em; color: #222 }
table { border-collapse: collapse } th, td { text-align: left; padding: .2em 2em .2em 0; border-bottom: 1px solid #ddd }
pre { white-space: pre-wrap; background: #fdecec; padding: 1em } .passed { color: #1c7a3a } .failed { color: #c62f2f }
"""


@dataclasses.dataclass
class Result:
    """The outcome of a run. `began` and `ended` are monotonic times, and exclude the setup."""

    seed: int
    verdict: str = "interrupted"
    error: str = ""
    began: float = 0
    ended: float = 0
    clients: list = dataclasses.field(default_factory=list)
    trials: list = dataclasses.field(default_factory=list)

    @property
    def seconds(self):
        return self.ended - self.began if self.began else 0

    def outages(self, client):
        times = [self.began, *(at for at in client.acknowledged if self.began < at < self.ended), self.ended]
        return [(begin, end) for begin, end in itertools.pairwise(times) if end - begin > OUTAGE_SECONDS]

    def trials_by_name(self):
        names = sorted({trial.name for trial in self.trials})
        return {name: [trial for trial in self.trials if trial.name == name] for name in names}


def clock(seconds):
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def headline(result):
    text = f"Seed {result.seed}, duration {clock(result.seconds)}, faults injected: {len(result.trials)}."
    return text + (" No acknowledged write was lost, except as stated for a failover." if result.verdict == "passed" else "")


def database_rows(result):
    yield "Database", "Acknowledged writes", "Undone by restores", "Available", "Longest outage"
    for client in result.clients:
        lengths = [end - begin for begin, end in result.outages(client)]
        available, longest = f"{1 - sum(lengths) / result.seconds:.1%}", f"{max(lengths, default=0):.1f} s"
        yield client.database.name, f"{len(client.acknowledged):,}", f"{len(client.rolled_back):,}", available, longest


def fault_rows(result):
    yield "Fault", "Passed", "Median recovery", "Longest recovery"
    for name, trials in result.trials_by_name().items():
        times = [trial.recovered - trial.ended for trial in trials if trial.recovered]
        cells = [f"{pick(times):.1f} s" if times else "-" for pick in (statistics.median, max)]
        yield name, f"{len(times)} of {len(trials)}", *cells


def event_rows(result):
    yield "Time", "Fault", "Details", "Recovery", "Last problem before recovery"
    for trial in result.trials:
        recovery = f"{trial.recovered - trial.ended:.1f} s" if trial.recovered else result.verdict
        problem = str(trial.obstacles[-1]).partition(":\n")[0] if trial.obstacles else ""
        yield clock(trial.began - result.began), trial.name, "; ".join(trial.notes), recovery, problem


def summary(result):
    lines = []
    for rows in (list(fault_rows(result)), list(database_rows(result))) if result.trials else ():
        widths = [max(map(len, column)) for column in zip(*rows)]
        lines += [*("   ".join(map(str.ljust, row, widths)).rstrip() for row in rows), ""]
    return "\n".join([*lines, f"{result.verdict.upper()}. {headline(result)}", result.error]).strip()


def lanes(result):
    """Yields the label of each row of the timeline, and its (begin, end, kind, tooltip) bars."""
    for client in result.clients:
        outages = [(begin, end, "outage", "outage") for begin, end in result.outages(client)]
        yield client.database.name, [(result.began, result.ended, "accepts writes", "whole run"), *outages]
    for name, trials in result.trials_by_name().items():
        bars = []
        for trial in trials:
            if trial.ended:
                bars.append((trial.ended, trial.recovered or result.ended, "recovery and checks", "recovery"))
            bars.append((trial.began, trial.ended or result.ended, "fault", "; ".join(trial.notes)))
        yield name, bars


def timeline(result):
    rows, scale, parts = list(lanes(result)), PLOT_WIDTH / result.seconds, []
    bottom = len(rows) * ROW_HEIGHT
    step = next((step for step in (5, 15, 30, 60, 120, 300, 900) if result.seconds / step < 14), 3600)
    for second in range(0, int(result.seconds) + 1, step):
        x = LABEL_WIDTH + round(second * scale)
        parts.append(f'<path d="M{x} 0V{bottom}" stroke="#ddd"/>')
        parts.append(f'<text x="{x}" y="{bottom + 16}" text-anchor="middle">{clock(second)}</text>')
    for number, (label, bars) in enumerate(rows):
        y = number * ROW_HEIGHT
        parts.append(f'<text y="{y + 15}">{label}</text>')
        parts.append(f'<path d="M0 {y + ROW_HEIGHT}h{LABEL_WIDTH + PLOT_WIDTH}" stroke="#eee"/>')
        for begin, end, kind, tooltip in bars:
            x, width = LABEL_WIDTH + (begin - result.began) * scale, max((end - begin) * scale, 1)
            parts.append(f'<rect x="{x:.1f}" y="{y + 3}" width="{width:.1f}" height="16" fill="{COLOURS[kind]}">')
            parts.append(f"<title>{clock(begin - result.began)}, {end - begin:.1f} s: {escape(tooltip)}</title></rect>")
    for number, (kind, colour) in enumerate(COLOURS.items()):
        x = LABEL_WIDTH + number * 150
        parts.append(f'<rect x="{x}" y="{bottom + 32}" width="12" height="12" fill="{colour}"/>')
        parts.append(f'<text x="{x + 18}" y="{bottom + 43}">{kind}</text>')
    box = f"0 0 {LABEL_WIDTH + PLOT_WIDTH + 20} {bottom + 50}"
    return f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{box}" font-size="13">{"".join(parts)}</svg>'


def table(rows):
    tags = itertools.chain(["th"], itertools.repeat("td"))
    lines = ("".join(f"<{tag}>{escape(cell)}</{tag}>" for cell in row) for tag, row in zip(tags, rows))
    return "<table>" + "".join(f"<tr>{line}</tr>\n" for line in lines) + "</table>"


def page(result):
    title = f"Orca chaos test: {result.verdict}"
    parts = [f'<!DOCTYPE html><html lang="en"><meta charset="utf-8"><title>{title}</title><style>{STYLE}</style>']
    parts.append(f'<h1 class="{result.verdict}">{title}</h1><p>{headline(result)}</p>')
    if result.error:
        parts.append(f'<pre>{escape(result.error)}</pre><p>See <a href="diagnostics.txt">the diagnostics</a>.</p>')
    if result.trials:
        parts += ["<h2>Timeline</h2>", timeline(result)]
        parts.append(f"<p>An outage is more than {OUTAGE_SECONDS} s without an acknowledged write.")
        parts.append("The databases have no replicas, so each one is unavailable while its node is down.</p>")
        for heading, rows in (("Databases", database_rows), ("Faults", fault_rows), ("Events", event_rows)):
            parts += [f"<h2>{heading}</h2>", table(rows(result))]
    return "\n".join(parts)

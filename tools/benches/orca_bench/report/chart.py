"""Draws the comparisons as an SVG bar chart."""

import itertools
from html import escape

from .rows import AHEAD, BEHIND, EQUAL, is_rate, percent

TITLE = "Orca's time or memory as a share of the peer's"
SUBTITLE = "Shorter is better. Bars are medians, and lines span the quartiles. Rates are shown as the time for the same work."
COLORS = {AHEAD: "#54aeff", EQUAL: "#afb8c1", BEHIND: "#fb8f44"}
SMALL = 'font-size="12" fill="#59636e"'
# In pixels. SCALE is the length of a bar of 100%.
WIDTH, LEFT, SCALE, TOP, STEP, GAP = 860, 390, 260, 96, 17, 7
# Longer bars are cut off and end in an arrow. Their labels show the real value.
LIMIT = 1.5


def position(share):
    return round(LEFT + min(share, LIMIT) * SCALE, 1)


def bar(row, y):
    above, below = (row.theirs, row.ours) if is_rate(row.metric.unit) else (row.ours, row.theirs)
    low, high = position(above["q1"] / below["q3"]), position(above["q3"] / below["q1"])
    tip = "l7 7l-7 7" if row.share > LIMIT else "v14"
    return [
        f'<text x="{LEFT - 8}" y="{y + 11}" text-anchor="end" {SMALL}>{row.peer}</text>',
        f'<rect x="{LEFT}" y="{y}" width="{SCALE}" height="14" fill="#f0f3f6"/>',
        f'<path d="M{LEFT} {y}H{position(row.share)}{tip}H{LEFT}z" fill="{COLORS[row.verdict]}"/>',
        f'<path d="M{low} {y + 7}H{high}" stroke="#1f2328"/>',
        f'<text x="{WIDTH - 24}" y="{y + 11}" text-anchor="end" font-weight="bold">{percent(row.share)}</text>',
    ]


def draw(compared):
    """Draws the chart on an opaque card, so that it is legible on any page background."""
    parts, y = [], TOP
    for x, (verdict, color) in zip((24, 94, 219), COLORS.items()):
        parts.append(f'<rect x="{x}" y="68" width="11" height="11" fill="{color}"/>')
        parts.append(f'<text x="{x + 16}" y="78" {SMALL}>{verdict}</text>')
    for label, peers in itertools.groupby(compared, lambda row: row.metric.label):
        parts.append(f'<path d="M24 {y - 5.5}H{WIDTH - 24}" stroke="#eaeef2"/>')
        parts.append(f'<text x="24" y="{y + 11}">{escape(label)}</text>')
        for row in peers:
            parts += bar(row, y)
            y += STEP
        y += GAP
    height = y + 10
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
        'role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="#1f2328">',
        f"<title>{TITLE}</title>",
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="8" fill="#fff" stroke="#d1d9e0"/>',
        f'<text x="24" y="34" font-size="18" font-weight="bold">{TITLE}</text>',
        f'<text x="24" y="55" {SMALL}>{SUBTITLE}</text>',
        *parts,
        f'<text x="{position(1)}" y="{TOP - 14}" text-anchor="middle" {SMALL}>peer = 100%</text>',
        f'<path d="M{position(1)} {TOP - 8}V{y - GAP}" stroke="#59636e" stroke-dasharray="3 3"/>',
        "</svg>\n",
    ])

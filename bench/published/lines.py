"""Draws a grid of line charts with logarithmic axes, in the colors of the bar chart."""

import math
from dataclasses import dataclass
from statistics import median
from xml.sax.saxutils import escape

from .chart import BETTER, TEXT, WORSE, text

WIDTH, HEIGHT = 300, 230
# The margins of a panel around its plot.
LEFT, RIGHT, TOP, BOTTOM = 46, 28, 34, 46
COLORS = (BETTER, WORSE, "#2a9d6f")
TICKS = [digit * 10.0**power for power in range(-4, 9) for digit in (1, 2, 5)]


@dataclass
class Panel:
    title: str
    # The values at each x for each line. All panels name the same lines.
    series: dict[str, dict[int, list[float]]]


def draw(title: str, notes: list[str], x_name: str, xs: list[int], rows: list[list[Panel]]) -> str:
    top = 54 + 17 * len(notes)
    width, height = WIDTH * len(rows[0]), top + HEIGHT * len(rows)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"',
        f'  font-family="Helvetica, Arial, sans-serif" font-size="12" fill="{TEXT}">',
        text(0, 18, title, 'font-size="16" font-weight="bold"'),
        *(text(0, 38 + 17 * index, it) for index, it in enumerate(notes)),
    ]
    legend = (f'<tspan dx="12" fill="{color}">● {escape(it)}</tspan>' for it, color in zip(rows[0][0].series, COLORS))
    parts.append(f'<text y="{top - 10}">Lines:{"".join(legend)}</text>')
    for row, panels in enumerate(rows):
        for column, panel in enumerate(panels):
            parts.append(f'<g transform="translate({WIDTH * column} {top + HEIGHT * row})">')
            parts += [*plot(panel, x_name, xs), "</g>"]
    return "\n".join([*parts, "</svg>", ""])


def plot(panel: Panel, x_name: str, xs: list[int]) -> list[str]:
    values = [it for line in panel.series.values() for point in line.values() for it in point] or [1]
    low, high = max(it for it in TICKS if it <= min(values)), min(it for it in TICKS if it > max(values))

    def x(value: int) -> float:
        return round(LEFT + (WIDTH - LEFT - RIGHT) * math.log(value / xs[0]) / (math.log(xs[-1] / xs[0]) or 1), 1)

    def y(value: float) -> float:
        return round(TOP + (HEIGHT - TOP - BOTTOM) * math.log(high / value) / math.log(high / low), 1)

    middle = 'text-anchor="middle"'
    parts = [text(0, 18, panel.title, 'font-weight="bold"'), text(WIDTH / 2, HEIGHT - 12, x_name, middle)]
    parts += [text(x(it), HEIGHT - BOTTOM + 17, f"{it:,}".replace(",000", "k"), middle) for it in xs]
    for tick in (it for it in TICKS[:: 3 if high > 1000 * low else 1] if low <= it <= high):
        parts.append(f'<path d="M{LEFT} {y(tick)}H{WIDTH - RIGHT}" stroke="{TEXT}" opacity="0.25"/>')
        parts.append(text(LEFT - 8, round(y(tick) + 4), f"{tick:,g}", 'text-anchor="end"'))
    for line, color in zip(panel.series.values(), COLORS):
        points = " ".join(f"{x(at)},{y(median(it))}" for at, it in line.items())
        parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2"/>')
        for at, it in line.items():
            parts.append(f'<path d="M{x(at)} {y(min(it))}V{y(max(it))}" stroke="{color}"/>')
            parts.append(f'<circle cx="{x(at)}" cy="{y(median(it))}" r="3" fill="{color}"/>')
    return parts

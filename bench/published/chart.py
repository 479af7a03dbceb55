"""Draws the comparison's bar chart. It has no background, and its colors are legible on both white and black."""

import math
import textwrap
from dataclasses import dataclass
from xml.sax.saxutils import escape

from .pages import ratio

WIDTH, ROW_HEIGHT, TOP = 960, 34, 78
# The labels end at LABELS_END. The bars keep MARGIN free on both sides for their ratios.
LABELS_END, LABEL_CHARACTERS, MARGIN = 300, 40, 44
TEXT, BETTER, WORSE = "#737c87", "#2f81d8", "#cf6a1d"


@dataclass
class Bar:
    # riverrun's figure, divided by Kafka's.
    ratio: float
    color: str


def draw(labels: list[str], panels: dict[str, list[Bar | None]]) -> str:
    """The panels share one logarithmic scale, so that a factor is as long in Kafka's favor as in riverrun's."""
    reach = max([1.0, *(abs(math.log2(it.ratio)) for bars in panels.values() for it in bars if it)])
    width, height = (WIDTH - LABELS_END) / len(panels), TOP + ROW_HEIGHT * len(labels) + 4
    meanings = {BETTER: "riverrun is better", WORSE: "Kafka is better", TEXT: "within the noise"}
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"',
        f'  font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT}">',
        text(0, 20, "riverrun's figure with Kafka's as 1, on a logarithmic scale", 'font-weight="bold"'),
        *(text(500 + 150 * at, 20, f"■ {it}", f'fill="{color}"') for at, (color, it) in enumerate(meanings.items())),
    ]
    for row, label in enumerate(labels):
        wrapped = textwrap.wrap(label, LABEL_CHARACTERS)
        top = TOP + ROW_HEIGHT * row + 14 - 8 * (len(wrapped) - 1)
        parts += [text(0, top + 16 * at, it) for at, it in enumerate(wrapped)]
    for column, (title, bars) in enumerate(panels.items()):
        axis = LABELS_END + (column + 0.5) * width
        parts.append(text(axis, TOP - 18, title, 'text-anchor="middle" font-weight="bold"'))
        for row, bar in enumerate(bars):
            parts += shapes(bar, axis, TOP + ROW_HEIGHT * row, (width / 2 - MARGIN) / reach) if bar else []
        parts.append(f'<path d="M{axis:.1f} {TOP - 8}V{height - 4}" stroke="{TEXT}"/>')
    return "\n".join([*parts, "</svg>", ""])


def shapes(bar: Bar, axis: float, top: int, scale: float) -> list[str]:
    end = axis + math.log2(bar.ratio) * scale
    anchor, gap = ("start", 6) if bar.ratio >= 1 else ("end", -6)
    return [
        f'<rect x="{min(axis, end):.1f}" y="{top}" width="{abs(end - axis):.1f}" height="18" fill="{bar.color}"/>',
        text(end + gap, top + 14, ratio(bar.ratio), f'text-anchor="{anchor}" font-weight="bold" fill="{bar.color}"'),
    ]


def text(x: float, y: float, content: str, *attributes: str) -> str:
    return " ".join([f'<text x="{x:.1f}" y="{y}"', *attributes]) + f">{escape(content)}</text>"

"""Draws the comparison's bar chart. It has no background, and its colors are legible on both white and black."""

import math
from dataclasses import dataclass
from xml.sax.saxutils import escape

WIDTH, ROW_HEIGHT, TOP = 960, 26, 56
# The labels end at LABELS_END. The bars keep MARGIN free on both sides for their factors.
LABELS_END, MARGIN = 380, 46
TEXT, BETTER, WORSE = "#737c87", "#2f81d8", "#cf6a1d"


@dataclass
class Bar:
    # How many times better riverrun is, so below 1 if Kafka is.
    advantage: float
    is_tie: bool = False


def draw(labels: list[str], panels: dict[str, list[Bar | None]]) -> str:
    """The panels share one logarithmic scale, so that a factor is as long in Kafka's favor as in riverrun's."""
    reach = max([1.0, *(abs(math.log2(it.advantage)) for bars in panels.values() for it in bars if it)])
    width, height = (WIDTH - LABELS_END) / len(panels), TOP + ROW_HEIGHT * len(labels) + 4
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"',
        f'  font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT}">',
        text(0, 20, "Factor between the brokers, logarithmic scale", 'font-weight="bold"'),
        text(0, 42, "Gray bars are within the noise."),
        *(text(0, TOP + ROW_HEIGHT * row + 14, it) for row, it in enumerate(labels)),
    ]
    for column, (title, bars) in enumerate(panels.items()):
        axis = LABELS_END + (column + 0.5) * width
        parts += [
            text(axis, 20, title, 'text-anchor="middle" font-weight="bold"'),
            text(axis - 8, 42, "← Kafka is better", f'text-anchor="end" fill="{WORSE}"'),
            text(axis + 8, 42, "riverrun is better →", f'fill="{BETTER}"'),
        ]
        for row, bar in enumerate(bars):
            parts += shapes(bar, axis, TOP + ROW_HEIGHT * row, (width / 2 - MARGIN) / reach) if bar else []
        parts.append(f'<path d="M{axis:.1f} 28V{height - 4}" stroke="{TEXT}"/>')
    return "\n".join([*parts, "</svg>", ""])


def shapes(bar: Bar, axis: float, top: int, scale: float) -> list[str]:
    end = axis + math.log2(bar.advantage) * scale
    color, anchor, gap = (BETTER, "start", 6) if bar.advantage >= 1 else (WORSE, "end", -6)
    color = TEXT if bar.is_tie else color
    factor = max(bar.advantage, 1 / bar.advantage)
    label = f"{factor:.{2 if factor < 1.1 else 1 if factor < 10 else 0}f}×"
    return [
        f'<rect x="{min(axis, end):.1f}" y="{top}" width="{abs(end - axis):.1f}" height="18" fill="{color}"/>',
        text(end + gap, top + 14, label, f'text-anchor="{anchor}" font-weight="bold" fill="{color}"'),
    ]


def text(x: float, y: float, content: str, *attributes: str) -> str:
    return " ".join([f'<text x="{x:.1f}" y="{y}"', *attributes]) + f">{escape(content)}</text>"

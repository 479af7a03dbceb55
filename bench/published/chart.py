"""Draws the README's chart. It has no background, and its colors are legible on both white and black."""

import math
from dataclasses import dataclass
from xml.sax.saxutils import escape

WIDTH, ROW_HEIGHT, TOP = 820, 26, 36
# The labels end at LABELS_END. The bars keep MARGIN free on both sides for their factors.
LABELS_END, MARGIN = 370, 56
TEXT, BETTER, WORSE = "#737c87", "#2f81d8", "#cf6a1d"


@dataclass
class Bar:
    label: str
    # How many times better riverrun is, so below 1 if Kafka is. None if there is no value.
    advantage: float | None


def draw(bars: list[Bar], title: str = "Factor between the brokers, logarithmic scale") -> str:
    """The scale is logarithmic, so that a factor is as long in Kafka's favor as in riverrun's."""
    logs = [math.log2(it.advantage) for it in bars if it.advantage]
    low, high = min([-1.0, *logs]), max([1.0, *logs])
    # The heading on each side of the axis needs room, however short the bars on that side are.
    low, high = min(low, -high / 3), max(high, -low / 3)
    scale = (WIDTH - LABELS_END - 2 * MARGIN) / (high - low)
    axis, height = LABELS_END + MARGIN - low * scale, TOP + ROW_HEIGHT * len(bars) + 4
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"',
        f'  font-family="Helvetica, Arial, sans-serif" font-size="14" fill="{TEXT}">',
        text(0, 20, title, 'font-weight="bold"'),
        text(axis - 8, 20, "← Kafka is better", f'text-anchor="end" font-weight="bold" fill="{WORSE}"'),
        text(axis + 8, 20, "riverrun is better →", f'font-weight="bold" fill="{BETTER}"'),
    ]
    for row, bar in enumerate(bars):
        top = TOP + ROW_HEIGHT * row
        parts.append(text(0, top + 14, bar.label))
        if bar.advantage is None:
            parts.append(text(axis + 8, top + 14, "no value"))
            continue
        end = axis + math.log2(bar.advantage) * scale
        color, anchor, gap = (BETTER, "start", 6) if bar.advantage >= 1 else (WORSE, "end", -6)
        factor = max(bar.advantage, 1 / bar.advantage)
        label = f"{factor:.{2 if factor < 1.1 else 1 if factor < 10 else 0}f}×"
        parts.append(
            f'<rect x="{min(axis, end):.1f}" y="{top}" width="{abs(end - axis):.1f}" height="18" fill="{color}"/>'
        )
        parts.append(text(end + gap, top + 14, label, f'text-anchor="{anchor}" font-weight="bold" fill="{color}"'))
    return "\n".join([*parts, f'<path d="M{axis:.1f} 6V{height - 4}" stroke="{TEXT}"/>', "</svg>", ""])


def text(x: float, y: float, content: str, *attributes: str) -> str:
    return " ".join([f'<text x="{x:.1f}" y="{y}"', *attributes]) + f">{escape(content)}</text>"

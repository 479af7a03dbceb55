"""Parses what the scripts report, and keeps it in a file."""

import json
import re
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, TypedDict

FILE = "results.json"


class Figure(TypedDict):
    """The values of one or two sides, and the first side's ratios to the second."""

    sides: list[list[float]]
    ratios: list[float]


# A figure is None if one of its runs stayed invalid.
Figures = dict[str, Figure | None]


@dataclass
class Saved:
    setup: dict[str, Any]
    build: str = ""
    groups: dict[str, Figures] = field(default_factory=dict)
    # The groups that have run to their end, and so have all of their figures.
    finished: list[str] = field(default_factory=list)

    @staticmethod
    def read(directory: Path) -> "Saved | None":
        file = directory / FILE
        return Saved(**json.loads(file.read_text())) if file.exists() else None

    def write(self, directory: Path) -> None:
        new = directory / f"{FILE}.new"
        new.write_text(json.dumps(asdict(self), indent=1))
        new.replace(directory / FILE)

    def add(self, group: str, figures: Figures, has_failed: bool) -> None:
        """Keeps an earlier value only where the new attempt has none."""
        old = self.groups.get(group, {})
        self.groups[group] = old | {name: figure or old.get(name) for name, figure in figures.items()}
        if not has_failed and group not in self.finished:
            self.finished.append(group)

    def is_complete(self, group: str) -> bool:
        return group in self.finished and all(self.groups[group].values())


def parse_lines(text: str) -> Figures:
    """Parses the file of a script's --json."""
    figures: Figures = {}
    for line in map(json.loads, text.splitlines()):
        name, sides = line["figure"], line["sides"]
        if any(None in it for it in sides):
            figures[name] = None
        else:
            figures[name] = Figure(sides=sides, ratios=[a / b for a, b in zip(*sides)] if sides[1:] else [])
    return figures


def parse_tiered(text: str) -> Figures:
    """Parses the table of bench/tiered. Its median, lowest and highest ratio stand for all of them."""
    rows = re.findall(r"^\| (.+?) \| ([\d.]+) \| .+?: ([\d.]+) \| ([\d.]+) \(([\d.]+)-([\d.]+)\) \|", text, re.M)
    return {
        name: Figure(sides=[[float(value)], [float(baseline)]], ratios=list(map(float, ratios)))
        for name, value, baseline, *ratios in rows
    }

#!/usr/bin/env python3
"""Draws the chart of the README from the tables under "Comparison" in the README of this folder.

  bench/chart.py            writes the chart, and its description in the README
  bench/chart.py --check    fails if either is outdated
"""

import re
import sys
from html import escape
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
CHART = "docs/images/comparison.svg"

# The load and figure of a row in the tables, and its caption in the chart. Less is better in each of them.
ROWS = {
    ("put, 1,000 clients", "CPU"): "Server CPU for a put (3 nodes, 1,000 clients)",
    ("get, 1,000 clients", "CPU"): "Server CPU for a get (3 nodes, 1,000 clients)",
    ("first read after `kill -9`", "time"): "Restart after a crash (1 node, 200,000 objects)",
    ("unpaged list of 20,000", "time"): "List of 20,000 objects without pages (1 node)",
}
SECONDS = {"µs": 1e-6, "ms": 1e-3, "s": 1.0}

WIDTH, MARGIN, TOP, ROW_HEIGHT, BAR_LEFT, LONGEST_BAR = 360, 16, 62, 61, 62, 218
STYLE = """
text { font: 12px system-ui, sans-serif; fill: #19212e; }
.card { fill: #fff; stroke: #dfe3ea; }
.title { font-size: 14px; font-weight: 600; }
.note { fill: #566174; }
.raftkv { fill: #2957d0; }
.etcd { fill: #8a93a3; }
@media (prefers-color-scheme: dark) {
  text { fill: #e4e9f1; }
  .card { fill: #171d27; stroke: #2a3342; }
  .note { fill: #9ba8bb; }
  .raftkv { fill: #88adff; }
  .etcd { fill: #626e82; }
}
"""


class Result(NamedTuple):
    caption: str
    raftkv: str
    etcd: str


def read_results(section: str) -> list[Result]:
    rows = [[cell.strip() for cell in line.split("|")[1:]] for line in section.splitlines() if line.startswith("|")]
    results = []
    for name, caption in ROWS.items():
        found = [row for row in rows if tuple(row[:2]) == name]
        if len(found) != 1:
            sys.exit(f"the benchmarks have {len(found)} rows {name}, but the chart needs one: correct ROWS")
        results.append(Result(caption, *found[0][2:4]))
    return results


def seconds(cell: str) -> float:
    number, _, unit = cell.partition(" ")
    if unit not in SECONDS:
        sys.exit(f"the figure {cell!r} is not a time in one of the units {', '.join(SECONDS)}")
    return float(number.replace(",", "")) * SECONDS[unit]


def draw_pair(result: Result, top: int) -> list[str]:
    """Each pair of bars begins at zero, and has a scale of its own."""
    scale = LONGEST_BAR / max(seconds(result.raftkv), seconds(result.etcd))
    lines = [f'<text x="{MARGIN}" y="{top + 12}">{escape(result.caption)}</text>']
    for store, cell, y in (("raftkv", result.raftkv, top + 19), ("etcd", result.etcd, top + 35)):
        length = round(seconds(cell) * scale)
        lines += [
            f'<text class="note" x="{MARGIN}" y="{y + 10}">{store}</text>',
            f'<rect class="{store}" x="{BAR_LEFT}" y="{y}" width="{length}" height="12" rx="2"/>',
            f'<text x="{BAR_LEFT + length + 6}" y="{y + 10}">{cell}</text>',
        ]
    return lines


def draw(title: str, results: list[Result]) -> str:
    height = TOP + ROW_HEIGHT * len(results) + 4
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">',
        "<!-- Written by bench/chart.py. -->",
        f"<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="10"/>',
        f'<text class="title" x="{MARGIN}" y="28">{title}</text>',
        f'<text class="note" x="{MARGIN}" y="46">With etcd\'s Go client. Shorter is better.</text>',
    ]
    for number, result in enumerate(results):
        lines += draw_pair(result, TOP + ROW_HEIGHT * number)
    return "\n".join([*lines, "</svg>", ""])


def describe(readme: str, title: str, results: list[Result]) -> str:
    """Returns the README with the figures as the alternative text of the chart."""
    figures = "".join(f"\n    {result.caption}: {result.raftkv} against {result.etcd}." for result in results)
    text, count = re.subn(rf'(src="{CHART}"[^>]*alt=")[^"]*', lambda tag: f"{tag[1]}{title}.{figures}", readme)
    if count != 1:
        sys.exit(f"README.md must show {CHART} once, with the attribute alt after src")
    return text


def read(name: str) -> str:
    return (ROOT / name).read_text("utf-8") if (ROOT / name).exists() else ""


def main(arguments: list[str]) -> None:
    if arguments not in ([], ["--check"]):
        sys.exit(__doc__)
    section = read("bench/README.md").partition("\n## Comparison\n")[2].partition("\n## ")[0]
    results = read_results(section)
    own, other = (re.search(rf"{store}\s+(\d+\.\d+\.\d+)", section) for store in ("raftkv", "etcd"))
    if not own or not other:
        sys.exit('the section "Comparison" must name the versions that were measured, as in "etcd 3.7.1"')
    title = f"raftkv {own[1]} and etcd {other[1]} on 2 cores"
    for name, text in {CHART: draw(title, results), "README.md": describe(read("README.md"), title, results)}.items():
        if not arguments:
            (ROOT / name).write_text(text, "utf-8")
        elif text != read(name):
            sys.exit(f"{name} does not show the figures of bench/README.md: run bench/chart.py")


if __name__ == "__main__":
    main(sys.argv[1:])

"""Draws lines over two logarithmic axes, as SVG."""

import math
from html import escape

WIDTH, HEIGHT = 720, 380
LEFT, RIGHT, TOP, BOTTOM = 64, 40, 20, 50
COLOURS = ["#1f6feb", "#1a7f37", "#bc4c00"]


def decades(values):
    return range(math.floor(math.log10(min(values))), math.ceil(math.log10(max(values))) + 1)


def place(value, powers, start, end):
    return start + (end - start) * (math.log10(value) - powers[0]) / (powers[-1] - powers[0])


def text(x, y, words, anchor="middle", more=""):
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" {more}>{escape(words)}</text>'


def lines(series, x_title, y_title):
    """`series` has a list of points (x, y) for each name."""
    points = [point for line in series.values() for point in line]
    across, up = decades([x for x, _ in points]), decades([y for _, y in points])
    right, bottom = WIDTH - RIGHT, HEIGHT - BOTTOM
    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" fill="#fff"/>']
    for power in across:
        x = place(10**power, across, LEFT, right)
        parts += [f'<path d="M{x:.0f} {TOP}V{bottom}" stroke="#d0d7de"/>', text(x, bottom + 18, f"{10**power:,}")]
    for power in up:
        y = place(10**power, up, bottom, TOP)
        parts += [f'<path d="M{LEFT} {y:.0f}H{right}" stroke="#d0d7de"/>', text(LEFT - 8, y + 4, f"{10**power:,}", "end")]
    parts.append(text((LEFT + right) / 2, HEIGHT - 10, x_title))
    parts.append(text(-(TOP + bottom) / 2, 16, y_title, more='transform="rotate(-90)"'))
    for number, (name, line) in enumerate(series.items()):
        colour = COLOURS[number]
        placed = [(place(x, across, LEFT, right), place(y, up, bottom, TOP)) for x, y in line]
        corners = " ".join(f"{x:.1f},{y:.1f}" for x, y in placed)
        parts.append(f'<polyline points="{corners}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3.5" fill="{colour}"/>' for x, y in placed]
        parts.append(text(right - 8, TOP + 18 * (number + 1), name, "end", f'fill="{colour}" font-weight="bold"'))
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="13">'
    return "\n".join([head, *parts, "</svg>", ""])

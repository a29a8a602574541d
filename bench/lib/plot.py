"""The plot of latency against offered load, as SVG."""

from math import ceil, floor, log10

from rows import FERRO, JAVA

COLOURS = {JAVA: "#c9704c", FERRO: "#2f6f9f"}
PANELS = {"p50_us": "Median latency", "p99_us": "99th percentile"}
WIDTH, HEIGHT, MARGIN, TOP = 330, 230, 60, 70


def latency_plot(curves, names):
    """`curves` has the results of each kind of server, by rising rate. Both axes are logarithmic."""
    points = [point for curve in curves.values() for point in curve]
    rates = decades([point["rate"] for point in points])
    latencies = decades([point[key] for point in points for key in PANELS])
    width, height = len(PANELS) * (WIDTH + MARGIN) + 30, TOP + HEIGHT + 50
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif">',
        # For pages with a dark theme.
        f'<rect width="{width}" height="{height}" fill="#ffffff"/>',
    ]
    for index, kind in enumerate(curves):
        parts.append(text(MARGIN + 200 * index, 25, f"&#9679; {names[kind]}", size=14, colour=COLOURS[kind]))
    for index, (key, title) in enumerate(PANELS.items()):
        left, bottom = MARGIN + index * (WIDTH + MARGIN), TOP + HEIGHT
        x = lambda rate: left + WIDTH * position(rate, rates)
        y = lambda us: bottom - HEIGHT * position(us, latencies)
        parts.append(text(left, TOP - 12, title, size=13))
        parts.append(text(left + WIDTH / 2, bottom + 36, "offered requests per second, half of them writes", "middle"))
        for rate in rates:
            parts.append(line([(x(rate), TOP), (x(rate), bottom)]))
            parts.append(text(x(rate), bottom + 16, f"{rate:,}", "middle"))
        for us in latencies:
            parts.append(line([(left, y(us)), (left + WIDTH, y(us))]))
            parts.append(text(left - 6, y(us) + 4, f"{us / 1000:g} ms", "end"))
        for kind, curve in curves.items():
            path = [(x(point["rate"]), y(point[key])) for point in curve]
            parts.append(line(path, COLOURS[kind], 2))
            parts += (f'<circle cx="{cx:.1f}" cy="{cy:.1f}" r="3" fill="{COLOURS[kind]}"/>' for cx, cy in path)
    return "\n".join([*parts, "</svg>\n"])


def decades(values):
    """At least two powers of ten, which enclose the values."""
    low = floor(log10(min(values)))
    return [10**power for power in range(low, max(ceil(log10(max(values))), low + 1) + 1)]


def position(value, ticks):
    return log10(value / ticks[0]) / (len(ticks) - 1)


def text(x, y, words, anchor="start", size=11, colour="#222222"):
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" font-size="{size}" fill="{colour}">{words}</text>'


def line(path, colour="#dddddd", width=1):
    points = " ".join(f"{x:.1f},{y:.1f}" for x, y in path)
    return f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="{width}"/>'

"""Draws a run's samples.

plot.py SAMPLES_CSV IMAGE WARM_UP_TICKS
"""

import csv
import sys

from matplotlib.figure import Figure

PANELS = {
    "p99": "produce p99 at the client, ms",
    "memory": "memory, MiB",
    "descriptors": "descriptors",
    "threads": "threads",
    "disk": "disk use, MiB",
}


def plot(samples: str, image: str, warm_up: str) -> None:
    with open(samples, newline="") as file:
        columns = {name: [float(it or "nan") for it in cells] for name, *cells in zip(*csv.reader(file), strict=True)}
    minutes = columns["minutes"]
    warm = max((at for at, ticks in zip(minutes, columns["ticks"], strict=True) if ticks < int(warm_up)), default=0)
    figure = Figure(figsize=(12, 13), layout="constrained")
    figure.suptitle("Soak test. Broker 1 is never restarted. The growth check omits the grey warm-up.")
    for axes, (kind, label) in zip(figure.subplots(len(PANELS), sharex=True), PANELS.items(), strict=True):
        owners = [name.partition("/")[2] for name in columns if name.startswith(f"{kind}/")]
        for n, owner in enumerate(owners):
            values, style = columns[f"{kind}/{owner}"], "." if kind == "p99" else "-"
            if any(value > 0 for value in values):
                axes.plot(minutes, values, style, color=f"C{n}", label=owner, linewidth=0.8 if n else 2)
        axes.axvspan(0, warm, color="0.93", zorder=0)
        axes.set(ylabel=label, **({"yscale": "log"} if kind == "p99" else {"ylim": (0, None)}))
        axes.grid(alpha=0.3)
        axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
    axes.set(xlabel="minutes", xlim=(0, None))
    figure.savefig(image)


if __name__ == "__main__":
    plot(*sys.argv[1:])

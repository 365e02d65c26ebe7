"""The rule that decides whether a resource keeps growing."""

from collections.abc import Sequence

# Five minutes, so that each third holds about one round of faults.
SAMPLES_MIN = 60


def levels(samples: Sequence[float]) -> list[float]:
    """The lower quartile of each third. Faults and work in progress cause peaks, but a leak raises the floor."""
    thirds = (samples[len(samples) * n // 3 : len(samples) * (n + 1) // 3] for n in range(3))
    return [sorted(third)[len(third) // 4] for third in thirds]


def growth(samples: Sequence[float], tolerance: float) -> list[float] | None:
    """Returns the levels if they rise by more than `tolerance`, and both steps by more than a quarter of it.

    The last half of a long run is checked too, for a leak that starts late.
    """
    for part, needed in (samples, SAMPLES_MIN), (samples[len(samples) // 2 :], 3 * SAMPLES_MIN):
        if len(part) >= needed:
            first, second, third = levels(part)
            if third - first > tolerance and min(second - first, third - second) > tolerance / 4:
                return [first, second, third]
    return None

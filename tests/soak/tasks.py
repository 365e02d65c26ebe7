"""A run's clock, its log, and its count of the work done."""

import collections
import time


class Tasks:
    def __init__(self) -> None:
        # Each kind of work is counted by one thread.
        self.work: collections.Counter[str] = collections.Counter()
        self.began = time.monotonic()

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def log(self, message: str) -> None:
        minutes, seconds = divmod(int(self.seconds()), 60)
        print(f"{minutes:3}:{seconds:02} {message}\n", end="")

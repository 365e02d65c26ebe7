"""The threads of a run, its waits, and its count of the work done."""

import collections
import threading
import time
from collections.abc import Callable

from exactly_once import PATIENCE_S


class Task(threading.Thread):
    """Repeats a step until it is stopped or any task fails."""

    def __init__(self, tasks: "Tasks", step: Callable[[], None], rest_s: float) -> None:
        super().__init__(daemon=True)
        self.tasks, self.step, self.rest_s = tasks, step, rest_s
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(self.rest_s) and not self.tasks.failures:
                self.step()
        except Exception as error:
            self.tasks.failures.append(error)

    def stop(self) -> None:
        self.stopping.set()
        self.tasks.until(lambda: not self.is_alive(), f"{self.step.__name__} has ended")


class Tasks:
    def __init__(self) -> None:
        self.failures: list[BaseException] = []
        # Each kind of work is counted by one thread.
        self.work: collections.Counter[str] = collections.Counter()
        self.began = time.monotonic()

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def log(self, message: str) -> None:
        minutes, seconds = divmod(int(self.seconds()), 60)
        print(f"{minutes:3}:{seconds:02} {message}\n", end="")

    def until(self, condition: Callable[[], object], what: str, every_s: float = 0.2, extra_s: float = 0) -> None:
        """Waits for a state. Unlike `eventually`, it raises at once if the condition or any task fails."""
        deadline = time.monotonic() + PATIENCE_S + extra_s
        while not (condition() or self.failures):
            assert time.monotonic() < deadline, f"timed out waiting until {what}"
            time.sleep(every_s)
        if self.failures:
            raise self.failures[0]

    def sleep(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.until(lambda: time.monotonic() >= end, "the sleep ends")

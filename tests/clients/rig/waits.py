"""Background threads, and waits that fail as soon as one of those threads has failed."""

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

PATIENCE_S = 300
patience_s: float = PATIENCE_S
failures: list[BaseException] = []


class Task(threading.Thread):
    """Repeats a step until it is stopped or any task fails."""

    def __init__(self, step: Callable[[], object], rest_s: float) -> None:
        super().__init__(daemon=True)
        self.step, self.rest_s, self.stopping = step, rest_s, threading.Event()
        self.start()

    def run(self) -> None:
        try:
            while not self.stopping.wait(self.rest_s) and not failures:
                self.step()
        except Exception as error:
            failures.append(error)

    def stop(self) -> None:
        self.stopping.set()
        self.join(patience_s)
        assert not self.is_alive(), f"{self.step.__name__} has not ended"


def repeat(stack: ExitStack, step: Callable[[], object], rest_s: float = 0) -> None:
    """Repeats the step in a thread until the stack closes."""
    stack.callback(Task(step, rest_s).stop)


def check_threads() -> None:
    if failures:
        raise failures[0]


def until(condition: Callable[[], object], what: str, every_s: float = 0.05, extra_s: float = 0) -> None:
    """Unlike `harness.eventually`, it does not retry a condition that raises."""
    deadline = time.monotonic() + patience_s + extra_s
    while not (condition() or failures):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(every_s)
    check_threads()


def sleep_until(end: float) -> None:
    while (left := end - time.monotonic()) > 0:
        check_threads()
        time.sleep(min(left, 0.5))


def sleep(seconds: float) -> None:
    sleep_until(time.monotonic() + seconds)

"""Background threads, and waits that fail as soon as one of those threads has failed."""

import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

patience_s = 120.0
_failures: list[Exception] = []


def repeat(stack: ExitStack, step: Callable[[], object], rest_s: float = 0) -> None:
    """Repeats the step in a thread until the stack closes."""
    stopping = threading.Event()

    def run() -> None:
        try:
            while not stopping.is_set():
                step()
                stopping.wait(rest_s)
        except Exception as error:
            _failures.append(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    stack.callback(thread.join)
    stack.callback(stopping.set)


def check_threads() -> None:
    if _failures:
        raise _failures[0]


def until(condition: Callable[[], object], what: str, every_s: float = 0.05) -> None:
    deadline = time.monotonic() + patience_s
    while not condition():
        check_threads()
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(every_s)


def sleep_until(end: float) -> None:
    while (left := end - time.monotonic()) > 0:
        check_threads()
        time.sleep(min(left, 0.5))


def sleep(seconds: float) -> None:
    sleep_until(time.monotonic() + seconds)

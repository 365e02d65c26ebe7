"""What tests/setup has installed. A test that needs anything else is skipped."""

import os
from pathlib import Path

CACHE = os.environ.get("RINGLOG_TEST_CACHE") or os.path.join(
    os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "ringlog-tests"
)
# The programs whose component of tests/setup has another name.
COMPONENTS = {"kafka": "java", "goclients": "go"}


class Missing(Exception):
    """Skips the test. The message says how to install what it needs."""


def has(component: str) -> bool:
    return not Path(CACHE, "missing", component).exists()


def need(*programs: str | Path) -> None:
    """Raises `Missing` if tests/setup could not install one of these programs or components."""
    for name in (Path(program).name for program in programs):
        component = COMPONENTS.get(name, name)
        if not has(component):
            raise Missing(Path(CACHE, "missing", component).read_text().strip())


def kafka_libs() -> str:
    """The directory of Kafka's jars."""
    need("java")
    return os.readlink(f"{CACHE}/kafka-libs")

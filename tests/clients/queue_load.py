"""The share group of exactly_once.py and the soak test, which has a worker of each library.

No record may be accepted twice. In the end the lag is 0, each rejected record is a dead letter, and each other record
was processed by a worker or has used up its deliveries. A fault can lose the confirmation of an acknowledgement.
"""

import contextlib
from pathlib import Path

import wire
from group_protocol import share_offsets
from harness import same
from members import PARTITIONS, Events, Group
from secured import Login

ACTIONS = "accept", "accept", "retry", "accept", "reject"
DELIVERY_LIMIT = 10


def has_result(value: str, events: Events, dead: set[str]) -> bool:
    if value in dead or value.startswith("reject"):
        return value in dead
    return max(events.deliveries.get(value, [0])) >= (2 if value.startswith("retry") else 1)


class Queue:
    def __init__(self, name: str, login: Login, directory: Path, session_ms: int) -> None:
        self.login = login
        self.group, self.events = Group(name, login), Events(directory / "queue.log")
        times = {"share.session.timeout.ms": session_ms, "share.record.lock.duration.ms": session_ms}
        limit = {"share.delivery.count.limit": DELIVERY_LIMIT}
        self.group.configure({"share.auto.offset.reset": "earliest", **times, **limit})
        self.reader = self.group.enable_dead_letters()
        self.dead: set[str] = set()

    def join_command(self, library: str) -> str:
        return f"share member-{library} {self.group.name} {self.group.name} - -\n"

    def write(self) -> None:
        self.group.write(ACTIONS[self.group.count // PARTITIONS % len(ACTIONS)])

    def check(self) -> None:
        self.events.update()
        for letter in self.reader.consume(10_000, 0):
            same(letter.error(), None, "the error of the dead-letter consumer")
            value, count = letter.value().decode(), int(dict(letter.headers())["__dlq.errors.delivery.count"])
            assert value.startswith("reject") or count >= DELIVERY_LIMIT, f"{value} is dead after {count} deliveries"
            self.dead.add(value)
        same(self.dead & self.events.accepted, set(), "accepted dead letters")

    def missing(self) -> int:
        """The number of records without a result, or else of partitions that lag."""
        return sum(not has_result(value, self.events, self.dead) for value in self.group.written) or self._lagging()

    def _lagging(self) -> int:
        for address in self.login.bootstrap.split(","):
            # Only the group's coordinator responds without an error.
            with contextlib.suppress(AssertionError, OSError, wire.Closed), wire.Connection(address) as c:
                return PARTITIONS - sum(lag == 0 for _, lag in share_offsets(c, self.group.name).values())
        return PARTITIONS

"""Members of consumer and share groups. members.py describes the commands and the events.

librdkafka_members.py SETTINGS_AS_JSON
"""

import json
import os
import sys
import threading
import traceback
from collections.abc import Callable
from typing import Any

from confluent_kafka import AcknowledgeType, Consumer, KafkaException, ShareConsumer

POLL_S = 0.1


class Member(threading.Thread):
    def __init__(self, protocol: str, name: str, group: str, topic: str, assignor: str, instance: str) -> None:
        super().__init__(name=name)
        self.protocol, self.topic, self.assignor, self.instance = protocol, topic, assignor, instance
        self.settings = {**json.loads(sys.argv[1]), "client.id": name, "group.id": group, "fetch.wait.max.ms": 100}
        self.is_closing = False

    def report(self, event: str) -> None:
        os.write(1, f"event {self.name} {event}\n".encode())

    def run(self) -> None:
        try:
            (self.share if self.protocol == "share" else self.consume)()
        except Exception:
            traceback.print_exc()
            os._exit(1)
        self.report("closed")

    def listener(self, event: str) -> Callable[[Any, Any], None]:
        def report(_: Any, partitions: Any) -> None:
            for it in partitions:
                self.report(f"{event} {it.topic} {it.partition}")

        return report

    def consume(self) -> None:
        settings = {"group.protocol": self.protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        if self.protocol == "classic":
            strategy = "range" if self.assignor == "range" else "cooperative-sticky"
            settings |= {"partition.assignment.strategy": strategy, "heartbeat.interval.ms": 200}
        else:
            settings["group.remote.assignor"] = self.assignor
        if self.instance != "-":
            settings["group.instance.id"] = self.instance
        with Consumer(self.settings | settings) as consumer:
            consumer.subscribe([self.topic], *map(self.listener, ("assigned", "revoked", "lost")))
            while not self.is_closing:
                # One record at a time: `consume` could return records after their partition was revoked.
                message = consumer.poll(POLL_S)
                if message is None:
                    continue
                try:
                    if message.error():
                        raise KafkaException(message.error())
                    self.report(f"delivered {message.value().decode()} 1")
                    consumer.commit(message, asynchronous=False)
                except KafkaException as error:
                    self.report(f"error {error}")

    def share(self) -> None:
        with ShareConsumer({**self.settings, "share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([self.topic])
            while not self.is_closing:
                accepted = {}
                for message in consumer.poll(POLL_S):
                    value, count = message.value().decode(), message.delivery_count()
                    self.report(f"delivered {value} {count}")
                    match value.split("-")[0], count:
                        case "reject", _:
                            consumer.acknowledge(message, AcknowledgeType.REJECT)
                        case ("release", _) | ("retry", 1):
                            consumer.acknowledge(message, AcknowledgeType.RELEASE)
                        case _:
                            consumer.acknowledge(message, AcknowledgeType.ACCEPT)
                            accepted[value] = message.partition()
                for partition, error in consumer.commit_sync(10).items():
                    if error:
                        self.report(f"error {error}")
                    for value, index in accepted.items():
                        if not error and index == partition.partition:
                            self.report(f"accepted {value}")


if __name__ == "__main__":
    members: dict[str, Member] = {}
    for words in map(str.split, sys.stdin):
        if words[0] == "close":
            members.pop(words[1]).is_closing = True
        else:
            members[words[1]] = Member(*words)
            members[words[1]].start()
    os._exit(0)

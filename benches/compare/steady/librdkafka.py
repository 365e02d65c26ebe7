"""Produces records of 1 KiB with librdkafka, until it is killed.

Usage: librdkafka.py BOOTSTRAP TOPIC [NAME=VALUE...]
"""

import os
import sys

from confluent_kafka import Producer

RECORDS_PER_POLL = 1000


def main(bootstrap: str, topic: str, settings: list[str]) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, **dict(setting.split("=", 1) for setting in settings)})
    producer.list_topics(topic, timeout=60)
    value = os.urandom(1024)
    while True:
        try:
            for _ in range(RECORDS_PER_POLL):
                producer.produce(topic, value)
            producer.poll(0)
        except BufferError:
            producer.poll(0.001)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3:])

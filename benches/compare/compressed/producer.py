"""Produces JSON records with librdkafka, and prints their size and the median round trip as JSON.

Usage: producer.py BOOTSTRAP TOPIC SECONDS small|unkeyed|keyed|single [NAME=VALUE...]

`single` sends one batch of 16 KiB at a time. The other loads run at full speed.
"""

import itertools
import json
import random
import statistics
import sys
import time

from confluent_kafka import KafkaError, Message, Producer

RECORDS = 20_000
RECORDS_PER_POLL = 500
SINGLE_BATCH_BYTES = 16_000
ITEMS = ["lamp", "desk", "cable", "monitor", "keyboard", "router"]
CITIES = ["Lisbon", "Oslo", "Nairobi", "Osaka", "Denver", "Lima", "Perth"]


def order(rng: random.Random) -> tuple[bytes, bytes]:
    """A key, and a value of about 500 bytes."""
    key = f"{rng.getrandbits(64):016x}"
    items = [
        {"sku": rng.randrange(5000), "name": rng.choice(ITEMS), "n": rng.randint(1, 4), "cents": rng.randrange(99999)}
        for _ in range(rng.randint(3, 8))
    ]
    value = {
        "order_id": key,
        "customer_id": rng.randrange(1_000_000),
        "created_ms": 1_800_000_000_000 + rng.randrange(10**7),
        "status": rng.choice(["created", "paid", "shipped"]),
        "city": rng.choice(CITIES),
        "items": items,
    }
    return key.encode(), json.dumps(value).encode()


def main(bootstrap: str, topic: str, seconds: float, load: str, settings: list[str]) -> None:
    round_trips: list[int] = []

    def on_statistics(text: str) -> None:
        brokers = json.loads(text)["brokers"].values()
        round_trips.extend(broker["rtt"]["p50"] for broker in brokers if broker["rtt"]["cnt"] > 10)

    def on_failure(error: KafkaError | None, _: Message) -> None:
        sys.exit(f"a record was not delivered: {error}")

    producer = Producer({
        "bootstrap.servers": bootstrap,
        "delivery.report.only.error": True,
        "on_delivery": on_failure,
        "statistics.interval.ms": 250 if load == "single" else 0,
        "stats_cb": on_statistics,
        **dict(setting.split("=", 1) for setting in settings),
    })
    partitions = itertools.cycle(producer.list_topics(topic, timeout=60).topics[topic].partitions)
    rng = random.Random(1)
    keys, values = zip(*(order(rng) for _ in range(RECORDS)), strict=True)
    # Cycles of different lengths: otherwise a partition's few values would repeat within a batch.
    orders = zip(itertools.cycle(keys[1:]), itertools.cycle(values))
    sent, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        if load == "single":
            partition, batch_end = next(partitions), sent + SINGLE_BATCH_BYTES
            while sent < batch_end:
                value = next(orders)[1]
                producer.produce(topic, value, partition=partition)
                sent += len(value)
            producer.flush()
            continue
        try:
            for key, value in itertools.islice(orders, RECORDS_PER_POLL):
                producer.produce(topic, value, key if load == "keyed" else None)
                sent += len(value)
            producer.poll(0)
        except BufferError:
            producer.poll(0.005)
    producer.flush()
    print(json.dumps({"bytes": sent, "p50_us": statistics.median(round_trips) if round_trips else None}))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], float(sys.argv[3]), sys.argv[4], sys.argv[5:])

"""Stays in a consumer group (KIP-848) until standard input closes. Neither kafkajs nor ringlog can join one."""

import json
import select
import sys

from confluent_kafka import Consumer

consumer = Consumer({"group.protocol": "consumer", "enable.auto.commit": False, **json.loads(sys.argv[2])})
consumer.subscribe([sys.argv[1]])
while not select.select([sys.stdin], [], [], 0)[0]:
    consumer.poll(0.1)
consumer.close()

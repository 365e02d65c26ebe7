"""Security, transactions, compaction and balancing at once, on the cluster of docs/operating/security.md."""

import asyncio
import contextlib
import dataclasses
import functools
import json
import os
import re
import ssl
import subprocess
import tempfile
from pathlib import Path

import aiokafka
import confluent_kafka
import kafka
from harness import BROKER_SETTINGS, CACHE, HERE, JAVA_FLAGS, PEER, Case, eventually, same, test
from installed import need
from rig.brokers import BINARY, Cluster
from secured import PASSWORD, Broker, Login
from test_security import librdkafka_settings

TOPIC, PARTITIONS = "orders", 8
# Every client prints the value among other fields. It is `v-PARTITION-KEY-ROUND`.
VALUE = re.compile(r"\bv-\d+-\w+-\w+")
SETTINGS = [
    *(f"{name}={value}" for name, value in BROKER_SETTINGS.items()),
    "log.cleaner.backoff.ms=200",
    "offsets.topic.num.partitions=3",
    "ringlog.balance.delay.ms=0",
    "ringlog.balance.disk.max.percent=100",
    "transaction.state.log.num.partitions=3",
]
FLAGS = ["--shards=2", *(f"--set={setting}" for setting in SETTINGS)]


def start(stack, directory, size=3):
    """Starts brokers 1 to 3 of a secured cluster."""
    cluster = Cluster(stack, Path(tempfile.mkdtemp(dir=directory)), size)
    cluster.start_secured([1, 2, 3], *FLAGS)
    return cluster


def transact(producer, keys, round_name, commits=True):
    """Writes each key to each partition in one transaction, and returns the values."""
    records = [(p, key, f"v-{p}-{key}-{round_name}") for p in range(PARTITIONS) for key in keys]
    producer.begin_transaction()
    for partition, key, value in records:
        producer.produce(TOPIC, value, key, partition, headers={"n": "0"})
    producer.flush()
    (producer.commit_transaction if commits else producer.abort_transaction)()
    return [value for _, _, value in records]


def by_partition(values):
    return sorted(values, key=lambda value: value.split("-")[1])


def printed_by(login, *command):
    env = {"LOGINS": json.dumps([dataclasses.asdict(login)]), "NODE_PATH": f"{CACHE}/node/node_modules"}
    env |= {"JDK_JAVA_OPTIONS": JAVA_FLAGS, **os.environ}
    for line in subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env).stdout:
        yield from VALUE.findall(line)


def read_by_librdkafka(login):
    consumer = confluent_kafka.Consumer({**librdkafka_settings(login), "group.id": "app-librdkafka"})
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    while True:
        yield consumer.poll().value().decode()


def python_settings(login):
    return {
        "bootstrap_servers": login.bootstrap,
        "security_protocol": "SASL_SSL",
        "ssl_context": ssl.create_default_context(cafile=login.ca),
        "sasl_mechanism": login.mechanism,
        "sasl_plain_username": login.name,
        "sasl_plain_password": login.password,
        "auto_offset_reset": "earliest",
        "isolation_level": "read_committed",
    }


def read_by_kafka_python(login):
    consumer = kafka.KafkaConsumer(**python_settings(login))
    consumer.assign([kafka.TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)])
    for record in consumer:
        yield record.value.decode()


def read_by_aiokafka(login):
    async def connect():
        consumer = aiokafka.AIOKafkaConsumer(TOPIC, **python_settings(login))
        await consumer.start()
        return consumer

    loop = asyncio.new_event_loop()
    consumer = loop.run_until_complete(connect())
    while True:
        yield loop.run_until_complete(consumer.getone()).value.decode()


def readers(directory, login):
    """By client, a generator of the topic's committed values."""
    printed, follow = functools.partial(printed_by, login), [TOPIC, str(1 << 20)]
    properties = Broker(Path(directory), login, [], login).java_properties(login, "java")
    java = ["--bootstrap-server", login.bootstrap, "--command-config", properties, "--topic", TOPIC]
    java += ["--group", "app-java", "--from-beginning", "--isolation-level", "read_committed"]
    kcat = [f"-X{name}={value}" for name, value in librdkafka_settings(login).items()]
    go = ["franz", "sarama", "kafkaGo"]
    return {
        "java": printed(PEER, "tool", "org.apache.kafka.tools.consumer.ConsoleConsumer", *java),
        "kcat": printed("kcat", *kcat, "-Cqu", "-t", TOPIC),
        "kafkajs": printed("node", f"{HERE}/kafkajs/follow.js", login.bootstrap, "app", *follow),
        **{name: printed(f"{CACHE}/goclients", login.bootstrap, "app", f"{name}Follow", *follow) for name in go},
        "librdkafka": read_by_librdkafka(login),
        "kafka-python": read_by_kafka_python(login),
        "aiokafka": read_by_aiokafka(login),
    }


@test(timeout_s=180, fixture=tempfile.TemporaryDirectory)
def every_client_reads_after_a_broker_joins(t, directory):
    """Each client reads a compacted, transactional topic to its end, after a fourth broker has taken its share."""

    def admin(line, **options):
        return t.run(BINARY, *line.split(), "--command-config", cluster.tls / "admin.properties", **options).out

    need("java", "kcat", "node", "go")
    cluster = start(contextlib.ExitStack(), directory, size=4)
    eventually(lambda: "admin" in admin("user list"), "the admin can log in")
    admin("user create app", input=PASSWORD)
    admin(f"acl add --user app --producer --topic {TOPIC} --transactional-id app")
    admin(f"acl add --user app --consumer --topic {TOPIC} --group app --prefixed")
    admin(f"topic create {TOPIC} --partitions {PARTITIONS} --config cleanup.policy=compact")
    login = Login("app", cluster.brokers[1].address, f"{cluster.tls}/ca.pem", "SCRAM-SHA-512", PASSWORD)
    producer = confluent_kafka.Producer({**librdkafka_settings(login), "transactional.id": "app"})
    producer.init_transactions()
    kept = transact(producer, ["once"], "first")
    for number in range(6):
        transact(producer, ["a", "b"], number, commits=number % 3 != 1)
    kept += transact(producer, ["a", "b"], "last")
    transact(producer, ["a", "c"], "aborted", commits=False)
    admin(f"topic alter {TOPIC} --config max.compaction.lag.ms=500")

    def is_compacted():
        return by_partition(admin(f"consume {TOPIC} --exit-at-end").split()) == by_partition(kept)

    def is_balanced():
        partitions = producer.list_topics(TOPIC).topics[TOPIC].partitions.values()
        same(sorted(partition.leader for partition in partitions), [1, 1, 2, 2, 3, 3, 4, 4], "leaders")
        same(sum(4 in partition.replicas for partition in partitions), 6, "replicas of broker 4")
        return all(len(partition.replicas) == 3 for partition in partitions)

    eventually(is_compacted, "the topic is compacted", timeout_s=60, every_s=0.3)
    cluster.start_secured([4], *FLAGS)
    eventually(is_balanced, "broker 4 has its share", timeout_s=60, every_s=0.3)
    eventually(is_compacted, "the new leaders' logs are compacted", timeout_s=60, every_s=0.3)

    def expect(clients, values):
        for name, reader in clients.items():
            print(f"reading with {name}", flush=True)
            same(by_partition([next(reader) for _ in values]), by_partition(values), name)

    clients = readers(cluster.tls, login)
    expect(clients, kept)
    # Only a client that has passed the emptied end of each log receives these.
    expect(clients, transact(producer, ["new"], "late"))
    cluster.check_alive()


@test(timeout_s=90, fixture=tempfile.TemporaryDirectory)
def kafkas_tool_removes_the_controller(t: Case, shared: str) -> None:
    """remove-controller --unregister leaves a learner. --bootstrap-controller fails and names the flag that works."""
    cluster = start(contextlib.ExitStack(), shared)
    address, config = cluster.brokers[1].address, f"--command-config={cluster.tls}/admin.properties"

    def member(role: str) -> tuple[int, str] | None:
        members = json.loads(t.run(BINARY, "cluster", "status", "--json", config).out)["members"]
        return next(((it["node"], it["directory_id"]) for it in members if it["role"] == role), None)

    node, directory_id = eventually(lambda: member("leader"), "a controller")
    remove = [config, "remove-controller", f"--controller-id={node}", f"--controller-directory-id={directory_id}"]
    refused = t.tool("MetadataQuorumCommand", f"--bootstrap-controller={address}", *remove, check=False)
    assert refused.code == 1 and "use --bootstrap-server" in refused.err, refused
    t.tool("MetadataQuorumCommand", f"--bootstrap-server={address}", *remove, "--unregister")
    same(member("learner"), (node, directory_id))

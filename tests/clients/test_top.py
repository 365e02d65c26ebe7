"""`ringlog top` and `ringlog latency` on a secured cluster of three, with librdkafka's clients as its tenants."""

import contextlib
import json
import re
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition
from harness import eventually, same, test
from rig.brokers import Cluster, CommandFailed, scratch

PASSWORD = "sesame"
TENANTS = ["team-a", "team-b", "team-c"]
PARTITIONS = 6
BATCHED = {"linger.ms": 100}
UNBATCHED = {"linger.ms": 0, "batch.num.messages": 1}


@contextlib.contextmanager
def secured_cluster():
    """The tenants may use every topic. `monitor` may describe everything, and read nothing."""
    with scratch() as (stack, directory):
        cluster = Cluster(stack, directory)
        cluster.start_secured([1, 2, 3], "--shards=2", "--rack=east")
        for user in [*TENANTS, "monitor"]:
            cluster.client("user", "create", user, stdin=f"{PASSWORD}\n")
            text = (cluster.tls / "admin.properties").read_text()
            login = re.sub(r'username=.*";', f'username="{user}" password="{PASSWORD}";', text)
            (cluster.tls / f"{user}.properties").write_text(login)
        for user in TENANTS:
            cluster.client("acl", "add", "--user", user, "--operation", "read,write", "--topic", "*")
            cluster.client("acl", "add", "--user", user, "--operation", "read", "--group", "*")
        for resource in [["--cluster"], ["--topic", "*"]]:
            cluster.client("acl", "add", "--user", "monitor", "--operation", "describe", *resource)
        for topic in ["orders", "clicks"]:
            cluster.client("topic", "create", topic, "--partitions", PARTITIONS, "--replication-factor", 3)
        yield cluster


def login(cluster, user):
    return {
        "bootstrap.servers": cluster.bootstrap,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(cluster.tls / "ca.pem"),
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": PASSWORD,
    }


@contextlib.contextmanager
def repeating(step):
    is_over = threading.Event()

    def run():
        while not is_over.is_set():
            step()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


@contextlib.contextmanager
def producing(cluster, user, topic, per_s, size=100, settings=BATCHED, key=lambda number: f"key-{number}"):
    producer = Producer({**login(cluster, user), **settings})
    began, sent = time.monotonic(), 0

    def step():
        nonlocal sent
        while sent < (time.monotonic() - began) * per_s and len(producer) < per_s:
            producer.produce(topic, b"v" * size, key(sent))
            sent += 1
        producer.poll(0.01)

    with repeating(step):
        yield
    producer.purge()


def top(cluster, *flags, user="admin"):
    return json.loads(cluster.client("top", "--once", "--json", *flags, user=user))


def await_findings(cluster, expected, user="admin"):
    """Waits until the findings are exactly these kinds, each with a text that matches. Returns the survey."""
    began = time.monotonic()

    def found():
        survey = top(cluster, user=user)
        texts = {finding["kind"]: finding["text"] for finding in survey["findings"]}
        assert texts.keys() == expected.keys() and all(re.match(expected[kind], texts[kind]) for kind in texts), texts
        return survey

    survey = eventually(found, f"the findings are {expected}", timeout_s=60, every_s=0.5)
    print(f"{list(expected)} after {time.monotonic() - began:.1f} s")
    return survey


def nine_in_ten(number):
    return "whale" if number % 10 else f"key-{number}"


SMALL_BATCHES = {"small_batches": r"`team-b` sends \d+ % of .* with 1 record per batch: raise its `linger.ms`"}
HEAVY_PRODUCER = {"heavy_producer": r"`team-c` writes \d+ % of the bytes of topic `orders`"}
HOT_KEY = {"hot_key": r"key `whale` has \d+ % of the records of topic `clicks`"}


@test(timeout_s=120)
def findings(t):
    """A calm cluster has no finding. Each of three problems gets its sentence, also beside another one."""
    with secured_cluster() as cluster, contextlib.ExitStack() as calm:
        for user in TENANTS:
            calm.enter_context(producing(cluster, user, "orders", 200, size=400))

        def is_calm():
            survey = top(cluster, "--by=user", "--topic=orders")
            same(sorted(row["user"] for row in survey["rows"] if row["produce_records_per_s"] > 180), TENANTS, "users")
            return survey

        same(eventually(is_calm, "all tenants have produced for a whole window", every_s=0.5)["findings"], [], "calm")

        with producing(cluster, "team-b", "clicks", 1500, size=10, settings=UNBATCHED):
            first = await_findings(cluster, SMALL_BATCHES)["rows"][0]
            same((first["user"], first["client"], first["acks"]), ("team-b", "rdkafka", ["all"]), "the first row")
            assert first["software"][0].startswith("confluent-kafka-python"), first
            assert cluster.client("top", "--once").startswith("`team-b` sends")
            own = top(cluster, user="team-a")
            same(({row["user"] for row in own["rows"]}, own["findings"]), ({"team-a"}, []), "a tenant's view")
            same(top(cluster, "--user=team-b", user="team-a")["rows"], [], "another tenant's rows")

        with producing(cluster, "team-a", "clicks", 1000, key=nine_in_ten):
            [hot] = await_findings(cluster, HOT_KEY)["findings"]
            partition = "--topic=clicks", f"--partition={hot['partition']}"
            same(top(cluster, *partition)["keys"]["frequent"][0]["key"], "whale", "the most frequent key")
            denied = cluster.client("top", "--once", *partition, user="monitor")
            assert "cannot read the keys" in denied and "whale" not in denied, denied
            with producing(cluster, "team-c", "orders", 100, size=10_000):
                await_findings(cluster, HOT_KEY | HEAVY_PRODUCER)

        with producing(cluster, "team-c", "orders", 100, size=10_000):
            await_findings(cluster, HEAVY_PRODUCER)
            cluster.brokers[3].kill()
            eventually(lambda: same(top(cluster)["brokers"], [1, 2], "brokers") or True, "two brokers report")


def metric(cluster, name, *labels):
    return sum(broker.metric(name, *labels) or 0 for broker in cluster.brokers.values())


@test(timeout_s=90)
def counts_and_throttles(t):
    """The counts are what the clients have sent and received. A quota's delay has a stage, outside the latency."""
    with secured_cluster() as cluster:
        producer, count, size = Producer({**login(cluster, "team-a"), **BATCHED}), 3000, 1000
        for number in range(count):
            producer.produce("orders", b"v" * size, partition=number % PARTITIONS)
        same(producer.flush(60), 0, "unsent records")
        settings = {"group.id": "none", "enable.auto.commit": False, "client.rack": "west"}
        with contextlib.closing(Consumer({**login(cluster, "team-b"), **settings})) as consumer:
            consumer.assign([TopicPartition("orders", partition, 0) for partition in range(PARTITIONS)])
            received = []
            eventually(lambda: received.extend(consumer.consume(count, 0.2)) or len(received) >= count, "all are read")
            same([message.error() for message in received], [None] * count, "the messages")

        def is_counted():
            for name, owner, expected in [
                ("user_produce_records_total", 'user="team-a"', count),
                ("user_produce_bytes_total", 'user="team-a"', count * size),
                ("user_fetch_bytes_total", 'user="team-b"', count * size),
                ("user_cross_rack_bytes_total", 'user="team-b"', count * size),
                ("topic_fetch_records_total", 'topic="orders"', count),
            ]:
                assert 0.98 < metric(cluster, name, owner) / expected < 1.05, (name, metric(cluster, name, owner))
            return metric(cluster, "topic_produce_seconds_count", 'topic="orders"') > 0

        eventually(is_counted, "the metrics have all records")

        def latency(*flags, user="admin"):
            return json.loads(cluster.client("latency", "--duration=2s", "--json", *flags, user=user))

        cluster.client("quota", "set", "--user", "team-c", "producer_byte_rate=20000")
        with producing(cluster, "team-c", "clicks", 200, size=2000, settings=UNBATCHED):

            def is_throttled():
                [produce] = latency("--user=team-c", "--topic=clicks", "--api=produce")["apis"]
                stages = {stage["stage"]: stage["sum_us"] for stage in produce["stages"]}
                return stages.get("throttle", 0) > 10 * (stages.get("socket", 0) + stages.get("queue", 0))

            def rows():
                return top(cluster, "--user=team-c")["rows"]

            eventually(lambda: any(row["throttled_seconds_per_s"] > 0 for row in rows()), "throttled", every_s=0.5)
            eventually(is_throttled, "the delay is in its own stage")
            same(latency("--topic=orders")["apis"], [], "the requests for an idle topic")
            same([latency(*flags)["node_ids"] for flags in ([], ["--node=2"])], [[1, 2, 3], [2]], "brokers")
        slowest = cluster.json("latency", "--slowest", "--user=team-a")
        same({request["user"] for request in slowest}, {"team-a"}, "the users of the slowest requests")
        for flags, user, cause in [([], "team-a", "AUTHORIZATION"), (["--topic=none"], "admin", "does not exist")]:
            try:
                latency(*flags, user=user)
            except CommandFailed as error:
                assert cause in str(error), error
            else:
                raise AssertionError(f"{user} has run latency {flags}")

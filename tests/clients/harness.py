"""What every client test uses: registration, unique names, running programs, waiting for a condition.

A test is a function `def what_holds(t: Case)` under `@test()`. It runs in a process of its own with a time limit; it fails
by raising. Whatever it starts belongs to its process group and is ended with it.
"""

import json
import os
import subprocess
import time
from dataclasses import dataclass, field

import wire
from confluent_kafka.admin import AdminClient, NewTopic
from installed import CACHE, has, kafka_libs, need

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
PEER = os.path.join(ROOT, "tools/peers/kafka/kafka")
# Short runs: no optimising compiler, parallel collector or verifier; classes from the archive that tests/setup dumped.
JAVA_FLAGS = (f"-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:SharedArchiveFile={CACHE}/kafka.jsa -Xshare:auto "
              "-XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -XX:-UsePerfData "
              "-Xlog:cds=off -Xlog:cds+dynamic=off -Xlog:class+path=off")
# The brokers under test have these settings, so that groups settle and locks expire quickly.
with open(os.path.join(HERE, "broker-settings")) as _settings:
    BROKER_SETTINGS = dict(line.strip().split("=") for line in _settings)


@dataclass
class Test:
    name: str
    run: callable
    timeout_s: float
    fixture: callable = None


TESTS: list[Test] = []
# Where tests say of when records are: a day ago. Those of years ago are old enough for the default retention, and go
# whenever a broker looks for such.
STAMP = int(time.time()) * 1000 - 86_400_000
# Multiplies every time limit. A limit only ends a test that hangs, so a busy host must not reach it.
PATIENCE = int(os.environ.get("RINGLOG_TEST_PATIENCE") or 3)


def test(timeout_s=40, fixture=None):
    """Registers a test as `<file without test_>.<function>`.

    `fixture` returns a context manager. The driver enters it once for all tests that name it, and its value is their second
    argument.
    """
    def register(function):
        module = function.__module__.removeprefix("test_")
        TESTS.append(Test(f"{module}.{function.__name__}", function, timeout_s * PATIENCE, fixture))
        return function
    return register


@dataclass
class Output:
    """What a program printed."""
    code: int
    out: str
    err: str

    def lines(self):
        return [line for line in self.out.splitlines() if line.strip()]

    def json_lines(self):
        return [json.loads(line) for line in self.lines() if line.startswith("{")]


@dataclass
class Case:
    """One running test."""
    bootstrap: str
    against: str
    prefix: str
    counter: int = field(default=0)

    def name(self, what="t"):
        """A topic, group or id that no other test, and no earlier run, has used."""
        self.counter += 1
        return f"{self.prefix}-{what}-{self.counter}"

    def connect(self, **kwargs):
        return wire.Connection(self.bootstrap, **kwargs)

    def topic(self, what="t", partitions=1, **configs):
        """Creates a topic and waits until every partition has a leader. Configs as `max_message_bytes=1000`."""
        name = self.name(what)
        configs = {k.replace("_", "."): str(v) for k, v in configs.items()}
        if has("java"):
            with self.connect() as c:
                create_topic(c, name, partitions, configs)
        else:  # the raw client reads its schemas from Kafka's jar
            admin = AdminClient({"bootstrap.servers": self.bootstrap})
            admin.create_topics([NewTopic(name, partitions, config=configs)])[name].result()
            eventually(lambda: name in admin.list_topics().topics, f"{name} is listed")
        return name

    def run(self, *command, input=None, timeout_s=30, check=True, env=None):
        """Runs a program to its end; its output goes to the test's log as well."""
        need(command[0])
        shown = " ".join(str(c) for c in command)
        print(f"$ {shown[:400]}", flush=True)
        try:
            result = subprocess.run([str(c) for c in command], input=input, capture_output=True, text=True,
                                    timeout=timeout_s * PATIENCE, env={**os.environ, **(env or {})})
        except subprocess.TimeoutExpired as late:
            for said in (late.stdout, late.stderr):
                print(_clip((said or b"").decode(errors="replace")), flush=True)
            raise
        output = Output(result.returncode, result.stdout, result.stderr)
        print(_clip(output.out), _clip(output.err), sep="", flush=True)
        if check:
            assert output.code == 0, f"exit {output.code}: {shown[:200]}"
        return output

    def java(self, method, **properties):
        """The command that runs `Class.method` of java/ with these system properties."""
        classes = f"{kafka_libs()}/*:{CACHE}/streams/*:{CACHE}/clients.jar"
        if "directory" in properties:
            properties["java.io.tmpdir"] = properties["directory"]  # RocksDB unpacks its library there
        return ["java", *JAVA_FLAGS.split(), *(f"-D{name}={value}" for name, value in properties.items()),
                "-cp", classes, "ClientTest", self.bootstrap, self.name(), method]

    def tool(self, name, *args, **kwargs):
        """One of Kafka's own tools by class name; `org.apache.kafka.tools.` is put in front where no package is named."""
        return self.run(PEER, "tool", name, *args, env={"JDK_JAVA_OPTIONS": JAVA_FLAGS}, **kwargs)


def _clip(text, limit=6000):
    return text if len(text) <= limit else text[:limit // 2] + "\n...\n" + text[-limit // 2:]


TOO_FEW_BROKERS = 38  # INVALID_REPLICATION_FACTOR


def create_topic(connection, name, partitions=1, configs=None):
    """Creates a topic over a raw connection and waits until it can be used; returns its id."""
    def created():
        topic = connection.call("CreateTopics", 7, {"Topics": [{
            "Name": name, "NumPartitions": partitions, "ReplicationFactor": -1,
            "Configs": [{"Name": k, "Value": v} for k, v in (configs or {}).items()]}], "timeoutMs": 15000}).Topics[0]
        # While a broker is away there may be too few for the default factor.
        if topic.ErrorCode == TOO_FEW_BROKERS:
            return None
        assert topic.ErrorCode == 0, f"create {name}: {topic.ErrorCode} {topic.ErrorMessage}"
        return topic
    topic_id = eventually(created, f"{name} is created").TopicId

    def usable():
        known = connection.call("Metadata", 12, {"Topics": [{"Name": name}], "AllowAutoTopicCreation": False})
        topic, brokers = known.Topics[0], {b.NodeId: f"{b.Host}:{b.Port}" for b in known.Brokers}
        if topic.ErrorCode != 0 or len(topic.Partitions) != partitions:
            return False
        leaders = {p.LeaderId for p in topic.Partitions}
        return leaders <= set(brokers) and all(leads(brokers[id], name, topic.Partitions, id) for id in leaders)
    eventually(usable, f"{name} has leaders")
    return topic_id


def leads(address, name, partitions, leader):
    """Whether a broker acts as the leader of what it leads: metadata name it a moment before."""
    led = [{"PartitionIndex": p.PartitionIndex, "Timestamp": -1} for p in partitions if p.LeaderId == leader]
    asked = {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": led}]}
    try:
        with wire.Connection(address) as connection:
            return all(p.ErrorCode == 0 for p in connection.call("ListOffsets", 5, asked).Topics[0].Partitions)
    except OSError:
        return False  # it has just gone


def eventually(condition, what, timeout_s=20, every_s=0.05):
    """Waits until `condition` is true and returns what it gave; a condition may also fail by AssertionError meanwhile."""
    deadline, last = time.monotonic() + timeout_s * PATIENCE, None
    while True:
        try:
            value = condition()
            if value:
                return value
        except AssertionError as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {timeout_s * PATIENCE} s: {what}" + (f" ({last})" if last else ""))
        time.sleep(every_s)


def same(got, want, what=""):
    """Equality with both sides in the message."""
    is_same = got is None if want is None else got == want  # comparing a KafkaError with None raises
    assert is_same, f"{what or 'value'}: got {_clip(repr(got), 800)}, want {_clip(repr(want), 800)}"


def raises(kind, function, *args, **kwargs):
    """Runs `function`, which must raise `kind`; returns the exception."""
    try:
        value = function(*args, **kwargs)
    except kind as error:
        return error
    raise AssertionError(f"no {kind} was raised; returned {value!r}")

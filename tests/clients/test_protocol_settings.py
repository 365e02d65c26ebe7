"""Kafka's own list of topic settings and dynamic broker settings, read from its jars, against the broker."""


from harness import HERE, JAVA_FLAGS, create_topic, eventually, same, test
from installed import kafka_libs
from test_protocol_topics import described

TOPIC, BROKER = 2, 4
TYPES = {"BOOLEAN": 1, "STRING": 2, "INT": 3, "LONG": 5, "DOUBLE": 6, "LIST": 7}

# Both brokers refuse these values, although Kafka's definition of the setting allows them.
BOTH_REFUSE = {
    "remote.storage.enable": lambda value: value.lower() == "true",
    "log.retention.ms": lambda value: int(value) == 0,
    "log.roll.ms": lambda value: int(value) < 1,
    "log.roll.jitter.ms": lambda value: int(value) < 0,
    "max.connections": lambda value: int(value) == 0,
    "max.connections.per.ip": lambda value: int(value) == 0,
}
# Kafka also checks these against its current state: a thread pool may at most double, for example. It is sent only the
# default. Ringlog accepts the whole range.
KAFKA_NARROWS = (".threads", ".fetchers", ".thread.pool.size", ".assignment.interval.ms",
                 "log.cleaner.dedupe.buffer.size", "log.local.retention.", "max.connection.creation.rate",
                 "log.remote.copy.lag.")
# Ringlog changes these only with a restart.
STATIC = ("listener", "ssl.keystore.", "ssl.truststore.", "ssl.key.", "ssl.client.auth", "ssl.enabled.protocols",
          "ssl.cipher.suites", "ssl.engine.factory.class", "sasl.jaas.config", "sasl.enabled.mechanisms",
          "principal.builder.class")
INVALID_REQUEST = 42


def kafkas_settings(t):
    libs = kafka_libs()
    return t.run("java", *JAVA_FLAGS.split(), "-cp", f"{libs}/*", f"{HERE}/settings/ListSettings.java",
                 timeout_s=80).json_lines()


def alter(c, kind, resource, settings, *, validate=False):
    """Sets each setting, or deletes it if its value is None."""
    configs = [{"Name": name, "ConfigOperation": int(value is None), "Value": value}
               for name, value in settings.items()]
    return c.call("IncrementalAlterConfigs", 1, {"ValidateOnly": validate, "Resources": [{
        "ResourceType": kind, "ResourceName": resource, "Configs": configs}]}).Responses[0]


def values_to_try(t, setting):
    """Pairs of a value and whether the broker has to accept it."""
    name, accepted = setting["name"], setting["accepted"]
    if t.against == "kafka" and any(part in name for part in KAFKA_NARROWS):
        accepted = [setting["default"]]
    refuses = BOTH_REFUSE.get(name, lambda _: False)
    return [(value, not refuses(value)) for value in accepted] + [(value, False) for value in setting["refused"]]


def check_ranges(t, c, settings):
    topic, node = t.topic(), str(c.call("Metadata", 12, {"Topics": []}).Brokers[0].NodeId)
    wrong = []
    for setting in settings:
        name = setting["name"]
        target = {"topic": (TOPIC, topic), "cluster-wide": (BROKER, ""), "per-broker": (BROKER, node)}[setting["scope"]]
        for value, is_valid in values_to_try(t, setting):
            result = alter(c, *target, {name: value}, validate=True)
            if (result.ErrorCode == 0) != is_valid:
                wrong.append(f"{name}={value!r}: {result.ErrorMessage or 'accepted'}")
    assert not wrong, f"{len(wrong)} wrong results:\n" + "\n".join(wrong)


def check_not_cluster_wide(c, settings):
    """A per-broker or read-only setting is refused as such, and not as an unknown one."""
    given = {s["name"]: s["default"] for s in settings if s["scope"] == "per-broker"} | {"queued.max.requests": "500"}
    for name, value in given.items():
        result = alter(c, BROKER, "", {name: value}, validate=True)
        same(result.ErrorCode, INVALID_REQUEST, f"{name}: {result.ErrorMessage}")


def check_copy(t, c, settings):
    """MirrorMaker creates the target topic with the settings that the source describes."""
    given = {s["name"]: s["default"] for s in settings if s["scope"] == "topic"} | {
        "retention.ms": "-1", "max.message.bytes": "52428800", "local.retention.ms": "3600000",
        "local.retention.bytes": "1000000", "remote.log.copy.disable": "true", "remote.log.delete.on.disable": "true",
        "internal.segment.bytes": "1048576"}
    for what in ("source", "target"):
        topic = t.name(what)
        create_topic(c, topic, 1, given)
        entries = eventually(lambda topic=topic: described(c, TOPIC, topic)[1], "the topic is described")
        copied = {name: entry.Value for name, entry in entries.items() if entry.ConfigSource == 1}
        same(copied, given, f"settings of the {what}")
        given = copied
    for setting in (s for s in settings if s["scope"] == "topic"):
        same(entries[setting["name"]].ConfigType, TYPES[setting["type"]], f"type of {setting['name']}")


@test(timeout_s=120)
def every_setting_of_kafka(t):
    """Each setting accepts and refuses the values that Kafka's definition does; a topic is copied with all of them."""
    settings = kafkas_settings(t)
    names = {s["name"] for s in settings}
    assert {"local.retention.ms", "num.io.threads", "cordoned.log.dirs"} <= names and len(names) > 80, sorted(names)
    with t.connect() as c:
        check_ranges(t, c, [s for s in settings if not s["name"].startswith(STATIC)])
        check_not_cluster_wide(c, settings)
        check_copy(t, c, settings)


@test()
def values_are_described_in_canonical_spelling(t):
    """CreateTopics and IncrementalAlterConfigs read Java's spellings; DescribeConfigs returns the canonical one."""
    topic = t.topic(remote_storage_enable="FALSE", min_cleanable_dirty_ratio="0.25f", retention_ms="+0700000")
    wanted = {"remote.storage.enable": "false", "min.cleanable.dirty.ratio": "0.25", "retention.ms": "700000",
              "preallocate": "true", "cleanup.policy": "compact,delete"}
    with t.connect() as c:
        same(alter(c, TOPIC, topic, {"preallocate": " True", "cleanup.policy": "compact , delete,delete"}).ErrorCode, 0)

        def is_canonical():
            entries = described(c, TOPIC, topic, list(wanted))[1]
            same({name: entry.Value for name, entry in entries.items()}, wanted)
            return True
        eventually(is_canonical, "the settings are described")


@test()
def broker_settings_are_stored_and_deleted(t):
    """A thread count and a setting with a listener prefix are described while they are set."""
    settings = {"num.io.threads": "9", "listener.name.plaintext.max.connections": "100000"}
    with t.connect() as c:
        def stored():
            return {name: entry.Value for name, entry in described(c, BROKER, "", list(settings))[1].items()}
        same(alter(c, BROKER, "", settings).ErrorCode, 0, "set")
        eventually(lambda: stored() == settings, "the settings are described")
        same(alter(c, BROKER, "", dict.fromkeys(settings)).ErrorCode, 0, "delete")
        eventually(lambda: not stored(), "the settings are gone")


@test()
def unset_min_insync_replicas_is_a_cluster_default(t):
    """With eligible leader replicas, the setting always has a cluster-wide value."""
    topic, name = t.topic(), "min.insync.replicas"
    with t.connect() as c:
        node = str(c.call("Metadata", 12, {"Topics": []}).Brokers[0].NodeId)
        for resource in ((TOPIC, topic), (BROKER, node)):
            entry = described(c, *resource, [name])[1][name]
            same((entry.ConfigSource, entry.Synonyms[0].Source, entry.Synonyms[-1].Source), (3, 3, 5))
            same(entry.Synonyms[0].Value, entry.Value)

"""franz-go, kafka-go and sarama: each test is a function in go/."""

from harness import CACHE, test

NAMES = {
    "franzCodecs": "franz-go: every codec, keys, headers, nulls, timestamps, offsets; from a time.",
    "franzGroup": "franz-go: three cooperative members, one leaves; partitions shared, all records read.",
    "franzTransactSession": "franz-go: an abort rewinds a group member, and its successor resumes after its commit.",
    "kafkaGoCodecs": "kafka-go: every codec, keys, headers, timestamps, offsets; from a time.",
    "kafkaGoGroup": "kafka-go: three range members, one leaves; partitions shared, all records read.",
    "saramaCodecs": "sarama, idempotent: every codec, keys, headers, timestamps, offsets; offset by time.",
    "saramaGroup": "sarama: three range members, one leaves; partitions shared, all records read.",
}


def _register(name, what):
    def run(t):
        t.run(f"{CACHE}/goclients", t.bootstrap, t.name(), name, timeout_s=55)
    run.__name__, run.__doc__ = name, what
    test(timeout_s=60)(run)


for _name, _what in NAMES.items():
    _register(_name, _what)

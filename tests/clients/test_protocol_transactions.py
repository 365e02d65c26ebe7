"""Transactions by raw requests: the results and error codes of the classic protocol and of KIP-890."""

import copy

import batches
from harness import Case, eventually, same, test
from protocol import (
    ILLEGAL_GENERATION,
    INVALID_PRODUCER_EPOCH,
    INVALID_PRODUCER_ID_MAPPING,
    INVALID_REQUEST,
    INVALID_TXN_STATE,
    NONE,
    OUT_OF_ORDER_SEQUENCE_NUMBER,
    UNKNOWN_MEMBER_ID,
    UNKNOWN_TOPIC_OR_PARTITION,
    coordinator,
    fetch_body,
    fill,
    joined,
    produce_body,
)

INVALID_TRANSACTION_TIMEOUT, OPERATION_NOT_ATTEMPTED, UNSTABLE_OFFSET_COMMIT, PRODUCER_FENCED = 50, 55, 88, 90
TRANSACTIONAL_ID_NOT_FOUND, TRANSACTION_ABORTABLE, INVALID_REGULAR_EXPRESSION = 105, 120, 128
# The coordinator is loading or unavailable, NOT_ENOUGH_REPLICAS, and CONCURRENT_TRANSACTIONS.
RETRIABLE = {14, 15, 16, 19, 51}
COMMIT, ABORT = True, False


def codes(value):
    """All error codes of a response, in order."""
    if isinstance(value, list):
        return [code for item in value for code in codes(item)]
    if isinstance(value, dict):
        return [code for name, code in value.items() if name.endswith("ErrorCode")] + codes(list(value.values()))
    return []


class Producer:
    """A transactional producer for partition 0 of a topic. Its methods return the first error code that is final."""

    def __init__(self, t, topic=None, kip_890=False, timeout_ms=60000):
        self.c, self.name, self.topic, self.kip_890 = t.connect(), t.name("txn"), topic or t.topic(), kip_890
        same(self.call("FindCoordinator", 3, {"Key": self.name, "KeyType": 1}), NONE, "FindCoordinator")
        same(self.init(TransactionTimeoutMs=timeout_ms), NONE, "InitProducerId")

    def call(self, api, version, body):
        def is_final():
            self.response = self.c.call(api, version, body)
            assert not RETRIABLE & set(codes(self.response)), self.response
            return True

        eventually(is_final, f"a final response to {api}")
        print(api, version, self.response)
        return next(filter(None, codes(self.response)), NONE)

    def changed(self, **fields):
        other = copy.copy(self)
        vars(other).update(fields)
        return other

    def identity(self):
        return {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch}

    def adopt(self, code):
        if code == NONE:
            self.id, self.epoch, self.sequence = self.response.ProducerId, self.response.ProducerEpoch, 0
        return code

    def init(self, version=4, **fields):
        body = {"TransactionalId": self.name, "TransactionTimeoutMs": 60000, **fields}
        return self.adopt(self.call("InitProducerId", version, body))

    def add(self, version=3, partitions=(0,)):
        body = {**self.identity(), "Topics": [{"Name": self.topic, "Partitions": partitions}]}
        return self.call("AddPartitionsToTxn", version, {f"V3AndBelow{name}": value for name, value in body.items()})

    def produce(self, version=None, attributes=batches.TRANSACTIONAL):
        ids = {"producer_id": self.id, "epoch": self.epoch, "sequence": self.sequence}
        batch = batches.batch([(b"k", b"v")], attributes=attributes, **ids)
        body = produce_body(self.topic, batch, transactional_id=self.name)
        code = self.call("Produce", version or (12 if self.kip_890 else 9), body)
        self.sequence += code == NONE
        return code

    def write(self):
        """Appends a record in a transaction, and returns its offset."""
        same((NONE if self.kip_890 else self.add(), self.produce()), (NONE, NONE), "add and produce")
        return self.response.Responses[0].PartitionResponses[0].BaseOffset

    def add_group(self, group, version=3):
        return self.call("AddOffsetsToTxn", version, {**self.identity(), "GroupId": group})

    def commit_offset(self, group, offset, version=None, **member):
        topics = [{"Name": self.topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": offset}]}]
        body = {**self.identity(), "GroupId": group, "Topics": topics, **member}
        return self.call("TxnOffsetCommit", (5 if self.kip_890 else 3) if version is None else version, body)

    def end(self, result, version=None):
        version = (5 if self.kip_890 else 3) if version is None else version
        code = self.call("EndTxn", version, {**self.identity(), "Committed": result})
        return self.adopt(code) if version >= 5 else code

    def await_state(self, state):
        def has_state():
            [found] = self.c.call("DescribeTransactions", 0, {"TransactionalIds": [self.name]}).TransactionStates
            same(found.TransactionState, state)
            return True

        eventually(has_state, "the transaction's state")

    def finish(self, result, version=None):
        """Ends the transaction, and waits for its markers."""
        same(self.end(result, version), NONE, "EndTxn")
        self.await_state("CompleteCommit" if result else "CompleteAbort")

    def fetch(self, offset=0, isolation=1):
        """The last stable offset, the base offsets of the batches, and the first offsets of aborted transactions."""
        body = {**fetch_body(self.topic, offset), "IsolationLevel": isolation}
        data = self.c.call("Fetch", 12, body).Responses[0].Partitions[0]
        bases = [batch[0] for batch in batches.read(data.Records or b"")]
        return data.LastStableOffset, bases, [aborted.FirstOffset for aborted in data.AbortedTransactions or []]

    def group_offset(self, group, stable=True):
        body = {"GroupId": group, "Topics": [{"Name": self.topic, "PartitionIndexes": [0]}], "RequireStable": stable}
        return self.call("OffsetFetch", 7, body), self.response.Topics[0].Partitions[0].CommittedOffset


@test()
def init_producer_id(t):
    """A new id has epoch 0. Each call bumps it, except for a retry that names the previous epoch (KIP-360)."""
    p = Producer(t)
    first = p.identity()
    same(p.epoch, 0, "first epoch")
    for attempt in ("bump", "retry"):
        same((p.init(**first), p.id, p.epoch), (NONE, first["ProducerId"], 1), attempt)
    replaced = p.identity()
    same((p.init(), p.epoch), (NONE, 2), "a new instance")
    same([p.init(version, **replaced) for version in (3, 4)], [INVALID_PRODUCER_EPOCH, PRODUCER_FENCED], "a zombie")
    same([p.init(TransactionTimeoutMs=ms) for ms in (0, 900_001)], [INVALID_TRANSACTION_TIMEOUT] * 2)
    same([p.init(TransactionalId=""), p.init(ProducerId=p.id)], [INVALID_REQUEST] * 2)


@test()
def every_classic_version(t):
    """A transaction with a record and an offset commits in each version, and the epoch stays."""
    p, group = Producer(t), t.name("g")
    coordinator(p.c, group)
    for version in range(5):
        same([p.add(min(version, 3)), p.produce(3 + 2 * version)], [NONE] * 2, f"records, v{version}")
        same([p.add_group(group, version), p.commit_offset(group, version, version)], [NONE] * 2, f"v{version}")
        p.finish(COMMIT, version)
        same(p.group_offset(group), (NONE, version))
    same(p.fetch(), (10, list(range(10)), []))


@test()
def classic_verification(t):
    """Records and offsets are refused before their partition is added, and after the transaction has ended."""
    p, group = Producer(t), t.name("g")
    coordinator(p.c, group)
    p.add(partitions=(0, 7))
    same(set(codes(p.response)) - {NONE}, {OPERATION_NOT_ATTEMPTED, UNKNOWN_TOPIC_OR_PARTITION})
    refused = [INVALID_TXN_STATE, TRANSACTION_ABORTABLE]
    same([p.produce(version) for version in (10, 11)], refused, "records")
    same([p.commit_offset(group, 1, version) for version in (3, 4)], refused, "offsets")
    p.write()
    same(p.changed(sequence=0).write(), 0, "the offset of a retry")
    same(p.produce(attributes=0), INVALID_TXN_STATE, "a plain batch within a transaction")
    p.finish(ABORT)
    same(p.produce(), INVALID_TXN_STATE, "a late batch")
    same(p.fetch(), (2, [0, 1], [0]))


@test()
def classic_end_txn(t):
    """EndTxn needs a transaction and its producer id. A retry succeeds only with the same result."""
    p = Producer(t)
    same([p.end(COMMIT), p.end(ABORT)], [INVALID_TXN_STATE] * 2, "without a transaction")
    for wrong in (p.changed(id=p.id + 1), p.changed(name=t.name("txn"))):
        same([wrong.add(), wrong.add_group("g"), wrong.end(COMMIT)], [INVALID_PRODUCER_ID_MAPPING] * 3)
    for result in (COMMIT, ABORT):
        p.write()
        p.finish(result)
        same([p.end(result), p.end(not result)], [NONE, INVALID_TXN_STATE], "retries")
    same(p.fetch(), (4, [0, 1, 2, 3], [2]))


@test()
def zombies_are_fenced(t):
    """A new instance aborts the open transaction. Versions without PRODUCER_FENCED get INVALID_PRODUCER_EPOCH."""
    for kip_890 in (False, True):
        zombie, group = Producer(t, kip_890=kip_890), t.name("g")
        coordinator(zombie.c, group)
        zombie.write()
        same(zombie.changed().init(), NONE)
        for version, code in ((1, INVALID_PRODUCER_EPOCH), (2, PRODUCER_FENCED)):
            same([zombie.add(version), zombie.add_group(group, version), zombie.end(COMMIT, version)], [code] * 3)
        same([zombie.produce(), zombie.commit_offset(group, 1)], [INVALID_PRODUCER_EPOCH] * 2)
        same(zombie.produce(attributes=0), INVALID_PRODUCER_EPOCH, "a batch outside of a transaction")
        same(zombie.changed(sequence=0).produce(), INVALID_PRODUCER_EPOCH, "a retry of the aborted batch")
        described = zombie.c.call("DescribeProducers", 0, {"Topics": [{"Name": zombie.topic, "PartitionIndexes": [0]}]})
        [state] = described.Topics[0].Partitions[0].ActiveProducers
        same((state.ProducerEpoch, state.LastSequence), (zombie.epoch + 1, -1), "the state after the marker")
        same([zombie.end(COMMIT), zombie.end(ABORT)], [PRODUCER_FENCED] * 2)
        same(zombie.fetch(), (2, [0, 1], [0]))


@test()
def timeout_aborts(t):
    """A transaction that has timed out cannot go on or commit, and a new instance can use the id."""
    producers = [Producer(t, kip_890=kip_890, timeout_ms=3000) for kip_890 in (False, True)]
    same([p.write() for p in producers], [0, 0])
    for p in producers:
        p.await_state("CompleteAbort")
        same(p.produce(), INVALID_PRODUCER_EPOCH)
        assert p.end(COMMIT) in (PRODUCER_FENCED, INVALID_PRODUCER_EPOCH, INVALID_TXN_STATE), p.response
        same((p.init(), p.write()), (NONE, 2))
        p.finish(COMMIT)
        same(p.fetch(), (4, [0, 1, 2, 3], [0]))


@test()
def kip_890_bumps_the_epoch(t):
    """Produce 12 adds the partition. EndTxn 5 bumps the epoch, so late requests cannot reach the next transaction."""
    p = Producer(t, kip_890=True)
    features = p.c.call("ApiVersions", 4, {"ClientSoftwareName": "wire", "ClientSoftwareVersion": "1"})
    same({f.Name: f.MaxVersionLevel for f in features.FinalizedFeatures}.get("transaction.version"), 2)
    same(p.end(COMMIT), INVALID_TXN_STATE, "a commit without a transaction")
    same((p.end(ABORT), p.epoch), (NONE, 1), "an abort without a transaction")
    same(p.changed(sequence=1).produce(), OUT_OF_ORDER_SEQUENCE_NUMBER, "a new producer begins at sequence 0")
    p.write()
    late, retry = p.changed(), p.changed()
    p.finish(COMMIT)
    same((p.epoch, retry.end(COMMIT), retry.epoch), (2, NONE, 2), "a retry")
    same([late.end(ABORT), late.produce()], [INVALID_TXN_STATE, INVALID_PRODUCER_EPOCH], "late requests")
    same(p.changed(sequence=1).produce(), OUT_OF_ORDER_SEQUENCE_NUMBER, "an epoch begins at sequence 0")
    p.write()
    late.end(COMMIT)
    same(p.fetch(), (2, [0, 1], []), "the next transaction after a late commit")
    p.finish(ABORT)
    same(p.fetch(), (4, [0, 1, 2, 3], [2]))


@test()
def commit_from_another_connection(t):
    """As Flink does after a restart: EndTxn 4 with the saved id and epoch, twice, and no InitProducerId."""
    for kip_890 in (False, True):
        p = Producer(t, kip_890=kip_890)
        p.write()
        for _ in range(2):
            p.c.socket.close()
            p.c = t.connect()
            p.finish(COMMIT, 4)
        same(p.fetch(), (2, [0, 1], []))


@test()
def last_stable_offset(t):
    """read_committed stops at the first open transaction, wakes at its end, and gets the aborted ranges it needs."""
    first = Producer(t)
    second = Producer(t, first.topic)
    same([fill(first.c, first.topic, 1), first.write(), second.write()], [0, 1, 2])
    second.finish(ABORT)
    # Kafka may also list aborted ranges behind the batches.
    same([first.fetch(offset)[:2] for offset in (0, 2)], [(1, [0]), (1, [])])
    same(first.fetch(isolation=0), (1, [0, 1, 2, 3], []))
    latest = {"ReplicaId": -1, "Topics": [{"Name": first.topic, "Partitions": [{"Timestamp": -1}]}]}
    ends = [first.c.call("ListOffsets", 7, {**latest, "IsolationLevel": level}) for level in (0, 1)]
    same([end.Topics[0].Partitions[0].Offset for end in ends], [4, 1])
    poll = {**fetch_body(first.topic, 1, max_wait_ms=600_000, min_bytes=1), "IsolationLevel": 1}
    waiting = second.c.send("Fetch", 12, poll)
    first.finish(COMMIT)
    data = second.c.receive("Fetch", 12, waiting).Responses[0].Partitions[0]
    same(data.AbortedTransactions, [{"ProducerId": second.id, "FirstOffset": 2}])
    same([bool(batch[3] & batches.CONTROL) for batch in batches.read(data.Records)], [False, False, True, True])
    same(first.fetch(4), (5, [4], []), "after the aborted range")


@test()
def offsets_are_pending_until_the_end(t):
    """A pending offset fails a stable OffsetFetch. A wrong member or generation cannot commit (KIP-447)."""
    classic, group = Producer(t), t.name("g")
    producers = classic, Producer(t, kip_890=True)
    member, generation = joined(classic.c, group)
    own = {"MemberId": member, "GenerationIdOrMemberEpoch": generation}
    stale = {**own, "GenerationIdOrMemberEpoch": generation + 1}
    heartbeat = {"GroupId": group, "MemberId": member, "GenerationId": generation}
    for p in producers:
        for offset, result, before in ((5, COMMIT, -1), (6, ABORT, 5)):
            same(p.c.call("Heartbeat", 3, heartbeat).ErrorCode, NONE)
            same(NONE if p.kip_890 else p.add_group(group), NONE)
            same(p.commit_offset(group, offset, **own), NONE)
            same(p.commit_offset(group, 9, **{**own, "MemberId": "other"}), UNKNOWN_MEMBER_ID)
            same(p.commit_offset(group, 9, **stale), ILLEGAL_GENERATION)
            same([p.group_offset(group), p.group_offset(group, False)], [(UNSTABLE_OFFSET_COMMIT, -1), (NONE, before)])
            p.finish(result)
            same(p.group_offset(group), (NONE, 5))


@test()
def list_and_describe(t):
    """The filters of ListTransactions, and an unknown id in DescribeTransactions."""
    busy, idle = Producer(t), Producer(t)
    busy.write()

    def listed(version, **filters):
        same(busy.call("ListTransactions", version, {"ProducerIdFilters": [busy.id, idle.id], **filters}), NONE)
        return {found.TransactionalId: found.TransactionState for found in busy.response.TransactionStates}

    same(listed(0), {busy.name: "Ongoing", idle.name: "Empty"})
    same(listed(0, StateFilters=["Empty", "Other"]), {idle.name: "Empty"})
    same(busy.response.UnknownStateFilters, ["Other"])
    same(listed(1, StateFilters=["Ongoing"], DurationFilter=3_600_000), {})
    same(listed(2, TransactionalIdPattern=".*" + busy.name[-5:]), {busy.name: "Ongoing"})
    same(listed(2, TransactionalIdPattern="txn"), {}, "a pattern must match the whole id")
    same(busy.call("ListTransactions", 2, {"TransactionalIdPattern": "("}), INVALID_REGULAR_EXPRESSION)
    same(busy.call("DescribeTransactions", 0, {"TransactionalIds": [t.name("txn")]}), TRANSACTIONAL_ID_NOT_FOUND)


@test()
def operator_aborts(t):
    """WriteTxnMarkers, as `kafka-transactions.sh abort` sends it, ends a transaction in one partition."""
    p = Producer(t)
    same((p.init(), p.write()), (NONE, 0))
    marker = {"ProducerId": p.id, "Topics": [{"Name": p.topic, "PartitionIndexes": [0]}]}
    for epoch, code in ((p.epoch - 1, INVALID_PRODUCER_EPOCH), (p.epoch, NONE)):
        same(p.call("WriteTxnMarkers", 1, {"Markers": [{**marker, "ProducerEpoch": epoch}]}), code)
    same(p.fetch(), (2, [0, 1], [0]))


@test()
def coordinator_epoch(t: Case) -> None:
    """DescribeProducers has the coordinator epoch of a producer's last marker."""
    def described(p: Producer) -> int:
        response = p.c.call("DescribeProducers", 0, {"Topics": [{"Name": p.topic, "PartitionIndexes": [0]}]})
        return int(response.Topics[0].Partitions[0].ActiveProducers[0].CoordinatorEpoch)

    for p in (Producer(t), Producer(t, kip_890=True)):
        p.write()
        same(described(p), -1, "before the first marker")
        same(p.end(COMMIT), NONE)
        p.write()
        [topic] = p.c.call("Metadata", 12, {"Topics": [{"Name": "__transaction_state"}]}).Topics
        assert described(p) in {it.LeaderEpoch for it in topic.Partitions}, described(p)

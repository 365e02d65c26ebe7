"""Share groups (KIP-932), request by request."""

import uuid

import batches
import group_protocol as g
import protocol as p
import test_transactions
from group_protocol import ACCEPT, REJECT, RELEASE, RENEW, ConsumerMember, ShareMember
from harness import STAMP, Case, eventually, same, test
from protocol import NONE

RECORD_LIMIT = {"ShareAcquireMode": 1}
NO_RECORDS = {"MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0, "BatchSize": 0}


def pair(t, records=0, **settings):
    """Two members of one group. Their partition has one batch. Settings lack the prefix `share.`."""
    topic, group = t.topic(), t.name("g")
    a, b = (ShareMember(t.connect(), group, topic) for _ in range(2))
    settings = {"auto_offset_reset": "earliest", **settings}
    g.configure(a.c, group, {"share." + name.replace("_", "."): value for name, value in settings.items()})
    if records:
        same(p.produced(a.c, topic, batches.batch([(None, b"v")] * records, timestamp=STAMP)).ErrorCode, NONE)
    a.start()
    b.start()
    return a, b


@test()
def membership(t):
    """Members share a partition. Invalid heartbeats and requests for other group types fail."""
    a, b = pair(t)
    found = a.describe()
    same((found.GroupState, found.AssignorName), ("Stable", "simple"), "description")
    same({m.MemberId: m.Assignment.TopicPartitions[0].Partitions for m in found.Members}, {a.id: [0], b.id: [0]})
    same(g.listed(a.c, a.group, TypesFilter=["share"]), [("share", "share", "Stable")], "listed")
    for fields in ({"GroupId": ""}, {"MemberId": ""}, {"SubscribedTopicNames": []}, {"MemberEpoch": -2}):
        same(a.join(**fields), p.INVALID_REQUEST, str(fields))
    same(a.heartbeat(MemberEpoch=a.epoch + 9), g.FENCED_MEMBER_EPOCH, "future epoch")
    same(a.heartbeat(MemberId="other"), p.UNKNOWN_MEMBER_ID, "unknown member")
    same(a.heartbeat(GroupId=t.name()), p.GROUP_ID_NOT_FOUND, "unknown group")
    a.leave()
    b.leave()
    other = ConsumerMember(a.c, a.group, a.topic)
    same([other.join(), other.describe().ErrorCode], [p.GROUP_ID_NOT_FOUND] * 2, "as a consumer group")
    same(other.commit(0, MemberId="", GenerationIdOrMemberEpoch=-1), p.GROUP_ID_NOT_FOUND, "OffsetCommit")
    same(a.c.call("JoinGroup", 5, p.join_body(a.group)).ErrorCode, p.INCONSISTENT_GROUP_PROTOCOL, "JoinGroup")


@test()
def sessions(t):
    """Session epochs are checked. Closing a session or its connection releases its records."""
    a, b = pair(t, 1)
    same(a.fetch(ShareSessionEpoch=1).ErrorCode, g.SHARE_SESSION_NOT_FOUND, "fetch without a session")
    same([a.acknowledge(ShareSessionEpoch=e) for e in (1, -1)], [g.SHARE_SESSION_NOT_FOUND] * 2, "no session")
    same(a.acknowledge(), g.INVALID_SHARE_SESSION_EPOCH, "ShareAcknowledge with epoch 0")
    same(a.fetch((0, 0, ACCEPT)).ErrorCode, p.INVALID_REQUEST, "acknowledgement in the first fetch")
    for fields in ({"GroupId": None}, {"MemberId": None}, {"MemberId": ""}):
        same(a.fetch(**fields).ErrorCode, p.INVALID_REQUEST, str(fields))
    same(a.acquire(1), {0: 1})
    same(a.fetch(ShareSessionEpoch=9999).ErrorCode, g.INVALID_SHARE_SESSION_EPOCH, "wrong epoch")
    same(b.poll(), {}, "while the record is locked")
    same(a.acknowledge(ShareSessionEpoch=-1, Topics=[]), NONE, "close")
    same(b.acquire(1, Topics=[]), {0: 2}, "after the session has closed")
    b.c.socket.close()
    a.session_epoch = 0
    same(a.acquire(1), {0: 3}, "after the connection has closed")
    for uid, index, error in ((uuid.uuid4(), 0, p.UNKNOWN_TOPIC_ID), (a.topic_id, 9, p.UNKNOWN_TOPIC_OR_PARTITION)):
        response = a.fetch(ShareSessionEpoch=0, Topics=[{"TopicId": uid, "Partitions": [{"PartitionIndex": index}]}])
        same([it.Partitions[0].ErrorCode for it in response.Responses], [error], "unknown partition")


@test()
def acknowledgements(t):
    """Only the holder may acknowledge, and a failure changes nothing. Released records return up to the limit."""
    a, b = pair(t, 5, delivery_count_limit=2)
    same((a.acquire(5), b.poll()), (dict.fromkeys(range(5), 1), {}))
    same(b.acknowledge((0, 4, ACCEPT)), g.INVALID_RECORD_STATE, "another member")
    for acks in ([(1, 0, ACCEPT)], [(0, 0)], [(0, 0, 9)], [(0, 2, ACCEPT, ACCEPT)], [(0, 2, ACCEPT), (1, 3, ACCEPT)]):
        same(a.acknowledge(*acks), p.INVALID_REQUEST, str(acks))
    same(a.acknowledge((1, 3, RELEASE, ACCEPT, REJECT)), NONE, "a type for each offset")
    same(a.acknowledge((0, 0, ACCEPT), (2, 2, ACCEPT)), g.INVALID_RECORD_STATE, "accepted twice")
    same(a.acknowledge((0, 0, ACCEPT)), NONE, "after the failure")
    same(b.acquire(1), {1: 2}, "redelivery")
    same(b.acknowledge((1, 1, RELEASE)), NONE, "last attempt")
    [found] = a.fetch((4, 4, ACCEPT)).Responses[0].Partitions
    same((found.AcknowledgeErrorCode, found.AcquiredRecords), (NONE, []), "acknowledgement in a fetch")
    a.wait_for_lag(0)


@test()
def renewed_lock_outlasts_the_others(t):
    """A lock expires unless it is renewed. A renewing fetch must not request records."""
    a, b = pair(t, 2, record_lock_duration_ms=2000)
    same(a.acquire(2), {0: 1, 1: 1})

    def renew_and_poll():
        same(a.acknowledge((0, 0, RENEW), IsRenewAck=True), NONE, "renewal")
        return b.poll()

    same(eventually(renew_and_poll, "the other lock expires"), {1: 2})
    same(a.acknowledge((1, 1, ACCEPT)), g.INVALID_RECORD_STATE, "expired lock")
    same(a.acknowledge((0, 0, RENEW)), p.INVALID_REQUEST, "without IsRenewAck")
    renewed = a.fetch((0, 0, RENEW), IsRenewAck=True, **NO_RECORDS)
    same((renewed.AcquisitionLockTimeoutMs, renewed.Responses[0].Partitions[0].AcknowledgeErrorCode), (2000, NONE))
    same(a.fetch((0, 0, RENEW), IsRenewAck=True).ErrorCode, p.INVALID_REQUEST, "renewing fetch with limits")


@test()
def limits_of_a_fetch_and_a_group(t):
    """`record_limit` splits a batch. A full window only redelivers. Renewal can be disabled."""
    a, b = pair(t, 100, partition_max_record_locks=100, renew_acknowledge_enable="false")
    same(list(a.acquire(1, MaxRecords=3, **RECORD_LIMIT)), [0, 1, 2], "record_limit")
    same(list(b.acquire(97)), list(range(3, 100)), "the rest of the batch")
    p.fill(a.c, a.topic, 1)
    same(a.poll(), {}, "full window")
    same(a.acknowledge((0, 0, RENEW), IsRenewAck=True), g.INVALID_RECORD_STATE, "disabled renewal")
    same((a.acknowledge((1, 1, RELEASE)), a.acquire(1)), (NONE, {1: 2}), "redelivery in a full window")
    same((a.acknowledge((0, 2, ACCEPT)), b.acknowledge((3, 99, ACCEPT))), (NONE, NONE))
    same(a.acquire(1), {100: 1}, "after the window has moved")


@test()
def first_start_offset(t):
    """`latest` and `by_duration` skip old records, and `earliest` skips deleted ones."""
    a, _ = pair(t, 3, auto_offset_reset="latest")
    acquired = eventually(lambda: p.fill(a.c, a.topic, 1) and a.poll(), "a new record")
    assert min(acquired) > 2, acquired
    a, _ = pair(t, 3, auto_offset_reset="by_duration:PT1H")
    p.fill(a.c, a.topic, 1)
    same(a.acquire(1), {3: 1}, "by_duration")
    a, _ = pair(t, 3)
    a.c.call("DeleteRecords", 2, {"Topics": [{"Name": a.topic, "Partitions": [{"Offset": 2}]}], "TimeoutMs": 9000})
    same(a.acquire(1), {2: 1}, "earliest")


@test()
def read_committed(t):
    """Records of open and aborted transactions are not acquired. Kafka also acquires markers, as gaps."""
    a, _ = pair(t, isolation_level="read_committed")
    producer = test_transactions.librdkafka_client(t)
    producer("init", "p", t.name("txn"), 60_000)
    acquired = {}
    for end in ("abort", "commit"):
        producer("begin", "p")
        producer("send", "p", a.topic, end)
        acquired |= a.poll()
        same(set(acquired) - {1}, set(), f"before the {end}")
        producer(end, "p")
    while 2 not in acquired:
        acquired |= a.acquire(1)
    same(set(acquired) - {1, 3}, {2})


@test()
def reset_and_deletion(t):
    """They need an empty group, and the next member starts from the new offset."""
    a, b = pair(t, 4)
    c, group, topic = a.c, a.group, a.topic

    def reset(name=topic, index=0, group=group):
        topics = [{"TopicName": name, "Partitions": [{"PartitionIndex": index, "StartOffset": 2}]}]
        response = c.call("AlterShareGroupOffsets", 0, {"GroupId": group, "Topics": topics})
        return response.ErrorCode or response.Responses[0].Partitions[0].ErrorCode

    def delete(name=topic, group=group):
        response = c.call("DeleteShareGroupOffsets", 0, {"GroupId": group, "Topics": [{"TopicName": name}]})
        return response.ErrorCode or response.Responses[0].ErrorCode

    def drain(first):
        member = ShareMember(t.connect(), group, topic)
        member.start()
        same(member.acquire(4 - first), dict.fromkeys(range(first, 4), 1), "delivered")
        same(member.acknowledge((first, 3, ACCEPT), ShareSessionEpoch=-1), NONE, "close")
        member.wait_for_lag(0)
        member.leave()

    same([reset(), delete(), g.delete_group(c, group)], [p.NON_EMPTY_GROUP] * 3, "with members")
    a.leave()
    b.leave()
    drain(0)
    same([reset(t.name()), reset(index=9), delete(t.name())], [p.UNKNOWN_TOPIC_OR_PARTITION] * 3, "unknown topic")
    same(reset(), NONE, "reset")
    eventually(lambda: g.share_offsets(c, group) == {(topic, 0): (2, 2)}, "the new start offset")
    drain(2)
    same((delete(), g.share_offsets(c, group)), (NONE, {}), "deleted offsets")
    same(delete(), p.UNKNOWN_TOPIC_OR_PARTITION, "topic without offsets")
    drain(0)
    same((g.delete_group(c, group), g.listed(c, group)), (NONE, []), "deleted group")
    same([delete(), a.describe().ErrorCode], [p.GROUP_ID_NOT_FOUND] * 2, "unknown group")
    same(g.share_offsets(c, group), {}, "all offsets of an unknown group")
    for name in (topic, t.name()):
        same(g.share_offsets(c, group, [{"TopicName": name, "Partitions": [0]}]), {(name, 0): (-1, -1)}, "no offset")
    same((reset(), g.listed(c, group)), (NONE, [("share", "share", "Empty")]), "a reset creates the group")


@test()
def zero_max_bytes(t: Case) -> None:
    """A fetch with MaxBytes=0 acknowledges, and acquires nothing."""
    a, _ = pair(t, 1)
    same(a.acquire(1), {0: 1})
    same(a.fetch((0, 0, RELEASE), MaxBytes=0).ErrorCode, NONE, "release")
    same(a.poll(MaxBytes=0), {}, "acquired")
    same(a.acquire(1), {0: 2})

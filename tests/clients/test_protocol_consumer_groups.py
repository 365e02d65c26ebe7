"""Consumer groups (KIP-848) and group settings, request by request."""

import struct
import uuid

import group_protocol as g
import protocol as p
from group_protocol import ConsumerMember, ShareMember
from harness import Case, create_topic, eventually, same, test
from protocol import NONE


def pair(t):
    """Two members of one group that have not joined yet. Their topic has two partitions."""
    topic, group = t.topic(partitions=2), t.name("g")
    return [ConsumerMember(t.connect(), group, topic) for _ in range(2)]


def hand_over(a, b):
    same(b.join(), NONE, "join")
    a.wait_for(1)
    same(a.report(a.partitions), NONE, "revocation")
    b.wait_for(1)


@test()
def invalid_heartbeats(t):
    """Each invalid field has its error code. Version 0 gets a member id from the broker."""
    a, b = pair(t)
    for fields in (
        {"GroupId": ""},
        {"MemberId": ""},
        {"InstanceId": ""},
        {"RackId": ""},
        {"RebalanceTimeoutMs": -1},
        {"SubscribedTopicNames": None},
        {"TopicPartitions": None},
        {"TopicPartitions": [{"TopicId": a.topic_id, "Partitions": [0]}]},
        {"MemberEpoch": -2},
        {"MemberEpoch": -3},
    ):
        same(a.join(**fields), p.INVALID_REQUEST, str(fields))
    same(a.join(ServerAssignor="none"), g.UNSUPPORTED_ASSIGNOR, "assignor")
    same([a.heartbeat(MemberEpoch=epoch) for epoch in (1, -1)], [p.GROUP_ID_NOT_FOUND] * 2, "unknown group")
    same(a.join(SubscribedTopicRegex="("), g.INVALID_REGULAR_EXPRESSION, "pattern")
    a.start(2)
    same([b.heartbeat(MemberEpoch=epoch) for epoch in (1, -1)], [p.UNKNOWN_MEMBER_ID] * 2, "unknown member")
    same(a.heartbeat(MemberEpoch=a.epoch + 1), g.FENCED_MEMBER_EPOCH, "future epoch")
    body = {"GroupId": a.group, "RebalanceTimeoutMs": 1000, "SubscribedTopicNames": [], "TopicPartitions": []}
    assert a.c.call("ConsumerGroupHeartbeat", 0, body).MemberId


@test()
def partition_moves_after_its_revocation(t):
    """The new owner waits for the old one. A member that lost a response may repeat its previous epoch."""
    a, b = pair(t)
    a.start(2)
    same((a.heartbeat(), a.response.Assignment), (NONE, None), "unchanged")
    previous = a.epoch
    same(b.join(), NONE, "join")
    a.wait_for(1)
    same((a.report([0, 1]), a.epoch), (NONE, previous), "still owned")
    same((b.heartbeat(), b.partitions, a.describe().GroupState), (NONE, [], "Reconciling"), "before the revocation")
    same(a.report(a.partitions), NONE, "revocation")
    b.wait_for(1)
    same((a.report(a.partitions, MemberEpoch=previous), a.epoch), (NONE, b.epoch), "previous epoch")
    same(a.report([0, 1], MemberEpoch=previous), g.FENCED_MEMBER_EPOCH, "previous epoch with a revoked partition")
    found = a.describe()
    same((found.GroupState, found.AssignorName, found.AssignmentEpoch), ("Stable", "uniform", a.epoch), "description")
    owned = {m.MemberId: (m.MemberType, m.Assignment.TopicPartitions[0].Partitions) for m in found.Members}
    same(owned, {m.id: (1, m.partitions) for m in (a, b)}, "members")
    a.partitions = []
    a.start(1)
    same(sorted(a.partitions + b.partitions), [0, 1], "after a second join")


@test()
def timeouts_remove_members(t):
    """A member is removed if it does not revoke in time, or sends no heartbeats."""
    a, b = pair(t)
    a.start(2, RebalanceTimeoutMs=100)
    same(b.join(), NONE, "join")
    eventually(lambda: a.heartbeat() == p.UNKNOWN_MEMBER_ID, "the rebalance timeout")
    b.wait_for(2)
    g.configure(b.c, b.group, {"consumer.session.timeout.ms": 1000, "consumer.heartbeat.interval.ms": 300})
    eventually(lambda: b.heartbeat() == NONE and b.response.HeartbeatIntervalMs == 300, "the group's interval")
    eventually(lambda: b.describe().GroupState == "Empty", "the session timeout")


@test()
def static_members(t):
    """An instance id has one live member. Its successor gets the partitions without a new epoch."""
    a, b = pair(t)
    a.start(2, InstanceId="i")
    epoch = a.epoch
    same(b.join(InstanceId="i"), g.UNRELEASED_INSTANCE_ID, "second instance")
    same((a.heartbeat(InstanceId="i", MemberEpoch=-2), a.epoch), (NONE, -2), "temporary leave")
    same((b.join(InstanceId="i"), b.partitions, b.epoch), (NONE, [0, 1], epoch), "successor")
    same(a.heartbeat(InstanceId="i", MemberEpoch=epoch), g.FENCED_INSTANCE_ID, "predecessor")
    same(b.heartbeat(InstanceId="other"), p.UNKNOWN_MEMBER_ID, "unknown instance")
    removed = a.c.call("LeaveGroup", 5, {"GroupId": a.group, "Members": [{"GroupInstanceId": "i"}]})
    same((removed.Members[0].ErrorCode, a.describe().Members), (NONE, []), "removal by an administrator")


@test()
def assignment_follows_topics(t):
    """A pattern matches whole names. Added partitions are assigned, and those of a deleted topic revoked."""
    a, _ = pair(t)
    create_topic(a.c, a.topic + "-longer", 5)
    a.start(2, SubscribedTopicNames=[], SubscribedTopicRegex=a.topic[:-1] + r"\d")
    a.c.call("CreatePartitions", 3, {"Topics": [{"Name": a.topic, "Count": 3, "Assignments": None}], "TimeoutMs": 9000})
    a.wait_for(3)
    a.c.call("DeleteTopics", 5, {"TopicNames": [a.topic], "TimeoutMs": 9000})
    a.wait_for(0)


@test()
def commits_need_ownership_or_the_current_epoch(t):
    """An earlier epoch is valid for a partition that the member has kept (KIP-1251)."""
    a, b = pair(t)
    a.start(2)
    earlier = {"GenerationIdOrMemberEpoch": a.epoch}
    hand_over(a, b)
    [kept], [moved] = a.partitions, b.partitions
    same([a.commit(kept, **earlier), a.commit(moved, **earlier)], [NONE, g.STALE_MEMBER_EPOCH], "earlier epoch")
    same(b.commit(moved, **earlier), g.STALE_MEMBER_EPOCH, "epoch before the assignment")
    same(a.commit(moved), NONE, "current epoch")
    same(a.commit(kept, GenerationIdOrMemberEpoch=a.epoch + 1), g.STALE_MEMBER_EPOCH, "future epoch")
    same(a.commit(kept, 8), p.UNSUPPORTED_VERSION, "version 8")
    same(a.commit(kept, MemberId="other"), p.UNKNOWN_MEMBER_ID, "unknown member")
    same(a.commit(kept, MemberId="", GenerationIdOrMemberEpoch=-1), p.UNKNOWN_MEMBER_ID, "no member")
    same([a.commit(0, v, GroupId=t.name()) for v in (8, 9)], [p.ILLEGAL_GENERATION, p.GROUP_ID_NOT_FOUND], "no group")
    same([a.committed(kept), a.committed(kept, MemberId=a.id, MemberEpoch=a.epoch)], [(NONE, 7)] * 2, "fetch")
    same(a.committed(kept, MemberId=a.id, MemberEpoch=a.epoch - 1)[0], g.STALE_MEMBER_EPOCH, "fetch, earlier epoch")
    same(a.committed(kept, MemberId="other", MemberEpoch=a.epoch)[0], p.UNKNOWN_MEMBER_ID, "fetch, unknown member")
    deleted = a.c.call("OffsetDelete", 0, {"GroupId": a.group, "Topics": [{"Name": a.topic, "Partitions": [{}]}]})
    same(deleted.Topics[0].Partitions[0].ErrorCode, p.GROUP_SUBSCRIBED_TO_TOPIC, "OffsetDelete")
    a.topic_id = uuid.uuid4()
    same([a.commit(0), a.committed(0)[0]], [p.UNKNOWN_TOPIC_ID] * 2, "unknown topic id")


@test()
def transactional_commits(t):
    """The same rule holds in a transaction. The error depends on the version."""
    a, b = pair(t)
    a.start(2)
    earlier, name = a.epoch, t.name("txn")
    hand_over(a, b)
    [kept], [moved] = a.partitions, b.partitions

    def initialized():
        a.c.call("FindCoordinator", 3, {"Key": name, "KeyType": 1})
        response = a.c.call("InitProducerId", 4, {"TransactionalId": name, "TransactionTimeoutMs": 60_000})
        return response.ErrorCode == NONE and response

    found = eventually(initialized, "a producer id")
    producer = {"TransactionalId": name, "ProducerId": found.ProducerId, "ProducerEpoch": found.ProducerEpoch}

    def commit(partition, version, **fields):
        return a.commit(partition, version, "TxnOffsetCommit", GenerationIdOrMemberEpoch=earlier, **producer, **fields)

    same([commit(moved, 5), commit(moved, 6)], [p.ILLEGAL_GENERATION, g.STALE_MEMBER_EPOCH], "moved partition")
    same(commit(kept, 6, MemberId="other"), p.UNKNOWN_MEMBER_ID, "unknown member")
    same([commit(0, v, GroupId=t.name()) for v in (5, 6)], [p.ILLEGAL_GENERATION, p.GROUP_ID_NOT_FOUND], "no group")
    same(commit(0, 6, Topics=[{"TopicId": uuid.uuid4(), "Partitions": [{}]}]), p.UNKNOWN_TOPIC_ID, "unknown topic id")
    same((commit(kept, 6), a.committed(kept)[0]), (NONE, g.UNSTABLE_OFFSET_COMMIT), "kept partition")
    same(a.c.call("EndTxn", 5, {**producer, "Committed": True}).ErrorCode, NONE, "EndTxn")
    eventually(lambda: a.committed(kept) == (NONE, 7), "the offset is stable")


@test()
def group_has_one_type(t):
    """Requests for another type fail. An empty consumer group becomes classic and keeps its offsets."""
    a, _ = pair(t)
    c, group, share = a.c, a.group, ShareMember(a.c, a.group, a.topic)
    same(a.describe().ErrorCode, p.GROUP_ID_NOT_FOUND, "unknown group")
    a.start(2)
    same(a.commit(0), NONE, "commit")
    same(g.listed(c, group, TypesFilter=["Consumer"]), [("consumer", "consumer", "Stable")], "listed")
    same(g.listed(c, group, TypesFilter=["classic", "share"]), [], "listed as another type")
    same([share.join(), share.describe().ErrorCode], [p.GROUP_ID_NOT_FOUND] * 2, "as a share group")
    classic = [c.call("DescribeGroups", version, {"Groups": [group]}).Groups[0] for version in (5, 6)]
    same([(it.ErrorCode, it.GroupState) for it in classic], [(NONE, "Dead"), (p.GROUP_ID_NOT_FOUND, "Dead")], "classic")
    same(g.delete_group(c, group), p.NON_EMPTY_GROUP, "deletion")
    a.leave()
    p.joined(c, group)
    same((g.listed(c, group), a.committed(0)), ([("classic", "consumer", "Stable")], (NONE, 7)), "as a classic group")
    same(a.describe().ErrorCode, p.GROUP_ID_NOT_FOUND, "description of a classic group")
    same(a.join(), p.GROUP_ID_NOT_FOUND, "migration with an unreadable assignment")


@test()
def group_settings(t):
    """Defaults, bounds and sources, for a group that does not exist."""
    c, group, limit = t.connect(), t.name("g"), "share.delivery.count.limit"
    defaults = {
        "consumer.session.timeout.ms": "45000",
        "share.session.timeout.ms": "45000",
        "share.record.lock.duration.ms": "30000",
        limit: "5",
        "share.partition.max.record.locks": "2000",
        "share.auto.offset.reset": "latest",
        "share.isolation.level": "read_uncommitted",
        "share.renew.acknowledge.enable": "true",
        "errors.deadletterqueue.topic.name": "",
        "errors.deadletterqueue.copy.record.enable": "false",
    }
    found = g.settings_of(c, group)
    for name, value in defaults.items():
        same((found[name].Value, found[name].ConfigSource), (value, 5), name)
    for settings in (
        {"unknown": 1},
        {limit: 1},
        {limit: 11},
        {limit: "many"},
        {"consumer.session.timeout.ms": 60_001},
        {"consumer.session.timeout.ms": 5000, "consumer.heartbeat.interval.ms": 5000},
        {"share.record.lock.duration.ms": 60_001},
        {"share.partition.max.record.locks": 99},
        {"share.partition.max.record.locks": 4001},
        {"share.auto.offset.reset": "none"},
        {"share.auto.offset.reset": "by_duration:1h"},
        {"errors.deadletterqueue.topic.name": "__internal"},
    ):
        same(g.alter_settings(c, group, settings), p.INVALID_CONFIG, str(settings))
    same(g.alter_settings(c, "", {limit: 3}), p.INVALID_REQUEST, "empty group id")
    g.configure(c, group, {limit: 3, "share.auto.offset.reset": "by_duration:P1DT2H"})
    same(g.settings_of(c, group)[limit].ConfigSource, 8, "source")
    listing = {"ResourceTypes": [g.GROUP_RESOURCE]}
    eventually(lambda: group in repr(c.call("ListConfigResources", 1, listing)), "the group is listed")
    same(g.alter_settings(c, group, {limit: None}), NONE, "deletion")
    eventually(lambda: g.settings_of(c, group)[limit].Value == "5", "the default applies again")


def classic_join(a: ConsumerMember, instance: str, member: str = "") -> tuple[str, int]:
    """Joins and syncs as a static classic member with the subscription of `a`. Returns its id and generation."""
    subscription = struct.pack(f">hih{len(a.topic)}si", 0, 1, len(a.topic), a.topic.encode(), -1)
    fields = {"GroupInstanceId": instance, "Protocols": [{"Name": "range", "Metadata": subscription}]}
    joined = a.c.call("JoinGroup", 9, {**p.join_body(a.group, member), **fields})
    body = {"GroupId": a.group, "MemberId": joined.MemberId, "GenerationId": joined.GenerationId}
    same((joined.ErrorCode, a.c.call("SyncGroup", 3, body).ErrorCode), (NONE, NONE), "JoinGroup and SyncGroup")
    return joined.MemberId, joined.GenerationId


@test()
def downgrade_by_leaving(t: Case) -> None:
    """Without its last member of the consumer protocol, the group rebalances as a classic one and keeps its offsets."""
    a, _ = pair(t)
    a.start(2)
    same(a.commit(0), NONE, "commit")
    member, _ = classic_join(a, "old")
    a.leave()
    same(g.listed(a.c, a.group), [("classic", "consumer", "PreparingRebalance")])
    classic_join(a, "old", member)
    same((g.listed(a.c, a.group), a.committed(0)), ([("classic", "consumer", "Stable")], (NONE, 7)))


@test()
def downgrade_by_replacement(t: Case) -> None:
    """The classic successor of the last static member converts the group without a rebalance."""
    a, _ = pair(t)
    a.start(2, InstanceId="i")
    same(classic_join(a, "i")[1], a.epoch, "generation")
    same(g.listed(a.c, a.group), [("classic", "consumer", "Stable")])
    same(a.heartbeat(InstanceId="i"), p.GROUP_ID_NOT_FOUND, "heartbeat of the predecessor")

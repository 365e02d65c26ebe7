"""Streams groups (KIP-1071) on raw connections, and Ringlog's commands on them."""

import json
import tempfile

import group_protocol as g
import protocol as p
from group_protocol import ConsumerMember, StreamsMember
from harness import Case, create_topic, eventually, same, test
from protocol import NONE
from rig.brokers import BINARY
from test_authorization import secured_broker
from wire import Connection

STANDBYS = "streams.num.standby.replicas"


def member(t: Case, partitions: int = 1) -> StreamsMember:
    return StreamsMember(t.connect(), t.name("g"), t.topic(partitions=partitions))


def pair(t: Case) -> tuple[StreamsMember, StreamsMember]:
    """Two members with an active and a standby task each."""
    a = member(t, 2)
    b = StreamsMember(a.c, a.group, a.topic)
    g.configure(a.c, a.group, {STANDBYS: 1})
    a.start(2, UserEndpoint={"Host": "a", "Port": 1})
    same(b.join(UserEndpoint={"Host": "b", "Port": 65535}), NONE, "join")
    a.wait_for(1)
    b.confirm()
    same(b.partitions, [], "active tasks before the owner has closed one")

    def is_stable() -> bool:
        a.confirm()
        b.confirm()
        return bool(a.describe().GroupState == "Stable")

    eventually(is_stable, "the group is stable")
    return a, b


@test()
def tasks_and_endpoints(t: Case) -> None:
    """A task moves after its owner has closed it, its standby is elsewhere, and every member learns where."""
    a, b = pair(t)
    same(sorted(a.partitions + b.partitions), [0, 1], "active tasks")
    a.confirm()
    found = {it.UserEndpoint.Port: (it.ActivePartitions, it.StandbyPartitions) for it in a.endpoints}
    of_a, of_b = ([{"Topic": a.topic, "Partitions": it.partitions}] for it in (a, b))
    same(found, {1: (of_a, of_b), 65535: (of_b, of_a)}, "endpoints")
    a.confirm()
    same((a.response.PartitionsByUserEndpoint, a.response.ActiveTasks, a.response.Status), (None, None, []))
    same((a.response.TaskOffsetIntervalMs, a.response.AcceptableRecoveryLag), (60_000, 10_000))
    group = a.describe()
    [described] = (it for it in group.Members if it.MemberId == b.id)
    same((described.Assignment, described.TargetAssignment), (b.tasks, b.tasks))
    same((described.ProcessId, described.UserEndpoint.Host, group.AssignorName), (b.id, "b", "sticky"))
    same(g.listed(a.c, a.group, TypesFilter=["Streams"]), [("streams", "streams", "Stable")])
    same(b.heartbeat(MemberEpoch=-1, ShutdownApplication=True), NONE, "leave")
    a.wait_for_status(g.SHUTDOWN_APPLICATION)


@test()
def internal_topics(t: Case) -> None:
    """They are created when the source exists, with its partition count and the topology's settings."""
    a = StreamsMember(t.connect(), t.name("g"), t.topic())
    source, middle = t.name("late"), {"Name": f"{a.group}-repartition"}
    a.changelog["TopicConfigs"] = [{"Key": "cleanup.policy", "Value": "compact"}]
    a.subtopologies[0] |= {"SourceTopics": [], "RepartitionSourceTopics": [middle]}
    a.subtopologies += [{"SubtopologyId": "1", "SourceTopics": [source], "RepartitionSinkTopics": [middle["Name"]]}]
    same(a.join(), NONE, "join")
    a.wait_for_status(g.MISSING_SOURCE_TOPICS, source)
    same((a.describe().GroupState, len(a.describe().Topology.Subtopologies)), ("NotReady", 2))
    create_topic(a.c, source, 3)
    a.wait_for(6)
    found = a.describe().Topology.Subtopologies[0]
    same([it.Partitions for it in found.StateChangelogTopics + found.RepartitionSourceTopics], [3, 3])
    resource = {"ResourceType": 2, "ResourceName": a.changelog["Name"], "ConfigurationKeys": ["cleanup.policy"]}
    same(a.c.call("DescribeConfigs", 4, {"Resources": [resource]}).Results[0].Configs[0].Value, "compact")
    a.c.call("CreatePartitions", 3, {"Topics": [{"Name": source, "Count": 4, "Assignments": None}], "TimeoutMs": 9000})
    a.wait_for_status(g.INCORRECTLY_PARTITIONED_TOPICS)


@test()
def a_failed_creation_is_explained(t: Case) -> None:
    a = member(t)
    a.changelog["ReplicationFactor"] = 9
    same(a.join(), NONE, "join")
    a.wait_for_status(g.MISSING_INTERNAL_TOPICS, "replication factor")


@test()
def invalid_heartbeats(t: Case) -> None:
    a = member(t)
    for change, error in (
        ({"SourceTopics": ["__consumer_offsets"]}, g.STREAMS_INVALID_TOPOLOGY),
        ({"RepartitionSinkTopics": ["a/b"]}, g.STREAMS_INVALID_TOPOLOGY),
        ({"StateChangelogTopics": [{"Name": "c", "Partitions": 1}]}, g.STREAMS_INVALID_TOPOLOGY),
        ({"SourceTopicRegex": ["a.*"]}, p.INVALID_REQUEST),
    ):
        same(a.join(Topology={"Subtopologies": [a.subtopologies[0] | change]}), error, f"join with {change}")
    for name, value in ("Topology", None), ("MemberId", ""), ("RebalanceTimeoutMs", -1), ("StandbyTasks", None):
        same(a.join(**{name: value}), p.INVALID_REQUEST, f"join with {name}={value}")
    same(a.describe().ErrorCode, p.GROUP_ID_NOT_FOUND, "the group after refused joins")
    a.start()
    same(a.heartbeat(ActiveTasks=[]), p.INVALID_REQUEST, "only one kind of tasks")
    same(a.heartbeat(MemberEpoch=a.epoch + 1), g.FENCED_MEMBER_EPOCH, "a future epoch")
    same(a.heartbeat(MemberId="other"), p.UNKNOWN_MEMBER_ID, "another member")
    same(ConsumerMember(a.c, a.group, a.topic).join(), p.GROUP_ID_NOT_FOUND, "a consumer")
    same(g.alter_settings(a.c, a.group, {STANDBYS: 3}), p.INVALID_CONFIG, "too many standbys")
    for wanted in False, True:
        body = {"GroupIds": [a.group], "IncludeTopologyDescription": wanted}
        same(a.c.call("StreamsGroupDescribe", 1, body).Groups[0].TopologyDescriptionStatus, int(wanted))


@test()
def offsets_survive_a_change_of_protocol(t: Case) -> None:
    """An empty classic group becomes a streams group, and back."""
    a = member(t)
    same(a.commit(0, MemberId="", GenerationIdOrMemberEpoch=-1), NONE, "commit without a member")
    a.start()
    same(a.committed(0, MemberId=a.id, MemberEpoch=a.epoch), (NONE, 7))
    same([a.commit(0), a.commit(0, GenerationIdOrMemberEpoch=a.epoch + 1)], [NONE, g.STALE_MEMBER_EPOCH])
    same(g.delete_group(a.c, a.group), p.NON_EMPTY_GROUP, "deletion")
    a.leave()
    p.joined(a.c, a.group)
    same(a.committed(0), (NONE, 7))


@test()
def ringlog_group(t: Case) -> None:
    """`ringlog group` lists, describes, resets and deletes a streams group."""
    a, b = pair(t)

    def run(line: str) -> str:
        return str(t.run(BINARY, "group", *line.split(), "--bootstrap", t.bootstrap).out)

    [own] = a.partitions
    p.fill(a.c, a.topic, 10, own)
    same(a.commit(own), NONE, "commit")
    assert a.group in run("list --type streams")
    [group] = json.loads(run(f"describe {a.group} --json"))["groups"]
    same((group["type"], group["lag"], group["partitions"][own]["member_id"]), ("streams", 3, a.id))
    [row] = (line for line in run(f"describe {a.group} --members").splitlines() if a.id in line)
    same(row.split()[-2:], [f"0_{own}", f"0_{1 - own}"], "active and standby tasks")
    a.leave()
    b.leave()
    run(f"reset {a.group} --all-topics --to 2")
    same(a.committed(own), (NONE, 2), "after the reset")
    run(f"delete {a.group}")
    same(g.listed(a.c, a.group), [], "after the deletion")


@test()
def backup_and_restore(t: Case) -> None:
    """A member continues in the restored cluster with the group's offsets, settings and changelog."""
    a, _ = pair(t)
    [own] = a.partitions
    for topic in a.topic, a.changelog["Name"]:
        p.fill(a.c, topic, 10, own)
    same(a.commit(own), NONE, "commit")
    with tempfile.TemporaryDirectory() as backup, secured_broker(t) as (address, _):
        t.run(BINARY, "backup", "create", f"file://{backup}", "--topic", f"{t.prefix}.*", "--bootstrap", t.bootstrap)
        restored = t.run(BINARY, "restore", f"file://{backup}", "--bootstrap", address)
        assert "skip" not in restored.err, restored.err
        b = StreamsMember(Connection(address), a.group, a.topic)
        b.start(2)
        same((b.committed(own), g.settings_of(b.c, b.group)[STANDBYS].Value), ((NONE, 7), "1"))
        same(p.offset_of(b.c, b.changelog["Name"], -1, own).Offset, 10, "the changelog's end")

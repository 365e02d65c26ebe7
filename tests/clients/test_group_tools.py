"""Kafka's command-line tools on consumer, share and streams groups."""

import re

from group_protocol import ConsumerMember, ShareMember, StreamsMember
from harness import Case, eventually, same, test
from protocol import NONE, fill, offset_of
from test_java_tools import CONFIGS, CONSUMER, GROUPS, documents, java_hash, tool

PACKAGE = "org.apache.kafka.tools.consumer"
SHARE_GROUPS = f"{PACKAGE}.group.ShareGroupCommand"
STREAMS_GROUPS = "org.apache.kafka.tools.streams.StreamsGroupCommand"
OFFSETS = "__consumer_offsets"


def row(t, name, group, *arguments):
    """The cells of the group's first row in a tool's table, by column."""
    lines = [line.split() for line in tool(t, name, "--group", group, *arguments).lines()]
    return dict(zip(*(next(line for line in lines if line[0] == first) for first in ("GROUP", group)), strict=True))


def formatted(t, group, formatter):
    """The group's records in `__consumer_offsets` that this formatter prints. It must skip the others."""
    with t.connect() as c:
        index = java_hash(group) % len(c.call("Metadata", 12, {"Topics": [{"Name": OFFSETS}]}).Topics[0].Partitions)
        end = offset_of(c, OFFSETS, -1, index).Offset
    # With markers or compaction there are fewer records than offsets, and the timeout ends the tool.
    options = f"--topic {OFFSETS} --partition {index} --offset earliest --max-messages {end} --timeout-ms 5000"
    output = tool(t, CONSUMER, *options.split(), "--formatter", f"{PACKAGE}.{formatter}")
    return [record for record in documents(output.out) if group in record["key"]["data"].values()]


@test(timeout_s=60)
def consumer_group(t):
    """kafka-groups and kafka-consumer-groups: type, lag, members, reset and deletion."""
    topic, group = t.topic(), t.name("g")
    member = ConsumerMember(t.connect(), group, topic)
    fill(member.c, topic, 10)
    member.start()
    same(member.commit(0), NONE, "commit")
    found = row(t, GROUPS, group, "--describe")
    same((found["LAG"], found["CONSUMER-ID"]), ("3", member.id))
    found = row(t, GROUPS, group, "--describe", "--members", "--verbose")
    same((found["CURRENT-EPOCH"], found["TARGET-ASSIGNMENT"]), (str(member.epoch), f"{topic}:0"))
    member.leave()
    assert re.search(rf"{group}\s+Consumer\s+consumer", tool(t, "GroupsCommand", "--list").out)
    tool(t, GROUPS, "--group", group, "--topic", topic, "--reset-offsets", "--to-offset", 2, "--execute")
    same(member.committed(0), (NONE, 2), "after the reset")
    same(formatted(t, group, "OffsetsMessageFormatter")[-1]["value"]["data"]["offset"], 2, "the last commit")
    assert "was successful" in tool(t, GROUPS, "--group", group, "--delete").out


@test(timeout_s=90)
def share_group(t):
    """kafka-configs, the console share consumer, kafka-share-groups and the formatter of share groups."""
    topic, group = t.topic(), t.name("g")
    member = ShareMember(t.connect(), group, topic)
    fill(member.c, topic, 10)
    entity, setting = ("--entity-type", "groups", "--entity-name", group), "share.auto.offset.reset=earliest"
    tool(t, CONFIGS, *entity, "--alter", "--add-config", setting)
    assert f"DYNAMIC_GROUP_CONFIG:{setting}" in tool(t, CONFIGS, *entity, "--describe").out
    read = tool(t, f"{PACKAGE}.ConsoleShareConsumer", "--group", group, "--topic", topic, "--max-messages", 10)
    same(read.lines().count("v" * 10), 10, "records")
    member.wait_for_lag(0)
    member.start()
    same(row(t, SHARE_GROUPS, group, "--describe", "--members")["ASSIGNMENT"], f"{topic}:0")
    member.leave()
    eventually(lambda: member.describe().GroupState == "Empty", "the group is empty")
    tool(t, SHARE_GROUPS, "--group", group, "--topic", topic, "--reset-offsets", "--to-earliest", "--execute")
    found = row(t, SHARE_GROUPS, group, "--describe")
    same((found["START-OFFSET"], found["LAG"]), ("0", "10"), "after the reset")
    records = formatted(t, group, "ShareGroupMessageFormatter")
    values = {record["key"]["type"]: record["value"]["data"] for record in records if record["value"]}
    same((set(range(10, 15)) - set(values), values[10]["subscribedTopicNames"]), (set(), [topic]), "formatted")
    assert "Successful" in tool(t, SHARE_GROUPS, "--group", group, "--topic", topic, "--delete-offsets").out
    assert "was successful" in tool(t, SHARE_GROUPS, "--group", group, "--delete").out


@test(timeout_s=90)
def streams_group(t: Case) -> None:
    """kafka-streams-groups: list, lag, state, members, reset, and deletion of offsets, group and internal topics."""
    topic, group = t.topic(), t.name("g")
    member = StreamsMember(t.connect(), group, topic)
    fill(member.c, topic, 10)
    member.start()
    same(member.commit(0), NONE, "commit")

    def run(line: str) -> str:
        if member.epoch > 0:
            member.confirm()  # The tools together can outlast a session.
        return tool(t, STREAMS_GROUPS, "--group", group, *line.split()).out

    assert re.search(rf"{group}\s+Stable", tool(t, STREAMS_GROUPS, "--list", "--state", "Stable").out)
    same(row(t, STREAMS_GROUPS, group, "--describe")["OFFSET-LAG"], "3")
    assert re.search(r"sticky\s+Stable\s+1", run("--describe --state"))
    assert re.search(r"ACTIVE: 0:\[0].*TARGET-ACTIVE: 0:\[0]", run("--describe --members --verbose"))
    member.leave()
    run("--reset-offsets --all-input-topics --to-offset 2 --execute")
    same(member.committed(0), (NONE, 2), "after the reset")
    run(f"--delete-offsets --input-topic {topic}")
    same(member.committed(0), (NONE, -1), "after the deletion of offsets")
    assert "was successful" in run("--delete --delete-all-internal-topics")
    eventually(lambda: group not in repr(member.c.call("Metadata", 12, {"Topics": None})), "the changelog is deleted")

"""The ACLs that consumer, share and streams groups need on their topics."""

import test_authorization as a
import wire
from group_protocol import (
    ACCEPT,
    MISSING_INTERNAL_TOPICS,
    ConsumerMember,
    ShareMember,
    StreamsMember,
    configure,
    share_offsets,
)
from harness import create_topic, eventually, same, test
from protocol import NONE, fill
from test_authorization import TOPIC_DENIED, codes

# Topics, named for what the user may do. The user may read and delete every group.
HIDDEN, DESCRIBED, READABLE = TOPICS = "t-hidden", "t-described", "t-readable"


def check_consumer_group(admin, user, topic):
    member = ConsumerMember(admin, f"consumer-{topic}", topic)
    member.start()
    member.c = user
    check_membership(member)
    same(member.committed(0)[0], TOPIC_DENIED if topic == HIDDEN else NONE, f"OffsetFetch of {topic}")
    same(member.commit(0), NONE if topic == READABLE else TOPIC_DENIED, f"OffsetCommit of {topic}")


def check_membership(member):
    error, count = (TOPIC_DENIED, 0) if member.topic == HIDDEN else (NONE, 1)
    found = member.describe()
    same((found.ErrorCode, len(found.Members)), (error, count), f"description of {member.group}")
    same(member.join(), error, f"heartbeat of {member.group}")


def check_share_group(admin, user, topic):
    group = f"share-{topic}"
    configure(admin, group, {"share.auto.offset.reset": "earliest"})
    member = ShareMember(admin, group, topic)
    member.start()
    member.c = user
    check_membership(member)
    reading = set() if topic == READABLE else {TOPIC_DENIED}
    if reading:
        same(codes(member.fetch()), reading, f"ShareFetch of {topic}")
    else:
        member.acquire(1)
    same({member.acknowledge((0, 0, ACCEPT))} - {NONE}, reading, f"ShareAcknowledge of {topic}")
    member.leave()

    def body(**fields):
        return {"GroupId": group, "Topics": [{"TopicName": topic, **fields}]}

    same(codes(admin.call("AlterShareGroupOffsets", 0, body(Partitions=[{}]))), set(), "reset by the administrator")
    same(list(share_offsets(user, group)), [] if topic == HIDDEN else [(topic, 0)], "all offsets")
    described = user.call("DescribeShareGroupOffsets", 1, {"Groups": [body(Partitions=[0])]})
    same(codes(described), {TOPIC_DENIED} if topic == HIDDEN else set(), f"offsets of {topic}")
    same(codes(user.call("AlterShareGroupOffsets", 0, body(Partitions=[{}]))), reading, f"reset of {topic}")
    same(codes(user.call("DeleteShareGroupOffsets", 0, body())), reading, f"deletion of {topic}")


def check_streams_group(admin: wire.Connection, user: wire.Connection) -> None:
    """Every topic of the topology needs Describe, and a missing internal topic needs Create."""
    hidden = StreamsMember(admin, "streams-hidden", HIDDEN)
    hidden.subtopologies[0]["StateChangelogTopics"] = []
    hidden.start()
    hidden.c = user
    check_membership(hidden)

    member = StreamsMember(user, "streams", READABLE)
    changelog = member.changelog["Name"]
    same(member.join(), TOPIC_DENIED, "join with a hidden changelog")
    admin.call("CreateAcls", 3, {"Creations": [a.acl("mixed", a.DESCRIBE, a.TOPIC, changelog)]})
    eventually(lambda: member.join() == NONE, "the member has joined")
    member.wait_for_status(MISSING_INTERNAL_TOPICS, "authoriz")
    assert changelog not in repr(admin.call("Metadata", 12, {"Topics": None})), "created without the ACL"
    admin.call("CreateAcls", 3, {"Creations": [a.acl("mixed", a.CREATE, a.TOPIC, changelog)]})
    member.wait_for(1)
    check_membership(member)


@test(timeout_s=200)
def topics_need_kafkas_acls(t):
    """Subscribing and describing need Describe, and the rest Read. A pattern skips hidden topics."""
    with a.secured_broker(t) as (admin_address, address), wire.Connection(admin_address, timeout_s=120) as admin:
        acls = [a.acl("mixed", operation, a.GROUP, "*") for operation in (a.READ, a.DELETE)]
        acls += [a.acl("mixed", a.DESCRIBE, a.TOPIC, DESCRIBED), a.acl("mixed", a.READ, a.TOPIC, READABLE)]
        same(codes(admin.call("CreateAcls", 3, {"Creations": acls})), set(), "create ACLs")
        ids = {create_topic(admin, topic): topic for topic in TOPICS}
        for topic in TOPICS:
            fill(admin, topic, 1)
            with a.login(address, "mixed") as user:
                check_consumer_group(admin, user, topic)
                check_share_group(admin, user, topic)
        check_streams_group(admin, a.login(address, "mixed"))
        member = ConsumerMember(a.login(address, "mixed"), "pattern", READABLE)
        same(member.join(SubscribedTopicNames=[], SubscribedTopicRegex="t-.*"), NONE, "join with a pattern")
        eventually(lambda: member.partitions or member.heartbeat(), "an assignment")
        same({ids[it.TopicId] for it in member.response.Assignment.TopicPartitions}, {DESCRIBED, READABLE}, "matched")

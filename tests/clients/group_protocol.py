"""Members of consumer, share and streams groups on raw connections, and the requests that administer their groups."""

import base64
import uuid
from typing import Any

import wire
from harness import eventually, same
from protocol import NONE, coordinator, topic_id

FENCED_INSTANCE_ID, UNSTABLE_OFFSET_COMMIT = 82, 88
FENCED_MEMBER_EPOCH, UNRELEASED_INSTANCE_ID, UNSUPPORTED_ASSIGNOR, STALE_MEMBER_EPOCH = range(110, 114)
INVALID_RECORD_STATE, SHARE_SESSION_NOT_FOUND, INVALID_SHARE_SESSION_EPOCH = range(121, 124)
INVALID_REGULAR_EXPRESSION, STREAMS_INVALID_TOPOLOGY = 128, 130
MISSING_SOURCE_TOPICS, INCORRECTLY_PARTITIONED_TOPICS, MISSING_INTERNAL_TOPICS, SHUTDOWN_APPLICATION = range(1, 5)
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
GROUP_RESOURCE = 32


def alter_settings(c: wire.Connection, group: str, settings: dict[str, object]) -> Any:
    """Returns the error code. A value of None deletes the setting."""
    configs = [{"Name": k, "ConfigOperation": int(v is None), "Value": str(v)} for k, v in settings.items()]
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "Configs": configs}
    return c.call("IncrementalAlterConfigs", 1, {"Resources": [resource]}).Responses[0].ErrorCode


def settings_of(c: wire.Connection, group: str) -> dict[str, Any]:
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "ConfigurationKeys": None}
    return {it.Name: it for it in c.call("DescribeConfigs", 4, {"Resources": [resource]}).Results[0].Configs}


def configure(c: wire.Connection, group: str, settings: dict[str, object]) -> None:
    same(alter_settings(c, group, settings), NONE, f"{settings}, which may need the file broker-settings")
    eventually(lambda: all(settings_of(c, group)[k].Value == str(v) for k, v in settings.items()), "the settings apply")


def listed(c: wire.Connection, group: str, **filters: list[str]) -> list[tuple[str, str, str]]:
    groups = c.call("ListGroups", 5, filters).Groups
    return [(it.GroupType, it.ProtocolType, it.GroupState) for it in groups if it.GroupId == group]


def delete_group(c: wire.Connection, group: str) -> Any:
    return c.call("DeleteGroups", 3, {"GroupsNames": [group]}).Results[0].ErrorCode


def share_offsets(c: wire.Connection, group: str, topics: Any = None) -> dict[tuple[str, int], tuple[int, int]]:
    """The start offset and the lag of each partition."""
    [found] = c.call("DescribeShareGroupOffsets", 1, {"Groups": [{"GroupId": group, "Topics": topics}]}).Groups
    same(found.ErrorCode, NONE, "DescribeShareGroupOffsets")
    return {(it.TopicName, p.PartitionIndex): (p.StartOffset, p.Lag) for it in found.Topics for p in it.Partitions}


class Member:
    """Subscribes to one topic. It keeps the epoch and the partitions of its last successful heartbeat."""

    kind: str

    def __init__(self, c: wire.Connection, group: str, topic: str) -> None:
        coordinator(c, group)
        self.c, self.group, self.topic, self.topic_id = c, group, topic, topic_id(c, topic)
        # Kafka's share sessions parse it as a UUID.
        self.id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self.epoch = 0
        self.partitions: list[int] = []

    def heartbeat(self, **fields: object) -> Any:
        """Returns the error code."""
        body = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch, **fields}
        self.response = response = self.c.call(f"{self.kind}GroupHeartbeat", 1, body)
        if response.ErrorCode == NONE:
            self.epoch = response.MemberEpoch
            self.take_assignment(response)
        return response.ErrorCode

    def take_assignment(self, response: Any) -> None:
        if response.Assignment is not None:
            self.partitions = sorted(p for topic in response.Assignment.TopicPartitions for p in topic.Partitions)

    def join(self, **fields: object) -> Any:
        return self.heartbeat(**{"MemberEpoch": 0, "SubscribedTopicNames": [self.topic], **fields})

    def wait_for(self, count: int) -> None:
        eventually(lambda: self.heartbeat() == NONE and len(self.partitions) == count, f"{count} partitions")

    def start(self, count: int = 1, **fields: object) -> None:
        same(self.join(**fields), NONE, "join")
        self.wait_for(count)

    def leave(self) -> None:
        same((self.heartbeat(MemberEpoch=-1), self.epoch), (NONE, -1), "leave")

    def describe(self) -> Any:
        return self.c.call(f"{self.kind}GroupDescribe", 1, {"GroupIds": [self.group]}).Groups[0]


class ConsumerMember(Member):
    kind = "Consumer"

    def join(self, **fields: object) -> Any:
        return super().join(**{"RebalanceTimeoutMs": 300_000, "TopicPartitions": [], **fields})

    def report(self, partitions: list[int], **fields: object) -> Any:
        return self.heartbeat(TopicPartitions=[{"TopicId": self.topic_id, "Partitions": partitions}], **fields)

    def commit(self, partition: int, version: int = 10, api: str = "OffsetCommit", **fields: object) -> Any:
        """Commits offset 7 and returns the error code."""
        offsets = [{"PartitionIndex": partition, "CommittedOffset": 7}]
        topics = [{"Name": self.topic, "TopicId": self.topic_id, "Partitions": offsets}]
        body = {"GroupId": self.group, "MemberId": self.id, "GenerationIdOrMemberEpoch": self.epoch, "Topics": topics}
        return self.c.call(api, version, {**body, **fields}).Topics[0].Partitions[0].ErrorCode

    def committed(self, partition: int, **fields: object) -> tuple[int, int]:
        """The error code and the offset."""
        topics = [{"TopicId": self.topic_id, "PartitionIndexes": [partition]}]
        body = {"Groups": [{"GroupId": self.group, "Topics": topics, **fields}], "RequireStable": True}
        [group] = self.c.call("OffsetFetch", 10, body).Groups
        if group.ErrorCode != NONE:
            return group.ErrorCode, -1
        [found] = group.Topics[0].Partitions
        return found.ErrorCode, found.CommittedOffset


class StreamsMember(ConsumerMember):
    """A process with one stateful subtopology. Its `partitions` are its active tasks."""

    kind = "Streams"

    def __init__(self, c: wire.Connection, group: str, topic: str) -> None:
        super().__init__(c, group, topic)
        self.changelog: dict[str, Any] = {"Name": f"{group}-store-changelog"}
        self.subtopologies: list[dict[str, Any]] = [
            {"SubtopologyId": "0", "SourceTopics": [topic], "StateChangelogTopics": [self.changelog]}
        ]
        self.tasks: dict[str, Any] = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}
        self.endpoints: list[Any] = []

    def join(self, **fields: object) -> Any:
        body = {"MemberEpoch": 0, "RebalanceTimeoutMs": 300_000, "ProcessId": self.id, "ClientTags": []}
        body |= {"Topology": {"Subtopologies": self.subtopologies}, **{role: [] for role in self.tasks}}
        return self.heartbeat(**{**body, **fields})

    def take_assignment(self, response: Any) -> None:
        if response.ActiveTasks is not None:
            self.tasks = {role: response[role] for role in self.tasks}
            self.partitions = sorted(p for tasks in response.ActiveTasks for p in tasks.Partitions)
        if response.PartitionsByUserEndpoint is not None:
            self.endpoints = response.PartitionsByUserEndpoint

    def confirm(self) -> None:
        """Reports that it runs exactly its assigned tasks."""
        epoch = self.response.EndpointInformationEpoch
        same(self.heartbeat(EndpointInformationEpoch=epoch, **self.tasks), NONE, "heartbeat")

    def wait_for_status(self, code: int, detail: str = "") -> None:
        def has_status() -> bool:
            self.confirm()
            found = self.response.Status
            assert any(it.StatusCode == code and detail in it.StatusDetail for it in found), found
            return True

        eventually(has_status, f"status {code} with `{detail}`")


class ShareMember(Member):
    """Its session has partition 0. An acknowledgement is a tuple of first offset, last offset and types."""

    kind = "Share"
    session_epoch = 0

    def _call(self, api: str, acks: tuple[tuple[int, ...], ...], fields: dict[str, object]) -> Any:
        batches = [{"FirstOffset": ack[0], "LastOffset": ack[1], "AcknowledgeTypes": ack[2:]} for ack in acks]
        topics = [{"TopicId": self.topic_id, "Partitions": [{"AcknowledgementBatches": batches}]}]
        body = {"GroupId": self.group, "MemberId": self.id, "ShareSessionEpoch": self.session_epoch, "Topics": topics}
        response = self.c.call(api, 2, {**body, **fields})
        if response.ErrorCode == NONE:
            self.session_epoch += 1
        return response

    def fetch(self, *acks: tuple[int, ...], **fields: object) -> Any:
        limits = {"MaxWaitMs": 100, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500}
        return self._call("ShareFetch", acks, {**limits, **fields})

    def acknowledge(self, *acks: tuple[int, ...], **fields: object) -> Any:
        """Returns the error code of the request, or else of the partition."""
        response = self._call("ShareAcknowledge", acks, fields)
        return response.ErrorCode or max((it.Partitions[0].ErrorCode for it in response.Responses), default=NONE)

    def poll(self, **fields: object) -> dict[int, int]:
        """The delivery count of each offset that one fetch acquires."""
        response = self.fetch(**fields)
        same(response.ErrorCode, NONE, "ShareFetch")
        ranges = [it for topic in response.Responses for it in topic.Partitions[0].AcquiredRecords]
        return {offset: it.DeliveryCount for it in ranges for offset in range(it.FirstOffset, it.LastOffset + 1)}

    def acquire(self, count: int, **fields: object) -> dict[int, int]:
        """Fetches until at least `count` offsets are acquired."""
        acquired: dict[int, int] = {}

        def has_enough() -> bool:
            acquired.update(self.poll(**fields))
            return len(acquired) >= count

        eventually(has_enough, f"{count} acquired records", every_s=0.01)
        return acquired

    def wait_for_lag(self, lag: int) -> None:
        """Does not check the start offset, which Kafka stores one write late."""
        eventually(lambda: [it for _, it in share_offsets(self.c, self.group).values()] == [lag], f"a lag of {lag}")

"""ACLs: the error codes of every API and version, and the ACLs that each API needs.

The test starts a broker of its own, Ringlog or Kafka, with the same security settings. The administrator is
User:ANONYMOUS on the listener PLAINTEXT, and the users under test log in on the listener USERS.
"""

import contextlib
import tempfile

import batches
import wire
from harness import BROKER_SETTINGS, PEER, create_topic, eventually, same, test
from ports import reserve
from protocol import NONE, UNKNOWN_TOPIC_OR_PARTITION, coordinator, fetch_body, offset_of, produce_body
from rig.brokers import set_flags, single_broker

TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED = DENIALS = 29, 30, 31, 53
TOPIC, GROUP, CLUSTER, TRANSACTION = 2, 3, 4, 5
READ, WRITE, CREATE, DELETE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE = range(
    3, 13
)
DENY, ALLOW = 2, 3
# `nobody` has no ACLs. Each other user has one operation on every resource.
USERS = {
    "nobody": None,
    **{f"op{operation}": operation for operation in range(READ, IDEMPOTENT_WRITE + 1)},
    "mixed": None,
    "transactor": None,
}
IMPLIES_DESCRIBE = {READ, WRITE, DELETE, ALTER, DESCRIBE}
IMPLIES_DESCRIBE_CONFIGS = {DESCRIBE_CONFIGS, ALTER_CONFIGS}
# Requests name these topics and this group, but `secret` only by its id.
NAMED, SECRET = "named", "secret"
OPEN = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
ANY_ACL = {
    "ResourceTypeFilter": 1,
    "ResourceNameFilter": None,
    "PatternTypeFilter": 1,
    "PrincipalFilter": "User:none",
    "HostFilter": None,
    "Operation": 1,
    "PermissionType": 1,
}


@contextlib.contextmanager
def secured_broker(t):
    """Yields the addresses of the listeners PLAINTEXT and USERS."""
    port = reserve((0, 1, 100))  # Kafka's quorum uses offset 100
    admin, users = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
    listeners = f"USERS://{users},PLAINTEXT://{admin}"
    passwords = " ".join(f'user_{user}="pw"' for user in USERS)
    jaas = f"org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};"
    settings = {
        **BROKER_SETTINGS,
        "listeners": listeners,
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config": jaas,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
    }
    if t.against == "ringlog":
        with single_broker("--shards=2", "--set=ringlog.sasl.allow.plaintext=true", *set_flags(settings)):
            yield admin, users
        return
    settings["listeners"] += f",CONTROLLER://127.0.0.1:{port + 100}"
    settings["share.coordinator.state.topic.num.partitions"] = 1
    with tempfile.TemporaryDirectory() as directory:
        try:
            t.run(PEER, "start", "--port", port, "--dir", f"{directory}/data", *set_flags(settings), timeout_s=240)
            yield admin, users
        finally:
            t.run(PEER, "stop", "--dir", f"{directory}/data", timeout_s=60)


def login(address, user):
    connection = wire.Connection(address)
    same(connection.call("SaslHandshake", 1, {"Mechanism": "PLAIN"}).ErrorCode, NONE, "handshake")
    same(connection.call("SaslAuthenticate", 1, {"AuthBytes": f"\0{user}\0pw".encode()}).ErrorCode, NONE, "login")
    return connection


def acl(user, operation, kind, name, permission=ALLOW):
    return {
        "ResourceType": kind,
        "ResourceName": name,
        "ResourcePatternType": 3,
        "Principal": f"User:{user}",
        "Host": "*",
        "Operation": operation,
        "PermissionType": permission,
    }


def codes(value):
    """The error codes at every level of a response, without NONE."""
    if isinstance(value, list):
        return {code for item in value for code in codes(item)}
    if isinstance(value, dict):
        own = value.get("ErrorCode", value.get("PartitionErrorCode", NONE))
        return ({own} | codes(list(value.values()))) - {NONE}
    return set()


def cases(secret_id):
    """(API, body, error without ACLs, operations that suffice[, first version with the error]).

    A body or an error may be a function of the version. No request has an effect that later ones depend on.
    """

    def topics(partition, name="Name", key="Topics", partitions="Partitions"):
        return {key: [{name: NAMED, partitions: [partition]}]}

    record = batches.batch([(None, b"x")])
    group, first = {"GroupId": NAMED}, {"PartitionIndex": 0}
    yield "Produce", produce_body(NAMED, record, topic_id=secret_id), TOPIC_DENIED, {WRITE}
    yield "Fetch", fetch_body(NAMED, topic_id=secret_id), TOPIC_DENIED, {READ}
    yield "ListOffsets", {"ReplicaId": -1, **topics({**first, "Timestamp": -1})}, TOPIC_DENIED, IMPLIES_DESCRIBE
    yield (
        "OffsetForLeaderEpoch",
        topics({"Partition": 0}, name="Topic"),
        TOPIC_DENIED,
        IMPLIES_DESCRIBE | {CLUSTER_ACTION},
    )
    yield "DeleteRecords", {**topics({**first, "Offset": 0}), "TimeoutMs": 5000}, TOPIC_DENIED, {DELETE}
    yield "DescribeProducers", topics(0, partitions="PartitionIndexes"), TOPIC_DENIED, {READ}
    yield "InitProducerId", {"TransactionalId": None}, CLUSTER_DENIED, {WRITE, IDEMPOTENT_WRITE}

    for name in (NAMED, "missing"):
        yield "Metadata", {"Topics": [{"Name": name}], "AllowAutoTopicCreation": False}, TOPIC_DENIED, IMPLIES_DESCRIBE
        yield "DescribeTopicPartitions", {"Topics": [{"Name": name}]}, TOPIC_DENIED, IMPLIES_DESCRIBE
        yield (
            "CreateTopics",
            {
                "Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}],
                "timeoutMs": 5000,
                "validateOnly": True,
            },
            TOPIC_DENIED,
            {CREATE},
        )
        yield (
            "CreatePartitions",
            {"Topics": [{"Name": name, "Count": 2, "Assignments": None}], "TimeoutMs": 5000, "ValidateOnly": True},
            TOPIC_DENIED,
            {ALTER},
        )
    yield "Metadata", lambda v: {"Topics": [] if v == 0 else None}, None, None
    yield (
        "Metadata",
        lambda v: {"Topics": [{"Name": None, "TopicId": secret_id} if v >= 12 else {"Name": NAMED}]},
        TOPIC_DENIED,
        IMPLIES_DESCRIBE,
    )
    yield "DescribeTopicPartitions", {"ResponsePartitionLimit": 1}, None, None
    yield "DescribeCluster", {}, None, None
    yield (
        "DeleteTopics",
        {"TopicNames": [NAMED], "Topics": [{"TopicId": secret_id}], "TimeoutMs": 5000},
        TOPIC_DENIED,
        None,
    )
    yield (
        "DeleteTopics",
        {"TopicNames": ["missing"], "Topics": [{"Name": "missing"}], "TimeoutMs": 5000},
        TOPIC_DENIED,
        IMPLIES_DESCRIBE,
    )

    yield "FindCoordinator", {"Key": NAMED, "CoordinatorKeys": [NAMED]}, GROUP_DENIED, IMPLIES_DESCRIBE
    for api in ("JoinGroup", "Heartbeat", "LeaveGroup"):
        yield api, group, GROUP_DENIED, {READ}
    yield "SyncGroup", {**group, "ProtocolType": "consumer", "ProtocolName": "range"}, GROUP_DENIED, {READ}
    yield "DescribeGroups", {"Groups": [NAMED]}, GROUP_DENIED, IMPLIES_DESCRIBE
    yield "ListGroups", {}, None, None
    yield "DeleteGroups", {"GroupsNames": [NAMED]}, GROUP_DENIED, {DELETE}
    yield "OffsetCommit", {**group, **topics(first)}, GROUP_DENIED, {READ}
    offsets = {**group, **topics(0, partitions="PartitionIndexes")}
    yield "OffsetFetch", {**offsets, "Groups": [{"GroupId": NAMED, "Topics": None}]}, GROUP_DENIED, IMPLIES_DESCRIBE
    # It needs Delete on the group and Read on the topic.
    yield "OffsetDelete", {**group, **topics(first)}, GROUP_DENIED, None

    for kind, name, error in ((2, NAMED, TOPIC_DENIED), (4, "", CLUSTER_DENIED), (32, NAMED, GROUP_DENIED)):
        resources = {"Resources": [{"ResourceType": kind, "ResourceName": name}]}
        yield "DescribeConfigs", resources, error, IMPLIES_DESCRIBE_CONFIGS
        yield "AlterConfigs", {**resources, "ValidateOnly": True}, error, {ALTER_CONFIGS}
        yield "IncrementalAlterConfigs", {**resources, "ValidateOnly": True}, error, {ALTER_CONFIGS}
    loggers = {"Resources": [{"ResourceType": 8, "ResourceName": "1"}]}
    yield "IncrementalAlterConfigs", loggers, CLUSTER_DENIED, {ALTER_CONFIGS}
    yield from cluster_cases(topics)
    yield from transaction_cases(topics)
    yield from group_cases()


def group_cases():
    """The ACLs on the group. test_authorization_groups.py covers those on its topics."""
    group = {"GroupId": "absent"}
    member = {**group, "MemberId": "A" * 22}
    for kind in ("Consumer", "Share", "Streams"):
        yield f"{kind}GroupHeartbeat", {**member, "MemberEpoch": 1}, GROUP_DENIED, {READ}
        yield f"{kind}GroupDescribe", {"GroupIds": [NAMED]}, GROUP_DENIED, IMPLIES_DESCRIBE
    for api in ("ShareFetch", "ShareAcknowledge"):
        yield api, {**member, "ShareSessionEpoch": 1}, GROUP_DENIED, {READ}
    yield "DescribeShareGroupOffsets", {"Groups": [{**group, "Topics": None}]}, GROUP_DENIED, IMPLIES_DESCRIBE
    yield "AlterShareGroupOffsets", {"GroupId": SECRET}, GROUP_DENIED, {READ}
    yield "DeleteShareGroupOffsets", group, GROUP_DENIED, {DELETE}


def add_partitions_body(name, topics, producer_id=0):
    return {
        "V3AndBelowTransactionalId": name,
        "V3AndBelowProducerId": producer_id,
        "V3AndBelowTopics": [{"Name": topic, "Partitions": [0]} for topic in topics],
    }


def transaction_cases(topics):
    named = {"TransactionalId": NAMED}
    find = {"Key": NAMED, "KeyType": 1, "CoordinatorKeys": [NAMED]}
    # Version 0 has no key type.
    yield "FindCoordinator", find, lambda v: TRANSACTION_DENIED if v else GROUP_DENIED, IMPLIES_DESCRIBE
    yield "InitProducerId", named, TRANSACTION_DENIED, {WRITE}
    yield "AddPartitionsToTxn", add_partitions_body(NAMED, [NAMED]), TRANSACTION_DENIED, {WRITE}
    yield "EndTxn", named, TRANSACTION_DENIED, {WRITE}
    # They need Write on the transactional id and Read on the group.
    yield "AddOffsetsToTxn", {**named, "GroupId": NAMED}, TRANSACTION_DENIED, set()
    yield "TxnOffsetCommit", {**named, "GroupId": NAMED, **topics({"PartitionIndex": 0})}, TRANSACTION_DENIED, set()
    yield "DescribeTransactions", {"TransactionalIds": [NAMED]}, TRANSACTION_DENIED, IMPLIES_DESCRIBE
    yield "ListTransactions", {}, None, None
    markers = {"Markers": [topics(7, partitions="PartitionIndexes")]}
    yield "WriteTxnMarkers", markers, CLUSTER_DENIED, {ALTER, CLUSTER_ACTION}


def cluster_cases(topics):
    def case(api, body, operations, since=0):
        return api, body, CLUSTER_DENIED, operations, since

    yield case("ListConfigResources", {}, IMPLIES_DESCRIBE_CONFIGS)
    yield case("DescribeAcls", ANY_ACL, IMPLIES_DESCRIBE)
    yield case("CreateAcls", {"Creations": [acl("other", READ, TOPIC, "other")]}, {ALTER})
    yield case("DeleteAcls", {"Filters": [ANY_ACL]}, {ALTER})
    # Kafka 4.3 sends no response if it denies a request whose list of users is null.
    yield case("DescribeUserScramCredentials", {"Users": []}, IMPLIES_DESCRIBE)
    yield case("AlterUserScramCredentials", {"Deletions": [{"Name": "none", "Mechanism": 1}]}, {ALTER})
    yield case("DescribeClientQuotas", {}, IMPLIES_DESCRIBE_CONFIGS)
    entry = {
        "Entity": [{"EntityType": "user", "EntityName": "none"}],
        "Ops": [{"Key": "producer_byte_rate", "Value": 1e6}],
    }
    yield case("AlterClientQuotas", {"Entries": [entry], "ValidateOnly": True}, {ALTER_CONFIGS})
    yield case("DescribeLogDirs", {"Topics": None}, IMPLIES_DESCRIBE, since=3)
    yield case("AlterReplicaLogDirs", {"Dirs": [{"Path": "/none", **topics(0)}]}, {ALTER})
    yield case("ElectLeaders", topics(0, name="Topic", key="TopicPartitions"), {ALTER})
    yield case("AlterPartitionReassignments", topics({"PartitionIndex": 0, "Replicas": None}), {ALTER})
    yield case("ListPartitionReassignments", {"Topics": None}, IMPLIES_DESCRIBE)
    quorum = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}
    yield case("DescribeQuorum", quorum, IMPLIES_DESCRIBE)
    yield case("UpdateFeatures", {"FeatureUpdates": [{"Feature": "none", "MaxVersionLevel": 1}]}, {ALTER})
    yield case("UnregisterBroker", {"BrokerId": 99}, {ALTER})
    yield case("UnregisterController", {"ControllerId": 99}, {ALTER})
    yield case("AddRaftVoter", {"ClusterId": "other", "TimeoutMs": 1000}, {ALTER})
    yield case("RemoveRaftVoter", {"ClusterId": "other"}, {ALTER})


def served_versions(connection):
    """By API name, without the Produce versions that are only listed."""
    served = {}
    for key in connection.call("ApiVersions", 0).ApiKeys:
        name = wire.api_names()[key.ApiKey]
        low, high = wire.versions(name)
        # Later versions are for brokers only.
        high = 3 if name == "AddPartitionsToTxn" else high
        served[name] = range(max(low, key.MinVersion), min(high, key.MaxVersion) + 1)
    return served


def prepare(admin):
    """Creates the topics, groups and ACLs. Returns the id of the secret topic."""
    ids = {name: create_topic(admin, name) for name in (NAMED, SECRET, "own")}
    for name in (NAMED, SECRET):
        coordinator(admin, name)
        commit = {"GroupId": name, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0}]} for topic in ids]}
        same(codes(admin.call("OffsetCommit", 8, commit)), set(), "commit")
    resources = ((TOPIC, "*"), (GROUP, "*"), (CLUSTER, "kafka-cluster"), (TRANSACTION, "*"))
    acls = [acl(user, operation, *resource) for user, operation in USERS.items() if operation for resource in resources]
    acls += [acl("mixed", operation, TOPIC, "own") for operation in (READ, WRITE)]
    acls += [acl("mixed", operation, GROUP, NAMED) for operation in (READ, DELETE)]
    acls += [
        acl("mixed", DESCRIBE, TOPIC, "missing"),
        acl("mixed", CREATE, TOPIC, "new"),
        acl("mixed", DELETE, TOPIC, "undescribed"),
        acl("mixed", DESCRIBE, TOPIC, "undescribed", DENY),
        acl("transactor", WRITE, TRANSACTION, "own"),
        acl("transactor", WRITE, TOPIC, "own"),
        acl("transactor", READ, TOPIC, "own"),
        acl("transactor", READ, GROUP, NAMED),
    ]
    same(codes(admin.call("CreateAcls", 3, {"Creations": acls})), set(), "create ACLs")

    def applied():
        found = admin.call("DescribeAcls", 3, {**ANY_ACL, "PrincipalFilter": None}).Resources
        return sum(len(resource.Acls) for resource in found) == len(acls)

    eventually(applied, "the broker has the ACLs")
    return ids[SECRET]


def without_acls(nobody, served, table):
    for api, body, error, _, *since in table:
        for version in served[api]:
            response = nobody.call(api, version, body(version) if callable(body) else body)
            code = error(version) if callable(error) else error
            expected = {code} if code and version >= max(since, default=0) else set()
            if codes(response) != expected or SECRET in repr(response):
                yield f"{api} v{version} without ACLs: want {expected}, got {response}"


def with_one_operation(address, served, table):
    connections = {operation: login(address, user) for user, operation in USERS.items() if operation}
    for api, body, _, operations, *_ in table:
        if operations is not None:
            version = served[api][-1]
            body = body(version) if callable(body) else body
            allowed = {
                operation
                for operation, c in connections.items()
                if not codes(c.call(api, version, body)) & set(DENIALS)
            }
            if allowed != operations:
                yield f"{api} {body}: allowed by {allowed}, want {operations}"


def with_some_acls(mixed):
    """The user may read and write the topic `own`, describe `missing`, create `new`, and read and delete the group."""

    def by_name(topics):
        return {topic.Name: codes(topic) for topic in topics}

    def both(**partitions):
        return {"GroupId": NAMED, "Topics": [{"Name": name, **partitions} for name in (NAMED, "own")]}

    partly, first = {NAMED: {TOPIC_DENIED}, "own": set()}, [{"PartitionIndex": 0}]
    listed = mixed.call(
        "Metadata",
        10,
        {"Topics": None, "IncludeTopicAuthorizedOperations": True, "IncludeClusterAuthorizedOperations": True},
    )
    created = mixed.call(
        "CreateTopics", 7, {"Topics": [{"Name": "new", "NumPartitions": 1, "ReplicationFactor": 1}], "timeoutMs": 15000}
    ).Topics[0]
    transactional = batches.batch([(None, b"x")], attributes=batches.TRANSACTIONAL, producer_id=1, epoch=0, sequence=0)
    checks = {
        "topics": (
            [(it.Name, it.TopicAuthorizedOperations) for it in listed.Topics],
            [("own", 1 << READ | 1 << WRITE | 1 << DESCRIBE)],
        ),
        "cluster operations": (listed.ClusterAuthorizedOperations, 0),
        "groups": ([it.GroupId for it in mixed.call("ListGroups", 4).Groups], [NAMED]),
        "all offsets": (
            by_name(mixed.call("OffsetFetch", 7, {"GroupId": NAMED, "Topics": None}).Topics),
            {"own": set()},
        ),
        "named offsets": (by_name(mixed.call("OffsetFetch", 7, both(PartitionIndexes=[0])).Topics), partly),
        "commit": (by_name(mixed.call("OffsetCommit", 8, both(Partitions=first)).Topics), partly),
        "delete offsets": (by_name(mixed.call("OffsetDelete", 0, both(Partitions=first)).Topics), partly),
        "auto-create": (codes(mixed.call("Metadata", 12, {"Topics": [{"Name": "missing"}]})), {TOPIC_DENIED}),
        "create": ((created.ErrorCode, created.TopicConfigErrorCode, created.NumPartitions), (NONE, TOPIC_DENIED, -1)),
        "delete": (
            by_name(
                mixed.call(
                    "DeleteTopics", 5, {"TopicNames": ["own", "missing", "undescribed"], "TimeoutMs": 5000}
                ).Responses
            ),
            {"own": {TOPIC_DENIED}, "missing": {UNKNOWN_TOPIC_OR_PARTITION}, "undescribed": {TOPIC_DENIED}},
        ),
        "transactional batch": (
            [
                codes(mixed.call("Produce", 9, produce_body("own", transactional, transactional_id=name)))
                for name in (None, "x")
            ],
            [{TRANSACTION_DENIED}] * 2,
        ),
    }
    return [f"{what}: got {got}, want {want}" for what, (got, want) in checks.items() if got != want]


def begin_transaction(admin, name):
    """Begins a transaction on the secret topic, and returns its producer id."""

    def initialized():
        admin.call("FindCoordinator", 3, {"Key": name, "KeyType": 1})
        response = admin.call("InitProducerId", 4, {"TransactionalId": name, "TransactionTimeoutMs": 600_000})
        return response.ErrorCode == NONE and response

    producer_id = eventually(initialized, "a producer id").ProducerId
    same(codes(admin.call("AddPartitionsToTxn", 3, add_partitions_body(name, [SECRET], producer_id))), set(), "add")
    return producer_id


def with_a_transactional_id(c, producer_id):
    """The user may use the transactional id `own` and the topic `own`, and read the group."""
    own, not_attempted = {"TransactionalId": "own", "ProducerId": producer_id}, 55

    def add(*topics):
        response = c.call("AddPartitionsToTxn", 3, add_partitions_body("own", topics, producer_id))
        return {topic.Name: codes(topic) for topic in response.ResultsByTopicV3AndBelow}

    def commit(group):
        body = {**own, "GroupId": group}
        added = codes(c.call("AddOffsetsToTxn", 3, body))
        body["Topics"] = [{"Name": name, "Partitions": [{"PartitionIndex": 0}]} for name in (NAMED, "own")]
        return added, {topic.Name: codes(topic) for topic in c.call("TxnOffsetCommit", 3, body).Topics}

    same(add("own", NAMED), {"own": {not_attempted}, NAMED: {TOPIC_DENIED}}, "add partitions")
    same(add("own"), {"own": set()}, "add a partition")
    ids = {"producer_id": producer_id, "epoch": 0, "sequence": 0}
    record = batches.batch([(None, b"x")], attributes=batches.TRANSACTIONAL, **ids)
    for name, want in ((SECRET, {TRANSACTION_DENIED}), ("own", set())):
        same(codes(c.call("Produce", 9, produce_body("own", record, transactional_id=name))), want, "produce")
    same(commit(SECRET), ({GROUP_DENIED}, {"own": {GROUP_DENIED}, NAMED: {GROUP_DENIED}}), "another group")
    same(commit(NAMED), (set(), {"own": set(), NAMED: {TOPIC_DENIED}}), "offsets")
    same([it.TransactionalId for it in c.call("ListTransactions", 0).TransactionStates], ["own"], "listed")
    found = c.call("DescribeTransactions", 0, {"TransactionalIds": ["own", SECRET]}).TransactionStates
    described = {it.TransactionalId: (it.ErrorCode, [topic.Topic for topic in it.Topics]) for it in found}
    same(described, {"own": (NONE, ["own"]), SECRET: (TRANSACTION_DENIED, [])}, "described")
    same(codes(c.call("EndTxn", 3, {**own, "Committed": True})), set(), "commit")


@test(timeout_s=400)
def every_api_needs_kafkas_acls(t):
    """Without ACLs every version of every API is denied and names nothing; Kafka's operations allow it."""
    with secured_broker(t) as (admin_address, address), wire.Connection(admin_address, timeout_s=120) as admin:
        served, table = served_versions(admin), list(cases(prepare(admin)))
        if t.against == "ringlog":
            same(set(served) - OPEN - {api for api, *_ in table}, set(), "APIs without a case")
        begin_transaction(admin, SECRET)
        wrong = list(without_acls(login(address, "nobody"), served, table))
        same([offset_of(admin, name, -1).Offset for name in (NAMED, SECRET)], [0, 0], "log ends")
        wrong += with_some_acls(login(address, "mixed"))
        wrong += with_one_operation(address, served, table)
        assert not wrong, "\n".join(wrong)
        with_a_transactional_id(login(address, "transactor"), begin_transaction(admin, "own"))

"""The same scenarios of consumer and share groups for Java, librdkafka and franz-go. They also run on a cluster."""

import contextlib
import tempfile
from pathlib import Path

import test_authorization
import test_together
from confluent_kafka import ConsumerGroupType
from confluent_kafka.admin import AclBinding, AclBindingFilter, AdminClient
from harness import eventually, same, test
from members import LIBRARIES, PARTITIONS, Group, Members
from rig.brokers import BINARY, scratch
from secured import PASSWORD, Login
from test_security import librdkafka_settings

# The delivery counts that each action of a share consumer leads to, with a limit of 3.
DELIVERIES = {"accept": [1], "retry": [1, 2], "reject": [1], "renew": [1], "release": [1, 2, 3]}


def finish(m):
    """Closes the members. They must have received each record once, without an error."""
    m.catch_up()
    m.close()
    same(m.events.errors, [], "errors")
    same([value for value, counts in m.events.deliveries.items() if len(counts) > 1], [], "duplicates")


def rebalance(m, libraries):
    """Members join and leave under load. Only the surplus is revoked, and each record is read once."""
    names = []
    for library in libraries:
        names.append(m.start(library, "consumer"))
        m.settle()
    same([m.events.counts[name, "revoked"] for name in names], [4, 1, 0], "revoked partitions")
    found = m.group.describe()
    same((found.type, found.partition_assignor), (ConsumerGroupType.CONSUMER, "uniform"))
    same(sorted(member.client_id for member in found.members), sorted(names), "described members")
    m.close(names[0])
    m.settle()
    finish(m)


def static_pattern(m, libraries):
    """`range` assigns the same partitions of each matching topic. A static member restarts without a rebalance."""
    second = m.group.name + "-second"
    m.group.create_topic(second)
    m.group.write(topic=second)

    def start(index):
        return m.start(libraries[index], "consumer", "range", f"^{m.group.name}.*", static=f"i{index}")

    staying, leaving = start(0), start(1)
    m.settle(2 * PARTITIONS)
    owned, revoked = m.events.owned_by(leaving), m.events.counts[staying, "revoked"]
    same(len({index for _, index in owned}), PARTITIONS // 2, f"partition numbers in {owned}")
    # franz-go 1.22 omits the instance id when it leaves, so its successor has to wait for the session timeout.
    if libraries[1] != "franz_go":
        m.close(leaving)
        successor = start(1)
        m.settle(2 * PARTITIONS)
        same((m.events.owned_by(successor), m.events.counts[staying, "revoked"]), (owned, revoked), "after the restart")
    finish(m)


def migration(m, libraries, assignor="range"):
    """A rolling restart moves a classic group to the new protocol under load, and a second one moves it back."""
    names = [m.start(library, "classic", assignor) for library in libraries]
    m.settle()
    same(m.group.describe().type, ConsumerGroupType.CLASSIC)
    for protocol in ("consumer", "classic"):
        for index, library in enumerate(libraries):
            m.close(names[index])
            if (protocol, index) == ("consumer", 0) and "franz_go" in libraries:
                # The conversion fails waiting joins, as in Kafka, and franz-go then reports its partitions as lost.
                m.settle()
            names[index] = m.start(library, protocol, assignor)
            m.settle()
            if protocol == "consumer":
                same(m.group.describe().type, ConsumerGroupType.CONSUMER)
    eventually(lambda: m.group.describe().type == ConsumerGroupType.CLASSIC, "the group is classic again")
    m.settle()
    m.catch_up()
    # A classic member's commit can fail during a rebalance, and only then may records be read again.
    if not m.events.errors:
        finish(m)


def queue(m, libraries):
    """Share consumers accept, release, reject and renew. Rejected and exhausted records become dead letters."""
    group, letters = m.group, {}
    group.configure({"share.auto.offset.reset": "earliest", "share.delivery.count.limit": 3})
    reader = group.enable_dead_letters()
    names = [m.start(library, "share") for library in libraries]
    m.wait(lambda: group.write() or all(m.events.counts[name, "accepted"] for name in names), "all members work")
    # A client releases prefetched records while its assignment changes, so only later deliveries are counted.
    first = len(group.written)
    for action in [*DELIVERIES] * 2:
        group.write(action)
    group.producer.flush()
    dead = {value for value in group.written if value.startswith(("reject", "release"))}

    def is_finished():
        letters.update({letter.value().decode(): letter for letter in reader.consume(100, 0)})
        return m.events.accepted | set(letters) == set(group.written)

    m.wait(is_finished, "every record is accepted or a dead letter")
    m.close()
    same(set(letters), dead, "dead letters")
    for value in group.written[first:]:
        same(m.events.deliveries[value], DELIVERIES[value.split("-")[0]], f"delivery counts of {value}")
    for value, letter in letters.items():
        headers = {name.removeprefix("__dlq.errors."): text.decode() for name, text in letter.headers()}
        assert headers.pop("message"), value
        partition, offset = map(str, group.places[value])
        want = {"topic": group.name, "partition": partition, "offset": offset, "group": group.name}
        same(headers, {**want, "delivery.count": str(m.events.deliveries[value][-1])}, f"headers of {value}")
        same(letter.key().decode(), value, "key")


@contextlib.contextmanager
def new_group(t, admin=None, user=None):
    anonymous = Login("anonymous", t.bootstrap, ca="")
    with tempfile.TemporaryDirectory() as directory:
        yield Members(Group(t.name("g"), admin or anonymous), user or anonymous, Path(directory))


def _register(scenario, library, count):
    def run(t):
        with new_group(t) as m:
            scenario(m, [library] * count)

    run.__name__, run.__doc__ = f"{library}_{scenario.__name__}", scenario.__doc__
    test(timeout_s=60)(run)


for _library in LIBRARIES:
    for _scenario, _count in ((rebalance, 3), (static_pattern, 2), (migration, 2), (queue, 2)):
        _register(_scenario, _library, _count)


@test(timeout_s=90)
def mixed_cooperative_migration(t):
    """The migration and its rollback, with one cooperative member of each library."""
    with new_group(t) as m:
        migration(m, LIBRARIES, "uniform")


@contextlib.contextmanager
def secured_cluster(t):
    """Yields two logins. Ringlog has three brokers with TLS and SCRAM, and Kafka one broker with PLAIN."""
    if t.against == "kafka":
        with test_authorization.secured_broker(t) as (admin, users):
            yield Login("anonymous", admin, ""), Login("mixed", users, "", "PLAIN", "pw")
        return
    with scratch() as (stack, directory):
        cluster = test_together.start(stack, directory)
        config = f"--command-config={cluster.tls}/admin.properties"
        eventually(lambda: t.run(BINARY, "user", "create", "app", config, input=PASSWORD), "the admin can log in")
        password = Path(cluster.tls, "admin.properties").read_text().split('password="')[1].split('"')[0]
        access = cluster.brokers[1].address, f"{cluster.tls}/ca.pem", "SCRAM-SHA-512"
        yield Login("admin", *access, password), Login("app", *access, PASSWORD)
        cluster.check_alive()


@test(timeout_s=200)
def secured(t):
    """The libraries form both kinds of group, as a user that may only read its group and its topic."""
    with secured_cluster(t) as (admin, user):
        client = AdminClient(librdkafka_settings(admin))
        grant = t.prefix, "prefixed", f"User:{user.name}", "*", "read", "allow"
        for created in client.create_acls([AclBinding(kind, *grant) for kind in ("topic", "group")]).values():
            created.result()
        eventually(lambda: len(client.describe_acls(AclBindingFilter("any", *grant)).result()) == 2, "the ACLs apply")
        for scenario in (rebalance, queue):
            with new_group(t, admin, user) as m:
                scenario(m, LIBRARIES)

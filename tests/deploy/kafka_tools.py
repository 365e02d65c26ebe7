"""The image's stand-ins for the scripts in /opt/kafka/bin."""

import re

from containers import Container, eventually
from image import READY, SINGLE, kafka


def tool(line: str, broker: str = "broker:19092") -> str:
    name, _, options = line.partition(" ")
    return f"/opt/kafka/bin/kafka-{name}.sh --bootstrap-server {broker} {options}"


def test_a_setup_step_waits_for_the_broker() -> None:
    broker, setup = Container("broker"), Container("setup")
    # Accepts and closes one connection, as Docker's proxy does for a broker that does not listen yet.
    broker.start({}, ["sh", "-c", "nc -l -N 19092 > /dev/null"])
    setup.start({}, ["sh", "-c", tool("topics --create --topic early")])
    eventually("the first attempt has failed", lambda: not broker.is_running() or not setup.is_running())
    assert setup.is_running()
    broker.start(SINGLE)
    assert setup.wait() == 0
    assert setup.shell(tool("topics --list --exclude-internal")) == "early\n"


def test_records_and_groups() -> None:
    shell = Container("broker").start(SINGLE).wait_for(READY).shell
    keys = "--topic t --property key.separator=: --property"
    shell("printf 'a:1\\nb:2\\n' | " + tool(f"console-producer --sync {keys} parse.key=true"))
    assert shell(tool(f"console-consumer --from-beginning --max-messages 2 {keys} print.key=true")) == "a:1\nb:2\n"
    assert shell(tool("console-consumer --topic t --timeout-ms 300")) == ""
    assert shell(tool("console-consumer --topic t --partition 0 --offset 1 --max-messages 1")) == "2\n"
    assert shell(tool("get-offsets --topic t")) + shell(tool("get-offsets --topic t --time -2")) == "t:0:2\nt:0:0\n"

    consume = tool("console-consumer --topic t --group g --from-beginning")
    assert shell(f"{consume} --max-messages 2") == "1\n2\n"
    assert shell(tool("consumer-groups --list")) == "g\n"
    assert "LAG" in shell(tool("consumer-groups --describe --group g"))
    reset = tool("consumer-groups --reset-offsets --group g --topic t --to-earliest")
    assert shell(f"{reset} > /dev/null; {consume} --timeout-ms 300") == ""
    assert shell(f"{reset} --execute > /dev/null; {consume} --max-messages 1") == "1\n"
    shift = tool("consumer-groups --reset-offsets --group g --topic t --shift-by -1 --execute")
    assert shell(f"{shift} > /dev/null; {consume} --max-messages 1") == "1\n"
    shell(tool("consumer-groups --delete --group g"))
    assert shell(tool("consumer-groups --list")) == ""


def test_topics_settings_users_and_acls() -> None:
    shell = Container("broker").start(SINGLE | {"RINGLOG_ACL_MODE": "log"}).wait_for(READY).shell
    shell(tool("topics --create --topic t --partitions 1") + ";" + tool("topics --alter --topic t --partitions 3"))
    assert shell(tool("get-offsets --topic t")).count("\n") == 3
    for entity, settings, shown in [
        ("topics --entity-name t", "retention.ms=77777,cleanup.policy=[compact,delete]", "compact,delete"),
        ("brokers --entity-default", "log.retention.ms=77777", "77777"),
        ("brokers --entity-name 1", "log.retention.ms=88888", "88888"),
    ]:
        configs = tool(f"configs --entity-type {entity}")
        shell(f"{configs} --alter --add-config '{settings}'")
        assert shown in shell(f"{configs} --describe")
        shell(f"{configs} --alter --delete-config {','.join(re.findall('([a-z.]+)=', settings))}")
        assert shown not in shell(f"{configs} --describe")
    shell(tool("topics --delete --topic t") + ";" + tool("topics --delete --if-exists --topic t"))
    assert shell(tool("topics --list --exclude-internal")) == ""

    acl = "--topic t --resource-pattern-type prefixed --allow-principal User:ann --operation DescribeConfigs"
    shell(tool(f"acls --add {acl}") + ";" + tool("acls --add --deny-principal User:bob --group g"))
    listed = shell(tool("acls --list")).lower()
    assert all(word in listed for word in ("ann", "prefixed", "bob", "deny")), listed
    shell(tool(f"acls --remove --force {acl}"))
    assert "ann" not in shell(tool("acls --list"))


def test_scram_users() -> None:
    broker = Container("broker")
    broker.start(kafka(listeners="PLAINTEXT://:19092,SASL_PLAINTEXT://:9094")).wait_for(READY)
    alter = tool("configs --alter --entity-type users --entity-name ann --add-config")
    for password, settings in {
        "first": "SCRAM-SHA-512=[iterations=8192,password=first]",
        "second": "SCRAM-SHA-256=[password=second],SCRAM-SHA-512=[password=second]",
    }.items():
        broker.shell(f"{alter} '{settings}'")
        login = "-b broker:9094 --sasl-mechanism SCRAM-SHA-512 --sasl-user ann"
        broker.shell(f"RINGLOG_SASL_PASSWORD={password} ringlog topic list {login}")
    two_passwords = "SCRAM-SHA-256=[password=a],SCRAM-SHA-512=[password=b]"
    assert "ringlog user" in broker.shell(f"{alter} '{two_passwords}'", fails=True)


def test_the_quorum_and_refused_options() -> None:
    shell = Container("broker").start(SINGLE).wait_for(READY).shell
    status = dict(line.split(None, 1) for line in shell(tool("metadata-quorum describe --status")).splitlines())
    assert (status["LeaderId:"], status["CurrentVoters:"], status["CurrentObservers:"]) == ("1", '[{"id": 1}]', "[]")
    assert "leader" in shell(tool("metadata-quorum describe --replication"))
    for line, fix in {
        "metadata-quorum --bootstrap-controller broker:29093 describe --status": "use --bootstrap-server",
        "topics --list --under-replicated-partitions": "ringlog --help",
        "console-consumer --topic t --formatter a.B": "--formatter: not supported",
        "acls --add --topic t --allow-principal User:a --deny-principal User:b": "--allow-principal: not supported",
    }.items():
        assert fix in shell(tool(line), fails=True), line


def test_format_and_start() -> None:
    broker, storage = Container("broker"), "/opt/kafka/bin/kafka-storage.sh"
    broker.write("/kafka.properties", "log.dirs=/tmp/kraft-combined-logs\nlisteners=PLAINTEXT://:9092\n")
    script = f"{storage} format --ignore-formatted -t $({storage} random-uuid) -c /kafka.properties"
    assert "RINGLOG_BOOTSTRAP_USER_FILE" in broker.shell(f"{script} --add-scram x", fails=True)
    script += " && exec /opt/kafka/bin/kafka-server-start.sh /kafka.properties --override num.partitions=2"
    broker.start({}, ["sh", "-c", script]).wait_for("ringlog ready:").shell("ringlog topic create t")
    assert broker.shell(tool("get-offsets --topic t", "broker:9092")) == "t:0:0\nt:1:0\n"
    assert broker.stop() == 0

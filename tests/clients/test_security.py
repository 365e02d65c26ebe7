"""Each client library against a secured broker (secured.py), with each SASL mechanism and with a client certificate."""

import dataclasses
import json
import time

import confluent_kafka
import kafka
from harness import CACHE, HERE, JAVA_FLAGS, PEER, eventually, same, test
from kafka.net.sasl.oauth import AbstractTokenProvider
from secured import Login, secured_broker

secured = test(timeout_s=60, fixture=secured_broker)


def run_logins(t, broker, *command, **env):
    """Runs a program that reads the logins from its environment, and prints the name of each that worked."""
    logins = json.dumps([dataclasses.asdict(login) for login in broker.logins])
    output = t.run(*command, timeout_s=55, env={"LOGINS": logins, **env})
    same(sorted(line for line in output.lines() if line.isalnum()), sorted(login.name for login in broker.logins))


def librdkafka_settings(login):
    settings = {
        "bootstrap.servers": login.bootstrap,
        "security.protocol": login.protocol(),
        "ssl.ca.location": login.ca,
        "ssl.certificate.location": login.certificate,
        "ssl.key.location": login.certificate,
        "sasl.mechanism": login.mechanism,
        "sasl.username": login.password and login.name,
        "sasl.password": login.password,
    }
    return {name: value for name, value in settings.items() if value}


def kcat(t, login, *arguments, **options):
    settings = [f"-X{name}={value}" for name, value in librdkafka_settings(login).items()]
    return t.run("kcat", *settings, *arguments, **options)


@secured
def java(t, broker):
    """Java: every login; re-authentication on an open connection; a wrong password; a topic without an ACL."""
    files = [broker.java_properties(login, "java") for login in [broker.reauthenticating, *broker.logins]]
    allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={broker.token_url()}"
    classes = f"{t.run(PEER, 'libs').out.strip()}/*:{CACHE}/clients.jar"
    output = t.run("java", *JAVA_FLAGS.split(), allowed, "-cp", classes, "Logins", t.name(), *files, timeout_s=55)
    same(sorted(output.err.splitlines()), sorted(["reauthenticated", *(login.name for login in broker.logins)]))


def admin_tool(t, broker, name):
    config = broker.java_properties(broker.admin, name)
    options = ["--bootstrap-server", broker.admin.bootstrap, "--command-config", config]
    return lambda *arguments: t.tool(name, *options, *arguments).out


@secured
def kafka_acls(t, broker):
    """kafka-acls.sh adds, lists and removes an ACL, and each change takes effect."""
    acls, login = admin_tool(t, broker, "AclCommand"), broker.logins[0]
    topic = t.name()
    broker.ringlog("topic", "create", topic)
    grant = ["--allow-principal", f"User:{login.name}", "--producer", "--topic", topic]

    def may_produce():
        output = kcat(t, login, "-P", "-t", topic, input="record\n", check=False)
        assert output.code == 0 or "Topic authorization failed" in output.err, output.err
        return output.code == 0

    acls("--add", *grant)
    assert may_produce()
    listed = acls("--list", "--topic", topic)
    assert f"(principal=User:{login.name}, host=*, operation=WRITE, permissionType=ALLOW)" in listed, listed
    acls("--remove", "--force", *grant)
    assert not may_produce()


@secured
def kafka_configs(t, broker):
    """kafka-configs.sh creates a user who can log in, sets a quota, describes both, and deletes the user."""
    configs = admin_tool(t, broker, "ConfigCommand")
    login = Login(t.name("user"), broker.admin.bootstrap, broker.admin.ca, "SCRAM-SHA-512", "secret")
    user = ["--entity-type", "users", "--entity-name", login.name]
    configs("--alter", *user, "--add-config", f"SCRAM-SHA-512=[iterations=8192,password={login.password}]")
    kcat(t, login, "-L")
    configs("--alter", *user, "--add-config", "producer_byte_rate=1048576,request_percentage=50")
    described = configs("--describe", *user)
    for expected in ["SCRAM-SHA-512=iterations=8192", "producer_byte_rate=1048576", "request_percentage=50"]:
        assert expected in described, described
    configs("--alter", *user, "--delete-config", "SCRAM-SHA-512")
    assert login.name not in broker.ringlog("user", "list")


@secured
def librdkafka(t, broker):
    """librdkafka: every login."""
    for login in broker.logins:
        settings, value = librdkafka_settings(login), t.name().encode()
        if login.token:
            settings["oauth_cb"] = lambda _, token=login.token: (token, time.time() + 3600)
        producer, errors = confluent_kafka.Producer(settings), []
        producer.produce(login.name, value, on_delivery=lambda error, _, errors=errors: errors.append(error))
        producer.flush(30)
        same(errors, [None], login.name)
        group = {"group.id": f"{login.name}-{t.name()}", "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
        consumer = confluent_kafka.Consumer({**settings, **group})
        consumer.subscribe([login.name])
        eventually(lambda c=consumer, v=value: v in [m.value() for m in c.consume(100, 0.05)], f"{login.name} consumes")
        consumer.close()


@secured
def debian_kcat(t, broker):
    """kcat: every login but a signed token, which it cannot send. The unsigned token that it makes is refused."""
    for login in broker.logins:
        if login.token:
            unsigned = ["-Xenable.sasl.oauthbearer.unsecure.jwt=true", "-Xsasl.oauthbearer.config=principal=admin"]
            refused = kcat(t, login, *unsigned, "-L", "-m", "3", check=False)
            assert refused.code != 0 and "SASL authentication error" in refused.err, refused.err
        else:
            value = t.name()
            kcat(t, login, "-P", "-t", login.name, input=f"{value}\n")
            assert value in kcat(t, login, "-C", "-t", login.name, "-e", "-q", "-Xfetch.wait.max.ms=10").lines()


class FixedToken(AbstractTokenProvider):
    def __init__(self, value):
        self.value = value

    def token(self):
        return self.value


@secured
def kafka_python(t, broker):
    """kafka-python: every login."""
    for login in broker.logins:
        value = t.name().encode()
        settings = {"bootstrap_servers": login.bootstrap, "ssl_cafile": login.ca, "security_protocol": "SASL_SSL"}
        if login.certificate:
            settings |= {"security_protocol": "SSL", "ssl_certfile": login.certificate}
        elif login.token:
            settings |= {"sasl_mechanism": login.mechanism, "sasl_oauth_token_provider": FixedToken(login.token)}
        else:
            password = {"sasl_plain_username": login.name, "sasl_plain_password": login.password}
            settings |= {"sasl_mechanism": login.mechanism, **password}
        producer = kafka.KafkaProducer(**settings)
        producer.send(login.name, value).get(30)
        producer.close()
        group = {"group_id": f"{login.name}-{t.name()}", "auto_offset_reset": "earliest", "fetch_max_wait_ms": 100}
        consumer = kafka.KafkaConsumer(login.name, consumer_timeout_ms=30_000, **settings, **group)
        # It must know the partitions before it joins: see `consumer` in test_kafka_python.py.
        eventually(lambda c=consumer, topic=login.name: c.partitions_for_topic(topic), "the partitions")
        assert value in (record.value for record in consumer), login.name
        consumer.close()


@secured
def kafkajs(t, broker):
    """kafkajs: every login."""
    script, modules = f"{HERE}/kafkajs/logins.js", f"{CACHE}/node/node_modules"
    run_logins(t, broker, "node", script, t.name(), NODE_PATH=modules, KAFKAJS_NO_PARTITIONER_WARNING="1")


@secured
def franz_go(t, broker):
    """franz-go: every login."""
    run_logins(t, broker, f"{CACHE}/goclients", broker.admin.bootstrap, t.name(), "franzLogins")


@secured
def sarama(t, broker):
    """Sarama: every login."""
    run_logins(t, broker, f"{CACHE}/goclients", broker.admin.bootstrap, t.name(), "saramaLogins")


@secured
def kafka_go(t, broker):
    """kafka-go: every login."""
    run_logins(t, broker, f"{CACHE}/goclients", broker.admin.bootstrap, t.name(), "kafkaGoLogins")

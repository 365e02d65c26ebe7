"""The image in place of apache/kafka.

A path in a docstring is the source of the test's listeners, ports and variable names. It is below
docker/examples/docker-compose-files/ in github.com/apache/kafka, and followed by the commit.
"""

import base64
import json
import time

from containers import BINARY, WORK, Container, run
from kdc import Kdc

READY = "Transitioning from RECOVERY to RUNNING"
MOUNTED = "/mnt/shared/config/server.properties"
SECRETS = "/etc/kafka/secrets"
TLS_CLIENT = f"--tls-ca {SECRETS}/ca.pem --tls-cert {SECRETS}/client-app.pem"


def kafka(**settings: object) -> dict[str, str]:
    return {f"KAFKA_{name.upper()}": str(value) for name, value in settings.items()}


def node(listeners: str, advertised: str, voters: str = "1@broker:29093", number: int = 1) -> dict[str, str]:
    """What the examples share. The first listener is for other brokers, and all clients use its protocol."""
    names = [listener.split(":")[0] for listener in listeners.split(",")]
    protocol = next((it for it in ("SSL", "SASL_PLAINTEXT") if names[0].startswith(it)), "PLAINTEXT")
    return {"CLUSTER_ID": "AAAAAAAAQACAAAAAAAAAAg"} | kafka(
        advertised_listeners=advertised,
        controller_listener_names="CONTROLLER",
        controller_quorum_voters=voters,
        group_initial_rebalance_delay_ms=0,
        inter_broker_listener_name=names[0],
        listener_security_protocol_map="".join(f"{name}:{protocol}," for name in names) + "CONTROLLER:PLAINTEXT",
        listeners=f"CONTROLLER://:{voters.split(':')[-1]},{listeners}",
        log_dirs="/tmp/kraft-combined-logs",
        node_id=number,
        offsets_topic_replication_factor=1,
        process_roles="broker,controller",
        share_coordinator_state_topic_min_isr=1,
        share_coordinator_state_topic_replication_factor=1,
        transaction_state_log_min_isr=1,
        transaction_state_log_replication_factor=1,
    )


PLAINTEXT = "PLAINTEXT://:19092,PLAINTEXT_HOST://:9092"
SSL = "SSL-INTERNAL://:19093,SSL://:9093"
SINGLE = node(PLAINTEXT, "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092")
SASL = node(
    "SASL_PLAINTEXT://:19094,SASL_PLAINTEXT_HOST://:9094",
    "SASL_PLAINTEXT_HOST://localhost:9094,SASL_PLAINTEXT://broker:19094",
) | kafka(sasl_enabled_mechanisms="PLAIN", sasl_mechanism_inter_broker_protocol="PLAIN")
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"


def three(host: str, port: int) -> str:
    return ",".join(f"{n}@{host}-{n}:{port}" for n in (1, 2, 3))


def mount_stores(container: Container) -> dict[str, str]:
    tls, password = WORK / "stores", '"a\\b #$c'
    run(BINARY, "tls", "init", "--dir", tls, "--node=1=broker,kafka-1,kafka-2,kafka-3", "--client=app")
    export = ["openssl", "pkcs12", "-export", "-passout", f"pass:{password}", "-out"]
    run(*export, tls / "keys", "-in", tls / "node-1/server.pem", "-inkey", tls / "node-1/server.key")
    for name in ("keys", "ca.pem", "client-app.pem"):
        container.write(f"{SECRETS}/{name}", (tls / name).read_bytes())
    container.write(f"{SECRETS}/password", password + "\n")
    return kafka(
        ssl_client_auth="required",
        ssl_endpoint_identification_algorithm="",
        ssl_keystore_filename="keys",
        ssl_truststore_filename="ca.pem",
        **{f"ssl_{name}_credentials": "password" for name in ("key", "keystore", "truststore")},
    )


def assert_refused(container: Container, env: dict[str, str], fix: str) -> None:
    assert container.start(env).wait_for(fix).wait() == 1
    assert READY not in container.log()


def test_defaults_as_any_user() -> None:
    broker = Container("broker", user="4711:4711").start({}).wait_for(READY)
    broker.shell("echo kept | ringlog produce t")
    assert broker.stop() == 0
    broker.start(kafka(num_partitions=7, heap_opts="-Xmx1g", port="tcp://192.0.2.1:9092")).wait_for(READY)
    assert broker.shell("ringlog consume t --count 1") == "kept\n"
    assert '"partitions":7' in broker.shell("ringlog topic create u; entrypoint topic list --json")
    assert broker.shell("entrypoint --version").startswith("ringlog")
    assert broker.stop() == 0


def test_testcontainers() -> None:
    """github.com/testcontainers/testcontainers-java: KafkaHelper.java 41e9ff6, KafkaContainer.java 036f72e"""
    env = node("BROKER://:9093,PLAINTEXT://:9092,TC-0://alias:19092", "", "1@localhost:9094")
    env |= kafka(log_flush_interval_messages=2**63 - 1, offsets_topic_num_partitions=1)
    del env["KAFKA_ADVERTISED_LISTENERS"], env["KAFKA_LOG_DIRS"]
    script = "/tmp/testcontainers_start.sh"
    broker = Container("0a1b2c3d4e5f", ["alias"])
    broker.start(env, ["sh", "-c", f"until [ -f {script} ]; do sleep 0.1; done; {script}"])
    advertised = f"PLAINTEXT://{broker.address}:9092,BROKER://{broker.name}:9093,TC-0://alias:19092"
    broker.write(script, f"#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n/etc/kafka/docker/run\n", 0o777)
    broker.wait_for(READY)
    for address in (broker.address, "alias:19092"):
        Container("client").round_trip(f"-b {address}")


def test_single_node_and_kafka_scripts() -> None:
    """single-node/plaintext 46006c9"""
    broker = Container("broker").start(SINGLE).wait_for(READY)
    tool = "/opt/kafka/bin/kafka-{} --bootstrap-server=localhost:9092".format
    for _ in range(2):
        broker.shell(tool("topics.sh --create --if-not-exists --topic a --partitions 2 --config retention.ms=77777"))
    assert broker.shell(tool("topics.sh --list")) == "a\n"
    assert "77777" in broker.shell(tool("topics.sh --describe --topic a"))
    assert broker.shell(tool("cluster.sh cluster-id")).startswith("Cluster ID: ")
    broker.shell(tool("broker-api-versions.sh"))
    Container("client").round_trip("-b broker:19092")
    assert (broker.root / "tmp/kraft-combined-logs/VERSION").exists()
    assert "rename it" not in broker.log()
    assert broker.stop() == 0
    broker.shell(tool("broker-api-versions.sh"), fails=True)


def test_listeners_and_advertised_listeners_default_to_each_other() -> None:
    broker = Container("broker")
    for env in (kafka(listeners="PLAINTEXT://:9000"), kafka(advertised_listeners="PLAINTEXT://broker:9000")):
        broker.start(env | kafka(log_dir="/var/lib/kafka/data")).wait_for(READY)
        Container("client").round_trip("-b broker:9000")
        assert broker.stop() == 0
    assert (broker.root / "var/lib/kafka/data/VERSION").exists()


def test_variables_override_a_mounted_file() -> None:
    """single-node/file-input 098fa13, without its TLS listener"""
    broker = Container("broker")
    names = kafka(node_id="", controller_quorum_voters="", listeners="", process_roles="")
    rest = {name: value for name, value in SINGLE.items() if name not in names and name != "CLUSTER_ID"}
    lines = [f"{name[6:].lower().replace('_', '.')}={value}\n" for name, value in rest.items()]
    broker.write(MOUNTED, "".join(lines) + "process.roles=controller")
    broker.start({name: SINGLE[name] for name in names}).wait_for(READY).round_trip("-b broker:19092")


def test_three_combined_nodes() -> None:
    """cluster/combined/plaintext 5c1644f"""
    brokers = [Container(f"kafka-{n}") for n in (1, 2, 3)]
    for n, broker in enumerate(brokers, 1):
        advertised = f"PLAINTEXT://kafka-{n}:19092,PLAINTEXT_HOST://localhost:{n + 1}9092"
        broker.start(node(PLAINTEXT, advertised, three("kafka", 9093), n))
    for broker in brokers:
        broker.wait_for(READY)
    Container("client").round_trip("-b kafka-2:19092", 3)


def test_isolated_controllers_are_refused() -> None:
    """cluster/isolated/plaintext 00f0a47"""
    env = SINGLE | kafka(controller_quorum_voters=three("controller", 9093))
    controller = kafka(process_roles="controller", listeners="CONTROLLER://:9093", advertised_listeners="")
    assert_refused(Container("controller-1"), env | controller, "KAFKA_PROCESS_ROLES=broker,controller")
    broker = kafka(process_roles="broker", listeners=PLAINTEXT, node_id=4)
    assert_refused(Container("broker"), env | broker, "add CONTROLLER://:PORT")


def test_single_node_with_tls() -> None:
    """single-node/ssl 66be499"""
    broker = Container("broker")
    env = node(SSL, "SSL://localhost:9093,SSL-INTERNAL://broker:19093") | mount_stores(broker)
    assert_refused(broker, env | kafka(ssl_keystore_filename="absent"), "mount it")
    broker.start(env).wait_for(READY).round_trip(f"-b localhost:9093 {TLS_CLIENT}")
    broker.shell(f"ringlog topic list -b localhost:9093 --tls-ca {SECRETS}/ca.pem --timeout 2s", fails=True)
    assert "refused" in Container("client").shell("bash -c ': < /dev/tcp/broker/29093'", fails=True)


def test_three_nodes_with_tls_must_choose_peer_tls() -> None:
    """cluster/combined/ssl 2b07403"""
    brokers = [Container(f"kafka-{n}") for n in (1, 2, 3)]
    for n, broker in enumerate(brokers, 1):
        env = node(SSL, f"SSL-INTERNAL://kafka-{n}:19093,SSL://localhost:{n + 1}9093", three("kafka", 29092), n)
        env |= mount_stores(broker) | kafka(security_protocol="SSL", listeners=f"{SSL},CONTROLLER://kafka-{n}:29092")
        assert_refused(broker, env, "ringlog.peer.tls")
        broker.start(env | {"RINGLOG_PEER_TLS": "off"})
    for broker in brokers:
        broker.wait_for(READY)
    brokers[0].round_trip(f"-b kafka-2:19093 {TLS_CLIENT}", 3)


def assert_only_ann_logs_in(broker: Container) -> None:
    broker.write("/password", "a;b//c}")
    login = "-b localhost:9094 -X security.protocol=SASL_PLAINTEXT"
    login += " --sasl-mechanism PLAIN --sasl-password-file /password"
    broker.wait_for(READY).round_trip(f"{login} --sasl-user ann")
    broker.shell(f"ringlog topic list {login} --sasl-user bob", fails=True)
    assert "a;b" not in broker.log()


def test_sasl_with_a_jaas_file() -> None:
    """single-node/sasl_plaintext a75696a"""
    broker, bob = Container("broker"), 'user_bob="a;b//c}"'
    env = SASL | kafka(opts=f"-Dx=y -Djava.security.auth.login.config={SECRETS}/jaas")
    broker.write(f"{SECRETS}/jaas", "KafkaServer { com.example.Module required; };")
    assert_refused(broker, env, "use GSSAPI, PLAIN, SCRAM or OAUTHBEARER")
    server = f'{PLAIN_MODULE} required\n username="x" password="y" // {bob}\n /* {bob}\n*/ user_ann="a;b//c}}";'
    broker.write(f"{SECRETS}/jaas", f"Client {{ {PLAIN_MODULE} required {bob}; }};\nKafkaServer {{\n {server}\n}};\n")
    assert_only_ann_logs_in(broker.start(env))


def test_kerberos_with_a_jaas_file_and_a_read_only_root() -> None:
    broker, realm = Container("broker", read_only=True), WORK / "realm"
    realm.mkdir()
    with Kdc(realm).running() as kdc:
        kdc.add("kafka/localhost")
        kdc.add("ann")
        kdc.run("kinit", "-k", "-t", kdc.keytab("ann"), "-c", realm / "cache", "-S", "kafka/localhost", "ann")
    entry = kdc.jaas("kafka/localhost").replace(str(realm), SECRETS)
    broker.write(f"{SECRETS}/jaas", f"KafkaServer {{\n {entry}\n}};\n")
    for name, source in {"kafka.keytab": "kafka.keytab", "cache": "cache", "krb5": kdc.env["KRB5_CONFIG"]}.items():
        broker.write(f"{SECRETS}/{name}", (realm / source).read_bytes())
    (broker.root / "mnt").chmod(0o777)
    opts = f"-Djava.security.auth.login.config={SECRETS}/jaas -Djava.security.krb5.conf={SECRETS}/krb5"
    broker.start(SASL | kafka(opts=opts, sasl_enabled_mechanisms="", log_dirs="/mnt/data")).wait_for(READY)
    env = f"KRB5_CONFIG={SECRETS}/krb5 KRB5CCNAME={SECRETS}/cache"
    assert "orders" in broker.shell(f"{env} ringlog topic create orders -b localhost:9094 --sasl-mechanism GSSAPI")


def test_sasl_and_acls_from_variables() -> None:
    entry = f'{PLAIN_MODULE} required \\\n username="x"\n user_ann="a;b//c}}";\n'
    env = SASL | kafka(
        authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        listener_name_sasl__plaintext__host_plain_sasl_jaas_config=entry,
        listener_name_sasl__plaintext_plain_sasl_jaas_config=entry,
        super_users="User:ann",
    )
    assert_only_ann_logs_in(Container("broker").start(env))


def test_a_variable_with_a_hyphen_is_read() -> None:
    broker = Container("broker")
    env = node(SSL, "SSL://localhost:9093,SSL-INTERNAL://broker:19093") | mount_stores(broker)
    broker.start(env | {"KAFKA_LISTENER_NAME_SSL-INTERNAL_SSL_CLIENT_AUTH": "none"}).wait_for(READY)
    broker.round_trip(f"-b broker:19093 --tls-ca {SECRETS}/ca.pem")


def test_variables_do_not_override_a_file_for_ringlog() -> None:
    broker = Container("broker")
    broker.write("/etc/ringlog/server.properties", "log.dirs=/var/lib/ringlog\n")
    assert "data /var/lib/ringlog," in broker.start(SINGLE).wait_for(READY).log()
    assert broker.stop() == 0
    assert_refused(broker, SASL, "rename it to RINGLOG_LISTENERS")


def test_mounted_properties_are_read_as_java_reads_them() -> None:
    broker = Container("broker")
    continued = "listeners=A://:9000,\\\n  B://:9001\nlistener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT\n"
    for text, encoding in [("listeners PLAINTEXT://:9000\n", "ascii"), (continued, "ascii"), (continued, "utf-16")]:
        broker.write(MOUNTED, text.encode(encoding))
        broker.start({}).wait_for(READY)
        client = Container("client")
        assert [member["endpoint"] for member in client.members("-b broker:9000")] == ["broker:9000"], text
        assert broker.stop() == 0


def test_jaas_files_are_read_in_any_encoding() -> None:
    broker, env = Container("broker"), SASL | kafka(opts=f"-Djava.security.auth.login.config={SECRETS}/jaas")
    text = f'KafkaServer {{\n // für Tests\n {PLAIN_MODULE} required\n user_ann="a;b//c}}";\n}};\n'
    for content in (text.replace("\n", "\r").encode(), *map(text.encode, ("utf-8-sig", "latin-1", "utf-16"))):
        broker.write(f"{SECRETS}/jaas", content)
        assert_only_ann_logs_in(broker.start(env))
        assert broker.stop() == 0


def test_errors_name_the_line_or_the_variable() -> None:
    broker = Container("broker")
    broker.write(MOUNTED, "# A comment\n\nnum.partitions=none\n")
    broker.write("/jaas", f"KafkaServer {{\n {PLAIN_MODULE} required\n user_ann hunter2;\n}};\n")
    env = kafka(log_retention_ms="soon", opts="-Djava.security.auth.login.config=/jaas")
    assert broker.start(env).wait() == 1
    places = [line.split(": ")[1] for line in broker.log().splitlines()]
    assert places == ["/jaas:3", f"{MOUNTED}:3", "KAFKA_LOG_RETENTION_MS"], places
    assert "hunter2" not in broker.log()


def test_data_stays_in_volumes_at_kafkas_paths() -> None:
    unset = {name: value for name, value in SINGLE.items() if name != "KAFKA_LOG_DIRS"}
    for number, (path, env) in enumerate([
        ("/tmp/kafka-logs", unset),
        ("/tmp/kraft-combined-logs", {}),
        ("/tmp/kraft-combined-logs", SINGLE),
        ("/opt/kafka/logs", SINGLE | kafka(log_dirs="/opt/kafka/logs")),
    ]):
        for command in ("echo kept | ringlog produce t", "ringlog consume t --count 1 --timeout 5s | grep kept"):
            broker = Container("broker")
            broker.mount(f"data-{number}", path)
            broker.start(env).wait_for(READY).shell(command)
            assert broker.stop() == 0
            broker.remove()


def test_a_new_volume_does_not_hide_existing_data() -> None:
    broker = Container("broker").start({}).wait_for(READY)
    assert broker.stop() == 0
    broker.mount("late", "/tmp/kafka-logs")
    assert "data /var/lib/ringlog," in broker.start({}).wait_for(READY).wait_for("/tmp/kafka-logs is not used").log()


def test_oauth_needs_an_issuer_and_an_audience_but_no_tls() -> None:
    def encode(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    broker, key, signature = Container("broker"), WORK / "oauth.key", WORK / "oauth.signature"
    run("openssl", "genrsa", "-out", key, "2048")
    modulus = bytes.fromhex(run("openssl", "rsa", "-in", key, "-noout", "-modulus").split("=")[1])
    broker.write("/jwks", json.dumps({"keys": [{"kty": "RSA", "kid": "k", "n": encode(modulus), "e": "AQAB"}]}))

    def log_in(issuer: str, audience: str, fails: bool = False) -> None:
        claims = {"sub": "ann", "iss": issuer, "aud": audience, "exp": int(time.time()) + 3600}
        signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "k"}, claims))
        run("openssl", "dgst", "-sha256", "-sign", key, "-out", signature, text=signed)
        broker.write("/token", f"{signed}.{encode(signature.read_bytes())}")
        login = "-X security.protocol=SASL_PLAINTEXT --sasl-mechanism OAUTHBEARER --sasl-token-file /token"
        output = broker.shell(f"ringlog topic list -b localhost:9094 {login}", fails)
        assert ("the token was refused" in output) == fails, output

    env = SASL | kafka(sasl_enabled_mechanisms="OAUTHBEARER", sasl_oauthbearer_jwks_endpoint_url="file:///jwks")
    audience = kafka(sasl_oauthbearer_expected_audience="broker")
    issuer = kafka(sasl_oauthbearer_expected_issuer="ours")
    broker.start(env | issuer | audience).wait_for(READY).wait_for("has no TLS")
    log_in("ours", "broker")
    log_in("ours", "other", fails=True)
    log_in("theirs", "broker", fails=True)
    assert broker.stop() == 0
    assert_refused(broker, env | issuer, "set sasl.oauthbearer.expected.audience")
    assert_refused(broker, env | audience, "set sasl.oauthbearer.expected.issuer")
    broker.start(env | issuer | kafka(sasl_oauthbearer_allow_unverified_audience="true"))
    assert "any issuer" not in broker.wait_for(READY).wait_for("tokens with any audience").log()
    log_in("ours", "other")

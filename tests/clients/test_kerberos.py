"""SASL GSSAPI with a real KDC (kerberized.py)."""

import json
import os
import re
import struct
import subprocess
import time
import urllib.parse
import urllib.request
from pathlib import Path

import gss
import wire
from harness import CACHE, JAVA_FLAGS, ROOT, Case, eventually, raises, same, test
from installed import kafka_libs
from kdc import MODULE, REALM, Kdc
from kerberized import RULES, Broker, kerberized_broker
from rig.brokers import BINARY, web_server

kerberized = test(timeout_s=60, fixture=kerberized_broker)
# Kafka closes the connection after some refusals, without a response.
REFUSAL = (gss.Refused, wire.Closed)


def jvm() -> list[str]:
    return ["java", *JAVA_FLAGS.split(), "-Dfile.encoding=UTF-8", "-cp", f"{kafka_libs()}/*:{CACHE}/clients.jar"]


def visible_topics(connection: wire.Connection) -> list[str]:
    """Each user sees only the topic of its name."""
    return [topic.Name for topic in connection.call("Metadata", 12, {"Topics": None}).Topics]


def log_in(broker: Broker, login: gss.Login, listener: str = "MAIN", choice: bytes = b"\1\0\0\0") -> list[str]:
    with broker.connect(listener) as connection:
        login.run(connection, choice)
        return visible_topics(connection)


def assert_refused(t: Case, broker: Broker, token: bytes, cause: str, listener: str = "MAIN") -> None:
    with broker.connect(listener) as connection:
        error = raises(REFUSAL, gss.handshake(connection), token)
        assert connection.closed_by_broker()
    assert t.against == "kafka" or cause in str(error), error


def assert_logged(t: Case, broker: Broker, pattern: str) -> None:
    if t.against == "ringlog":
        eventually(lambda: re.search(pattern, broker.log.text()), f"the log has {pattern}")


@test()
def rule_cases(t: Case) -> None:
    """Kafka's own class gives the names that the unit test of the rules expects."""
    lines = Path(ROOT, "src/server/security/kerberos/rules.txt").read_text().splitlines()
    cases = [line for line in lines if not line.startswith("#")]
    same(t.run(*jvm(), "KerberosNames", REALM, input="\n".join(cases)).lines(), cases)


@kerberized
def java(t: Case, broker: Broker) -> None:
    """Java: a keytab and a ticket cache; re-authentication; a topic without an ACL."""
    keytab = broker.client("alice", broker.kdc.jaas("alice"), "REAUTH")
    cache = broker.client("bob", f'{MODULE} useTicketCache=true ticketCache="{broker.kdc.kinit("bob")}";')
    output = t.run(*jvm(), "Logins", t.name(), keytab, cache, timeout_s=55)
    assert {"reauthenticated", "bob"} <= set(output.err.splitlines()), output.err


@kerberized
def librdkafka(t: Case, broker: Broker) -> None:
    """kcat and Ringlog's commands log in with the same librdkafka file, and ACLs apply."""
    settings = {"bootstrap.servers": broker.addresses["MAIN"], "security.protocol": "sasl_plaintext"}
    settings |= {"sasl.kerberos.principal": "alice", "sasl.kerberos.keytab": str(broker.kdc.keytab("alice"))}
    file, value = broker.write("kcat", settings), t.name()
    os.environ.update(broker.kdc.env, KRB5CCNAME=f"{file}.cache")
    same(t.run(BINARY, "topic", "list", "-F", file).lines()[-1].split()[0], "alice")
    assert not Path(f"{file}.cache").exists(), "a keytab login must not write the user's ticket cache"
    kcat = ["kcat", "-F", file, "-Xbroker.address.family=v4"]
    t.run(*kcat, "-P", "-t", "alice", input=f"{value}\n")
    assert value in t.run(*kcat, "-C", "-t", "alice", "-e", "-q", "-Xfetch.wait.max.ms=10").lines()
    assert "Topic authorization failed" in t.run(*kcat, "-P", "-t", "bob", input="x\n", check=False).err


@kerberized
def sarama(t: Case, broker: Broker) -> None:
    """Sarama has its own Kerberos, and sends no SaslHandshake."""
    address, keytab = broker.addresses["MAIN"], str(broker.kdc.keytab("bob"))
    login = {"name": "bob", "bootstrap": address, "mechanism": "GSSAPI", "keytab": keytab, "realm": REALM}
    env = broker.kdc.env | {"LOGINS": json.dumps([login])}
    assert "bob" in t.run(f"{CACHE}/goclients", address, t.name(), "saramaLogins", env=env).lines()


@kerberized
def names(t: Case, broker: Broker) -> None:
    """The listener's rules decide the user. The authorization id is ignored, and a new login cannot change the user."""
    broker.kdc.add("app/BOB")
    broker.kdc.kinit("app/BOB")
    same(log_in(broker, gss.Login()), ["bob"])
    raises(REFUSAL, log_in, broker, gss.Login(), "MAPPED")
    broker.kdc.kinit("alice")
    same(log_in(broker, gss.Login(), "MAPPED"), ["bob"])
    same(log_in(broker, gss.Login(), choice=gss.NO_SECURITY_LAYER + f"admin@{REALM}".encode()), ["alice"])
    alice = gss.Login()
    broker.kdc.kinit("bob")
    with broker.connect("REAUTH") as connection:
        gss.Login().run(connection)
        assert "principal" in str(raises(gss.Refused, alice.run, connection))


@kerberized
def bare_tokens(t: Case, broker: Broker) -> None:
    """After SaslHandshake 0, with and without mutual authentication, the last token has no response."""
    broker.kdc.kinit("alice")
    for is_mutual in (True, False):
        with broker.connect() as connection:

            def send(message: bytes, connection: wire.Connection = connection) -> bytes:
                connection.send_raw(struct.pack(">i", len(message)) + message)
                return connection.receive_frame()

            same(connection.call("SaslHandshake", 0, {"Mechanism": "GSSAPI"}).ErrorCode, 0)
            last = gss.Login(is_mutual=is_mutual).last_message(send)
            connection.send_raw(struct.pack(">i", len(last)) + last)
            same(visible_topics(connection), ["alice"])


@kerberized
def large_ticket(t: Case, broker: Broker) -> None:
    """A ticket of 64 KiB works, also to authenticate again. Indicators stand in for Active Directory's groups."""
    broker.kdc.add("large", "+requires_preauth")
    indicators = "\n".join(f"spake_preauth_indicator = {number:01024}" for number in range(64))
    with Kdc(broker.kdc.directory, indicators).running() as kdc:
        kdc.kinit("large", "-S", "kafka/localhost")
    with broker.connect("REAUTH") as connection:
        for login in (gss.Login(), gss.Login()):
            assert len(login.token) > 65_536, len(login.token)
            login.run(connection)


@kerberized
def bad_tokens(t: Case, broker: Broker) -> None:
    """Refused: a replay, another service's ticket, damaged tokens, a security layer, and a request before the end."""
    broker.kdc.kinit("alice")
    login = gss.Login()
    same(log_in(broker, login), ["alice"])
    assert_refused(t, broker, login.token, "replay")
    assert_refused(t, broker, login.token, "replay", "REAUTH")
    assert_refused(t, broker, gss.Login("other").token, "another service")
    for token in (b"", b"\0alice\0password", login.token[:200]):
        assert_refused(t, broker, token, "Kerberos refused")
    raises(REFUSAL, log_in, broker, gss.Login(), choice=b"\4\0\1\0")
    with broker.connect() as connection:
        send = gss.handshake(connection)
        last = gss.Login().last_message(send)
        raises(REFUSAL, send, last[:-1] + bytes([last[-1] ^ 1]))
    with broker.connect() as connection:
        gss.Login().last_message(gss.handshake(connection))
        raises(wire.Closed, lambda: visible_topics(connection) or connection.receive_frame())
    if t.against == "ringlog":
        for pattern in ('"success","user":"alice","mechanism":"GSSAPI"', '"GSSAPI".*replay'):
            files = broker.data / "audit"
            eventually(lambda p=pattern, d=files: any(re.search(p, f.read_text()) for f in d.iterdir()), pattern)


@kerberized
def clocks(t: Case, broker: Broker) -> None:
    """Refused: a client whose clock is two hours behind, and a ticket that expired an hour ago."""
    broker.kdc.add("brief", "-maxlife", "1h")
    with Kdc(broker.kdc.directory).running(clock_offset_s=-7200) as late:
        # The client adopts the KDC's clock.
        late.kinit("alice", "-S", "kafka/localhost")
        assert_refused(t, broker, gss.Login().token, "clock skew")
        assert_logged(t, broker, "authentication failed.*clock skew")
        cache = late.kinit("brief", "-S", "kafka/localhost")
    # The library sends no expired ticket. So reset the cache's clock offset, and extend its own copy of the end time.
    data, now = bytearray(cache.read_bytes()), int(time.time())
    data[8:16] = bytes(8)
    for at in range(len(data) - 12):
        issued, _, end = struct.unpack_from(">III", data, at)
        if end - issued == 3600:
            struct.pack_into(">I", data, at + 8, now + 3600)
    cache.write_bytes(data)
    assert_refused(t, broker, gss.Login().token, "has expired")


@kerberized
def key_changes(t: Case, broker: Broker) -> None:
    """A wrong key and a new key version are named in the log. An updated keytab needs no restart."""
    kdc, service = broker.kdc, "rotated/localhost"

    def new_ticket() -> gss.Login:
        kdc.kinit("alice")
        return gss.Login("rotated")

    earlier = new_ticket()
    kdc.admin("cpw", "-randkey", service)
    for version, cause in [("1", "wrong keytab"), ("2", "key version")]:
        kdc.admin("modprinc", "-kvno", version, service)
        assert_refused(t, broker, new_ticket().token, cause, "ROTATED")
        assert_logged(t, broker, f"authentication failed.*{cause}")
    kdc.export(service, kdc.keytab(service))
    for login in (new_ticket(), earlier):
        same(log_in(broker, login, "ROTATED"), ["alice"])


@kerberized
def key_under_another_version(t: Case, broker: Broker) -> None:
    """As in Java, the newest key serves a ticket whose key version is not in the keytab, but only once."""
    kdc, service = broker.kdc, "renumbered/localhost"
    for version in ("7", "300"):
        kdc.admin("modprinc", "-kvno", version, service)
        kdc.kinit("alice")
        login = gss.Login("renumbered")
        same(log_in(broker, login, "RENUMBERED"), ["alice"])
        assert_refused(t, broker, login.token, "replay", "RENUMBERED")


@kerberized
def start_errors(t: Case, broker: Broker) -> None:
    """A broker that could accept no ticket does not start, and names the cause."""
    kdc, jaas = broker.kdc, "listener.name.main.gssapi.sasl.jaas.config"
    (kdc.directory / "libgssapi_krb5.so.2").touch()
    for settings, env, cause in [
        ({}, {"LD_LIBRARY_PATH": str(kdc.directory)}, "install the package libgssapi-krb5-2"),
        ({jaas: kdc.jaas("absent/localhost")}, {}, "cannot read the keytab"),
        ({jaas: kdc.jaas("kafka/elsewhere")}, {}, "wrong keytab for kafka/elsewhere"),
        ({jaas: f"{MODULE} useTicketCache=true;"}, {}, "needs the options useKeyTab=true"),
        ({RULES: "RULE:[1:$1] DEFAULT"}, {}, "with commas between rules"),
    ]:
        other = Broker(kdc)
        other.settings |= settings
        command = [BINARY, "start", f"--data-dir={other.directory}/data", "--http=off", *other.flags()]
        output = t.run(*command, env=kdc.env | env, check=False)
        assert output.code == 1 and cause in output.err, output


@kerberized
def commands(t: Case, broker: Broker) -> None:
    """Commands use the default or a named ticket cache, or else a keytab, and explain a missing ticket."""
    kdc, topics = broker.kdc, [BINARY, "topic", "list"]
    named = f'{MODULE} useTicketCache=true ticketCache="{kdc.kinit("alice")}";'
    kdc.kinit("bob")
    flags = ["-b", broker.addresses["MAIN"], "--sasl-mechanism", "GSSAPI"]
    assert "bob" in t.run(*topics, *flags).out
    for jaas in (named, kdc.jaas("alice"), kdc.jaas("alice").replace("storeKey", "useTicketCache")):
        output = t.run(*topics, "-F", broker.client("client", jaas))
        assert "alice" in output.out and "bob" not in output.out and not output.err, output
    assert "run kinit" in t.run(*topics, *flags, env=kdc.env, check=False).err
    assert "--sasl-mechanism GSSAPI" in t.run(*topics, *flags[:2], check=False).err
    assert "absent/localhost" in t.run(*topics, *flags, "-Xsasl.kerberos.service.name=absent", check=False).err


@kerberized
def migration(t: Case, broker: Broker) -> None:
    """`ringlog migrate` uses another principal on each side, and outlives its tickets."""
    kdc, topic, target = broker.kdc, t.name(), Broker(broker.kdc)
    os.environ.update(kdc.env)
    kdc.add("admin/source", "-maxlife", "3s")
    kdc.add("importer")
    target.settings["super.users"] = "User:ANONYMOUS;User:importer"
    broker.admin(f"topic create {topic}")
    command = [BINARY, "migrate", "--from", broker.addresses["REAUTH"], "--topic", topic]
    command += ["--from-config", broker.client("source", kdc.jaas("admin/source"), "REAUTH")]
    command += ["-F", target.client("target", kdc.jaas("importer"))]

    def tickets() -> int:
        assert process.poll() is None, "the migration has ended"
        return len(re.findall("AS_REQ.*ISSUE.* admin/source@", (kdc.directory / "kdc.log").read_text()))

    with target.ringlog():
        process = subprocess.Popen(command)
        eventually(lambda: tickets() >= 4, "three renewals")
        t.run(BINARY, "produce", topic, "-b", broker.addresses["PLAINTEXT"], input="late\n")
        copy = t.run(BINARY, "consume", topic, "-b", target.addresses["PLAINTEXT"], "--count", "1")
        same(copy.lines(), ["late"])
        process.kill()


@kerberized
def console_and_registry(t: Case, broker: Broker) -> None:
    """Both run with a keytab. `--login` explains that it needs another mechanism."""
    os.environ.update(broker.kdc.env)
    file = broker.client("admin", broker.kdc.jaas("admin"))
    for command, path in [(["console"], ""), (["registry", "serve", "--allow-anonymous"], "subjects")]:
        with web_server(*command, "-F", str(file)) as url:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            same(opener.open(urllib.parse.urljoin(url, f"/{path}")).status, 200)
    refused = t.run(BINARY, "console", "--login", "-F", file, "--listen", "127.0.0.1:0", check=False)
    assert "not Kerberos tickets" in refused.err, refused

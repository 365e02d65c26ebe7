"""The KDC and the broker that test_kerberos.py shares. Ringlog and Kafka get the same settings."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import ports
import wire
from harness import PEER
from kdc import Kdc
from rig.brokers import BINARY, set_flags, single_broker

# Each listener with Kerberos, and its service name.
SERVICES = {"MAIN": "kafka", "REAUTH": "kafka", "MAPPED": "kafka", "ROTATED": "rotated", "RENUMBERED": "renumbered"}
# Each may use only the topic of its name, and the groups with that prefix.
USERS = ["alice", "bob"]
RULES = "sasl.kerberos.principal.to.local.rules"


class Broker:
    """It also has a PLAINTEXT listener, whose clients are super users."""

    def __init__(self, kdc: Kdc) -> None:
        names = ["PLAINTEXT", *SERVICES]
        # Kafka's quorum listens at offset 100.
        self.port = ports.reserve([*range(len(names)), 100])
        self.kdc, self.directory = kdc, kdc.directory / f"broker-{self.port}"
        self.addresses = {name: f"localhost:{self.port + n}" for n, name in enumerate(names)}
        self.directory.mkdir()
        protocols = [f"{name}:SASL_PLAINTEXT" for name in SERVICES]
        listeners = ",".join(f"{name}://{address}" for name, address in sorted(self.addresses.items()))
        self.settings = {
            "listeners": listeners.replace("localhost", "127.0.0.1"),
            "advertised.listeners": listeners,
            "listener.security.protocol.map": ",".join([*protocols, "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"]),
            "sasl.enabled.mechanisms": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
            RULES: r"RULE:[2:$2@$0](B.*@A\\.TEST)s/@.*///L, DEFAULT",
            f"listener.name.mapped.{RULES}": "RULE:[1:$1](alice)s/.+/bob/",
            f"listener.name.reauth.gssapi.{RULES}": "RULE:[1:ignored]",
            "listener.name.reauth.gssapi.connections.max.reauth.ms": "1500",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "group.initial.rebalance.delay.ms": "0",
        }
        for name, service in SERVICES.items():
            self.settings[f"listener.name.{name.lower()}.gssapi.sasl.jaas.config"] = kdc.jaas(f"{service}/localhost")

    def connect(self, listener: str = "MAIN") -> wire.Connection:
        return wire.Connection(self.addresses[listener])

    def write(self, name: str, settings: dict[str, str]) -> Path:
        """Writes a properties file that belongs to this process."""
        path = self.directory / str(os.getpid()) / f"{name}.properties"
        path.parent.mkdir(exist_ok=True)
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return path

    def client(self, name: str, jaas: str, listener: str = "MAIN") -> Path:
        """The file of a Java client. It relies on GSSAPI being the default mechanism."""
        settings = {"bootstrap.servers": self.addresses[listener], "security.protocol": "SASL_PLAINTEXT"}
        return self.write(name, settings | {"sasl.kerberos.service.name": SERVICES[listener], "sasl.jaas.config": jaas})

    def admin(self, arguments: str) -> None:
        self.kdc.run(BINARY, *arguments.split(), "-b", self.addresses["PLAINTEXT"])

    def flags(self) -> list[str]:
        return [f"--config={self.write('server', self.settings)}", "--shards=1", "--ephemeral"]

    @contextlib.contextmanager
    def ringlog(self) -> Iterator[Broker]:
        with single_broker(*self.flags(), env=self.kdc.env) as broker:
            self.log, self.data = broker.log, broker.data
            yield self

    @contextlib.contextmanager
    def kafka(self) -> Iterator[Broker]:
        listeners = f"{self.settings['listeners']},CONTROLLER://127.0.0.1:{self.port + 100}"
        options = set_flags(self.settings | {"listeners": listeners})
        try:
            self.kdc.run(PEER, "start", "--port", str(self.port), "--dir", self.directory / "kafka", *options)
            yield self
        finally:
            self.kdc.run(PEER, "stop", "--dir", self.directory / "kafka")


@contextlib.contextmanager
def kerberized_broker() -> Iterator[Broker]:
    with tempfile.TemporaryDirectory(prefix="ringlog-kerberos-") as name, Kdc(Path(name)).running() as kdc:
        for principal in [*USERS, "admin", "other/localhost", *{f"{it}/localhost" for it in SERVICES.values()}]:
            kdc.add(principal)
        # A host's keytab often has the keys of several services.
        kdc.export("other/localhost", kdc.keytab("kafka"))
        broker = Broker(kdc)
        with broker.kafka() if os.environ.get("RINGLOG_TEST_AGAINST") == "kafka" else broker.ringlog():
            for user in USERS:
                broker.admin(f"acl add --user {user} --operation read,write --topic {user}")
                broker.admin(f"acl add --user {user} --operation read --group {user} --prefixed")
                broker.admin(f"topic create {user}")
            broker.admin("topic create forbidden")
            yield broker

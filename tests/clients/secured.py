"""The broker that test_security.py shares: TLS, every SASL mechanism, client certificates and enforced ACLs."""

import base64
import contextlib
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from installed import need
from rig.brokers import BINARY, single_broker

# SCRAM escapes these two punctuation marks in names, but not in passwords.
PASSWORD = "open,sesame=1"
# Each user may use only the topic of its name and the groups with that prefix, so a wrong principal fails a test.
MECHANISMS = {"plain": "PLAIN", "scram256": "SCRAM-SHA-256", "scram512": "SCRAM-SHA-512", "token": "OAUTHBEARER"}

SETTINGS = """
listeners=SASL://127.0.0.1:0,MTLS://127.0.0.1:0,REAUTH://127.0.0.1:0
listener.security.protocol.map=SASL:SASL_SSL,MTLS:SSL,REAUTH:SASL_SSL
ringlog.tls.cert.file={directory}/tls/node-1/server.pem
ringlog.tls.key.file={directory}/tls/node-1/server.key
listener.name.mtls.ringlog.tls.ca.file={directory}/tls/ca.pem
listener.name.mtls.ssl.client.auth=required
listener.name.reauth.connections.max.reauth.ms=1500
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
sasl.oauthbearer.jwks.endpoint.url=file://{directory}/jwks.json
sasl.oauthbearer.expected.issuer=tests
sasl.oauthbearer.expected.audience=ringlog
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin
ringlog.bootstrap.user.file={directory}/users
group.initial.rebalance.delay.ms=0
"""


@dataclass(frozen=True)
class Login:
    """One way to authenticate. Fields that it does not use are empty."""

    name: str  # of the user and of its topic
    bootstrap: str
    ca: str
    mechanism: str = ""
    password: str = ""
    token: str = ""
    certificate: str = ""  # a PEM file with the key and the certificate

    def protocol(self) -> str:
        return ("SASL_" if self.mechanism else "") + ("SSL" if self.ca else "PLAINTEXT")

    def java_properties(self, directory: Path, token_url: str = "") -> Path:
        """Writes the settings of Kafka's Java client to a file named after the login."""
        directory.mkdir(exist_ok=True)
        path = directory / f"{self.name}.properties"
        package = "org.apache.kafka.common.security"
        settings = {"bootstrap.servers": self.bootstrap, "security.protocol": self.protocol()}
        if self.ca:
            settings |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": self.ca}
        if self.certificate:
            settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": self.certificate}
        elif self.token:
            settings |= {
                "sasl.mechanism": self.mechanism,
                "sasl.jaas.config": f"{package}.oauthbearer.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class": f"{package}.oauthbearer.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": token_url,
            }
        elif self.password:
            module = "plain.PlainLoginModule" if self.mechanism == "PLAIN" else "scram.ScramLoginModule"
            jaas = f'{package}.{module} required username="{self.name}" password="{self.password}";'
            settings |= {"sasl.mechanism": self.mechanism, "sasl.jaas.config": jaas}
        path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        return path


@dataclass(frozen=True)
class Broker:
    """The running broker. Files that tests write go into its directory."""

    directory: Path
    admin: Login
    logins: list[Login]
    reauthenticating: Login

    def java_properties(self, login: Login, subdirectory: str) -> Path:
        return login.java_properties(self.directory / subdirectory, self.token_url())

    def token_url(self) -> str:
        return (self.directory / "token").as_uri()

    def ringlog(self, *arguments: str) -> str:
        """Runs a client command as the admin."""
        config = self.java_properties(self.admin, f"process-{os.getpid()}")
        return _run(BINARY, *arguments, "--command-config", config).decode()


def _run(*command: str | Path, stdin: bytes = b"") -> bytes:
    need(command[0])
    done = subprocess.run(command, input=stdin, capture_output=True, timeout=60)
    assert done.returncode == 0, f"{command}: {done.stderr.decode()}"
    return done.stdout


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _issue_token(directory: Path, subject: str) -> None:
    """Acts as an identity provider: writes the JWKS of a new RSA key, and a token signed with it."""
    key = directory / "issuer.key"
    _run("openssl", "genrsa", "-out", key, "2048")
    modulus = _run("openssl", "rsa", "-in", key, "-noout", "-modulus").decode().removeprefix("Modulus=").strip()
    jwk = {"kty": "RSA", "kid": "1", "alg": "RS256", "e": "AQAB", "n": _base64url(bytes.fromhex(modulus))}
    (directory / "jwks.json").write_text(json.dumps({"keys": [jwk]}))
    now = int(time.time())
    claims = {"iss": "tests", "aud": "ringlog", "sub": subject, "iat": now, "exp": now + 86_400}
    signed = ".".join(_base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
    token = f"{signed}.{_base64url(_run('openssl', 'dgst', '-sha256', '-sign', key, stdin=signed.encode()))}"
    (directory / "token").write_text(token)


def _provision(directory: Path, addresses: dict[str, str]) -> Broker:
    ca, sasl = f"{directory}/tls/ca.pem", addresses["SASL"]
    token = (directory / "token").read_text()
    logins = [
        Login(name, sasl, ca, mechanism, token=token) if name == "token" else Login(name, sasl, ca, mechanism, PASSWORD)
        for name, mechanism in MECHANISMS.items()
    ]
    logins.append(Login("certificate", addresses["MTLS"], ca, certificate=f"{directory}/tls/client-certificate.pem"))
    renewing = Login("renewing", addresses["REAUTH"], ca, "SCRAM-SHA-256", PASSWORD)
    broker = Broker(directory, Login("admin", sasl, ca, "SCRAM-SHA-256", PASSWORD), logins, renewing)
    broker.ringlog("topic", "create", "forbidden")
    for login in [*logins, renewing]:
        user = f"CN={login.name}" if login.certificate else login.name
        broker.ringlog("topic", "create", login.name)
        broker.ringlog("acl", "add", "--user", user, "--operation", "read,write", "--topic", login.name)
        broker.ringlog("acl", "add", "--user", user, "--operation", "read", "--group", login.name, "--prefixed")
    return broker


@contextlib.contextmanager
def secured_broker() -> Iterator[Broker]:
    """Starts the broker with its users, topics and ACLs. It must stop cleanly."""
    with tempfile.TemporaryDirectory(prefix="ringlog-secured-") as name:
        directory = Path(name)
        _run(BINARY, "tls", "init", "--dir", directory / "tls", "--node", "1=127.0.0.1", "--client", "certificate")
        _issue_token(directory, "token")
        users = ["admin", "plain", "scram256", "scram512", "renewing"]
        (directory / "users").write_text("".join(f"{user}={PASSWORD}\n" for user in users))
        config = directory / "server.properties"
        config.write_text(SETTINGS.format(directory=directory))
        with single_broker(f"--config={config}", "--shards=2", "--ephemeral") as broker:
            listening = r'listening listener="?{}"? address="?([\d.:]+)'
            others = {name: broker.await_output(listening.format(name)) for name in ("MTLS", "REAUTH")}
            yield _provision(directory, {"SASL": broker.address, **others})

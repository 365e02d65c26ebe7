"""Stands in for cert-manager's SelfSigned and CA issuers, with openssl."""

import base64
import tempfile
from pathlib import Path
from typing import Any

from containers import WORK, run
from kube import Namespace

GROUP = "cert-manager.io"
USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}
NAMES = {"dnsNames": "DNS", "ipAddresses": "IP", "uris": "URI"}


def sign(spec: Any, ca: Any) -> dict[str, str]:
    """Returns the data of a certificate's Secret. `ca` is that of its issuer, or None if it signs itself."""
    assert [spec["privateKey"][it] for it in ("algorithm", "size", "encoding")] == ["ECDSA", 256, "PKCS8"]
    extensions = {
        "basicConstraints": "critical,CA:TRUE" if spec.get("isCA") else "critical,CA:FALSE",
        "keyUsage": "digitalSignature" + ",keyCertSign" * spec.get("isCA", False),
        "extendedKeyUsage": ",".join(USAGES[it] for it in spec.get("usages", []) if it != "digital signature"),
        "subjectAltName": ",".join(f"{kind}:{it}" for field, kind in NAMES.items() for it in spec.get(field, [])),
    }
    with tempfile.TemporaryDirectory(dir=WORK) as name:
        home = Path(name)
        command = "openssl req -x509 -config /dev/null -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
        command += ["-subj", f"/CN={spec['commonName']}", "-keyout", f"{home}/tls.key", "-out", f"{home}/tls.crt"]
        for key, value in extensions.items():
            command += ["-addext", f"{key}={value}"] if value else []
        if ca:
            (home / "ca.crt").write_bytes(base64.b64decode(ca["tls.crt"]))
            (home / "ca.key").write_bytes(base64.b64decode(ca["tls.key"]))
            command += ["-CA", f"{home}/ca.crt", "-CAkey", f"{home}/ca.key"]
        run(*command)
        files = {"tls.crt": "tls.crt", "tls.key": "tls.key", "ca.crt": "ca.crt" if ca else "tls.crt"}
        return {key: (home / file).read_text() for key, file in files.items()}


def issue(namespace: Namespace) -> None:
    """Creates the Secret of each Certificate that has none, once its issuer has a key."""
    secrets, issuers = namespace.all("secrets"), namespace.all("issuers", GROUP)
    for certificate in namespace.all("certificates", GROUP).values():
        spec = certificate["spec"]
        issuer = issuers.get(spec["issuerRef"]["name"], {}).get("spec", {})
        ca = secrets.get(issuer.get("ca", {}).get("secretName"), {}).get("data")
        if spec["secretName"] not in secrets and (ca or "selfSigned" in issuer):
            namespace.create("secrets", spec["secretName"], stringData=sign(spec, ca))

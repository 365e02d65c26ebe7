"""A Kerberos realm with MIT's KDC on loopback. It uses neither DNS nor the host's Kerberos files."""

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import ports
from installed import CACHE, need

REALM = "A.TEST"
MODULE = "com.sun.security.auth.module.Krb5LoginModule required"
UNPACKED = Path(CACHE, "kerberos/usr")
CONFIG = """
[libdefaults]
default_realm = {realm}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_uri_lookup = false
dns_canonicalize_hostname = false
rdns = false
qualify_shortname = ""
spake_preauth_groups = edwards25519
udp_preference_limit = 1
[realms]
{realm} = {{
  kdc = 127.0.0.1:{port}
  kdc_listen = 127.0.0.1:{port}
  kdc_tcp_listen = 127.0.0.1:{port}
  database_name = {directory}/database
  key_stash_file = {directory}/stash
  supported_enctypes = aes256-cts-hmac-sha1-96:normal
{more}
}}
[dbmodules]
db_module_dir = {plugins}
[logging]
default = FILE:{directory}/kdc.log
"""


class Kdc:
    """One KDC. Several in the same directory share their principals."""

    def __init__(self, directory: Path, realm_settings: str = "") -> None:
        need("kerberos")
        self.directory, self.port = directory, ports.reserve()
        config, plugins = directory / f"krb5-{self.port}.conf", next(UNPACKED.glob("lib/*/krb5/plugins/kdb"))
        text = CONFIG.format(realm=REALM, port=self.port, directory=directory, plugins=plugins, more=realm_settings)
        config.write_text(text)
        # The variables that put a program into this realm.
        self.env = {
            "KRB5_CONFIG": str(config),
            "KRB5_KDC_PROFILE": str(config),
            "KRB5CCNAME": f"{directory}/no-cache",
            "KRB5_CLIENT_KTNAME": f"{directory}/no-keytab",
            "KRB5RCACHEDIR": str(directory),
            "JAVA_TOOL_OPTIONS": f"-Djava.security.krb5.conf={config}",
        }
        if not (directory / "database").exists():
            self.run(UNPACKED / "sbin/kdb5_util", "create", "-s", "-P", "for tests")

    def run(self, *command: str | Path) -> None:
        done = subprocess.run(command, env=os.environ | self.env, capture_output=True, text=True, timeout=180)
        assert done.returncode == 0, f"{command[0]}: {done.stderr[-2000:]}"

    def admin(self, *command: str | Path) -> None:
        self.run(UNPACKED / "sbin/kadmin.local", *command)

    def keytab(self, principal: str) -> Path:
        """Principals with the same first component share a keytab."""
        return self.directory / f"{principal.split('/')[0]}.keytab"

    def add(self, principal: str, *options: str) -> None:
        self.admin("addprinc", "-randkey", *options, principal)
        self.export(principal, self.keytab(principal))

    def export(self, principal: str, keytab: Path) -> None:
        self.admin("ktadd", "-norandkey", "-k", keytab, principal)

    def jaas(self, principal: str) -> str:
        keytab = self.keytab(principal)
        return f'{MODULE} useKeyTab=true storeKey=true keyTab="{keytab}" principal="{principal}@{REALM}";'

    def kinit(self, principal: str, *options: str) -> Path:
        """Returns a new ticket cache, which becomes the default of this process."""
        cache = self.directory / f"cache-{os.getpid()}-{time.monotonic_ns()}"
        self.run("kinit", "-k", "-t", self.keytab(principal), "-c", cache, *options, principal)
        os.environ.update(self.env, KRB5CCNAME=str(cache))
        return cache

    @contextlib.contextmanager
    def running(self, clock_offset_s: int = 0) -> Iterator[Kdc]:
        command = ["setpriv", "--pdeathsig=KILL", f"{UNPACKED}/sbin/krb5kdc", "-n", "-T", str(clock_offset_s)]
        with subprocess.Popen(command, env=os.environ | self.env, stderr=subprocess.DEVNULL) as process:
            try:
                while not self._listens():
                    assert process.poll() is None, (self.directory / "kdc.log").read_text()
                    time.sleep(0.01)
                yield self
            finally:
                process.kill()

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

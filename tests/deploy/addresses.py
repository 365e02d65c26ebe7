"""What the broker takes from its host: address families, host names and the size of huge pages."""

import json
import sys
from collections.abc import Sequence

from containers import Container, eventually, run

READY = "ringlog ready: "
HTTP, CONSOLE, REGISTRY = 9640, 9680, 8081

# Runs a command as on a kernel without IPv6: a seccomp filter makes socket(AF_INET6, ...) fail.
WITHOUT_IPV6 = """
import ctypes, errno, os, platform, socket, struct, sys
call = {"x86_64": 41, "aarch64": 198}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 3, call), (0x20, 0, 0, 16), (0x15, 0, 1, socket.AF_INET6),
         (6, 0, 0, 0x50000 | errno.EAFNOSUPPORT), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
os.execvp(sys.argv[1], sys.argv[1:])
"""


def host(hosts: str = "127.0.0.1 localhost\n{address} pod\n") -> Container:
    """A container with the host name `pod`, and a hosts file of its own."""
    container = Container("pod", user="0:0")
    container.write("/etc/hosts", hosts.format(address=container.address))
    return container


def start(container: Container, flags: str, before: str = "") -> Container:
    script = f"{before}\nexec ringlog start --data-dir /tmp/data --shards 1 {flags}"
    return container.start({}, command=["sh", "-ec", script]).wait_for(READY)


def accepted(container: Container, ports: Sequence[int]) -> list[str]:
    """For each port, the loopback addresses on which it accepts a connection."""
    probe = "for ip in 127.0.0.1 ::1; do if (: < /dev/tcp/$ip/$0) 2> /dev/null; then echo $ip; fi; done"
    return [" ".join(container.shell(f"bash -c '{probe}' {port}").split()) for port in ports]


def advertised(container: Container, options: str = "-b 127.0.0.1:9092") -> str:
    (member,) = container.members(options)
    return json.dumps(member)


def test_wildcards_accept_both_families() -> None:
    for wildcard, printed in [("", "0.0.0.0"), ("0.0.0.0", "0.0.0.0"), ("[::]", "[::]")]:
        ports = {"listen": 9092, "peer-listen": 7000, "http": HTTP, "registry": REGISTRY}
        flags = " ".join(f"--{flag} '{wildcard}:{port}'" for flag, port in ports.items())
        broker = start(host(), flags, before="echo 1 > /proc/sys/net/ipv6/bindv6only").wait_for("ringlog registry: ")
        assert accepted(broker, list(ports.values())) == ["127.0.0.1 ::1"] * len(ports)
        assert f"{READY}{printed}:9092 " in broker.log() and f"http {printed}:{HTTP}," in broker.log()
        broker.round_trip("-b '[::1]:9092'")
        broker.remove()


def test_wildcards_without_ipv6() -> None:
    broker = host()
    broker.prefix = [sys.executable, "-c", WITHOUT_IPV6, *broker.prefix]
    start(broker, f"--listen '[::]:9092' --peer-listen :7000 --http 0.0.0.0:{HTTP} --registry :{REGISTRY}")
    assert accepted(broker.wait_for("ringlog registry: "), [9092, 7000, HTTP, REGISTRY]) == ["127.0.0.1"] * 4
    broker.round_trip("-b 127.0.0.1:9092")


def test_two_families_share_a_port() -> None:
    flags = "--listen A://0.0.0.0:9092 --listen 'B://[::]:9092' --advertise 'A://127.0.0.1:9092,B://[::1]:9092'"
    broker = start(host(), f"{flags} --set listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT")
    assert "127.0.0.1:9092" in advertised(broker) and "[::1]:9092" in advertised(broker, "-b '[::1]:9092'")


def test_an_ipv4_client_keeps_its_address() -> None:
    broker = start(host(), "--listen '[::]:9092' --advertise 127.0.0.1:9092 --log debug")
    broker.shell("echo hello | ringlog produce t")
    member = "ringlog group describe g --json | grep -o '\"host\":[^,}]*'"
    script = f"ringlog consume t --group g > /dev/null & until {member}; do sleep 0.2; done"
    assert broker.shell(script) == '"host":"/127.0.0.1"\n'
    assert "::ffff:" not in broker.log()


def test_names_prefer_ipv4() -> None:
    ports = {"listen": 9092, "peer-listen": 7000, "http": HTTP, "registry": REGISTRY, "console": CONSOLE}
    flags = " ".join(f"--{flag} localhost:{port}" for flag, port in ports.items())
    broker = start(host("::1 localhost\n127.0.0.1 localhost\n"), flags)
    broker.wait_for("ringlog registry: ").wait_for("ringlog console: ")
    assert accepted(broker, list(ports.values())) == ["127.0.0.1"] * len(ports)
    second = broker.shell("ringlog start --data-dir /tmp/other --listen localhost:9092 --http off", fails=True)
    assert "localhost:9092 is in use" in second


def test_the_canonical_name_is_advertised() -> None:
    for hosts, name in [("{address} pod.brokers.test pod\n", "pod.brokers.test"), ("127.0.0.1 localhost pod\n", "pod")]:
        broker = start(host(hosts), "--listen :9092 --peer-listen :7000")
        assert f'"{name}:9092"' in advertised(broker)
        assert f"host={name} override_with=--peer-advertise" in broker.log()
        broker.remove()


def test_a_cluster_with_only_ipv6() -> None:
    """As in Kubernetes, a short name resolves only in its own pod."""
    brokers = [Container(f"pod-{n}", user="0:0") for n in (1, 2)]
    for n, broker in enumerate(brokers, 1):
        lines = [f"fd00::{other} pod-{other}.test {broker.name * (other == n)}\n" for other in (1, 2)]
        broker.write("/etc/hosts", "".join(lines))
        run("ip", "-n", broker.network, "-4", "addr", "flush", "dev", "eth0")
        run("ip", "-n", broker.network, "addr", "add", f"fd00::{n}/64", "dev", "eth0", "nodad")
        start(broker, f"--node-id {n} --listen :9092 --peer-listen :7000" + " --join pod-1.test:7000" * (n == 2))
    eventually("broker 1 knows broker 2", lambda: len(brokers[0].members("-b pod-1.test")) == 2)
    brokers[0].round_trip("-b pod-1.test", replicas=2)


def test_a_certificate_with_only_the_short_name_keeps_it() -> None:
    for names, name in [("pod", "pod"), ("pod,pod.brokers.test", "pod.brokers.test")]:
        files = "--set ringlog.tls.cert.file=/tmp/node-1/server.pem --set ringlog.tls.key.file=/tmp/node-1/server.key"
        create = f"ringlog tls init --dir /tmp --node 1={names}"
        broker = start(host("{address} pod.brokers.test pod\n"), f"--listen SSL://:9092 {files}", before=create)
        assert f'"{name}:9092"' in advertised(broker, "-b pod:9092 --tls-ca /tmp/ca.pem")
        broker.remove()


def test_huge_pages_are_used_only_if_many_fit() -> None:
    """The sizes are those of kernels with pages of 4 KiB and 64 KiB."""
    for size, is_used in [(2 << 20, 1), (512 << 20, 0)]:
        broker = host()
        broker.write("/size", f"{size}\n")
        mount = "mount --bind /size /sys/kernel/mm/transparent_hugepage/hpage_pmd_size"
        start(broker, f"--set ringlog.memory.total.bytes={2 << 30}", before=mount)
        assert broker.process
        with open(f"/proc/{broker.process.pid}/task/{broker.process.pid}/children") as children:
            status = f"/proc/{children.read().strip()}/status"
        with open(status) as lines:
            assert f"THP_enabled:\t{is_used}\n" in lines
        broker.remove()

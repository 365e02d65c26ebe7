"""Installs the Helm chart, and runs the commands and files of its pods."""

import json
from collections.abc import Iterable
from typing import Any

from containers import BINARY, PATIENCE_S, REPOSITORY, WORK, Container, eventually, run
from kube import CHART, HELM, ZONE, Namespace, request


def install(namespace: Namespace, values: dict[str, Any]) -> None:
    config = {"ringlog.raft.profile": "dev", "ringlog.memory.total.bytes": 536870912}
    config["ringlog.balance.disk.max.percent"] = 100
    file = WORK / "values.json"
    file.write_text(json.dumps({"shards": 1, "config": config} | values))
    run(*HELM, "lint", "--strict", CHART, "-f", file)
    run(*namespace.helm, "install", "ringlog", CHART, "-f", file)


def brokers(namespace: Namespace) -> Any:
    return namespace.get("statefulsets/ringlog", "apps")


def start_brokers(namespace: Namespace, ordinals: Iterable[int]) -> list[Container]:
    owner = brokers(namespace)
    pods = [namespace.start_pod(owner, ordinal) for ordinal in ordinals]
    [container] = owner["spec"]["template"]["spec"]["containers"]
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    for pod in pods:
        pod.wait_for("ringlog ready:")
        for probe in (container["livenessProbe"]["httpGet"], container["readinessProbe"]["httpGet"]):
            url = f"http://{pod.address}:{ports[probe['port']]}{probe['path']}"
            pod.shell(f"curl -fsS --retry {PATIENCE_S} --retry-delay 1 {url}")
    return pods


def start_console(namespace: Namespace) -> Container:
    return namespace.start_pod(namespace.get("deployments/ringlog-console", "apps"))


def scale(namespace: Namespace, replicas: int) -> str | None:
    return namespace.change("upgrade", "ringlog", CHART, "--reuse-values", f"--set=replicas={replicas}")


def test_lint_and_refused_values() -> None:
    run(*HELM, "lint", "--strict", CHART)
    for values, fix in {
        "replicas=0": "at least 1",
        "outside.type=Ingress": "LoadBalancer or NodePort",
        "outside.type=NodePort": "outside.allowInsecure",
        "outside.type=LoadBalancer,outside.host=one.example": "kafka-{id}",
        "sasl.secret=s": "set tls.peerSecret",
        "console.url=https://c.example": "set sasl.secret",
        "console.url=https://c.example,sasl.secret=s,tls.peerSecret=p": "console.behindProxy",
        "config.num.partitions=6": "escape dots",
    }.items():
        assert fix in run(*HELM, "template", CHART, "--set", values, fails=True), values


def test_the_pod_policy_is_enforced() -> None:
    pod = {"metadata": {"name": "plain"}, "spec": {"containers": [{"name": "plain", "image": "ringlog"}]}}
    assert "violates PodSecurity" in request(Namespace("policy").path("pods"), pod)[1]


def test_scaling_down_needs_a_decommission() -> None:
    namespace, client = Namespace("plain"), Container("client")
    options = "-b ringlog-peers.plain.svc"
    install(namespace, {"console": {"enabled": True}})
    pods = start_brokers(namespace, range(3))
    start_console(namespace).wait_for("#token=").shell("curl -fsS http://127.0.0.1:9680/")
    assert "refused" in client.shell("bash -c ': < /dev/tcp/ringlog-0/9094'", fails=True)
    before = brokers(namespace)["spec"]
    budget = namespace.get("poddisruptionbudgets/ringlog", "policy")["spec"]
    assert budget == {"maxUnavailable": 1, "selector": before["selector"]}

    assert scale(namespace, 4) is None
    assert brokers(namespace)["spec"] == before | {"replicas": 4}, "scaling must restart no pod"
    [added] = start_brokers(namespace, [3])
    client.round_trip(options, 3)
    assert "decommission 3" in str(scale(namespace, 3))
    assert "decommission 3" in str(namespace.change("rollback", "ringlog", "1"))
    assert brokers(namespace)["spec"]["replicas"] == 4
    # Helm leaves a refused rollback pending, which blocks upgrades.
    assert namespace.change("rollback", "ringlog", "2") is None

    client.shell(f"ringlog cluster decommission 3 {options}")
    assert scale(namespace, 3) is None
    assert added.stop() == 0
    added.remove()
    eventually("broker 3 is unregistered", lambda: len(client.members(options)) == 3)
    client.round_trip(options, 3)

    for pod in pods:
        pod.stop("KILL")
    assert "cannot check" in str(scale(namespace, 2))
    assert scale(namespace, 3) is None


def test_one_broker_with_a_node_port_grows_to_three() -> None:
    namespace, client = Namespace("single"), Container("client")
    options = "-b ringlog-peers.single.svc"
    install(namespace, {"replicas": 1, "outside": {"type": "NodePort", "allowInsecure": True}})
    pods = start_brokers(namespace, [0])
    client.round_trip(options)
    assert scale(namespace, 3) is None
    pods += start_brokers(namespace, [1, 2])
    client.shell(f"ringlog cluster add-voter 1 {options}; ringlog cluster add-voter 2 {options}")
    client.round_trip(options, 3)
    metadata = run("kcat", "-L", "-b", f"{pods[2].address}:9094")
    for n, pod in enumerate(pods):
        [port] = namespace.get(f"services/ringlog-{n}-outside")["spec"]["ports"]
        assert f"broker {n} at {pod.address}:{port['nodePort']}" in metadata, metadata


def test_all_features() -> None:
    namespace, client, tls = Namespace("full"), Container("client"), WORK / "chart-tls"
    domain = "ringlog-peers.full.svc"
    nodes = [f"--node=0={domain},*.{domain},*.kafka.example", "--node=1=ringlog-1", "--node=2=ringlog-2"]
    run(BINARY, "tls", "init", "--dir", tls, *nodes)
    peers = {f"{n}.{a}": f"node-{n}/peer.{b}" for n in range(3) for a, b in (("crt", "pem"), ("key", "key"))}
    for name, files in {
        "tls": {"ca.crt": "ca.pem", "tls.crt": "node-0/server.pem", "tls.key": "node-0/server.key"},
        "peers": {"ca.crt": "peer-ca.pem", **peers},
        "users": {"users": "users"},
    }.items():
        namespace.create("secrets", name, stringData={key: (tls / file).read_text() for key, file in files.items()})
    host, console = "b{id}.kafka.example", "console.kafka.example:9680"
    rules = (REPOSITORY / "tools/prometheus/alerts.yml").read_text()
    dashboard = (REPOSITORY / "tools/grafana/ringlog.json").read_text()
    values = {
        "storage": {"volumes": 2, "className": "fast"},
        "rackLabel": ZONE,
        "outside": {"type": "LoadBalancer", "host": host, "annotations": {"hostname": host}},
        "tls": {"secret": "tls", "peerSecret": "peers"},
        "sasl": {"secret": "users"},
        "console": {"enabled": True, "url": f"https://{console}", "tlsSecret": "tls"},
        "monitoring": {"podMonitor": True, "rules": rules, "dashboard": dashboard},
        "seccompProfile": "ringlog.json",
    }
    install(namespace, values)
    pods = start_brokers(namespace, range(3))

    client.write("/ca", (tls / "ca.pem").read_text())
    client.write("/password", (tls / "users").read_text().split("admin=")[1])
    login = "--tls-ca /ca --sasl-user admin --sasl-password-file /password"
    outside = f"-b b1.kafka.example:9094 {login}"
    client.round_trip(f"-b {domain} {login}", 3)
    client.round_trip(outside, 3)
    client.shell(f"ringlog topic list -b {domain} --tls-ca /ca --timeout 2s", fails=True)
    assert "enforce" in client.shell(f"ringlog acl mode {outside}")
    found = [(member["rack"], member["endpoint"]) for member in client.members(outside)]
    assert found == [(f"zone-{n}", f"b{n}.kafka.example:9094") for n in range(3)], found
    assert (pods[0].root / "mnt/data1/data/VERSION").exists()
    assert "decommission 2" in str(scale(namespace, 2))

    address = start_console(namespace).wait_for(console).address
    client.shell(f"curl -fsS --cacert /ca --resolve {console}:{address} https://{console}/")
    container = namespace.get("deployments/ringlog-console", "apps")["spec"]["template"]["spec"]["containers"][0]
    for probe in (container["livenessProbe"]["httpGet"], container["readinessProbe"]["httpGet"]):
        client.shell(f"curl -fsSk {probe['scheme']}://{address}:9680{probe['path']}")
    monitor = namespace.get("podmonitors/ringlog", "monitoring.coreos.com")["spec"]
    assert monitor["selector"] == brokers(namespace)["spec"]["selector"]
    assert "ringlog_raft_state" in client.shell("curl -fsS http://ringlog-0:9640/metrics")
    groups = namespace.get("prometheusrules/ringlog", "monitoring.coreos.com")["spec"]["groups"]
    assert sum("alert" in rule for group in groups for rule in group["rules"]) == rules.count("- alert:")
    assert namespace.get("configmaps/ringlog-dashboard")["data"]["ringlog.json"] == dashboard

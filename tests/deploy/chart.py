"""Installs the Helm chart with each of its features."""

import base64
import json
from typing import Any

from containers import BINARY, REPOSITORY, WORK, run
from kube import CHART, HELM, ZONE, Namespace, api, request
from release import Release

SCHEMA = """-d '{"schema": "\\"string\\""}'"""


def peer_files(release: Release, ordinal: int) -> dict[str, str]:
    """Asserts that a broker can read no key of another, and no API token. Returns its peer files."""
    main = release.broker(ordinal).main
    found = run(*main.exec_line("find", "/mnt", "-name", "*.key", "-o", "-name", "token")).split()
    assert sorted(found) == ["/mnt/http-token/token", f"/mnt/peer-tls/{ordinal}.key", "/mnt/tls/tls.key"], found
    names = ("ca.crt", f"{ordinal}.crt", f"{ordinal}.key")
    return {name: run(*main.exec_line("cat", f"/mnt/peer-tls/{name}")) for name in names}


def secret(release: Release, name: str, key: str) -> str:
    return base64.b64decode(release.namespace.get(f"secrets/{name}")["data"][key]).decode()


def test_lint_and_refused_values() -> None:
    run(*HELM, "lint", "--strict", CHART)
    manager = "tls.certManager.enabled=true"
    for values, fix in {
        "replicas=0": "want 1",
        "replica=3": "'replica' not allowed",
        "tls.peersecret=p": "'peersecret' not allowed",
        "storage.size=100GB": "/storage/size",
        "networkPolicy.clients[0].matchLabels.a=b": "'matchLabels' not allowed",
        "podTemplate.containers[0].name=a": "'containers' not allowed",
        "outside.type=Ingress": "'LoadBalancer', 'NodePort'",
        "outside.type=NodePort": "outside.allowInsecure",
        "outside.type=LoadBalancer,outside.host=one.example": "kafka-{id}",
        "sasl.secret=s": "set tls.peerSecret",
        "console.url=https://c.example": "set sasl.secret",
        "console.url=https://c.example,sasl.secret=s,tls.peerSecret=p": "console.behindProxy",
        "registry.enabled=true,sasl.secret=s,tls.peerSecret=p": "set registry.tlsSecret",
        f"{manager},tls.certManager.issuerRef.name=a,tls.certManager.peerIssuerRef.name=a": "another issuer",
        f"{manager},sasl.secret=s,outside.type=NodePort": "tls.certManager.extraHosts",
        "declared.file=a,declared.configMap=b": "either declared.file",
        "declared.extraArgs={--prune=topics,--all-names}": "deleted_topics",
        "declared.extraArgs={--prefix=a,--prune,acls\\,topics}": "deleted_topics",
        "declared.extraArgs={--prune=acls,--prune=topics\\,roles,--all-names}": "deleted_topics",
        "config.num.partitions=6": "escape dots",
    }.items():
        error = run(*HELM, "template", CHART, "--set", values, fails=True)
        assert fix in error, f"{values}: {error}"
    run(*HELM, "template", CHART, "--set", "declared.extraArgs={--prune=topic-settings,--prefix,topics}")


def test_the_values_of_release_0_4_0_suffice() -> None:
    """`helm upgrade --reuse-values` renders the templates without the defaults that were added since."""
    added = ["upgradeCheck", "registry", "networkPolicy", "podTemplate", "tls.certManager", "console.podTemplate"]
    added += ["declared", "monitoring.tokenSecret"]
    template = [*HELM, "template", "ringlog", CHART, "--set=console.enabled=true,tls.secret=t,tls.peerSecret=p"]
    assert run(*template, "--set", ",".join(f"{it}=null" for it in added)) == run(*template)


def test_an_upgrade_below_level_14_is_refused() -> None:
    """The image has no older release, so a shell function gives the brokers' response."""

    def check(ringlog: str, fails: bool = False) -> str:
        script = f"RELEASE=ringlog; ringlog() {{ {ringlog}; }}; source {CHART}/scripts/level-check"
        return run("bash", "-c", script, fails=fails)

    def at(level: int) -> str:
        features = [{"feature": "group.version", "level": 1}, {"feature": "ringlog.metadata.level", "level": level}]
        return f"echo '{json.dumps({'features': features})}'"

    assert "raiseLevel=true" in check(at(13), fails=True)
    assert check(at(14)) == check("false") == ""
    assert "needs 14" in run(*HELM, "template", CHART)
    assert "name: RAISE_LEVEL" in run(*HELM, "template", CHART, "--set=raiseLevel=true")


def test_the_http_token_follows_enforced_acls() -> None:
    for values, name, is_created in [
        ("replicas=3", "", False),
        ("sasl.secret=s,tls.peerSecret=p", "ringlog-http-token", True),
        ("config.ringlog\\.acl\\.mode=enforce", "ringlog-http-token", True),
        ("monitoring.tokenSecret=own", "own", False),
    ]:
        text = run(*HELM, "template", "ringlog", CHART, f"--set=monitoring.podMonitor=true,{values}")
        assert ("kind: Secret" in text) == is_created, values
        assert (f'credentials: {{name: "{name}", key: token}}' in text) == bool(name), values
        assert ("RINGLOG_HTTP_TOKEN_FILE" in text) == bool(name), values


def test_the_pod_policy_is_enforced() -> None:
    pod = {"metadata": {"name": "plain"}, "spec": {"containers": [{"name": "plain", "image": "ringlog"}]}}
    assert "violates PodSecurity" in request(Namespace("policy").path("pods"), pod)[1]


def test_overrides_of_the_pod_template() -> None:
    env = [{"name": "OUTSIDE_HOST", "value": "other"}, {"name": "NEW", "value": "1"}]
    main = {"name": "ringlog", "env": env, "readinessProbe": {"periodSeconds": 7}, "livenessProbe": None}
    spec = {"containers": [main, {"name": "agent", "image": "agent"}], "tolerations": [{"key": "new"}]}
    spec |= {"affinity": None, "terminationGracePeriodSeconds": 600, "securityContext": {"runAsUser": 1000660000}}
    with Release("overrides") as release:
        release.kubelet.unschedulable = {f"ringlog-{n}" for n in range(3)}
        release.install({"podTemplate": {"spec": spec}, "tolerations": [{"key": "old"}]})
        found = release.stateful_set()["spec"]["template"]["spec"]
    main, agent = found["containers"]
    assert agent["name"] == "agent" and "livenessProbe" not in main and "affinity" not in found
    assert main["readinessProbe"]["periodSeconds"] == 7 and "exec" in main["readinessProbe"]
    variables = {it["name"]: it.get("value") for it in main["env"]}
    assert len(variables) == len(main["env"]) and "POD_NAME" in variables
    assert (variables["OUTSIDE_HOST"], variables["NEW"]) == ("other", "1")
    assert (found["terminationGracePeriodSeconds"], found["tolerations"]) == (600, [{"key": "new"}])
    assert (found["securityContext"]["runAsUser"], found["securityContext"]["fsGroup"]) == (1000660000, 10001)


def test_the_network_policy() -> None:
    """No network plugin enforces it here, so the test evaluates its rules."""

    def labels(component: str) -> dict[str, str]:
        names = {"name": "ringlog", "instance": "ringlog", "component": component}
        return {f"app.kubernetes.io/{key}": value for key, value in names.items()}

    def selects(selector: Any, pod: dict[str, str]) -> bool:
        return bool(selector.get("matchLabels", {}).items() <= pod.items())

    def open_ports(source: dict[str, str], target: str) -> set[int]:
        [policy] = [it["spec"] for it in policies.values() if selects(it["spec"]["podSelector"], labels(target))]
        rules = [(it["ports"], it.get("from", [{"podSelector": {}}])) for it in policy["ingress"]]
        allowed = [ports for ports, peers in rules if any(selects(it["podSelector"], source) for it in peers)]
        return {it["port"] for ports in allowed for it in ports}

    shop, prometheus = {"app": "shop"}, {"app": "prometheus"}
    peers = {"clients": shop, "monitoring": prometheus}
    policy: dict[str, Any] = {name: [{"podSelector": {"matchLabels": it}}] for name, it in peers.items()}
    with Release("network") as release:
        release.install({"networkPolicy": policy | {"enabled": True}, "registry": {"enabled": True}, "image": {}})
        policies = release.namespace.all("networkpolicies", "networking.k8s.io")
    assert open_ports(labels("broker"), "broker") == {7000, 9092, 9640}
    for component in ("hook", "console", "registry"):
        assert open_ports(labels(component), "broker") == {9092, 9640}
    assert [open_ports(it, "broker") for it in (shop, prometheus, {})] == [{9092}, {9640}, set()]
    assert [open_ports(it, "registry") for it in (shop, prometheus)] == [{8081}, set()]


def test_scaling_down_needs_a_decommission() -> None:
    with Release("plain") as release:
        client, options = release.client, release.options
        release.install({"console": {"enabled": True}, "registry": {"enabled": True, "replicas": 1}})
        release.await_brokers()
        main = release.broker(0).main
        run(*main.exec_line(*main.probe_command(main.spec["livenessProbe"])))
        release.until("the console serves", lambda: "#token=" in release.await_pod("console").sandbox.log())
        run(*release.await_pod("console").main.exec_line("curl", "-fsS", "http://127.0.0.1:9680/"))
        release.await_pod("registry")
        registered = client.shell(f"curl -fsS ringlog-registry.plain.svc:8081/subjects/a/versions {SCHEMA}")
        assert json.loads(registered)["id"] == 1
        assert "refused" in client.shell("bash -c ': < /dev/tcp/ringlog-0/9094'", fails=True)
        before = release.uids(0, 1, 2)

        release.upgrade("replicas=4")
        release.await_brokers()
        client.round_trip(options, 3)
        assert "decommission 3" in str(release.try_upgrade("replicas=3"))
        assert release.helm("rollback", "ringlog", "1") and "decommission 3" in release.kubelet.jobs.log()
        assert release.stateful_set()["spec"]["replicas"] == 4
        # Helm leaves a refused rollback pending, which blocks upgrades.
        assert release.helm("rollback", "ringlog", "2") is None

        client.shell(f"ringlog cluster decommission 3 {options}")
        release.upgrade("replicas=3")
        release.until("broker 3 is unregistered", lambda: len(client.members(options)) == 3)
        client.round_trip(options, 3)
        assert release.uids(0, 1, 2) == before, "scaling must restart no pod"

        release.kubelet.unschedulable = {f"ringlog-{n}" for n in range(3)}
        for name in release.kubelet.unschedulable:
            release.namespace.delete(f"pods/{name}")
        release.until("the cluster is down", lambda: not release.kubelet.unschedulable & release.pods.keys())
        assert "cannot check" in str(release.try_upgrade("replicas=2"))


def test_one_broker_with_a_node_port_grows_to_three() -> None:
    with Release("single") as release:
        client, options = release.client, release.options
        release.install({"replicas": 1, "outside": {"type": "NodePort", "allowInsecure": True}})
        release.await_brokers()
        client.round_trip(options)
        release.upgrade("replicas=3")
        release.await_brokers()
        client.shell(f"ringlog cluster add-voter 1 {options}; ringlog cluster add-voter 2 {options}")
        client.round_trip(options, 3)
        metadata = run("kcat", "-L", "-b", f"{release.broker(2).sandbox.address}:9094")
        for n in range(3):
            [port] = release.namespace.get(f"services/ringlog-{n}-outside")["spec"]["ports"]
            assert f"broker {n} at {release.broker(n).sandbox.address}:{port['nodePort']}" in metadata, metadata


def test_one_voter_founds_a_cluster_with_two_learners() -> None:
    with Release("lone") as release:
        release.install({"voters": 1})
        release.await_brokers()
        assert len(release.client.members(release.options)) == 3
        release.client.round_trip(release.options, 3)


def test_cert_manager_provides_for_a_new_broker() -> None:
    with Release("issued") as release:
        client = release.client
        release.run_cert_manager()
        release.namespace.create("secrets", "users", stringData={"users": "admin=a-long-secret\n"})
        values = {"tls": {"certManager": {"enabled": True}}, "sasl": {"secret": "users"}}
        release.install(values | {"registry": {"enabled": True, "replicas": 1}})
        release.await_brokers()
        before = release.uids(0, 1, 2)
        assert secret(release, "ringlog-server-tls", "ca.crt") != peer_files(release, 0)["ca.crt"]
        # The stand-in issues another certificate, as at a renewal.
        old = peer_files(release, 0)
        release.namespace.delete("secrets/ringlog-0-peer-tls")

        token = secret(release, "ringlog-http-token", "token")
        release.upgrade("replicas=4")
        release.await_brokers()
        assert secret(release, "ringlog-http-token", "token") == token
        assert peer_files(release, 3)["3.key"] == secret(release, "ringlog-3-peer-tls", "tls.key")
        client.write("/ca", secret(release, "ringlog-server-tls", "ca.crt"))
        client.write("/password", "a-long-secret")
        client.round_trip(f"{release.options} --tls-ca /ca --sasl-user admin --sasl-password-file /password", 4)

        release.await_pod("registry")
        register = f"curl -fsS --cacert /ca https://ringlog-registry.issued.svc:8081/subjects/a/versions {SCHEMA}"
        assert "401" in client.shell(register, fails=True)
        assert json.loads(client.shell(f"{register} -u admin:a-long-secret"))["id"] == 1
        key = release.broker(0).volumes["peer-tls"] / "0.key"
        release.until("broker 0 has its new key", lambda: key.read_text() != old["0.key"])
        assert peer_files(release, 0)["0.crt"] == secret(release, "ringlog-0-peer-tls", "tls.crt")
        assert release.uids(0, 1, 2) == before


def test_declared_resources_are_applied() -> None:
    first = "topics:\n  - {name: shop-old}\n  - {name: other}\n"
    first += "acls:\n  - {principal: 'User:a', resource: topic, name: other, operations: [read]}\n"
    with Release("declared") as release:
        client = release.client
        release.run_cert_manager()
        release.namespace.create("secrets", "users", stringData={"users": "admin=a-long-secret\n"})
        values = {"replicas": 1, "tls": {"certManager": {"enabled": True}}, "sasl": {"secret": "users"}}
        release.install(values | {"declared": {"file": first}})
        client.write("/ca", secret(release, "ringlog-server-tls", "ca.crt"))
        client.write("/password", "a-long-secret")
        export = f"ringlog export {release.options} --tls-ca /ca --sasl-user admin --sasl-password-file /password"
        found = client.shell(export)
        assert "name: shop-old" in found and "principal: User:a" in found, found

        good = "topics: [{name: shop-new}]\ndeleted_topics: [shop-old]\nacls: []"
        for name, text in {"good": good, "bad": "topics:\n  - nmae: a"}.items():
            release.namespace.create("configmaps", name, data={"shop.yaml": text})
        release.upgrade("declared.file=,declared.configMap=good,declared.extraArgs={--prune=acls,--all-names}")
        found = client.shell(export)
        assert "name: shop-new" in found and "- name: other" in found and "shop-old" not in found, found
        assert "User:a" not in found, found
        assert release.try_upgrade("declared.configMap=bad")
        assert "shop.yaml:2: unknown key `nmae`" in release.kubelet.jobs.log()


def test_all_features() -> None:
    with Release("full") as release:
        use_all_features(release)


def use_all_features(release: Release) -> None:
    namespace, client, domain, tls = release.namespace, release.client, release.domain, WORK / "chart-tls"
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
    release.install(values)
    release.await_brokers()
    assert peer_files(release, 1)["1.key"] == (tls / "node-1/peer.key").read_text()
    api(namespace.path("secrets/peers"), {"stringData": {"ca.crt": (tls / "peer-ca.pem").read_text() * 2}}, "PATCH")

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
    assert (release.broker(0).volumes["data1"] / "data/VERSION").exists()
    assert "decommission 2" in str(release.try_upgrade("replicas=2"))

    address = release.await_pod("console").sandbox.address
    client.shell(f"curl -fsS --cacert /ca --resolve {console}:{address} https://{console}/")
    container = namespace.get("deployments/ringlog-console", "apps")["spec"]["template"]["spec"]["containers"][0]
    for probe in (container["livenessProbe"]["httpGet"], container["readinessProbe"]["httpGet"]):
        client.shell(f"curl -fsSk {probe['scheme']}://{address}:9680{probe['path']}")
    monitor = namespace.get("podmonitors/ringlog", "monitoring.coreos.com")["spec"]
    assert monitor["selector"] == release.stateful_set()["spec"]["selector"]
    scrape = "curl -fsS http://ringlog-0:9640/metrics"
    anonymous = client.shell(scrape)
    assert "ringlog_raft_state" in anonymous and 'topic="' not in anonymous
    token = secret(release, **monitor["podMetricsEndpoints"][0]["authorization"]["credentials"])
    assert 'topic="' in client.shell(f"{scrape} -H 'Authorization: Bearer {token}'")
    groups = namespace.get("prometheusrules/ringlog", "monitoring.coreos.com")["spec"]["groups"]
    assert sum("alert" in rule for group in groups for rule in group["rules"]) == rules.count("- alert:")
    assert namespace.get("configmaps/ringlog-dashboard")["data"]["ringlog.json"] == dashboard
    ca = release.broker(1).volumes["peer-tls"] / "ca.crt"
    release.until("broker 1 has the changed CA file", lambda: ca.read_text().count("BEGIN") == 2)

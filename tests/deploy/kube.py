"""A real Kubernetes API server. The tests act as its controllers, its DNS and its kubelet."""

import base64
import functools
import http.client
import json
import os
import ssl
import subprocess
from typing import Any

from containers import BINARY, GATEWAY, PATIENCE_S, REPOSITORY, WORK, Container, eventually, run

CHART = str(REPOSITORY / "tools/helm")
HOME = WORK / "kube"
TOKEN = "test"
ZONE = "topology.kubernetes.io/zone"
HELM = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={HOME}", "helm"]


def request(path: str, body: Any = None, method: str = "POST") -> tuple[int, str]:
    context = ssl.create_default_context(cafile=HOME / "ca.pem")
    connection = http.client.HTTPSConnection(GATEWAY, 6443, context=context, timeout=PATIENCE_S)
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    try:
        connection.request(method if body else "GET", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except OSError as error:
        return 503, str(error)
    finally:
        connection.close()


def api(path: str, body: Any = None, method: str = "POST") -> Any:
    status, text = request(path, body, method)
    assert status < 300, f"{path}: {text}"
    return json.loads(text)


@functools.cache
def start_server() -> None:
    run(BINARY, "tls", "init", "--dir", HOME, f"--node=1={GATEWAY}")
    (HOME / "tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    run("openssl", "genrsa", "-out", HOME / "accounts.key")
    server = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={GATEWAY}
        --advertise-address={GATEWAY} --tls-cert-file=node-1/server.pem --tls-private-key-file=node-1/server.key
        --token-auth-file=tokens --authorization-mode=RBAC --service-cluster-ip-range=198.51.100.0/24
        --service-account-issuer=test --service-account-key-file=accounts.key
        --service-account-signing-key-file=accounts.key"""
    with (HOME / "log").open("w") as log:
        processes = [subprocess.Popen(it.split(), cwd=HOME, stdout=log, stderr=log) for it in ("etcd", server)]

    def is_ready() -> bool:
        assert all(process.poll() is None for process in processes), (HOME / "log").read_text()[-2000:]
        return request("/readyz")[0] == 200

    eventually("the API server is ready", is_ready)
    for n in range(4):
        api("/api/v1/nodes", {"metadata": {"name": f"node-{n}", "labels": {ZONE: f"zone-{n % 3}"}}})
    for kind in ("PodMonitor", "PrometheusRule"):
        group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        api("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)


class Namespace:
    """A namespace that enforces the restricted pod policy, with a release named ringlog."""

    def __init__(self, name: str) -> None:
        start_server()
        self.name = name
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        self.create("serviceaccounts", "default")
        self.create("configmaps", "kube-root-ca.crt", data={"ca.crt": (HOME / "ca.pem").read_text()})
        self.helm = [*HELM, f"--kube-apiserver=https://{GATEWAY}:6443", f"--kube-token={TOKEN}"]
        self.helm += [f"--kube-ca-file={HOME}/ca.pem", f"--namespace={name}"]

    def path(self, resource: str, group: str = "") -> str:
        return f"/{f'apis/{group}' if group else 'api'}/v1/namespaces/{self.name}/{resource}"

    def get(self, resource: str, group: str = "") -> Any:
        return api(self.path(resource, group))

    def create(self, resource: str, name: str, **fields: Any) -> Any:
        return api(self.path(resource), {"metadata": {"name": name}, **fields})

    def files(self, volume: Any, account: str) -> dict[str, str]:
        if projected := volume.get("projected"):
            return {name: text for it in projected["sources"] for name, text in self.files(it, account).items()}
        if token := volume.get("serviceAccountToken"):
            return {token["path"]: self.create(f"serviceaccounts/{account}/token", account)["status"]["token"]}
        if secret := volume.get("secret"):
            data = self.get(f"secrets/{secret['secretName']}")["data"]
            items = secret.get("items") or [{"key": key, "path": key} for key in data]
            return {item["path"]: base64.b64decode(data[item["key"]]).decode() for item in items}
        return self.get(f"configmaps/{volume['configMap']['name']}")["data"] if "configMap" in volume else {}

    def dns_names(self, pod: str, labels: dict[str, str], subdomain: str | None) -> list[str]:
        """The names of a pod that is not ready yet. An annotation stands for a load balancer's DNS record."""
        names = []
        for service in self.get("services")["items"]:
            metadata, spec = service["metadata"], service["spec"]
            if spec["selector"].items() <= labels.items() and spec.get("publishNotReadyAddresses"):
                domain = f"{metadata['name']}.{self.name}.svc"
                names.append(metadata["annotations"].get("hostname", domain))
                if metadata["name"] == subdomain and spec["clusterIP"] == "None":
                    names.append(f"{pod}.{domain}")
        return names

    def start_pod(self, owner: Any, ordinal: int = 0) -> Container:
        name, template = f"{owner['metadata']['name']}-{ordinal}", owner["spec"]["template"]
        claims = [claim["metadata"]["name"] for claim in owner["spec"].get("volumeClaimTemplates", [])]
        volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
        volumes += template["spec"].get("volumes", [])
        # The pod policy is checked here.
        spec = self.create("pods?dryRun=All", name, spec=template["spec"] | {"volumes": volumes})["spec"]
        labels = template["metadata"]["labels"] | {"statefulset.kubernetes.io/pod-name": name}
        user = "{runAsUser}:{runAsGroup}".format_map(spec["securityContext"])
        pod = Container(name, self.dns_names(name, labels, owner["spec"].get("serviceName")), user, read_only=True)
        fields = {"metadata.name": name, "spec.nodeName": f"node-{ordinal}", "status.hostIP": pod.address}
        for container in spec.get("initContainers", []) + spec["containers"]:
            assert pod.process is None or pod.wait() == 0, "an init container failed"
            for mount in container.get("volumeMounts", []):
                volume = next(it for it in spec["volumes"] if it["name"] == mount["name"])
                directory = pod.root / mount["mountPath"][1:]
                directory.mkdir(exist_ok=True)
                files = self.files(volume, spec["serviceAccountName"])
                for file, text in files.items():
                    pod.write(f"{mount['mountPath']}/{file}", text, volume.get("secret", {}).get("defaultMode", 0o644))
                run("chgrp", "-R", str(spec["securityContext"]["fsGroup"]), directory)
                directory.chmod(0o755 if files else 0o2775)
            env = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": "6443"}
            for it in container.get("env", []):
                source = it.get("valueFrom")
                env[it["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else it.get("value", "")
            expanded = ["$$", *(f"$({variable})" for variable in env)]
            assert not any(it in json.dumps(container) for it in expanded), "a kubelet would change the command"
            pod.start(env, container.get("args", []), container.get("command", []))
        return pod

    def change(self, *arguments: str) -> str | None:
        """Runs helm and its hook. Returns the hook's log if it refuses the change."""

        def new_jobs() -> list[Any]:
            return [job for job in self.get("jobs", "batch")["items"] if not job["status"]]

        helm = subprocess.Popen([*self.helm, *arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        eventually("the hook exists", lambda: new_jobs() or helm.poll() is not None)
        assert helm.poll() is None, helm.communicate()[0]
        [job] = new_jobs()
        pod = self.start_pod(job)
        is_allowed, now = pod.wait() == 0, job["metadata"]["creationTimestamp"]
        conditions = ("SuccessCriteriaMet", "Complete") if is_allowed else ("FailureTarget", "Failed")
        job["status"] = {"startTime": now, "conditions": [{"type": it, "status": "True"} for it in conditions]}
        job["status"] |= {"succeeded": 1, "completionTime": now} if is_allowed else {"failed": 1}
        api(self.path(f"jobs/{job['metadata']['name']}/status", "batch"), job, "PUT")
        output = helm.communicate(timeout=PATIENCE_S)[0]
        assert (helm.returncode == 0) == is_allowed, output
        return None if is_allowed else pod.log()

"""Kubernetes' real API server and controllers."""

import functools
import http.client
import http.server
import json
import os
import ssl
import subprocess
import threading
from pathlib import Path
from typing import Any

from containers import BINARY, GATEWAY, PATIENCE_S, REPOSITORY, WORK, eventually, run

CHART = str(REPOSITORY / "tools/helm")
HOME = WORK / "kube"
TOKEN = "test"
ZONE = "topology.kubernetes.io/zone"
NODES = {f"node-{n}": {ZONE: f"zone-{n % 3}"} for n in range(4)}
HELM = ["env", "-i", f"PATH={os.environ['PATH']}", f"HOME={HOME}", f"KUBECONFIG={HOME}/config", "helm"]
CONTROLLERS = (
    "statefulset,disruption,job,deployment,replicaset,garbagecollector,serviceaccount,pvc-protection,"
    "root-ca-cert-publisher"
)
CUSTOM_KINDS = {"monitoring.coreos.com": ("PodMonitor", "PrometheusRule"), "cert-manager.io": ("Issuer", "Certificate")}
# The log of each pod, by NAMESPACE/NAME.
LOGS: dict[str, Path] = {}


@functools.cache
def connection() -> http.client.HTTPSConnection:
    context = ssl.create_default_context(cafile=HOME / "ca.pem")
    return http.client.HTTPSConnection(GATEWAY, 6443, context=context, timeout=PATIENCE_S)


def request(path: str, body: Any = None, method: str = "POST") -> tuple[int, str]:
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
    # The server closes a connection that has been idle.
    for _ in range(2):
        try:
            connection().request(method if body else "GET", path, body and json.dumps(body), headers)
            response = connection().getresponse()
            return response.status, response.read().decode()
        except OSError as error:
            connection().close()
            problem = str(error)
    return 503, problem


def api(path: str, body: Any = None, method: str = "POST") -> Any:
    status, text = request(path, body, method)
    assert status < 300, f"{path}: {text}"
    return json.loads(text)


class LogHandler(http.server.BaseHTTPRequestHandler):
    """The kubelet's route /containerLogs/NAMESPACE/POD/CONTAINER, from which Helm prints a failed hook's log."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(LOGS["/".join(self.path.split("/")[2:4])].read_bytes())

    def log_message(self, *_: Any) -> None:
        pass


def serve_logs() -> None:
    server = http.server.HTTPServer((GATEWAY, 10250), LogHandler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(HOME / "node-1/server.pem", HOME / "node-1/server.key")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def spawn(command: str) -> subprocess.Popen[bytes]:
    with (HOME / "log").open("a") as log:
        return subprocess.Popen(command.split(), cwd=HOME, stdout=log, stderr=log)


@functools.cache
def start_server() -> None:
    run(BINARY, "tls", "init", "--dir", HOME, f"--node=1={GATEWAY}")
    (HOME / "tokens").write_text(f"{TOKEN},test,test,system:masters\n")
    run("openssl", "genrsa", "-out", HOME / "accounts.key")
    cluster = {"server": f"https://{GATEWAY}:6443", "certificate-authority": "ca.pem"}
    parts = {"cluster": cluster, "user": {"token": TOKEN}, "context": {"cluster": "test", "user": "test"}}
    config = {f"{kind}s": [{"name": "test", kind: part}] for kind, part in parts.items()}
    (HOME / "config").write_text(json.dumps(config | {"current-context": "test"}))
    (HOME / "config").chmod(0o600)
    server = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={GATEWAY}
        --advertise-address={GATEWAY} --tls-cert-file=node-1/server.pem --tls-private-key-file=node-1/server.key
        --token-auth-file=tokens --authorization-mode=RBAC --service-cluster-ip-range=198.51.100.0/24
        --service-account-issuer=test --service-account-key-file=accounts.key
        --service-account-signing-key-file=accounts.key"""
    processes = [spawn("etcd"), spawn(server)]

    def responds(path: str) -> bool:
        assert all(process.poll() is None for process in processes), (HOME / "log").read_text()[-2000:]
        return request(path)[0] == 200

    eventually("the API server is ready", lambda: responds("/readyz"))
    serve_logs()
    endpoints = {"kubeletEndpoint": {"Port": 10250}}
    status = {"addresses": [{"type": "InternalIP", "address": GATEWAY}], "daemonEndpoints": endpoints}
    for name, labels in NODES.items():
        api("/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
    for group, kind in ((group, kind) for group, kinds in CUSTOM_KINDS.items() for kind in kinds):
        plural = f"{kind.lower()}s"
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        api("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    manager = "kube-controller-manager --kubeconfig=config --leader-elect=false --secure-port=0 --root-ca-file=ca.pem"
    processes.append(spawn(f"{manager} --controllers={CONTROLLERS}"))
    eventually("the controllers run", lambda: responds("/api/v1/namespaces/default/serviceaccounts/default"))


class Namespace:
    """A namespace that enforces the restricted pod policy."""

    def __init__(self, name: str) -> None:
        start_server()
        self.name = name
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        eventually("the default account exists", lambda: request(self.path("serviceaccounts/default"))[0] == 200)

    def path(self, resource: str, group: str = "") -> str:
        return f"/{f'apis/{group}' if group else 'api'}/v1/namespaces/{self.name}/{resource}"

    def get(self, resource: str, group: str = "") -> Any:
        return api(self.path(resource, group))

    def all(self, resource: str, group: str = "") -> dict[str, Any]:
        return {item["metadata"]["name"]: item for item in self.get(resource, group)["items"]}

    def create(self, resource: str, name: str, **fields: Any) -> Any:
        return api(self.path(resource), {"metadata": {"name": name}, **fields})

    def delete(self, resource: str) -> None:
        api(self.path(resource), {"kind": "DeleteOptions"}, "DELETE")

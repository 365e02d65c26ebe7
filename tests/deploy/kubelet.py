"""Stands in for the scheduler, the kubelets and the DNS of one namespace. They advance only in `step`."""

import functools
import signal
import time
from typing import Any

from containers import WORK, Container, eventually, publish_names, run
from kube import LOGS, NODES, Namespace, request
from pod import Pod

VOLUME_PERIOD_S = 1


class Kubelet:
    def __init__(self, namespace: Namespace) -> None:
        self.namespace = namespace
        self.pods: dict[str, Pod] = {}
        # The pods for which no node has room.
        self.unschedulable: set[str] = set()
        # While this is set, the pods resolve the names as before. Other containers have the current addresses.
        self.is_dns_stale = False
        self.hosts = WORK / f"hosts-{namespace.name}"
        self.hosts.touch()
        # Jobs run one at a time, and share an address because the network has few.
        self.jobs = Container("job", user="10001:10001", read_only=True)
        self.statuses: dict[str, Any] = {}
        self.volumes_at = 0.0

    def step(self) -> None:
        items = self.namespace.all("pods")
        for name, pod in list(self.pods.items()):
            metadata = items.get(name, {}).get("metadata", {})
            if metadata.get("uid") != pod.uid or "deletionTimestamp" in metadata:
                self.terminate(pod)
        objects = functools.cache(self.namespace.all)
        is_refresh_due = time.monotonic() >= self.volumes_at
        if is_refresh_due:
            self.volumes_at = time.monotonic() + VOLUME_PERIOD_S
        for name, item in items.items():
            uid = item["metadata"]["uid"]
            if "deletionTimestamp" in item["metadata"]:
                if name not in self.pods:
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                    request(self.namespace.path(f"pods/{name}"), options, "DELETE")
            elif "nodeName" not in item["spec"]:
                self.schedule(name, item)
            elif (pod := self.pods.get(name) or self.admit(name, item)).uid == uid:
                if is_refresh_due or not pod.has_volumes:
                    pod.update_volumes(objects)
                self.report(name, uid, pod.step())

    def schedule(self, name: str, item: Any) -> None:
        selector = item["spec"].get("nodeSelector", {}).items()
        nodes = [node for node, labels in NODES.items() if selector <= labels.items()]
        if nodes and name not in self.unschedulable:
            ordinal = int(item["metadata"]["labels"].get("apps.kubernetes.io/pod-index", 0))
            binding = {"metadata": {"name": name}, "target": {"name": nodes[ordinal % len(nodes)]}}
            request(self.namespace.path(f"pods/{name}/binding"), binding)
        else:
            condition = {"type": "PodScheduled", "status": "False", "message": f"0/{len(NODES)} nodes are available"}
            self.report(name, item["metadata"]["uid"], {"conditions": [condition]})

    def admit(self, name: str, item: Any) -> Pod:
        if item["spec"]["restartPolicy"] == "Never":
            sandbox = self.jobs
            (sandbox.root / "log").write_text("")
        else:
            user = "{runAsUser}:{runAsGroup}".format_map(item["spec"]["securityContext"])
            sandbox = Container(name, self.dns_names(name, item), user, read_only=True)
            self.update_dns()
        LOGS[f"{self.namespace.name}/{name}"] = sandbox.root / "log"
        self.pods[name] = Pod(self.namespace, item, sandbox, self.hosts)
        return self.pods[name]

    def dns_names(self, pod: str, item: Any) -> list[str]:
        """A Service's name resolves to its pods. An annotation stands for a load balancer's DNS record."""
        names = []
        for name, service in self.namespace.all("services").items():
            spec, domain = service["spec"], f"{name}.{self.namespace.name}.svc"
            is_published = spec["clusterIP"] != "None" or spec.get("publishNotReadyAddresses")
            if is_published and spec["selector"].items() <= item["metadata"]["labels"].items():
                names.append(service["metadata"]["annotations"].get("hostname", domain))
                if name == item["spec"].get("subdomain") and spec["clusterIP"] == "None":
                    names.append(f"{pod}.{domain}")
        return names

    def update_dns(self) -> None:
        if not self.is_dns_stale:
            with self.hosts.open("r+") as hosts:
                hosts.write((self.jobs.root / "etc/hosts").read_text())
                hosts.truncate()

    def report(self, name: str, uid: str, status: Any) -> None:
        if self.statuses.get(uid) != status:
            patch = {"metadata": {"uid": uid}, "status": status}
            code, text = request(self.namespace.path(f"pods/{name}/status"), patch, "PATCH")
            assert code < 300 or code == 404 or "uid" in text.lower(), text
            self.statuses[uid] = status

    def terminate(self, pod: Pod) -> None:
        if not pod.stop(signal.SIGTERM):
            return
        del self.pods[pod.name]
        if pod.sandbox is not self.jobs:
            # The sandbox stays, so that a failed test prints its log.
            self.set_link(pod, "down")
            pod.sandbox.names = []
            publish_names()
            self.update_dns()

    def set_link(self, pod: Pod, state: str) -> None:
        run("ip", "link", "set", pod.sandbox.root.name, state)

    def kill_all(self) -> None:
        eventually("all pods have ended", lambda: all([pod.stop(signal.SIGKILL) for pod in self.pods.values()]))

"""A release of the chart, named ringlog, in a namespace of its own."""

import json
import subprocess
import time
from collections.abc import Callable
from typing import Any

import cert_manager
from containers import PATIENCE_S, WORK, Container, run
from kube import CHART, HELM, Namespace, request
from kubelet import Kubelet
from pod import IMAGE_REPOSITORY, Pod

CONFIG = {
    "ringlog.raft.profile": "dev",
    "ringlog.memory.total.bytes": 536870912,
    "ringlog.balance.disk.max.percent": 100,
}


class Release:
    """Use it in a `with` statement. Pods start, stop and are probed only while a method of this class waits."""

    def __init__(self, name: str) -> None:
        self.namespace, self.client = Namespace(name), Container("client")
        self.kubelet = Kubelet(self.namespace)
        self.pods = self.kubelet.pods
        self.domain = f"ringlog-peers.{name}.svc"
        self.options = f"-b {self.domain}"
        # They run after every step.
        self.watchers: list[Callable[[], None]] = []

    def __enter__(self) -> Release:
        return self

    def __exit__(self, *_: object) -> None:
        self.kubelet.kill_all()

    def until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition():
            probes = {name: pod.main.probe_output for name, pod in self.pods.items() if not pod.is_ready()}
            assert time.monotonic() < deadline, f"timed out: {what}; unready: {probes}"
            time.sleep(0.1)
            self.kubelet.step()
            for watcher in self.watchers:
                watcher()

    def helm(self, *arguments: str) -> str | None:
        """Returns Helm's output if it fails."""
        with (WORK / "helm.log").open("w") as log:
            helm = subprocess.Popen([*HELM, "-n", self.namespace.name, *arguments], stdout=log, stderr=log)
        try:
            self.until(f"helm {arguments[0]} ends", lambda: helm.poll() is not None)
        finally:
            helm.kill()
        return (WORK / "helm.log").read_text() if helm.returncode else None

    def install(self, values: dict[str, Any]) -> None:
        file = WORK / "values.json"
        file.write_text(json.dumps({"shards": 1, "config": CONFIG, "image": {"repository": IMAGE_REPOSITORY}} | values))
        run(*HELM, "lint", "--strict", CHART, "-f", file)
        error = self.helm("install", "ringlog", CHART, "-f", str(file))
        assert error is None, error

    def try_upgrade(self, values: str, *flags: str) -> str | None:
        return self.helm("upgrade", "ringlog", CHART, "--reuse-values", f"--set={values}", *flags)

    def upgrade(self, values: str, *flags: str) -> None:
        error = self.try_upgrade(values, *flags)
        assert error is None, error

    def run_cert_manager(self) -> None:
        self.watchers.append(lambda: cert_manager.issue(self.namespace))

    def stateful_set(self) -> Any:
        return self.namespace.get("statefulsets/ringlog", "apps")

    def broker(self, ordinal: int) -> Pod:
        return self.pods[f"ringlog-{ordinal}"]

    def uids(self, *ordinals: int) -> list[str | None]:
        """Identifies the pods. A pod that is being deleted gives None."""
        pods = self.namespace.all("pods")
        found = [pods.get(f"ringlog-{n}", {}).get("metadata", {}) for n in ordinals]
        return [None if "deletionTimestamp" in it else it.get("uid") for it in found]

    def await_brokers(self) -> None:
        """Waits until all pods have the current template, and are ready."""

        def is_done() -> bool:
            it = self.stateful_set()
            status, replicas = it["status"], it["spec"]["replicas"]
            counts = [status.get(name) for name in ("replicas", "readyReplicas", "updatedReplicas")]
            if status.get("observedGeneration") != it["metadata"]["generation"] or counts != [replicas] * 3:
                return False
            pods = [self.pods.get(f"ringlog-{n}") for n in range(replicas)]
            return [pod and pod.is_ready() and pod.uid for pod in pods] == self.uids(*range(replicas))

        self.until("all brokers are updated and ready", is_done)

    def await_pod(self, component: str) -> Pod:
        def ready() -> list[Pod]:
            pods = self.pods.values()
            return [it for it in pods if it.labels["app.kubernetes.io/component"] == component and it.is_ready()]

        self.until(f"the {component} is ready", ready)
        return ready()[0]

    def evict(self, ordinal: int, query: str = "") -> str | None:
        """Requests what `kubectl drain` does. Returns the response if it is a refusal."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"ringlog-{ordinal}"}}
        status, text = request(self.namespace.path(f"pods/ringlog-{ordinal}/eviction{query}"), eviction)
        assert status in (201, 429), text
        return text if status == 429 else None

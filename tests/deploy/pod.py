"""Runs one pod as a kubelet does: its volumes, containers and readiness probes. Nothing here blocks for long."""

import base64
import contextlib
import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from containers import GATEWAY, WORK, Container
from kube import Namespace

# Only images from this repository can be pulled.
IMAGE_REPOSITORY = "registry.example/ringlog"
PROBE_PERIOD_S = 0.3
BACKOFF_S = 1


class Process:
    """A container of a pod. It shares the sandbox's network and image, and has its own mounts."""

    def __init__(self, pod: Pod, spec: Any) -> None:
        self.pod, self.spec = pod, spec
        self.process: subprocess.Popen[bytes] | None = None
        self.probe: subprocess.Popen[str] | None = None
        self.is_ready, self.probe_output = False, ""
        self.start_at = self.probe_at = 0.0
        self.failures, self.signalled = 0, (0, 0)

    def start(self) -> None:
        sandbox = self.pod.sandbox
        mounts = [f"mount -t tmpfs tmpfs {sandbox.root}/mnt", f"mount --bind {self.pod.hosts} {sandbox.root}/etc/hosts"]
        for mount in self.spec.get("volumeMounts", []):
            options = "bind,X-mount.mkdir" + ",ro" * mount.get("readOnly", False)
            mounts.append(f"mount -o {options} {self.pod.volumes[mount['name']]} {sandbox.root}{mount['mountPath']}")
        env = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": "6443"}
        fields = {"metadata.name": self.pod.name, "spec.nodeName": self.pod.spec["nodeName"]}
        fields["status.hostIP"] = sandbox.address
        for it in self.spec.get("env", []):
            source = it.get("valueFrom")
            env[it["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else it.get("value", "")
        expanded = ["$$", *(f"$({variable})" for variable in env)]
        assert not any(it in json.dumps(self.spec) for it in expanded), "a kubelet would change the command"
        self.env = [f"{name}={value}" for name, value in env.items()]
        line = ["unshare", "--mount", "sh", "-ec", "\n".join([*mounts, 'exec "$@"']), "mount", *sandbox.prefix]
        line += [*self.env, *self.spec.get("command", ["entrypoint"]), *self.spec.get("args", [])]
        with (sandbox.root / "log").open("a") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.start_at = time.monotonic() + BACKOFF_S

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def pid(self) -> int | None:
        """The container's first process, once it has left root behind."""
        if self.process and self.is_running():
            with contextlib.suppress(OSError):
                for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                    if f"Uid:\t{self.pod.user}\t" in Path(f"/proc/{child}/status").read_text():
                        return int(child)
        return None

    def signal(self, number: int) -> None:
        """Sends each signal once, as a kubelet does."""
        if (pid := self.pid()) and (pid, number) != self.signalled:
            self.signalled = (pid, number)
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def exec_line(self, *command: str) -> list[str]:
        enter = f"nsenter --target={self.pid()} --all --root --wd --setuid={self.pod.user} --setgid={self.pod.group}"
        return [*enter.split(), "env", "-i", "PATH=/usr/local/bin:/usr/bin", *self.env, *command]

    def probe_command(self, probe: Any) -> list[str]:
        if "exec" in probe:
            return list(probe["exec"]["command"])
        get = probe["httpGet"]
        port = next(it["containerPort"] for it in self.spec["ports"] if it["name"] == get["port"])
        url = f"{get['scheme']}://{self.pod.sandbox.address}:{port}{get['path']}"
        return f"curl -fsSk --max-time {probe['timeoutSeconds']} {url}".split()

    def check_readiness(self) -> None:
        probe = self.spec.get("readinessProbe")
        if self.probe and self.probe.poll() is not None:
            self.probe_output = self.probe.communicate()[0]
            self.failures = self.failures + 1 if self.probe.returncode else 0
            self.is_ready = self.failures == 0 or (self.is_ready and self.failures < probe["failureThreshold"])
            self.probe, self.probe_at = None, time.monotonic() + PROBE_PERIOD_S
        if not probe or not self.is_running():
            self.is_ready = self.is_running()
        elif not self.probe and time.monotonic() >= self.probe_at and self.pid():
            line = self.exec_line(*self.probe_command(probe))
            self.probe = subprocess.Popen(line, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def status(self, waiting: str) -> Any:
        state: Any = {"waiting": {"reason": waiting}}
        if self.is_running():
            state = {"running": {}}
        elif self.process and self.pod.spec["restartPolicy"] == "Never":
            state = {"terminated": {"exitCode": self.process.returncode}}
        elif self.process:
            state = {"waiting": {"reason": "CrashLoopBackOff"}}
        fixed = {"name": self.spec["name"], "image": self.spec["image"], "imageID": "", "restartCount": 0}
        return fixed | {"state": state, "ready": self.is_ready}


class Pod:
    def __init__(self, namespace: Namespace, item: Any, sandbox: Container, hosts: Path) -> None:
        self.namespace, self.sandbox, self.hosts = namespace, sandbox, hosts
        self.name, self.uid, self.spec = item["metadata"]["name"], item["metadata"]["uid"], item["spec"]
        self.labels = item["metadata"]["labels"]
        self.user, self.group = self.spec["securityContext"]["runAsUser"], self.spec["securityContext"]["fsGroup"]
        self.inits = [Process(self, it) for it in self.spec.get("initContainers", [])]
        self.containers = [Process(self, it) for it in self.spec["containers"]]
        self.main = self.containers[0]
        self.volumes: dict[str, Path] = {}
        self.files: dict[Path, bytes] = {}
        self.has_volumes = self.is_stopping = False

    def content(self, source: Any, objects: Callable[[str], dict[str, Any]]) -> dict[str, bytes]:
        """The files of a volume. Raises KeyError if an object is missing."""
        if projected := source.get("projected"):
            return {name: data for it in projected["sources"] for name, data in self.content(it, objects).items()}
        if token := source.get("serviceAccountToken"):
            account = self.spec["serviceAccountName"]
            return {token["path"]: self.token(account)} if not self.has_volumes else {}
        if secret := source.get("secret"):
            if secret.get("optional") and secret["secretName"] not in objects("secrets"):
                return {}
            data = objects("secrets")[secret["secretName"]]["data"]
            items = secret.get("items") or [{"key": key, "path": key} for key in data]
            return {item["path"]: base64.b64decode(data[item["key"]]) for item in items}
        if config := source.get("configMap"):
            return {name: text.encode() for name, text in objects("configmaps")[config["name"]]["data"].items()}
        return {}

    def token(self, account: str) -> bytes:
        return str(self.namespace.create(f"serviceaccounts/{account}/token", account)["status"]["token"]).encode()

    def update_volumes(self, objects: Callable[[str], dict[str, Any]]) -> None:
        for volume in self.spec.get("volumes", []):
            directory = WORK / "volumes" / self.uid / volume["name"]
            try:
                files = self.content(volume, objects)
                if claim := volume.get("persistentVolumeClaim"):
                    uid = objects("persistentvolumeclaims")[claim["claimName"]]["metadata"]["uid"]
                    directory = WORK / "volumes" / uid
            except KeyError:
                return
            self.volumes[volume["name"]] = directory
            directory.mkdir(parents=True, exist_ok=True)
            os.chown(directory, 0, self.group)
            directory.chmod(0o2775 if "emptyDir" in volume or claim else 0o2755)
            for name, data in files.items():
                if self.files.get(directory / name) != data:
                    self.files[directory / name] = data
                    (directory / "new").write_bytes(data)
                    (directory / "new").chmod(volume.get("secret", {}).get("defaultMode", 0o644))
                    (directory / "new").rename(directory / name)
        self.has_volumes = True

    def step(self) -> Any:
        """Starts what is due, and returns the pod's status."""
        inits = [it for it in self.inits if not it.process or it.process.poll() != 0]
        due, waiting = inits[:1] or self.containers, "PodInitializing"
        if not self.has_volumes:
            due, waiting = [], "ContainerCreating"
        elif not self.main.spec["image"].startswith(f"{IMAGE_REPOSITORY}:"):
            due, waiting = [], "ImagePullBackOff"
        restarts = self.spec["restartPolicy"] == "Always"
        for it in due:
            if not it.process or (restarts and not it.is_running() and time.monotonic() >= it.start_at):
                it.start()
        for it in self.containers:
            it.check_readiness()
        statuses = [it.status(waiting) for it in self.containers]
        phase = "Running" if self.main.process else "Pending"
        if ended := statuses[0]["state"].get("terminated"):
            phase = "Failed" if ended["exitCode"] else "Succeeded"
        ready = {"type": "Ready", "status": str(self.is_ready())}
        return {"phase": phase, "podIP": self.sandbox.address, "conditions": [ready], "containerStatuses": statuses}

    def is_ready(self) -> bool:
        return not self.is_stopping and all(it.is_ready for it in self.containers)

    def stop(self, number: int) -> bool:
        """Signals the containers. Returns whether all have ended."""
        self.is_stopping = True
        for it in self.inits + self.containers:
            it.signal(number)
        return not any(it.is_running() for it in self.inits + self.containers)

"""Registers schemas through two registry instances. An acknowledged schema must keep its id, version and text."""

import base64
import contextlib
import json
import random
import ssl
import threading
from http.client import HTTPException, HTTPSConnection
from typing import Any

from cluster import SoakCluster
from harness import same
from ports import reserve
from rig import waits
from rig.brokers import Process
from workload import PREFIX, SCHEMAS, configs

VERSIONS = 5
# The first subject stays, and so do this many of the latest. Deleting the others bounds the topic.
SUBJECTS_KEPT = 6


def schema(number: int) -> dict[str, Any]:
    """Each version of a subject adds an optional field."""
    subject, version = divmod(number, VERSIONS)
    fields = [{"name": f"f{n}", "type": "int", "default": n} for n in range(version + 1)]
    text = json.dumps({"type": "record", "name": f"R{subject}", "fields": fields}, separators=(",", ":"))
    return {"subject": f"{PREFIX}{subject}", "version": version + 1, "schema": text}


class Instance:
    """A registry with HTTPS and logins."""

    def __init__(self, stack: contextlib.ExitStack, cluster: SoakCluster, name: str) -> None:
        self.cluster, self.port = cluster, reserve()
        self.tls = ssl.create_default_context(cafile=cluster.login.ca)
        command = [cluster.binary, "registry", "serve", f"--listen=127.0.0.1:{self.port}", "--login"]
        command += ["-b", cluster.bootstrap, "-F", f"{cluster.tls}/admin.properties"]
        command += [f"--cert={cluster.tls}/node-1/server.pem", f"--key={cluster.tls}/node-1/server.key"]
        self.process = Process(stack, cluster.directory / f"{name}.log", command)

    def call(self, method: str, route: str, body: object = None) -> Any:
        """Retries like a client: only if the instance or the brokers are unavailable."""
        login, tasks, responses = self.cluster.login, self.cluster.tasks, []
        headers = {"Authorization": "Basic " + base64.b64encode(f"{login.name}:{login.password}".encode()).decode()}

        def has_responded() -> bool:
            self.process.log.check()
            self.process.check_alive()
            http = HTTPSConnection("127.0.0.1", self.port, timeout=120, context=self.tls)
            with contextlib.suppress(OSError, HTTPException), contextlib.closing(http):
                http.request(method, route, json.dumps(body) if body else None, headers)
                if (response := http.getresponse()).status < 500:
                    responses.append((response.status, json.load(response)))
            tasks.work["registry retries"] += not responses
            return bool(responses)

        waits.until(has_responded, f"{self.process.name} responds to {method} {route}", every_s=0.5)
        ((status, document),) = responses
        # An earlier attempt may have deleted the subject.
        assert status == 200 or (method, status) == ("DELETE", 404), f"{method} {route}: {status} {document}"
        return document

    def register(self, number: int, above: int) -> int:
        it = schema(number)
        new = int(self.call("POST", f"/subjects/{it['subject']}/versions", {"schema": it["schema"]})["id"])
        assert new > above, f"schema {number} got the id {new}, but {above} was assigned before"
        return new

    def check(self, ids: dict[int, int]) -> None:
        for number, schema_id in ids.items():
            it = {**schema(number), "id": schema_id}
            same(self.call("GET", f"/schemas/ids/{schema_id}")["schema"], it["schema"], f"the text of id {schema_id}")
            found = self.call("GET", f"/subjects/{it['subject']}/versions/{it['version']}")
            same({name: found[name] for name in it}, it, f"schema {number} in {self.process.name}")


class Schemas:
    def __init__(self, stack: contextlib.ExitStack, cluster: SoakCluster, seed: int) -> None:
        self.work, self.random = cluster.tasks.work, random.Random(seed)
        # The topic is protected, so its tombstones' retention cannot be lowered later.
        compacted = {"segment.ms": 30_000, "delete.retention.ms": 300_000, "min.cleanable.dirty.ratio": 0.1}
        cluster.client("topic", "create", SCHEMAS, "--config=cleanup.policy=compact", *configs(compacted))
        self.instances = [Instance(stack, cluster, f"registry{n}") for n in range(2)]
        self.ids: dict[int, int] = {}  # by number, from the acknowledgement until the deletion starts
        self.lock = threading.Lock()
        self.step()

    def step(self) -> None:
        """A change through one instance must be visible through the other at once."""
        (writer, reader), number = self.random.sample(self.instances, 2), self.work["schemas"]
        with self.lock:
            self.ids[number] = writer.register(number, above=self.ids.get(number - 1, 0))
            reader.check({it: self.ids[it] for it in (number, self.random.choice(list(self.ids)))})
            self.work["schemas"] += 1
            old = number - SUBJECTS_KEPT * VERSIONS
            if old > 0 and old % VERSIONS == 0:
                self.ids = {it: self.ids[it] for it in self.ids if it not in range(old, old + VERSIONS)}
                for query in "", "?permanent=true":
                    writer.call("DELETE", f"/subjects/{schema(old)['subject']}{query}")
                self._check_subjects(reader)
                self.work["deleted subjects"] += 1

    def _check_subjects(self, instance: Instance) -> None:
        kept = {schema(number)["subject"] for number in self.ids}
        same(set(instance.call("GET", "/subjects?deleted=true")), kept, f"the subjects in {instance.process.name}")

    def check(self) -> None:
        with self.lock:
            for instance in self.instances:
                instance.check(self.ids)
                self._check_subjects(instance)

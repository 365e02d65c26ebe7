"""Keeps a team's resources with `ringlog export` and `ringlog apply`, and checks its role and the topic policies."""

import contextlib

from cluster import SoakCluster
from harness import raises
from rig import waits
from rig.brokers import CommandFailed

TEAM, POLICY, PARTITIONS_MAX = "guests", "ringlog.topic.policy", 32
DECLARED = f"""
settings:
  {POLICY}.max.partitions.per.topic: {PARTITIONS_MAX}
  {POLICY}.protected.topics: {TEAM}
topics: [{{name: {TEAM}, partitions: 1}}]
roles: [{{name: {TEAM}, members: [User:other]}}]
acls: [{{principal: "Role:{TEAM}", operations: [write], resource: topic, name: {TEAM}}}]
"""
DRIFT = f"""
topics: [{{name: {TEAM}, settings: {{segment.ms: 3600000}}}}]
roles: [{{name: {TEAM}, members: [User:app]}}]
acls: [{{principal: "User:other", operations: [read], resource: topic, name: {TEAM}}}]
"""
PRUNE = "--prune=topic-settings,roles,acls", f"--prefix={TEAM}"
EXPORT = "export", f"--prefix={TEAM}", f"--prefix={POLICY}"


class Declared:
    def __init__(self, cluster: SoakCluster) -> None:
        self.cluster, self.work = cluster, cluster.tasks.work
        self._apply(DECLARED)
        cluster.await_health()
        self.exported = cluster.client(*EXPORT)

    def step(self) -> None:
        """The cluster drifts, which lets the user `app` write. Applying the export must undo that."""
        self._apply(DRIFT)
        waits.until(self._may_write, "a new member of the role may write", every_s=1)

        def has_converged() -> bool:
            self._apply(self.exported, *PRUNE)
            with contextlib.suppress(CommandFailed):
                return self.cluster.client(*EXPORT) == self.exported and not self._may_write()
            return False

        waits.until(has_converged, "the cluster equals its export, and the role has lost its member", every_s=1)
        self.work["applied exports"] += 1
        for command, rule in [
            (["create", f"{TEAM}.wide", f"--partitions={PARTITIONS_MAX + 1}"], "max.partitions.per.topic"),
            (["delete", TEAM], "protected.topics"),
        ]:
            refusal = raises(CommandFailed, self.cluster.client, "topic", *command)
            assert f"{POLICY}.{rule}" in str(refusal), refusal
            self.work["refusals by a topic policy"] += 1

    def _apply(self, text: str, *flags: str) -> None:
        """A fault can interrupt `apply`, or give it stale metadata. Running it again must finish it."""

        def has_no_changes() -> bool:
            with contextlib.suppress(CommandFailed):
                for mode in "--yes", "--check":
                    self.cluster.client("apply", mode, *flags, "-", stdin=text)
                return True
            return False

        waits.until(has_no_changes, "`apply` has finished (see commands.log)", every_s=1)

    def _may_write(self) -> bool:
        try:
            self.cluster.client("produce", TEAM, user="app", stdin="record\n")
        except CommandFailed as error:
            assert "authoriz" in str(error).lower(), error
            return False
        return True

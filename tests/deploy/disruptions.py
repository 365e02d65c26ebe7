"""Drains, upgrades and disk replacements under Kubernetes' real controllers, also of a cluster that is already sick."""

import http.client
import signal
import subprocess
import time

from containers import PATIENCE_S
from kube import api
from pod import IMAGE_REPOSITORY, Pod
from release import Release


def start(release: Release) -> None:
    release.install({})
    release.await_brokers()
    create_topic(release)


def create_topic(release: Release) -> None:
    create = "ringlog topic create orders --partitions 6 --replication-factor 3 --config min.insync.replicas=2"
    release.client.shell(f"{create} {release.options}")
    write(release)


def write(release: Release) -> None:
    # Broker 2 is always up here. Each command would otherwise first wait for an address that does not respond.
    produce = "ringlog produce orders --acks all --timeout 20s -b ringlog-2"
    release.client.shell("\n".join(f"echo x | {produce} -p {partition}" for partition in range(6)))


def keep_two_brokers(release: Release) -> None:
    """From now on, the test fails if two pods are down at once."""

    def check() -> None:
        up = [pod.name for pod in map(release.pods.get, names) if pod and pod.main.is_running() and not pod.is_stopping]
        assert len(up) >= 2, f"only {up} is left"

    names = [f"ringlog-{n}" for n in range(3)]
    release.watchers.append(check)


def strand(release: Release, ordinal: int) -> None:
    """Leaves a pod Pending."""
    name = f"ringlog-{ordinal}"
    release.kubelet.unschedulable.add(name)
    release.namespace.delete(f"pods/{name}")
    release.until(f"{name} is Pending", lambda: name not in release.pods and release.uids(ordinal) != [None])


def restart(release: Release, ordinal: int, has_new_disk: bool = False) -> Pod:
    """Returns the new pod as soon as its broker's process runs."""
    name, old = f"ringlog-{ordinal}", release.broker(ordinal)
    if has_new_disk:
        release.namespace.delete(f"persistentvolumeclaims/data-{name}")
    release.namespace.delete(f"pods/{name}")
    release.until(f"{name} runs", lambda: release.pods.get(name, old) is not old and release.pods[name].main.pid())
    assert (release.pods[name].volumes["data"] != old.volumes["data"]) == has_new_disk
    return release.pods[name]


def get(pod: Pod, route: str) -> str:
    """Returns the body of a successful response, or else nothing."""
    connection = http.client.HTTPConnection(pod.sandbox.address, 9640, timeout=5)
    try:
        connection.request("GET", f"/{route}")
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else ""
    except (OSError, http.client.HTTPException):
        return ""
    finally:
        connection.close()


def await_synced(pod: Pod) -> None:
    """Returns as early as it can. It does not advance the kubelet, so no probe runs meanwhile."""
    deadline = time.monotonic() + PATIENCE_S
    while not get(pod, "health/synced"):
        assert time.monotonic() < deadline, f"timed out: {pod.name} is in sync"
        time.sleep(0.005)


def test_a_cut_off_broker_blocks_the_eviction_of_another() -> None:
    with Release("cut-off") as release:
        start(release)
        release.until("an eviction is allowed", lambda: release.evict(1, "?dryRun=All") is None)
        release.kubelet.set_link(release.broker(0), "down")
        release.until("an eviction is refused", lambda: release.evict(1, "?dryRun=All"))
        assert "disruption budget" in str(release.evict(1))
        write(release)
        release.until("only pod 0 is unready", lambda: [release.broker(n).is_ready() for n in range(3)] == [0, 1, 1])
        assert "is not stable: " in release.broker(0).main.probe_output

        release.kubelet.set_link(release.broker(0), "up")
        release.until("pod 1 is evicted", lambda: release.evict(1) is None)
        release.until("pod 1 has stopped", lambda: "ringlog-1" not in release.pods)
        write(release)


def test_an_upgrade_beside_a_pending_pod_is_refused() -> None:
    with Release("pending") as release:
        start(release)
        strand(release, 0)
        keep_two_brokers(release)
        before = release.uids(1, 2)
        # This one restarts no pod.
        release.upgrade("disruptionBudget.maxUnavailable=1")
        refusal = str(release.try_upgrade("podLabels.round=two,upgradeCheck.waitSeconds=1"))
        assert "ringlog-0: the broker is not running: 0/4 nodes are available" in refusal, refusal
        write(release)
        assert release.uids(1, 2) == before
        assert "update is paused" in str(release.try_upgrade("upgradeCheck.enabled=false"))

        release.kubelet.unschedulable.clear()
        release.upgrade("podLabels.round=two")
        release.await_brokers()
        assert [release.broker(n).labels["round"] for n in range(3)] == ["two"] * 3
        assert release.stateful_set()["spec"]["updateStrategy"]["type"] == "RollingUpdate"
        write(release)


def test_a_roll_waits_for_a_broker_that_fails_meanwhile() -> None:
    with Release("mid-roll") as release:
        start(release)
        before = release.uids(0, 1, 2)
        release.kubelet.unschedulable.add("ringlog-2")
        # As `kubectl rollout restart` does.
        patch = {"spec": {"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}}}}
        api(release.namespace.path("statefulsets/ringlog", "apps"), patch, "PATCH")
        release.until("pod 2 has stopped", lambda: "ringlog-2" not in release.pods)
        # Pod 0 fails once pod 2 is back, but before a probe has seen that.
        release.kubelet.unschedulable.clear()
        release.until("pod 2 runs", lambda: "ringlog-2" in release.pods and release.broker(2).main.pid())
        await_synced(release.broker(2))
        release.kubelet.set_link(release.broker(0), "down")

        def waits_for_pod_0() -> bool:
            assert release.uids(0, 1) == before[:2], "the roll went on"
            return release.broker(2).main.probe_output.startswith("ringlog-0.")

        release.until("pod 2 waits for pod 0", waits_for_pod_0)
        write(release)
        release.kubelet.set_link(release.broker(0), "up")
        keep_two_brokers(release)
        release.await_brokers()
        assert not set(release.uids(0, 1, 2)) & set(before)


def test_a_broker_on_a_new_disk_is_ready_only_as_a_voter() -> None:
    with Release("disks") as release:
        # Without a topic, a broker has nothing to copy, and is in sync at once.
        release.install({})
        release.await_brokers()
        keep_two_brokers(release)
        for ordinal in (0, 1):
            replace_disk(release, ordinal)
        create_topic(release)
        replace_disk(release, 2)
        assert release.client.shell(f"ringlog consume orders --exit-at-end {release.options}") == "x\n" * 6


def replace_disk(release: Release, ordinal: int) -> None:
    pod = restart(release, ordinal, has_new_disk=True)
    others = [it.main for it in release.pods.values() if it is not pod]
    await_synced(pod)
    # The broker stays a learner for about 100 ms more, or for as long as the voters are paused.
    for other in others:
        other.signal(signal.SIGSTOP)
    if "ringlog_raft_learners 1" in get(pod, "metrics"):
        command = pod.main.exec_line(*pod.main.probe_command(pod.main.spec["readinessProbe"]))
        probe = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
        # The paused voters fail the probe too, but only after the broker's own check.
        is_refused = probe.returncode != 0 and probe.stdout.startswith("127.0.0.1 is not stable")
        assert is_refused or "ringlog_raft_voters 3" in get(pod, "metrics"), f"a learner is ready: {probe.stdout}"
    for other in others:
        other.signal(signal.SIGCONT)
    release.await_brokers()
    assert "ringlog_raft_voters 3" in get(pod, "metrics")


def test_a_broker_restarts_while_dns_has_its_old_address() -> None:
    with Release("stale-dns") as release:
        start(release)
        release.kubelet.is_dns_stale = True
        hosts = release.kubelet.hosts.read_text()
        await_synced(restart(release, 2))
        # Every write and the quorum now need broker 2.
        strand(release, 1)
        write(release)
        assert release.kubelet.hosts.read_text() == hosts
        assert release.broker(2).sandbox.address not in hosts.split()


def test_an_upgrade_repairs_a_wrong_image_and_bad_values() -> None:
    with Release("repair") as release:
        release.install({"image": {}})
        release.until("the pods exist", lambda: len(release.pods) == 3)
        # All brokers now run, but cannot find each other.
        release.upgrade(f"image.repository={IMAGE_REPOSITORY},config.ringlog\\.peer\\.listen=127.0.0.1:7000")
        release.until("the brokers run", lambda: sum(pod.main.is_running() for pod in release.pods.values()) == 3)
        release.upgrade("config.ringlog\\.peer\\.listen=0.0.0.0:7000", "--wait")
        release.await_brokers()
        release.client.round_trip(release.options, 3)

        keep_two_brokers(release)
        before = release.uids(0, 1)
        release.upgrade("config.ringlog\\.shards=many")
        release.until("pod 2 fails", lambda: "ringlog-2" in release.pods and "many" in release.broker(2).sandbox.log())
        assert release.helm("rollback", "ringlog") is None
        release.await_brokers()
        assert release.uids(0, 1) == before

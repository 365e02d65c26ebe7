"""Builds the Dockerfile's last stage with buildah, and runs it in namespaces."""

import itertools
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
WORK = Path(os.environ["DEPLOY_WORK"])
BINARY = os.environ["RINGLOG_BIN"]
PATIENCE_S = 40 * int(os.environ.get("RINGLOG_TEST_PATIENCE", "3"))
GATEWAY = "192.0.2.1"
IMAGE = WORK / "image"
CHECKOUT = WORK / "checkout"
BUILDAH = ["buildah", f"--root={WORK}/storage", f"--runroot={WORK}/buildah", "--storage-driver=vfs"]
# The image's user, variables, entry point and command.
CONFIG: dict[str, Any] = {}
ALL: list[Container] = []
NUMBERS = itertools.count(2)

# The arguments are the root directory, its mount option, the host name, the user, and the command.
ENTER = """
mount --rbind "$1" "$1"; cd "$1"
mount --bind -o ro ../usr usr
mount --rbind /dev dev; mount --rbind /sys sys; mount -t proc proc proc; mount --rbind mnt mnt
mount -t tmpfs tmpfs dev/shm
mount -o "remount,bind,$2" "$1"
echo "$3" > proc/sys/kernel/hostname
exec chroot . setpriv --reuid "${4%:*}" --regid "${4#*:}" --clear-groups --no-new-privs "${@:5}"
"""


def run(*command: str | Path, text: str = "", fails: bool = False) -> str:
    """Returns the output, or the error of a command that must fail."""
    result = subprocess.run(command, input=text, text=True, capture_output=True, timeout=PATIENCE_S)
    assert (result.returncode != 0) == fails, f"{command[-8:]}: {result.stdout}{result.stderr}"
    return result.stderr if fails else result.stdout


def eventually(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)


def enter(root: Path, name: str, user: str, access: str = "rw") -> list[str]:
    namespaces = ["unshare", "--mount", "--uts", "--pid", "--fork"]
    environment = ["env", "-i", *CONFIG["Env"]]
    return [*namespaces, "bash", "-ec", ENTER, "enter", str(root), access, name, user, *environment]


def prepare() -> None:
    # Brokers size themselves by the cores.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "-b", "-", text=f"link set lo up\nlink add br0 up type bridge\naddr add {GATEWAY}/24 dev br0\n")
    build()
    CONFIG.update(json.loads(run(*BUILDAH, "inspect", "--type=image", "ringlog"))["OCIv1"]["config"])
    run("cp", "-al", run(*BUILDAH, "mount", run(*BUILDAH, "from", "--pull-never", "ringlog").strip()).strip(), IMAGE)
    # Containers share it, which makes them cheap to create.
    (IMAGE / "usr").rename(WORK / "usr")
    for name in ("usr", "dev", "sys", "proc"):
        (IMAGE / name).mkdir(exist_ok=True)
    for name, text in {"nsswitch.conf": "hosts: files\n", "host.conf": "multi on\n", "hosts": ""}.items():
        (IMAGE / "etc" / name).write_text(text)


def check_out_as_on_windows() -> None:
    git = ["git", "-C", str(WORK / "clone"), "-c", "core.autocrlf=true"]
    shutil.copytree(REPOSITORY / "tools/compose", WORK / "clone/tools/compose")
    for attributes in REPOSITORY.glob(".gitattributes"):
        shutil.copy(attributes, WORK / "clone")
    run(*git, "init")
    run(*git, "add", ".")
    run(*git, "checkout-index", "--all", f"--prefix={CHECKOUT}/")


def build() -> None:
    """Builds the image `ringlog`. The binary under test replaces the first stage, and tests/setup made the base."""
    check_out_as_on_windows()
    stage = (CHECKOUT / "tools/compose/Dockerfile").read_text().split("\nFROM ")[-1]
    base = run(*BUILDAH, "from", "scratch").strip()
    run("cp", "-a", f"{os.environ['DEPLOY_BASE']}/.", run(*BUILDAH, "mount", base).strip())
    run(*BUILDAH, "config", "--env=PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", base)
    run(*BUILDAH, "commit", "--rm", base, stage.split()[0])
    run("strip", "-o", CHECKOUT / "ringlog", BINARY)
    file = WORK / "Dockerfile"
    file.write_text(f"FROM scratch AS build\nCOPY ringlog /ringlog/target/release/ringlog\nFROM {stage}")
    run(*BUILDAH, "build", "--isolation=chroot", "--pull-never", "--tag=ringlog", "--file", file, CHECKOUT)


def publish_names() -> None:
    """All containers have a hard link to this file."""
    lines = [f"{container.address} {name}\n" for container in ALL for name in container.names]
    with (IMAGE / "etc/hosts").open("r+") as hosts:
        hosts.write("127.0.0.1 localhost\n" + "".join(lines))
        hosts.truncate()


class Container:
    """A root directory and a network namespace."""

    def __init__(self, name: str, aliases: Sequence[str] = (), user: str = "", read_only: bool = False) -> None:
        number = next(NUMBERS)
        self.name, self.names, self.address = name, [name, *aliases], f"192.0.2.{number}"
        self.root, network = WORK / f"c{number}", f"c{number}"
        self.network = network
        self.process: subprocess.Popen[bytes] | None = None
        self.volumes: list[Path] = []
        self.prefix = ["nsenter", f"--net=/run/netns/{network}"]
        self.prefix += enter(self.root, name, user or CONFIG["User"], "ro" if read_only else "rw")
        run("cp", "-al", IMAGE, self.root)
        (self.root / "log").touch()
        run("ip", "netns", "add", network)
        run(*f"ip link add {network} up master br0 type veth peer name eth0 netns {network}".split())
        setup = f"link set lo up\nlink set eth0 up\naddr add {self.address}/24 dev eth0\n"
        run("ip", "-n", network, "-b", "-", text=setup)
        ALL.append(self)
        publish_names()

    def write(self, name: str, content: str | bytes, mode: int = 0o644) -> None:
        path, new = self.root / name[1:], self.root / "new"
        path.parent.mkdir(parents=True, exist_ok=True)
        new.write_bytes(content.encode() if isinstance(content, str) else content)
        new.chmod(mode)
        new.rename(path)

    def mount(self, volume: str, name: str) -> None:
        """Mounts a named volume. As in an engine, a new one copies the image's directory, or else belongs to root."""
        source, target = WORK / f"volume-{volume}", self.root / name[1:]
        target.mkdir(parents=True, exist_ok=True)
        if not source.exists():
            run("cp", "-a", target, source)
        run("mount", "--bind", source, target)
        self.volumes.append(target)

    def start(self, env: Mapping[str, str], args: Sequence[str] = (), command: Sequence[str] = ()) -> Container:
        if not command:
            command, args = CONFIG["Entrypoint"], args or CONFIG["Cmd"]
        line = [*self.prefix, *(f"{name}={value}" for name, value in env.items()), *command, *args]
        with (self.root / "log").open("w") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def log(self) -> str:
        return (self.root / "log").read_text()

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def wait_for(self, text: str) -> Container:
        eventually(text, lambda: text in self.log() or not self.is_running())
        assert text in self.log(), f"{self.name} ended without {text!r}"
        return self

    def wait(self) -> int:
        assert self.process
        return self.process.wait(PATIENCE_S)

    def stop(self, signal: str = "TERM") -> int:
        """Signals only the container's first process, as an engine does."""
        assert self.process
        subprocess.run(["pkill", f"-{signal}", "--parent", str(self.process.pid)])
        return self.wait()

    def remove(self) -> None:
        if self.is_running():
            self.stop("KILL")
        ALL.remove(self)
        publish_names()
        for volume in self.volumes:
            run("umount", volume)
        shutil.rmtree(self.root)

    def shell(self, script: str, fails: bool = False) -> str:
        return run(*self.prefix, "sh", "-ec", script, fails=fails)

    def members(self, options: str) -> Any:
        return json.loads(self.shell(f"ringlog cluster status --json {options}"))["members"]

    def round_trip(self, options: str, replicas: int = 1) -> None:
        topic = f"t{time.monotonic_ns()}"
        self.shell(f"ringlog topic create {topic} --partitions 4 --replication-factor {replicas} {options}")
        self.shell(f"echo hello | ringlog produce {topic} {options}")
        assert self.shell(f"ringlog consume {topic} --count 1 {options}") == "hello\n"

"""Runs the Dockerfile's last stage in namespaces. The host's /usr stands in for the base image and its packages."""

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
INSTRUCTIONS: dict[str, str] = {}
ALL: list["Container"] = []
NUMBERS = itertools.count(2)

# The arguments are the root directory, its mount option, the host name, the user, and the command.
ENTER = """
mount --bind "$1" "$1"; cd "$1"
mount --bind -o ro /usr usr; mount --bind local usr/local
mount --rbind /dev dev; mount --rbind /sys sys; mount -t proc proc proc; mount --bind mnt mnt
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
    environment = ["env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", *INSTRUCTIONS.get("ENV", "").split()]
    return [*namespaces, "bash", "-ec", ENTER, "enter", str(root), access, name, user, *environment]


def prepare() -> None:
    # Brokers size themselves by the cores.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:2])
    os.umask(0o022)
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "-b", "-", text=f"link set lo up\nlink add br0 up type bridge\naddr add {GATEWAY}/24 dev br0\n")
    for name in ("usr", "local", "dev", "sys", "proc", "etc", "tmp", "mnt"):
        (IMAGE / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64"):
        (IMAGE / name).symlink_to(f"usr/{name}")
    (IMAGE / "tmp").chmod(0o1777)
    (IMAGE / "etc/nsswitch.conf").write_text("hosts: files\n")
    (IMAGE / "etc/host.conf").write_text("multi on\n")
    (IMAGE / "etc/hosts").touch()
    stage = (REPOSITORY / "tools/compose/Dockerfile").read_text().split("\nFROM ")[-1]
    for line in stage.replace("\\\n", "").splitlines():
        instruction, _, rest = line.partition(" ")
        INSTRUCTIONS[instruction] = rest
        if instruction == "COPY":
            source, destination = rest.split()[-2:]
            path = IMAGE / destination.removeprefix("/usr")[1:]
            path.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(BINARY if "--from" in rest else REPOSITORY / source, path)
        elif instruction == "RUN" and "apt-get" not in rest:
            run(*enter(IMAGE, "build", "0:0"), "sh", "-c", rest)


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
        self.process: subprocess.Popen[bytes] | None = None
        self.prefix = ["nsenter", f"--net=/run/netns/{network}"]
        self.prefix += enter(self.root, name, user or INSTRUCTIONS["USER"], "ro" if read_only else "rw")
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

    def start(self, env: Mapping[str, str], args: Sequence[str] = (), command: Sequence[str] = ()) -> "Container":
        if not command:
            command, args = json.loads(INSTRUCTIONS["ENTRYPOINT"]), args or json.loads(INSTRUCTIONS["CMD"])
        line = [*self.prefix, *(f"{name}={value}" for name, value in env.items()), *command, *args]
        with (self.root / "log").open("w") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def log(self) -> str:
        return (self.root / "log").read_text()

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def wait_for(self, text: str) -> "Container":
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

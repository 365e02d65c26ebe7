"""A drive in memory that can stall, lose power, and have limits on bytes and operations.

    the broker's XFS -> loop device -> image on the backing XFS -> loop device -> image on tmpfs

Freezing the backing file system blocks the device's writes, but not the broker's page cache.
Shutting it down fails the blocked writes, and discards what the device has not flushed.
"""

import fcntl
import os
import struct
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from subprocess import DEVNULL, PIPE

from .waits import until

FIFREEZE, FITHAW, FS_IOC_SHUTDOWN = 0xC0045877, 0xC0045878, 0x8004587D
NO_LOG_FLUSH = struct.pack("I", 2)
BACKING_OVERHEAD_MIB = 200
# A frozen file system outlives its namespace. This program thaws it even if the test is killed.
THAW_AT_EOF = f"import fcntl, sys; sys.stdin.read(); fcntl.ioctl(int(sys.argv[1]), {FITHAW})"


def call(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).strip()


def format_image(image: Path, mib: int) -> None:
    image.touch()
    os.truncate(image, mib << 20)
    call("mkfs.xfs", "-q", image)


def unmount(path: Path) -> None:
    """Retries, because io_uring and loop devices release their files asynchronously."""
    until(lambda: subprocess.run(["umount", path], capture_output=True).returncode == 0, f"{path} is unmounted")


class Drive:
    """With `write_cache`, the backing page cache is the device's volatile cache. That doubles the memory used."""

    def __init__(self, stack: ExitStack, root: Path, mib: int, write_cache: bool) -> None:
        self.root, self.backing, self.path = root, root / "backing", root / "mount"
        self.write_cache, self.is_stalled = write_cache, False
        root.mkdir()
        call("mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", root)
        # The kernel detaches a device of `mount -o loop` when its file system is unmounted.
        stack.callback(call, "umount", "--lazy", root)
        self.handles = stack.enter_context(ExitStack())
        self.backing.mkdir()
        self.path.mkdir()
        format_image(root / "image", mib)
        self._mount_backing()
        format_image(self.backing / "image", mib - BACKING_OVERHEAD_MIB)
        self._mount()

    def _mount_backing(self) -> None:
        call("mount", "-t", "xfs", "-o", "loop,noatime", self.root / "image", self.backing)
        # Open it now: after a shutdown every open fails, and the file system could never be thawed.
        self.descriptor = os.open(self.backing, os.O_RDONLY)
        self.handles.callback(os.close, self.descriptor)
        command = ["setsid", sys.executable, "-Sc", THAW_AT_EOF, str(self.descriptor)]
        self.handles.enter_context(subprocess.Popen(command, stdin=PIPE, stderr=DEVNULL, pass_fds=[self.descriptor]))

    def _mount(self) -> None:
        call("mount", "-t", "xfs", "-o", "loop,noatime", self.backing / "image", self.path)
        if not self.write_cache:
            call("losetup", "--direct-io=on", call("findmnt", "--noheadings", "--output=SOURCE", self.path))

    def limit(self, stack: ExitStack, bytes_per_s: int, operations_per_s: int) -> list[str]:
        """Returns a prefix for commands whose reads and writes each get these limits, from a cgroup of their own.

        Raises OSError if the host does not permit that.
        """
        device, name = self.path.stat().st_dev, f"ringlog-test-{os.getpid()}"
        number = f"{os.major(device)}:{os.minor(device)}"
        own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        rates = {"bps": bytes_per_s, "iops": operations_per_s}
        limits = [(way, unit, rate) for way in ("read", "write") for unit, rate in rates.items()]
        if "blkio" in own:
            parent = Path(f"/sys/fs/cgroup/blkio{own['blkio']}")
            writes = [(f"blkio.throttle.{way}_{unit}_device", str(rate)) for way, unit, rate in limits]
        else:
            # In v2 a cgroup with processes cannot give controllers to its children, so the new one is a sibling.
            parent = Path(f"/sys/fs/cgroup{os.path.dirname(own.get('', '/'))}")
            writes = [("io.max", f"{way[0]}{unit}={rate}") for way, unit, rate in limits]
        group = parent / f"{name}-{os.minor(device)}"
        group.mkdir()
        stack.callback(group.rmdir)
        for file, limit in writes:
            with (group / file).open("r+") as control:
                control.write(f"{number} {limit}")
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', f"{group}/cgroup.procs"]

    def partitions(self, topic_directory: str) -> list[int]:
        """The partitions of a topic that have files in the data directory `data`."""
        return sorted(int(path.name) for path in self.path.glob(f"data/topics/{topic_directory}/*"))

    def stall(self) -> None:
        self.is_stalled = True
        fcntl.ioctl(self.descriptor, FIFREEZE)

    def thaw(self) -> None:
        if self.is_stalled:
            self.is_stalled = False
            fcntl.ioctl(self.descriptor, FITHAW)

    def power_off(self) -> None:
        fcntl.ioctl(self.descriptor, FS_IOC_SHUTDOWN, NO_LOG_FLUSH)

    def power_on(self) -> None:
        """The drive must be thawed, and its broker must have exited."""
        self.handles.close()
        unmount(self.path)
        unmount(self.backing)
        self._mount_backing()
        self._mount()

//! Mounts a real file system on a [`Disk`]: FUSE serves the disk as one file, and a loop device turns each flush
//! into an fsync of that file.
//!
//! The FUSE server is a thread of the test process, so only child processes may touch either mount. A thread that
//! waited for them could never exit after a SIGKILL, and would keep the FUSE connection open for ever. As it is, the
//! death of the test process closes the connection, which fails all pending I/O.

use super::disk::{DISK_BYTES, Disk, PowerOff};
use crate::broker::folder;
use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};
use ringlog_test_support::meter::{Limits, Meter};
use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, UNIX_EPOCH};

/// How to create and mount a file system.
#[derive(Clone, Copy)]
pub struct FileSystem {
    pub name: &'static str,
    pub mkfs: &'static str,
    /// Runs before each later mount.
    pub fsck: &'static str,
    mount: &'static str,
}

pub const EXT4: FileSystem = FileSystem {
    name: "ext4",
    mkfs: "mkfs.ext4 -q -F -m 0 -b 4096 -N 16384 -J size=32 -E nodiscard,lazy_itable_init=0,lazy_journal_init=1",
    fsck: "true",
    mount: "mount -t ext4 -o loop",
};

/// Without a journal, an fsync does not commit the metadata of other files.
pub const EXT4_WITHOUT_JOURNAL: FileSystem = FileSystem {
    name: "unjournaled ext4",
    mkfs: "mkfs.ext4 -q -F -m 0 -b 4096 -N 16384 -O ^has_journal,^resize_inode,^metadata_csum,^uninit_bg -E nodiscard",
    // Status 1 means that it has repaired the file system.
    fsck: r#"repair() { e2fsck -f -y "$1" || [ $? = 1 ]; }; repair"#,
    mount: "mount -t ext4 -o loop",
};

/// `nouuid`, because another process's mount namespace can keep the previous mount alive.
pub const XFS: FileSystem =
    FileSystem { name: "xfs", mkfs: "mkfs.xfs -q -f -K", fsck: "true", mount: "mount -t xfs -o loop,nouuid" };

/// What a drive does with a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    /// It is volatile until a flush, which takes at least this long.
    Volatile(Duration),
    /// It is durable at once, and the kernel sends no flushes. The kernel also keeps few dirty pages for the drive, so that
    /// a short run shows what a program that never syncs can keep up.
    None,
}

/// Mounts after its first line of input, and cleans up when its input closes, which also happens if the test process is
/// killed. The last line is the id of a running broker, or empty. The kernel detaches the loop device with the mount,
/// but keeps its settings. Direct I/O lets the device have several requests in flight.
const SUPERVISOR: &str = r#"
trap '' PIPE
dir=$1 prepare=$2 mount=$3 cache=$4 is_direct=$5 broker= sys=
tune() {
  device=$(findmnt --noheadings --output SOURCE "$dir/mount") || return
  [ "$is_direct" = false ] || losetup --direct-io=on "$device" || return
  [ "$cache" = none ] || return 0
  sys=/sys/block/${device#/dev/}
  echo 'write through' > "$sys/queue/write_cache" && echo 134217728 > "$sys/bdi/max_bytes" && echo 1 > "$sys/bdi/strict_limit"
}
{ read -r line && eval "$prepare"' "$dir/fuse/disk"' && $mount "$dir/fuse/disk" "$dir/mount" && tune && echo mounted; } 2>&1
exec > /dev/null 2>&1
while read -r line; do broker=$line; done
[ -z "$broker" ] || kill -9 "$broker"
[ -z "$sys" ] || { echo 'write back' > "$sys/queue/write_cache"; echo 100 > "$sys/bdi/max_ratio"; echo 0 > "$sys/bdi/strict_limit"; }
umount --lazy --no-canonicalize "$dir/mount"
umount --lazy --no-canonicalize "$dir/fuse"
rmdir "$dir/mount" "$dir/fuse" "$dir"
"#;

/// A mounted file system. Dropping it unmounts.
pub struct Mount {
    dir: PathBuf,
    supervisor: Child,
    session: Option<BackgroundSession>,
    meter: Arc<Mutex<Option<Meter>>>,
}

impl Mount {
    /// Runs the command `prepare` on the disk and mounts it. Each flush takes at least `flush_time`.
    pub fn new(
        disk: &Disk,
        file_system: FileSystem,
        prepare: &str,
        flush_time: Duration,
    ) -> Result<Mount, String> {
        Mount::with(disk, file_system, prepare, Cache::Volatile(flush_time), false)
    }

    /// The same for a drive that can be [given limits](Self::set_limits).
    pub fn metered(
        disk: &Disk,
        file_system: FileSystem,
        prepare: &str,
        cache: Cache,
    ) -> Result<Mount, String> {
        Mount::with(disk, file_system, prepare, cache, true)
    }

    fn with(
        disk: &Disk,
        file_system: FileSystem,
        prepare: &str,
        cache: Cache,
        is_direct: bool,
    ) -> Result<Mount, String> {
        let dir = folder().keep();
        for name in ["fuse", "mount"] {
            std::fs::create_dir(dir.join(name)).expect("the directory is writable");
        }
        let mut command = Command::new("sh");
        command.args(["-c", SUPERVISOR, "sh"]).arg(&dir).args([prepare, file_system.mount]);
        command.args([if cache == Cache::None { "none" } else { "volatile" }, &is_direct.to_string()]);
        // In its own process group, it survives a Ctrl-C or a timeout that ends the test.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let supervisor = command.spawn().expect("sh runs");
        let mut mount = Mount { dir, supervisor, session: None, meter: Arc::default() };

        let (delayed, replies) = mpsc::channel::<(u64, Reply)>();
        std::thread::spawn(move || {
            for (done_ns, reply) in replies {
                sleep_until_ns(done_ns);
                reply();
            }
        });
        let server = Server { disk: disk.clone(), cache, meter: Arc::clone(&mount.meter), delayed };
        let session = fuser::spawn_mount(server, mount.dir.join("fuse"), &Config::default());
        mount.session = Some(session.map_err(|error| format!("cannot mount a FUSE file system: {error}"))?);
        mount.send("");
        let mut output = String::new();
        let mut stdout = mount.supervisor.stdout.take().expect("stdout is piped");
        stdout.read_to_string(&mut output).expect("the output is text");
        if output.lines().last() != Some("mounted") {
            return Err(format!("cannot mount {}: {}", file_system.name, output.trim().replace('\n', " ")));
        }
        Ok(mount)
    }

    /// Limits the drive from now on, or ends that.
    pub fn set_limits(&self, limits: Option<Limits>) {
        *self.meter.lock().unwrap_or_else(PoisonError::into_inner) = limits.map(Meter::new);
    }

    /// Makes a drive that has limits serve no new request for this long. It returns at once.
    pub fn stall(&self, duration: Duration) {
        let mut meter = self.meter.lock().unwrap_or_else(PoisonError::into_inner);
        meter.as_mut().expect("the drive has limits").stall(monotonic_ns() + duration.as_nanos() as u64);
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("mount/data")
    }

    /// Names the broker to kill if the test process dies.
    pub fn set_broker(&self, pid: Option<u32>) {
        self.send(&pid.map(|pid| pid.to_string()).unwrap_or_default());
    }

    fn send(&self, line: &str) {
        // This runs during panics too, and a dead supervisor only means less cleanup.
        let _ =
            self.supervisor.stdin.as_ref().map(|mut stdin| stdin.write_all(format!("{line}\n").as_bytes()));
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.set_limits(None);
        // `wait` closes the supervisor's input first.
        let _ = self.supervisor.wait();
    }
}

/// A directory with the one file `disk`.
struct Server {
    disk: Disk,
    cache: Cache,
    meter: Arc<Mutex<Option<Meter>>>,
    /// Replies with the time at which they are due, in that order.
    delayed: mpsc::Sender<(u64, Reply)>,
}

type Reply = Box<dyn FnOnce() + Send>;

impl Server {
    /// Replies to a request of `bytes` when the limits allow it.
    fn complete(&self, bytes: usize, reply: impl FnOnce() + Send + 'static) {
        match &mut *self.meter.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(meter) => {
                let done_ns = meter.charge(monotonic_ns(), bytes as u64);
                self.delayed.send((done_ns, Box::new(reply))).expect("the thread outlives the server");
            }
            None => reply(),
        }
    }
}

const FILE: INodeNo = INodeNo(2);
const REQUESTS_MAX: u16 = 256;
const CACHE_TIME: Duration = Duration::from_secs(3600);

fn attributes(ino: INodeNo) -> FileAttr {
    FileAttr {
        ino,
        size: DISK_BYTES as u64,
        blocks: DISK_BYTES as u64 / 512,
        atime: UNIX_EPOCH,
        mtime: UNIX_EPOCH,
        ctime: UNIX_EPOCH,
        crtime: UNIX_EPOCH,
        kind: if ino == FILE { FileType::RegularFile } else { FileType::Directory },
        perm: 0o700,
        nlink: 1,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: 0,
        blksize: 512,
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // The kernel must not queue requests where the meter does not see them.
        let is_set = config.add_capabilities(InitFlags::FUSE_ASYNC_DIO).is_ok()
            && config.set_max_background(REQUESTS_MAX).is_ok()
            && config.set_congestion_threshold(REQUESTS_MAX).is_ok();
        if is_set { Ok(()) } else { Err(io::ErrorKind::Unsupported.into()) }
    }

    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        if name == "disk" {
            reply.entry(&CACHE_TIME, &attributes(FILE), Generation(0));
        } else {
            reply.error(Errno::ENOENT);
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply.attr(&CACHE_TIME, &attributes(ino));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // No page cache between the loop device and the disk.
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let offset = DISK_BYTES.min(offset as usize);
        match self.disk.read(offset, (size as usize).min(DISK_BYTES - offset)) {
            Ok(bytes) => self.complete(bytes.len(), move || reply.data(&bytes)),
            Err(PowerOff) => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        if offset as usize + bytes.len() > DISK_BYTES {
            return reply.error(Errno::ENOSPC);
        }
        let (write, len) =
            (if self.cache == Cache::None { Disk::write_through } else { Disk::write }, bytes.len());
        match write(&self.disk, offset as usize, bytes) {
            Ok(()) => self.complete(len, move || reply.written(len as u32)),
            Err(PowerOff) => reply.error(Errno::EIO),
        }
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        if let Cache::Volatile(flush_time) = self.cache {
            std::thread::sleep(flush_time);
        }
        match self.disk.flush() {
            Ok(()) => reply.ok(),
            Err(PowerOff) => reply.error(Errno::EIO),
        }
    }
}

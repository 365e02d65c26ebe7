//! What a broker needs of its host, checked at start: each finding is one line that says what to change.

pub mod backend;
mod cgroup;
pub(crate) mod descriptors;
pub(crate) mod drives;
pub mod file_system;
pub mod heap;
pub(crate) mod locked;
pub(crate) mod memory;
pub mod name;
mod privacy;
pub mod sizing;
pub mod syscalls;
pub mod tasks;
pub mod topology;
pub(crate) mod workers;
pub(crate) mod write_lock;

use crate::logging;
pub(crate) use drives::total_bytes;
use file_system::Medium;
use ringlog_machine::base::escape::CommandLine;
use ringlog_platform::owner::{explained_to_broker, user};
use ringlog_storage::disk::is_full;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// File descriptors that a broker must be able to have.
pub const FILES_MIN: u64 = 2048;
/// Those that clients never get. [`descriptors`] reserves more where shards and peers need them.
const FILES_KEPT: u64 = 1536;
const _: () = assert!(FILES_KEPT < FILES_MIN);
/// Magic numbers of file systems that keep nothing.
const TMPFS: i64 = 0x0102_1994;
const RAMFS: i64 = 0x8584_58f6;
const NO_IO_URING: &str = "this kernel has no io_uring: use Linux 5.14 or newer, built with CONFIG_IO_URING";

/// Raises a soft limit to its hard limit, if that is permitted, and returns the soft limit.
fn raise(resource: libc::__rlimit_resource_t) -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is plain data that the call fills.
    if unsafe { libc::getrlimit(resource, &raw mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let raised = libc::rlimit { rlim_cur: limit.rlim_max, ..limit };
    // SAFETY: `raised` is a valid value for the same resource.
    if limit.rlim_cur < limit.rlim_max && unsafe { libc::setrlimit(resource, &raw const raised) } == 0 {
        return Ok(raised.rlim_cur);
    }
    Ok(limit.rlim_cur)
}

fn system_value(name: libc::c_int) -> Option<u64> {
    // SAFETY: a call that takes and returns a number.
    u64::try_from(unsafe { libc::sysconf(name) }).ok()
}

fn page_bytes() -> u64 {
    system_value(libc::_SC_PAGESIZE).expect("every system has a page size")
}

/// The size of a transparent huge page: 2 MiB with pages of 4 KiB, 32 MiB with 16 KiB, and 512 MiB with 64 KiB.
fn huge_page_bytes() -> u64 {
    let reported = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/hpage_pmd_size").ok();
    let reported = reported.and_then(|text| text.trim().parse().ok()).filter(|bytes| *bytes > 0);
    // It replaces one page of page table entries, which have 8 bytes each.
    reported.unwrap_or_else(|| page_bytes() / 8 * page_bytes())
}

/// The host's physical memory; unlimited if the kernel does not report it.
fn ram_bytes() -> u64 {
    let pages = system_value(libc::_SC_PHYS_PAGES).filter(|pages| *pages > 0);
    pages.map_or(u64::MAX, |pages| pages.saturating_mul(page_bytes())).min(i64::MAX as u64)
}

/// How many connections clients may have, so that there are file descriptors left for all else.
///
/// # Errors
/// What the system says of the limit.
pub fn clients_max() -> io::Result<u64> {
    raise(libc::RLIMIT_NOFILE).map(clients_of)
}

/// The limit on open files.
pub(crate) fn files_max() -> usize {
    raise(libc::RLIMIT_NOFILE).unwrap_or(FILES_MIN) as usize
}

/// Of so many file descriptors. A large broker has more of everything: a quarter is kept at the least.
fn clients_of(files: u64) -> u64 {
    files.saturating_sub(FILES_KEPT.max(files / 4))
}

/// Checks what both I/O back ends need.
pub(crate) fn check_common() -> Result<(), String> {
    let files = raise(libc::RLIMIT_NOFILE).map_err(|e| format!("cannot read the open file limit: {e}"))?;
    if files < FILES_MIN {
        return Err(format!(
            "the open file limit is {files}, but the broker needs {FILES_MIN}: raise it with `ulimit -n` or \
             LimitNOFILE= in the service unit"
        ));
    }
    syscalls::check()?;
    // These checks fork, after which every page of the process faults again.
    syscalls::may_query_page_cache();
    syscalls::scheduling();
    Ok(())
}

/// Checks that so many executors can use io_uring.
fn check_rings(executors: u64) -> Result<(), String> {
    check_kernel_release()?;
    let locked =
        raise(libc::RLIMIT_MEMLOCK).map_err(|e| format!("cannot read the locked memory limit: {e}"))?;
    let needed = locked_bytes(executors);
    if locked < needed {
        return Err(format!(
            "the locked memory limit is {} KiB, but {executors} executors need {} KiB: {}",
            locked / 1024,
            needed / 1024,
            locked::FIX
        ));
    }
    check_io_uring()
}

/// How much memory this process must be allowed to lock for so many executors.
pub fn locked_bytes(executors: u64) -> u64 {
    // The kernel does not apply the limit to root.
    let rings = if user() == 0 { 0 } else { locked::ring_bytes(executors) };
    rings.max(locked::LIMIT_BYTES_MIN)
}

/// The cores that this thread, and what it starts, may run on.
///
/// # Errors
/// The kernel does not name them.
pub fn allowed_cores() -> Result<Vec<usize>, String> {
    let allowed = sched_getaffinity(None).map_err(|e| format!("cannot read the CPU affinity: {e}"))?;
    Ok((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).collect())
}

/// The cores of a broker that is not told any: those it may run on, but no more than its container has processor time for.
///
/// # Errors
/// The kernel does not name them.
pub fn cores() -> Result<Vec<usize>, String> {
    let mut cores = allowed_cores()?;
    cores.truncate(std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
    Ok(cores)
}

/// Keeps this thread, and what it starts from now on, on these cores.
///
/// # Errors
/// It may not run on one of them.
pub fn stay_on(cores: &[u32]) -> Result<(), String> {
    let allowed = allowed_cores()?;
    let mut set = CpuSet::new();
    for core in cores {
        if !allowed.contains(&(*core as usize)) {
            return Err(format!("core {core} does not exist or is outside this process's CPU affinity"));
        }
        set.set(*core as usize);
    }
    sched_setaffinity(None, &set).map_err(|e| format!("cannot set the CPU affinity: {e}"))
}

/// Where this kernel has the counters of an io_uring ring, in bytes from the ring's start.
#[derive(Clone, Copy, Debug)]
pub struct RingLayout {
    /// Operations that the kernel has taken: the head of the submission queue.
    pub submitted: usize,
    /// Those that it has completed: the tail of the completion queue.
    pub completed: usize,
    /// Completions that the ring's owner has taken: the head of that queue.
    pub reaped: usize,
}

/// Makes a small ring to learn its layout (io_uring_setup(2)).
///
/// # Errors
/// The kernel makes none.
pub fn ring_layout() -> io::Result<RingLayout> {
    // struct io_uring_params: 120 bytes, zero means no option. `sq_off` begins at word 10, `cq_off` at 20, each with head and tail.
    let mut params = [0u32; 30];
    // SAFETY: the kernel writes at most the 120 bytes of the structure.
    let fd = unsafe { libc::syscall(libc::SYS_io_uring_setup, 4, params.as_mut_ptr()) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just made and belongs to nobody else.
    unsafe { libc::close(i32::try_from(fd).expect("a descriptor is small")) };
    let [submitted, reaped, completed] = [10, 20, 21].map(|word| params[word] as usize);
    Ok(RingLayout { submitted, completed, reaped })
}

/// Tries to make a ring.
///
/// # Errors
/// One line that says what to change.
pub fn check_io_uring() -> Result<(), String> {
    // First, because a filter may kill the process for the attempt.
    syscalls::check_io_uring()?;
    let Err(error) = ring_layout() else { return Ok(()) };
    check_io_uring_is_enabled()?;
    Err(match error.raw_os_error() {
        Some(libc::ENOSYS) => NO_IO_URING.to_owned(),
        Some(libc::ENOMEM) => format!("cannot set up io_uring: {}", locked::exhausted()),
        Some(libc::EPERM | libc::EACCES) => {
            "io_uring is blocked: allow it in the SELinux or AppArmor policy, or in the seccomp profile"
                .to_owned()
        }
        _ => format!("cannot set up io_uring: {error}"),
    })
}

fn sysctl(name: &str) -> String {
    std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default()
}

/// Checks that the kernel is new enough for io_uring.
fn check_kernel_release() -> Result<(), String> {
    let release = sysctl("osrelease");
    let mut version = release.split('.').map_while(|number| number.parse::<u32>().ok());
    if version.next().zip(version.next()).is_some_and(|version| version < (5, 14)) {
        return Err(NO_IO_URING.to_owned());
    }
    Ok(())
}

/// Checks that the kernel is new enough for io_uring, and that its sysctl allows it to this process.
fn check_io_uring_is_enabled() -> Result<(), String> {
    check_kernel_release()?;
    match sysctl("io_uring_disabled").trim() {
        // 1 leaves it to privileged processes.
        "1" if user() == 0 => Ok(()),
        value @ ("1" | "2") => Err(format!(
            "io_uring is blocked by kernel.io_uring_disabled={value}: run `sysctl kernel.io_uring_disabled=0`"
        )),
        _ => Ok(()),
    }
}

/// Checks that the data folder's file system keeps what is synced and takes direct I/O, and that root leaves other users'
/// folders alone. A file system in memory is accepted if `medium` allows it.
///
/// # Errors
/// The first finding.
pub(crate) fn check_data_dir(dir: &Path, medium: Medium) -> Result<(), String> {
    let path = CString::new(dir.as_os_str().as_bytes())
        .map_err(|_| "the data directory path contains a NUL byte".to_owned())?;
    // SAFETY: `stat` is plain data that the call fills; the path is a C string that lives across it.
    let kind = unsafe {
        let mut stat: libc::statfs = std::mem::zeroed();
        if libc::statfs(path.as_ptr(), &raw mut stat) != 0 {
            return Err(format!("{}: {}", dir.display(), io::Error::last_os_error()));
        }
        stat.f_type
    };
    if kind != TMPFS && kind != RAMFS {
        return refuse_root(dir, check_direct_io(dir, medium)?);
    }
    if medium == Medium::Disk {
        return Err(format!(
            "{} is on a file system in memory, which is not durable: set --data-dir or log.dirs to a directory on a \
             disk, or add --ephemeral for a throw-away broker",
            std::path::absolute(dir).as_deref().unwrap_or(dir).display()
        ));
    }
    let owner = check_direct_io(dir, medium)?;
    logging::warn!(
        directory = %dir.display(),
        "the directory is in memory (--ephemeral): nothing is durable, and a reboot loses all data"
    );
    refuse_root(dir, owner)
}

/// Returns the user to whom belongs what this process makes there.
fn check_direct_io(dir: &Path, medium: Medium) -> Result<u32, String> {
    const PROBE: &str = ".direct-io-probe";
    let probe = dir.join(PROBE);
    let made = open_direct(&probe, true).or_else(|error| {
        if medium == Medium::Disk || error.raw_os_error() != Some(libc::EINVAL) {
            return Err(error);
        }
        logging::warn!(
            directory = %dir.display(),
            "the file system has no direct I/O (--ephemeral): a disk error can lose acknowledged records"
        );
        std::fs::File::create(&probe)
    });
    let features = if made.is_ok() { file_system::check_features(dir, PROBE) } else { Ok(()) };
    if made.as_ref().is_ok_and(|file| !file_system::can_preallocate(file)) {
        let reason = file_system::WITHOUT_PREALLOCATION;
        logging::warn!(directory = %dir.display(), reason, "the file system has no fallocate");
    }
    let _ = std::fs::remove_file(&probe);
    features?;
    owner_of_new(dir, made).map_err(|e| match e.raw_os_error() {
        // The page cache keeps data whose writeback has failed, and recovery would take them for durable.
        Some(libc::EINVAL) => format!(
            "{} is on a file system without direct I/O (O_DIRECT): use ext4 or XFS, or add --ephemeral for a \
             throw-away broker",
            dir.display()
        ),
        _ => format!("{} cannot be written: {}", dir.display(), explained_to_broker(dir, &e)),
    })
}

/// Opens a file as the write-ahead log is.
fn open_direct(path: &Path, may_make: bool) -> io::Result<std::fs::File> {
    use std::os::unix::fs::OpenOptionsExt;
    std::fs::OpenOptions::new()
        .create(may_make)
        .truncate(false)
        .write(true)
        .custom_flags(libc::O_DIRECT | libc::O_DSYNC)
        .open(path)
}

/// The user to whom belongs what this process makes in a folder, told by a file that it made there.
fn owner_of_new(dir: &Path, made: io::Result<std::fs::File>) -> io::Result<u32> {
    match made {
        // A full XFS takes not even an empty file, until the reserve is given up. The lock of a folder in use shows the same.
        Err(e) if is_full(&e) => open_direct(&dir.join("LOCK"), false).map(|_| user()).map_err(|_| e),
        made => Ok(made?.metadata()?.uid()),
    }
}

/// Refuses root a folder on which another user's broker ran: that one could neither write nor remove what root makes there,
/// and would not start any more. All others are denied the files themselves, or share them on purpose.
fn refuse_root(dir: &Path, own: u32) -> Result<(), String> {
    // A folder without a lock is fresh: it may be a mount, which is often root's. What root makes some file systems give to
    // another user, `own`.
    match std::fs::metadata(dir.join("LOCK")).map(|lock| lock.uid()) {
        Ok(theirs) if user() == 0 && theirs != own => Err(format!(
            "the files in {} belong to another user, and files created by root would keep that user's broker \
             from starting: put `sudo -u '#{theirs}'` before the command, or make root the owner with `{}`",
            dir.display(),
            CommandLine::new("chown -R 0").operand(dir.display())
        )),
        _ => Ok(()),
    }
}

/// Bytes of the file system that holds `dir`.
pub fn file_system_bytes(dir: &Path) -> Option<u64> {
    let path = CString::new(dir.as_os_str().as_bytes()).ok()?;
    // SAFETY: `stat` is plain data that the call fills; the path is a C string that lives across it.
    unsafe {
        let mut stat: libc::statvfs = std::mem::zeroed();
        (libc::statvfs(path.as_ptr(), &raw mut stat) == 0).then(|| stat.f_blocks * stat.f_frsize)
    }
}

/// Bytes that the fastest network interface carries in a second; none where the kernel does not know, as for virtual ones.
pub fn network_bytes_per_s() -> Option<u64> {
    fastest_link(Path::new("/sys/class/net"))
}

/// Hardware comes first: a bridge, or a pair of virtual interfaces, says a number that no wire keeps.
fn fastest_link(interfaces: &Path) -> Option<u64> {
    let speed = |at: &Path| {
        let megabits = std::fs::read_to_string(at.join("speed")).ok()?;
        let megabits: u64 = megabits.trim().parse().ok().filter(|megabits| *megabits > 0)?;
        Some((at.join("device").exists(), megabits * 125_000))
    };
    let entries = std::fs::read_dir(interfaces).ok()?.flatten();
    entries.filter_map(|entry| speed(&entry.path())).max().map(|(_, bytes_per_s)| bytes_per_s)
}

/// Takes the data folder's lock, which goes with the process. The file stays open as long as the value lives. `explain`
/// tells why it cannot be opened: `owner::explained` or [`explained_to_broker`].
///
/// # Errors
/// Another process has it.
pub fn lock(dir: &Path, explain: fn(&Path, &io::Error) -> String) -> Result<std::fs::File, String> {
    let path = dir.join("LOCK");
    let file = std::fs::OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|e| format!("{}: {}", path.display(), explain(&path, &e)))?;
    match file.try_lock() {
        Ok(()) => {
            write_lock::wait(dir);
            Ok(file)
        }
        Err(std::fs::TryLockError::WouldBlock) => Err(format!(
            "{} is in use by another ringlog process: stop that process, or choose another --data-dir",
            dir.display()
        )),
        Err(std::fs::TryLockError::Error(e)) => Err(format!("{} cannot be locked: {e}", path.display())),
    }
}

/// Locks a directory for the broker, and closes what is in it to other users.
pub(crate) fn take_directory(dir: &Path) -> Result<std::fs::File, String> {
    lock(dir, explained_to_broker).inspect(|_| privacy::close_subdirectories(dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_platform::owner::explained;

    #[test]
    fn clients_leave_descriptors_to_the_broker() {
        assert_eq!([FILES_MIN, 4096, 65_536, 1 << 20].map(clients_of), [512, 2560, 49_152, 786_432]);
        assert!(clients_of(libc::RLIM_INFINITY) > u64::from(u32::MAX));
    }

    #[test]
    fn what_a_thread_starts_stays_on_its_cores() {
        let last = cores().unwrap().pop().unwrap();
        let started = move || {
            stay_on(&[last as u32]).unwrap();
            std::thread::spawn(cores).join().unwrap()
        };
        assert_eq!(std::thread::spawn(started).join().unwrap(), Ok(vec![last]));
        assert_eq!(
            stay_on(&[4_095]).unwrap_err(),
            "core 4095 does not exist or is outside this process's CPU affinity"
        );
    }

    #[test]
    fn a_full_disk_that_takes_no_file_shows_direct_io_by_one_that_is_there() {
        // On a disk: in memory there may be none.
        let folder = ringlog_tests::broker::folder();
        let full = || Err(io::Error::from_raw_os_error(libc::ENOSPC));
        let refused = owner_of_new(folder.path(), full()).expect_err("no broker ran there");
        assert!(is_full(&refused), "{refused}");
        let _lock = lock(folder.path(), explained).unwrap();
        assert_eq!(owner_of_new(folder.path(), full()).unwrap(), user());
    }

    #[test]
    fn the_fastest_wire_counts_and_virtual_ones_only_where_there_is_none() {
        let dir = tempfile::tempdir().unwrap();
        let interface = |name: &str, speed: &str, is_hardware: bool| {
            let at = dir.path().join(name);
            std::fs::create_dir_all(if is_hardware { at.join("device") } else { at.clone() }).unwrap();
            std::fs::write(at.join("speed"), speed).unwrap();
        };
        assert_eq!(fastest_link(dir.path()), None);
        interface("lo", "", false);
        interface("unplugged", "-1\n", true);
        assert_eq!(fastest_link(dir.path()), None);
        interface("veth0", "10000\n", false);
        assert_eq!(fastest_link(dir.path()), Some(1_250_000_000));
        interface("eth0", "100\n", true);
        interface("eth1", "1000\n", true);
        assert_eq!(fastest_link(dir.path()), Some(125_000_000));
    }
}

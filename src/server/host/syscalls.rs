//! Finds the system calls that a broker needs and that a seccomp filter blocks.
//!
//! Each call is made with arguments that do nothing. The kernel then returns EBADF, EINVAL or success, and a filter returns
//! its own error or kills the caller. So the calls are made in a child process.

use crate::logging;
use libc::c_long;
use std::io;
use std::sync::OnceLock;

/// How to allow a system call.
pub(super) const FIX: &str =
    "allow it in the container's seccomp profile, or with SystemCallFilter= in the service unit";

/// No file has this descriptor, and no clock this id.
const BAD: c_long = i32::MAX as c_long;

/// The name and number of a system call, and harmless arguments for it.
type Call = (&'static str, c_long, [c_long; 3]);

const IO_URING: [Call; 5] = [
    ("io_uring_setup", libc::SYS_io_uring_setup, [0; 3]),
    ("io_uring_enter", libc::SYS_io_uring_enter, [BAD, 0, 0]),
    ("io_uring_register", libc::SYS_io_uring_register, [BAD, 0, 0]),
    ("timerfd_create", libc::SYS_timerfd_create, [BAD, 0, 0]),
    ("timerfd_settime", libc::SYS_timerfd_settime, [BAD, 0, 0]),
];
const OTHERS: [Call; 19] = [
    ("eventfd2", libc::SYS_eventfd2, [0, BAD, 0]),
    ("epoll_create1", libc::SYS_epoll_create1, [BAD, 0, 0]),
    ("epoll_ctl", libc::SYS_epoll_ctl, [BAD, 0, 0]),
    ("tgkill", libc::SYS_tgkill, [0; 3]),
    ("madvise", libc::SYS_madvise, [0; 3]),
    ("fallocate", libc::SYS_fallocate, [BAD, 0, 0]),
    ("fdatasync", libc::SYS_fdatasync, [BAD, 0, 0]),
    ("fsync", libc::SYS_fsync, [BAD, 0, 0]),
    ("syncfs", libc::SYS_syncfs, [BAD, 0, 0]),
    ("ftruncate", libc::SYS_ftruncate, [BAD, 0, 0]),
    ("flock", libc::SYS_flock, [BAD, 0, 0]),
    ("pread64", libc::SYS_pread64, [BAD, 0, 0]),
    ("pwrite64", libc::SYS_pwrite64, [BAD, 0, 0]),
    ("pwritev", libc::SYS_pwritev, [BAD, 0, 0]),
    ("statfs", libc::SYS_statfs, [0; 3]),
    ("bind", libc::SYS_bind, [BAD, 0, 0]),
    ("listen", libc::SYS_listen, [BAD, 0, 0]),
    ("accept4", libc::SYS_accept4, [BAD, 0, 0]),
    ("shutdown", libc::SYS_shutdown, [BAD, 0, 0]),
];
/// Needed only to pin executors to cores.
const PIN: Call = ("sched_setaffinity", libc::SYS_sched_setaffinity, [0; 3]);
/// Needed only to share reads. systemd's `@system-service` does not include it.
const QUERY_PAGE_CACHE: Call = ("mincore", libc::SYS_mincore, [0; 3]);
/// Needed only to send segments without a copy.
const SPLICE: [Call; 3] = [
    ("pipe2", libc::SYS_pipe2, [0, BAD, 0]),
    ("splice", libc::SYS_splice, [0; 3]),
    ("statx", libc::SYS_statx, [BAD, 0, 0]),
];

/// Needed only to lengthen time slices.
const TIME_SLICE: [Call; 2] =
    [("sched_getattr", libc::SYS_sched_getattr, [0; 3]), ("sched_setattr", libc::SYS_sched_setattr, [0; 3])];

/// The scheduling attributes of the calling thread, unless a filter blocks them.
pub(super) fn scheduling() -> Option<libc::sched_attr> {
    static IS_ALLOWED: OnceLock<bool> = OnceLock::new();
    if !*IS_ALLOWED.get_or_init(|| check_calls("a system call", &TIME_SLICE).is_ok()) {
        return None;
    }
    // SAFETY: the attributes are plain integers, and the kernel writes at most the size that it is given.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        let size = size_of::<libc::sched_attr>();
        (libc::syscall(libc::SYS_sched_getattr, 0_usize, &raw mut attributes, size, 0_usize) == 0)
            .then_some(attributes)
    }
}

/// Sets the time slice of the calling thread, which keeps its share of the CPU. Since Linux 6.12, a thread with a shorter
/// slice preempts it on waking. Earlier kernels ignore the slice. 0 restores the default.
pub(super) fn set_time_slice(slice_ns: u64) {
    let Some(mut attributes) = scheduling().filter(|it| it.sched_policy == libc::SCHED_OTHER as u32) else {
        return;
    };
    attributes.sched_runtime = slice_ns;
    // SAFETY: the kernel only reads the attributes, whose size it has filled in.
    if unsafe { libc::syscall(libc::SYS_sched_setattr, 0_usize, &raw const attributes, 0_usize) } != 0 {
        logging::debug!(error = %io::Error::last_os_error(), "cannot set the time slice of a worker thread");
    }
}

/// Whether the broker may find out what is in the page cache. If not, consumers and followers read with direct I/O.
pub(crate) fn may_query_page_cache() -> bool {
    static IS_ALLOWED: OnceLock<bool> = OnceLock::new();
    *IS_ALLOWED.get_or_init(|| {
        let result = check_calls("a system call", &[QUERY_PAGE_CACHE]);
        result.inspect_err(|cause| logging::warn!(cause, "consumers do not share their reads")).is_ok()
    })
}

/// Whether the broker may send segments through pipes. If not, it copies them.
pub(super) fn may_splice() -> bool {
    static IS_ALLOWED: OnceLock<bool> = OnceLock::new();
    *IS_ALLOWED.get_or_init(|| {
        let result = check_calls("a system call", &SPLICE);
        result.inspect_err(|cause| logging::warn!(cause, "segments are copied to sockets")).is_ok()
    })
}

/// Checks the system calls of io_uring.
///
/// # Errors
/// Names the blocked calls and the fix.
pub(super) fn check_io_uring() -> Result<(), String> {
    // The sysctl and an old kernel return the same errors as a filter.
    check_calls("io_uring", &IO_URING).or_else(|blocked| super::check_io_uring_is_enabled().and(Err(blocked)))
}

/// Checks the other system calls that every broker needs.
///
/// # Errors
/// Names the blocked calls and the fix.
pub fn check() -> Result<(), String> {
    check_calls("a system call", &OTHERS)
}

/// Checks that executors may be pinned to cores.
///
/// # Errors
/// Names the blocked call and the fix.
pub(crate) fn check_pinning() -> Result<(), String> {
    check_calls("pinning to cores", &[PIN])
}

fn check_calls(what: &str, calls: &[Call]) -> Result<(), String> {
    if !is_filtered() {
        return Ok(());
    }
    let blocked: Vec<&str> = calls.iter().filter(|call| is_blocked(call)).map(|call| call.0).collect();
    if blocked.is_empty() {
        return Ok(());
    }
    Err(format!("{what} is blocked by a seccomp filter ({}): {FIX}", blocked.join(", ")))
}

/// Whether this process runs under a seccomp filter.
fn is_filtered() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "2"))
}

fn is_refused((_, number, [a, b, c]): &Call) -> bool {
    const NONE: c_long = 0;
    // SAFETY: every call in the tables gets an invalid descriptor or id, a null pointer or a length of zero, so the kernel
    // touches no memory and changes nothing.
    let result = unsafe { libc::syscall(*number, *a, *b, *c, NONE, NONE, NONE) };
    let error = io::Error::last_os_error().raw_os_error();
    result < 0 && matches!(error, Some(libc::EPERM | libc::EACCES | libc::ENOSYS))
}

fn is_blocked(call: &Call) -> bool {
    // SAFETY: the child only makes system calls and exits. It takes no lock and allocates nothing.
    let child = unsafe {
        let child = libc::fork();
        if child == 0 {
            // No core dump if the filter kills it.
            libc::prctl(libc::PR_SET_DUMPABLE, 0 as c_long);
            libc::_exit(i32::from(is_refused(call)));
        }
        child
    };
    let mut status = 0;
    // SAFETY: waits for the child that was just made; `status` is a place for the result.
    if child < 0 || unsafe { libc::waitpid(child, &raw mut status, 0) } != child {
        return is_refused(call);
    }
    if libc::WIFSIGNALED(status) {
        libc::WTERMSIG(status) == libc::SIGSYS
    } else {
        libc::WEXITSTATUS(status) == 1
    }
}

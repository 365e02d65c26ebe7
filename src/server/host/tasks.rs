//! How many more tasks (threads) this process may start, and how many a broker needs.

use super::cgroup::Groups;
use ringlog_platform::owner;
use std::fmt;

/// Threads outside the shards: control with its workers, watchdog, acceptor, HTTP, recorder, disk space, trash, heap,
/// name lookups.
const PROCESS_TASKS: u64 = 16;
/// Threads without which a shard cannot work: its executor, one worker each for the WAL, the segments and requests,
/// and one io_uring worker of the kernel.
const SHARD_TASKS: u64 = 5;
/// How to raise each of the limits.
pub(crate) const FIX: &str =
    "raise `ulimit -u`, TasksMax= or LimitNPROC= in the service unit, or the container's pids limit";

/// The tasks that a broker with so many shards must be able to start.
pub fn needed(shards: usize) -> u64 {
    PROCESS_TASKS + SHARD_TASKS * shards as u64
}

/// A limit on the number of tasks.
#[derive(Clone, Copy, Debug)]
pub struct TaskLimit {
    max: u64,
    used: u64,
    name: &'static str,
    fix: &'static str,
}

impl fmt::Display for TaskLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "only {} more threads can be started ({} is {})", self.free(), self.name, self.max)
    }
}

impl TaskLimit {
    /// The limit that leaves the least room, if there is any.
    pub(crate) fn of_host() -> Option<TaskLimit> {
        let of_cgroup = Groups::of("pids").task_limit().map(|(max, used)| TaskLimit {
            max,
            used,
            name: "the cgroup's task limit pids.max",
            fix: "raise TasksMax= in the service unit, or the container's pids limit",
        });
        of_cgroup.into_iter().chain(TaskLimit::of_user()).min_by_key(|limit| limit.free())
    }

    fn of_user() -> Option<TaskLimit> {
        let max = super::raise(libc::RLIMIT_NPROC).ok()?;
        // The kernel does not apply this limit to root.
        (max != libc::RLIM_INFINITY && owner::user() != 0).then(|| TaskLimit {
            max,
            used: tasks_of(owner::user()),
            name: "the user's task limit RLIMIT_NPROC",
            fix: "raise it with `ulimit -u` or LimitNPROC= in the service unit",
        })
    }

    pub fn free(self) -> u64 {
        self.max.saturating_sub(self.used)
    }

    /// The most shards that fit. It can be 0.
    pub(super) fn shards_max(self) -> u64 {
        self.free().saturating_sub(PROCESS_TASKS) / SHARD_TASKS
    }

    /// Returns how many tasks are left beyond those that the shards need.
    ///
    /// # Errors
    /// The shards do not fit.
    pub fn spare(self, shards: usize) -> Result<u64, String> {
        let (needed, fewer) = (needed(shards), if shards > 1 { ", or use fewer --shards" } else { "" });
        let refusal = || format!("{self}, and the broker needs {needed}: {}{fewer}", self.fix);
        self.free().checked_sub(needed).ok_or_else(refusal)
    }
}

/// The tasks of a user, as far as `/proc` shows them.
fn tasks_of(user: u32) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let tasks = |process: std::fs::DirEntry| {
        process.file_name().to_str()?.parse::<u32>().ok()?;
        let tasks = std::fs::metadata(process.path().join("task")).ok()?;
        // The directory has a link for each thread, and two of its own.
        (tasks.uid() == user).then(|| tasks.nlink().saturating_sub(2))
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(tasks).sum()
}

/// Describes an error of starting a thread, with its fix.
pub fn explained(error: &std::io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EAGAIN) => format!("the task limit allows no more threads: {FIX}"),
        Some(libc::EPERM | libc::EACCES | libc::ENOSYS) => {
            format!("the system call clone3 or clone is blocked: {}", super::syscalls::FIX)
        }
        _ => error.to_string(),
    }
}

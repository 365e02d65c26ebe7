//! A memory cgroup of a test's own: a child of the test's current cgroup, removed with the value.

use ringlog_tests::broker::eventually;
use ringlog_tests::confine;
use ringlog_tests::runner::skip;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::Command;

/// Declare it before the processes that run in it: only an empty cgroup can be removed.
pub(super) struct MemoryCgroup(PathBuf);

impl MemoryCgroup {
    /// Creates one with this limit and without swap. If the host does not permit that, the test is reported as skipped.
    pub(super) fn new(bytes: u64) -> Option<MemoryCgroup> {
        let report =
            |error: &io::Error| skip(&format!("cannot create a memory cgroup, which needs root: {error}"));
        MemoryCgroup::create(bytes).inspect_err(report).ok()
    }

    fn create(bytes: u64) -> io::Result<MemoryCgroup> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let path = |marker| memberships.lines().find_map(|line| Some(line.split_once(marker)?.1));
        let (parent, limit, swap) = match (path(":memory:"), path("0::")) {
            (Some(v1), _) => (format!("memory{v1}"), "memory.limit_in_bytes", "memory.swappiness"),
            (None, Some(v2)) => (format!(".{v2}"), "memory.max", "memory.swap.max"),
            (None, None) => return Err(io::Error::other("there is no memory controller")),
        };
        let dir = PathBuf::from(format!("/sys/fs/cgroup/{parent}/ringlog-test-{}", uuid::Uuid::new_v4()));
        fs::create_dir(&dir)?;
        let group = MemoryCgroup(dir);
        fs::write(group.0.join(limit), bytes.to_string())?;
        if group.0.join(swap).exists() {
            fs::write(group.0.join(swap), "0")?;
        }
        Ok(group)
    }

    /// Makes a command run in it.
    pub(super) fn confine(&self, command: &mut Command) {
        confine::join_cgroup(
            command,
            fs::File::options().write(true).open(self.0.join("cgroup.procs")).unwrap(),
        );
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        // The kernel's io_uring workers may outlive their process by a moment.
        eventually("the cgroup can be removed", || fs::remove_dir(&self.0).is_ok());
    }
}

//! Reads the kernel's counters for the calling thread.

use crate::clock::{monotonic_ns, thread_cpu_ns};
use crate::runtime::sleeps;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use ringlog_machine::base::latency::ThreadUsage;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// Belongs to the thread that opened it.
pub(crate) struct ThreadCounters {
    /// `None` in a kernel without `CONFIG_SCHED_INFO`.
    schedstat: Option<File>,
}

impl ThreadCounters {
    pub(crate) fn open() -> ThreadCounters {
        ThreadCounters { schedstat: File::open("/proc/thread-self/schedstat").ok() }
    }

    /// Makes three system calls, none of which blocks.
    pub(crate) fn read(&self) -> ThreadUsage {
        // This clock comes first: reading it brings the other counters up to date.
        let cpu_ns = thread_cpu_ns();
        let runnable_ns = self.runnable_ns().unwrap_or(0);
        let read = ThreadUsage {
            at_ns: monotonic_ns(),
            cpu_ns,
            runnable_ns,
            sleeps: sleeps::total(),
            ..Default::default()
        };
        let count = |n: libc::c_long| u64::try_from(n).unwrap_or(0);
        getrusage(UsageWho::RUSAGE_THREAD).map_or(read, |usage| ThreadUsage {
            user_ns: usage.user_time().num_nanoseconds().cast_unsigned(),
            system_ns: usage.system_time().num_nanoseconds().cast_unsigned(),
            minor_faults: count(usage.minor_page_faults()),
            major_faults: count(usage.major_page_faults()),
            preemptions: count(usage.involuntary_context_switches()),
            blocks: count(usage.voluntary_context_switches()),
            ..read
        })
    }

    fn runnable_ns(&self) -> Option<u64> {
        let mut text = [0; 64];
        let len = self.schedstat.as_ref()?.read_at(&mut text, 0).ok()?;
        str::from_utf8(&text[..len]).ok()?.split(' ').nth(1)?.parse().ok()
    }
}

/// Whether a hypervisor has taken any time from this host since it booted.
pub(crate) static HAS_STEAL: LazyLock<bool> = LazyLock::new(|| {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    stat.split_whitespace().nth(8).is_some_and(|ticks| ticks != "0")
});

//! Divides the time of a stall among its causes, from the kernel's counters for the thread.
//!
//! The counters cost system calls, so they are read at each tick and at the end of a stall, but not at its start. The work
//! between the tick and the stall is assumed to be like that before the tick.

/// The most time that one page fault can explain. In a virtual machine the host may have to find the page first.
const FAULT_NS_MAX: u64 = 100_000;

/// Where a stalled thread's time went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallCause {
    PageFaults,
    /// In system calls, whether running or blocked, or stopped by a signal.
    Kernel,
    /// Runnable, while other threads had the core.
    WaitingForCore,
    /// The hypervisor did not run the virtual CPU.
    Steal,
    OwnCode,
}

impl StallCause {
    pub const ALL: [StallCause; 5] = [
        StallCause::PageFaults,
        StallCause::Kernel,
        StallCause::WaitingForCore,
        StallCause::Steal,
        StallCause::OwnCode,
    ];

    /// Its name in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            StallCause::PageFaults => "page faults",
            StallCause::Kernel => "kernel",
            StallCause::WaitingForCore => "waiting for a core",
            StallCause::Steal => "steal",
            StallCause::OwnCode => "own code",
        }
    }

    pub fn named(name: &str) -> Option<StallCause> {
        StallCause::ALL.into_iter().find(|cause| cause.name() == name)
    }
}

/// A thread's counters since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadUsage {
    /// The monotonic time of the reading.
    pub at_ns: u64,
    /// Time on a core. It is exact, and excludes steal.
    pub cpu_ns: u64,
    /// The kernel's estimate of the parts of `cpu_ns`, from its timer interrupts.
    pub user_ns: u64,
    pub system_ns: u64,
    /// Time on a run queue.
    pub runnable_ns: u64,
    pub minor_faults: u64,
    pub major_faults: u64,
    pub preemptions: u64,
    /// Times that the thread blocked.
    pub blocks: u64,
    /// Times that its executor went to sleep for lack of work.
    pub sleeps: u64,
}

/// What happened during a stall, and since the tick before it.
#[derive(Debug, PartialEq, Eq)]
pub struct StallTimes {
    /// The causes that took any time, the longest first. They add up to the stall.
    pub causes_ns: Vec<(StallCause, u64)>,
    pub major_faults: u64,
    pub preemptions: u64,
}

/// Remembers a thread's counters between ticks.
#[derive(Debug)]
pub struct StallMeter {
    /// Whether the host reports steal at all.
    is_virtual: bool,
    last: ThreadUsage,
    /// The thread's share of a core, before `last` and without stalls.
    busy: f64,
}

impl StallMeter {
    pub fn new(usage: ThreadUsage, is_virtual: bool) -> StallMeter {
        StallMeter { is_virtual, last: usage, busy: 0.0 }
    }

    pub fn on_tick(&mut self, usage: ThreadUsage) {
        let last = std::mem::replace(&mut self.last, usage);
        self.busy = (usage.cpu_ns.saturating_sub(last.cpu_ns) as f64
            / (usage.at_ns - last.at_ns).max(1) as f64)
            .min(1.0);
    }

    /// A stall of this length has just ended.
    pub fn on_stall(&mut self, usage: ThreadUsage, stall_ns: u64) -> StallTimes {
        let last = std::mem::replace(&mut self.last, usage);
        let since = |counter: fn(&ThreadUsage) -> u64| counter(&usage).saturating_sub(counter(&last));
        let before_ns = since(|it| it.at_ns).saturating_sub(stall_ns);
        let waiting = since(|it| it.runnable_ns).min(stall_ns);
        let cpu = since(|it| it.cpu_ns)
            .saturating_sub((before_ns as f64 * self.busy) as u64)
            .min(stall_ns - waiting);
        let (user, system) = (since(|it| it.user_ns), since(|it| it.system_ns));
        let system = (cpu as f64 * system as f64 / (user + system).max(1) as f64) as u64;
        let faults = system.min(since(|it| it.minor_faults).saturating_mul(FAULT_NS_MAX));

        let off_core = if since(|it| it.major_faults) > 0 {
            StallCause::PageFaults
        } else if self.is_virtual && since(|it| it.blocks) <= since(|it| it.sleeps) {
            StallCause::Steal
        } else {
            StallCause::Kernel
        };
        let mut ns = [faults, system - faults, waiting, 0, cpu - system];
        ns[off_core as usize] += stall_ns - waiting - cpu;
        let mut causes_ns: Vec<_> = StallCause::ALL.into_iter().zip(ns).filter(|(_, ns)| *ns > 0).collect();
        causes_ns.sort_by_key(|(_, ns)| std::cmp::Reverse(*ns));
        StallTimes {
            causes_ns,
            major_faults: since(|it| it.major_faults),
            preemptions: since(|it| it.preemptions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// A thread that uses half a core stalls for 10 ms, 4 ms after a tick.
    fn cause(is_virtual: bool, during: ThreadUsage) -> StallCause {
        let mut meter = StallMeter::new(ThreadUsage::default(), is_virtual);
        meter.on_tick(ThreadUsage { at_ns: 6 * MS, cpu_ns: 3 * MS, ..ThreadUsage::default() });
        let usage = ThreadUsage {
            at_ns: 20 * MS,
            cpu_ns: during.cpu_ns + 5 * MS,
            sleeps: 7,
            blocks: during.blocks + 7,
            ..during
        };
        let times = meter.on_stall(usage, 10 * MS);
        assert_eq!(times.causes_ns.iter().map(|(_, ns)| ns).sum::<u64>(), 10 * MS);
        assert!(times.causes_ns[0].1 >= 9 * MS, "{times:?}");
        times.causes_ns[0].0
    }

    #[test]
    fn each_cause_is_named() {
        let none = ThreadUsage::default();
        let in_kernel = ThreadUsage { cpu_ns: 10 * MS, system_ns: 12 * MS, ..none };
        for (is_virtual, during, expected) in [
            (
                true,
                ThreadUsage { cpu_ns: 10 * MS, user_ns: 12 * MS, minor_faults: 900, ..none },
                StallCause::OwnCode,
            ),
            (true, ThreadUsage { minor_faults: 900, ..in_kernel }, StallCause::PageFaults),
            (true, ThreadUsage { minor_faults: 3, ..in_kernel }, StallCause::Kernel),
            (true, ThreadUsage { major_faults: 1, blocks: 1, ..none }, StallCause::PageFaults),
            (true, ThreadUsage { runnable_ns: 11 * MS, ..none }, StallCause::WaitingForCore),
            (true, ThreadUsage { blocks: 1, ..none }, StallCause::Kernel),
            (true, none, StallCause::Steal),
            (false, none, StallCause::Kernel),
        ] {
            assert_eq!(cause(is_virtual, during), expected, "{during:?}");
        }
    }
}

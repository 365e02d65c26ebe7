//! The likely cause of slow requests. It follows the table "Finding the cause" in `docs/operating/latency.md`.

use super::{Stage, StallCause};

/// What is known about a set of requests.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The stage in which they spent the most time.
    pub stage: Stage,
    /// The broker whose pauses explain them: their own, or a follower that they waited for.
    pub paused: Option<i32>,
    /// Whether stalls of their shards were long enough to explain them.
    pub has_shard_stalls: bool,
    /// Where most of the time of those stalls went. Brokers before 0.6.0 do not report that.
    pub stall_cause: Option<StallCause>,
    /// Whether a connection waited for memory meanwhile.
    pub has_budget_waits: bool,
    /// The class of background I/O that overlapped with most of them.
    pub background: Option<&'a str>,
    /// The broker that nearly all of them waited for last.
    pub last_replica: Option<i32>,
}

impl Evidence<'_> {
    /// The cause, and what to check next.
    pub fn likely_cause(&self) -> (String, &'static str) {
        // A pause also looks like a stalled shard, a slow disk or a slow follower.
        if let Some(broker) = self.paused {
            return (
                format!("The process of broker {broker} was paused."),
                "Check its host for CPU limits, steal time, swapping and pauses of the virtual machine.",
            );
        }
        match (self.stage, self.background, self.last_replica) {
            // A stall extends whichever stage a request is in.
            _ if self.has_shard_stalls => {
                let (cause, check) = self.cause_by_stall();
                (format!("A shard was stalled{cause}."), check)
            }
            (Stage::Sync | Stage::Log, Some(class), _) => (
                format!("The disk is slow or busy. Background {class} I/O ran at the same time."),
                "Check whether latency is also high without that work. If so, run `ringlog doctor`.",
            ),
            (Stage::Replicate, _, Some(broker)) => (
                format!(
                    "The disk or network of broker {broker} is slow: it was the last replica to respond."
                ),
                "Select that broker and the API `(replica)`.",
            ),
            _ => {
                let (cause, check) = self.cause_by_stage();
                (cause.to_owned(), check)
            }
        }
    }

    fn cause_by_stall(&self) -> (&'static str, &'static str) {
        match self.stall_cause {
            Some(StallCause::PageFaults) => (
                " by page faults",
                "Check the host for swapping, and a virtual machine for memory that its host reclaims.",
            ),
            Some(StallCause::Kernel) => {
                (" in the kernel", "Check the stalls' activity, and the host's kernel log.")
            }
            Some(StallCause::WaitingForCore) => {
                (": it was waiting for a core", "Check the host for other busy programs and CPU limits.")
            }
            Some(StallCause::Steal) => {
                (": the hypervisor did not run its CPU", "Check the steal time, and use dedicated cores.")
            }
            Some(StallCause::OwnCode) => {
                (" by its own work", "Check the stalls' activity, and the shard's load.")
            }
            None => ("", "Check the stalls for preemptions and page faults."),
        }
    }

    fn cause_by_stage(&self) -> (&'static str, &'static str) {
        const CLIENTS: &str = "Check the clients of the slowest requests.";
        const DISK: &str = "Run `ringlog doctor`, and look for other users of the disk.";
        const REPLICAS: &str = "Select the API `(replica)`, and compare the brokers.";
        match self.stage {
            Stage::Queue | Stage::Receive | Stage::Read if self.has_budget_waits => (
                "A memory budget is exhausted.",
                "Check `ringlog_budget_waits_total` and the broker's memory.",
            ),
            Stage::Sync => ("The disk is slow or busy.", DISK),
            Stage::Drive => {
                ("The drive is near its limit.", "Check its headroom in `ringlog cluster status`.")
            }
            Stage::Log => ("Earlier WAL writes are still at the disk, or the shard is busy.", DISK),
            Stage::Read => ("Records are read from the disk.", "Look for consumer groups with a large lag."),
            Stage::Replicate => ("The followers' disks or the network are slow.", REPLICAS),
            Stage::Socket | Stage::Queue => {
                ("A client pipelines many requests, or the shard is busy with others.", CLIENTS)
            }
            Stage::Receive | Stage::Send => ("A client or its network is slow.", CLIENTS),
            Stage::Forward => {
                ("The partition's shard is busy.", "Select each shard, and compare their load.")
            }
            Stage::Append => {
                ("Large batches take long to validate.", "Check the sizes of the slowest requests.")
            }
            Stage::Answer => ("An earlier request of the connection was slow, or these timed out.", REPLICAS),
            Stage::Work => ("The requests are expensive, wait for the controller, or timed out.", CLIENTS),
            Stage::Wait => ("The clients requested this wait.", CLIENTS),
            Stage::Throttle => ("A quota throttles the clients.", "Run `ringlog quota list`."),
            Stage::Notice => ("A broker stopped sending heartbeats.", "Check that broker's log."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_counts_only_for_the_stages_that_it_can_explain() {
        let all = |stage| Evidence {
            stage,
            paused: None,
            has_shard_stalls: false,
            stall_cause: Some(StallCause::WaitingForCore),
            has_budget_waits: true,
            background: Some("compaction"),
            last_replica: Some(3),
        };
        for (evidence, expected) in [
            (all(Stage::Sync), "compaction"),
            (all(Stage::Replicate), "broker 3"),
            (all(Stage::Queue), "memory budget"),
            (all(Stage::Send), "client"),
            (Evidence { has_shard_stalls: true, ..all(Stage::Sync) }, "stalled: it was waiting for a core"),
            (Evidence { paused: Some(2), has_shard_stalls: true, ..all(Stage::Sync) }, "broker 2 was paused"),
            (Evidence { last_replica: None, ..all(Stage::Replicate) }, "followers"),
            (Evidence { has_budget_waits: false, ..all(Stage::Queue) }, "pipelines"),
        ] {
            assert!(evidence.likely_cause().0.contains(expected), "{evidence:?}");
        }
    }
}

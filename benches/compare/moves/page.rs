//! The tables of `--moves`.

use super::{idle, plan, rebalance};
use crate::feature_page;
use crate::results::Results;

const REBALANCE: [(&str, &str); 16] = [
    ("load_mb_per_s", "produce rate, MB/s"),
    ("p50_before_ms", "produce p50 before, ms"),
    ("p50_during_ms", "produce p50 during, ms"),
    ("p99_before_ms", "produce p99 before, ms"),
    ("p99_during_ms", "produce p99 during, ms"),
    ("p99_after_ms", "produce p99 after, on four brokers, ms"),
    ("lag_before_ms", "replication lag p99.9 before, ms"),
    ("lag_during_ms", "replication lag p99.9 during, ms"),
    ("copy_mb_per_s", "sent to new replicas, MB/s"),
    ("seconds", "time under load, s"),
    ("complete", "completed under load (1) or not (0)"),
    ("redirected_percent", "requests sent to a former leader, %"),
    ("moved", "replicas moved"),
    ("moved_least", "... the least possible"),
    ("replica_spread", "most minus fewest replicas of a broker afterwards"),
    ("leader_spread", "most minus fewest leaders of a broker afterwards"),
];
const IDLE: [(&str, &str); 2] = [("mb_per_s", "MB/s"), ("cpu_s_per_gb", "CPU of all brokers, s/GB")];
const PLAN: [(&str, &str); 5] = [
    ("balanced_ms", "balanced cluster, ms"),
    ("balanced_steps", "... steps planned"),
    ("joined_ms", "after a broker has joined, ms"),
    ("joined_moved", "... replicas moved"),
    ("joined_least", "... the least possible"),
];

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let sections: [(_, _, &[_]); 3] = [
        ("A broker joins under load", rebalance::ROW, &REBALANCE),
        ("A move on an idle cluster", idle::ROW, &IDLE),
        ("Planning", plan::ROW, &PLAN),
    ];
    feature_page::sections(results, &sections)
}

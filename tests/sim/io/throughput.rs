//! Background throughput on a fast drive beside commits, against the same work alone.

use super::device::Model;
use super::host::{Commits, Host};
use crate::rng::Rng;
use ringlog_machine::base::io::{Operation, Request, SLICE_NS_MIN};
use ringlog_storage::background::Class;

const NONE: Commits = Commits { shards: 1, bytes: 4 << 10, pause_ns: None };
const TRICKLE: Commits = Commits { pause_ns: Some(20_000_000), ..NONE };
const WARM_UP_NS: u64 = 100_000_000;
const MEASURED_NS: u64 = 100_000_000;

/// The rate of workers that repeat a job. Also checks that no commit waits long for them.
fn mb_per_s(commits: Commits, job: Request, workers: usize) -> u64 {
    let mut host = Host::new(Model::FAST, commits, &[], Rng::new(1));
    host.add_workers(job, workers);
    host.start_shards();
    host.measured_from_ns = WARM_UP_NS;
    let [before, after] = [WARM_UP_NS, WARM_UP_NS + MEASURED_NS].map(|until_ns| {
        while host.now_ns < until_ns {
            host.step();
        }
        host.finished_bytes
    });
    let ahead_ns = host.ahead_ns.iter().max();
    assert!(ahead_ns <= Some(&(SLICE_NS_MIN * 3 / 2)), "{job:?} delays a commit by {ahead_ns:?} ns");
    (after - before) * 1_000 / MEASURED_NS
}

fn percent(commits: Commits, job: Request, workers: usize) -> u64 {
    let [alone, beside] = [NONE, commits].map(|commits| mb_per_s(commits, job, workers));
    println!("{workers} x {job:?}: {alone} MB/s alone, {beside} beside {commits:?}");
    100 * beside / alone
}

#[test]
fn a_trickle_leaves_each_class_most_of_the_drive() {
    let large = Class::ALL.map(|class| match class {
        Class::Flush | Class::Preallocation => (class, Operation::Write, 1 << 20),
        Class::Deletion => (class, Operation::Free, 64 << 20),
        _ => (class, Operation::Read, 1 << 20),
    });
    let others = [
        (Class::Read, Operation::Read, 64 << 10),
        (Class::Read, Operation::Read, 4 << 20),
        (Class::Flush, Operation::Write, 16 << 10),
    ];
    for (class, operation, bytes) in large.into_iter().chain(others) {
        for (workers, percent_min) in [(32, 90), (3, 85), (1, 70)] {
            assert!(percent(TRICKLE, Request { class, operation, bytes }, workers) >= percent_min);
        }
    }
}

#[test]
fn the_share_of_reads_beside_loaded_shards_follows_their_number() {
    let job = Request { class: Class::Read, operation: Operation::Read, bytes: 1 << 20 };
    for (shards, expected) in [(1, 3..15), (8, 20..60), (32, 70..101)] {
        let commits = Commits { shards, bytes: 16 << 10, pause_ns: Some(1_000_000) };
        assert!(expected.contains(&percent(commits, job, 32)));
    }
}

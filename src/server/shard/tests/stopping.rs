//! What a stop waits for.

use super::lab::{Lab, wait};
use crate::control::raft_log;
use crate::runtime::perturb::{Perturbation, Step};
use ringlog_storage::disk::RealDisk;
use ringlog_tests::broker::folder;
use std::sync::Arc;

#[test]
fn a_snapshot_of_the_metadata_that_is_being_made_is_there_after_a_stop() {
    let folder = folder();
    let perturbation = Perturbation::default();
    perturbation.hold(Step::Snapshot);
    perturbation.hold(Step::End);
    let lab = Lab::over(folder.path(), 1, &[("metadata.log.max.snapshot.interval.ms", "1")], perturbation);
    let perturbation = Arc::clone(&lab.perturbation);
    let stands = |step| perturbation.standing(step) == 1;
    wait("the registration is to be in a snapshot", || stands(Step::Snapshot));
    let stopped = lab.stop_beside();
    wait("the control executor is to end", || stands(Step::End));
    perturbation.open_gates();
    stopped.join().expect("it stops in order");
    let read = raft_log::read(&RealDisk::new(folder.path())).expect("the folder is whole");
    let snapshot = read.stored.snapshot().expect("there is one").index;
    assert!(snapshot > 1, "the newest snapshot is of entry {snapshot}, the one with which the cluster began");
}

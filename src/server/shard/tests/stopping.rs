//! What a stop waits for.

use super::lab::{Lab, wait};
use crate::runtime::perturb::{Perturbation, Step};
use ringlog_machine::control_plane::files::raft_log;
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

#[test]
fn a_stopped_broker_has_released_its_state_and_its_files() {
    let folder = folder();
    let lab = Lab::over(folder.path(), 2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 2, &[]);
    (0..2).for_each(|partition| {
        assert_eq!(client.produce("t", partition, ringlog_tests::requests::record(b"x")).0, 0)
    });
    let state = Arc::downgrade(lab.node());
    lab.stop_beside().join().expect("it stops in order");
    wait("the shared state is freed", || state.strong_count() == 0);
    let mut files =
        std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok());
    assert_eq!(files.find(|path| path.starts_with(folder.path())), None);
}

//! Logs that cannot be read: for a while, or because they are damaged.

use super::{
    COMMIT, FETCH, GROUP, LOADING, NOT_AVAILABLE, ONE, commit, committed, fetch, fetched, loaded_again,
};
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::tests::lab::{Lab, wait};
use crate::shard::tests::leadership::lead;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_storage::batch::peek;
use ringlog_tests::broker::folder;
use ringlog_tests::files::{files, partition_folder};

#[test]
fn a_partition_that_cannot_be_read_for_a_while_is_loaded_when_it_can() {
    let data = folder();
    let lab = Lab::over(data.path(), 1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    let first = client.send(&commit(0..1, 7), COMMIT);
    assert_eq!(committed(&mut client, first), [0]);
    let folder = partition_folder(data.path(), client.topic_id(OFFSETS_TOPIC), 0);
    drop((client, lab));
    let (lab, mut client) = loaded_again(data.path());
    lead(&lab, OFFSETS_TOPIC, 0, None);
    // A link to itself cannot be opened, which says nothing of the records.
    let (file, aside) = (files(&folder, "log").remove(0), data.path().join("aside"));
    std::fs::rename(&file, &aside).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    lab.node().data_dirs.online()[0]
        .segments
        .forget(file.strip_prefix(data.path()).unwrap().to_str().unwrap());
    lab.perturbation.hold(Step::Read);
    lead(&lab, OFFSETS_TOPIC, 0, Some(0));
    wait("it was to be read", || lab.perturbation.standing(Step::Read) == 1);
    std::fs::rename(&aside, &file).unwrap();
    lab.perturbation.let_go(Step::Read);
    wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), [(0, 7)].into());
}

/// One batch seems to lie below its place, where nobody looks for it, or to end beyond the log.
#[test]
fn a_log_is_damaged_where_a_batch_says_that_it_is_elsewhere() {
    const BASE_OFFSET: usize = 7;
    const LAST_OFFSET_DELTA: usize = 23;
    for byte in [BASE_OFFSET, LAST_OFFSET_DELTA] {
        let data = folder();
        let lab = Lab::over(data.path(), 1, &[ONE], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("t", 3, &[]);
        client.find_coordinator(GROUP);
        for partition in 0..3 {
            let one = client.send(&commit(partition..partition + 1, 7), COMMIT);
            assert_eq!(committed(&mut client, one), [0]);
        }
        let folder = partition_folder(data.path(), client.topic_id(OFFSETS_TOPIC), 0);
        drop((client, lab));
        let file = files(&folder, "log").remove(0);
        let mut bytes = std::fs::read(&file).unwrap();
        let second = peek(&bytes).unwrap().size;
        bytes[second + byte] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        let (_lab, mut client) = loaded_again(data.path());
        assert_eq!(client.call(&fetch(), FETCH).error_code, NOT_AVAILABLE, "byte {byte}");
    }
}

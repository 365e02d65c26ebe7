//! A shard with two data directories.

use super::lab::{Lab, wait};
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::COLD_READS_MAX;
use kafka_protocol::messages::FetchRequest;
use ringlog_tests::broker::folder;
use ringlog_tests::files::partition_folder;
use ringlog_tests::requests::{FETCH, KEPT_FROM, batches, fetch, fetched, record};
use tempfile::TempDir;

fn start(dirs: &[TempDir; 2]) -> Lab {
    let list = format!("{},{}", dirs[0].path().display(), dirs[1].path().display());
    Lab::over(dirs[0].path(), 1, &[("log.dirs", &list)], Perturbation::default())
}

#[test]
fn a_cold_read_is_planned_again_after_a_move_has_deleted_its_source() {
    let (dirs, sent) = ([folder(), folder()], record(&[7; 20_000]));
    let lab = start(&dirs);
    lab.client().create_topic("t", 1, &[]);
    assert_eq!(lab.client().produce("t", 0, sent.clone()), (0, 0));
    // After a restart the records are only in files.
    drop(lab);
    let lab = start(&dirs);
    let mut admin = lab.client();
    let source = admin.log_dir_of("t", 0).unwrap();
    let source_files = partition_folder(&source, admin.topic_id("t"), 0);
    assert!(source_files.exists());

    // The last reader has its plan, and waits for a permit.
    lab.perturbation.hold(Step::Read);
    let mut readers: Vec<_> = (0..=COLD_READS_MAX).map(|_| lab.client()).collect();
    let ids: Vec<_> =
        readers.iter_mut().map(|reader| reader.send(&fetch(0, 1, &[("t", 0, 0)]), FETCH)).collect();
    wait("all permits are taken", || lab.perturbation.standing(Step::Read) == COLD_READS_MAX);
    wait("all fetches have arrived", || {
        lab.on(0, |shard| shard.counters().fetch_requests.get()) == ids.len() as u64
    });
    admin.move_replica("t", 0, dirs.iter().map(TempDir::path).find(|path| *path != source).unwrap());
    wait("the source is deleted", || !source_files.exists());
    lab.perturbation.let_go(Step::Read);

    for (reader, id) in readers.iter_mut().zip(ids) {
        let response = reader.receive::<FetchRequest>(FETCH, id);
        let (_, data) = fetched(&response).next().unwrap();
        assert_eq!(data.error_code, 0);
        assert_eq!(batches(data.records.clone().unwrap())[0].bytes[KEPT_FROM..], sent[KEPT_FROM..]);
    }
}

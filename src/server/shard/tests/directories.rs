//! A shard with two data directories.

use super::lab::{Lab, wait};
use crate::runtime::blocking::{Lane, blocking_in_set};
use crate::runtime::perturb::{Perturbation, Step};
use crate::runtime::task::spawn;
use crate::shard::file_reads::{COLD_READS_MAX, SEARCHES_MAX, volume_of};
use crate::shard::storage_io::thread_set;
use kafka_protocol::messages::FetchRequest;
use ringlog_machine::base::budget::Class;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::files::{files, partition_folder};
use ringlog_tests::requests::{
    FETCH, KEPT_FROM, PRODUCE, Resource, batch, batches, fetch, fetched, produce, record,
};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use std::sync::mpsc;
use tempfile::TempDir;

fn start(dirs: &[TempDir; 2]) -> Lab {
    let list = format!("{},{}", dirs[0].path().display(), dirs[1].path().display());
    let settings = [
        ("log.dirs", &*list),
        // A busy host must not look like a hung drive.
        ("replica.lag.time.max.ms", "10000"),
        // A search by timestamp needs all of this budget.
        ("ringlog.budget.decompression.bytes", "8388608"),
        ("log.cleaner.backoff.ms", "100"),
    ];
    Lab::over(dirs[0].path(), 1, &settings, Perturbation::default())
}

#[test]
fn compaction_and_searches_on_a_hung_drive_block_no_search_on_another() {
    let dirs = [folder(), folder()];
    let lab = start(&dirs);
    let mut client = lab.client();
    client.create_topic("hung", 1, &[("cleanup.policy", "compact"), ("segment.bytes", "1048576")]);
    client.create_topic("healthy", 1, &[("retention.ms", "-1")]);
    assert_eq!(client.produce("healthy", 0, batch(&[b"value"], 7, None)), (0, 0));
    assert_ne!(client.log_dir_of("hung", 0), client.log_dir_of("healthy", 0));

    // Occupies every thread that reads the drive.
    let key = PartitionKey { topic: client.topic_id("hung"), partition: 0 };
    let (closed, gates): (Vec<_>, Vec<_>) = (0..64).map(|_| mpsc::channel::<()>()).unzip();
    lab.on(0, move |shard| {
        let set = thread_set(shard, volume_of(shard, &key).unwrap());
        for (gate, lane) in gates.into_iter().zip([Lane::Read, Lane::General].into_iter().cycle()) {
            spawn(blocking_in_set(set, lane, move || _ = gate.recv()));
        }
    });
    let keyed = || {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(7, Some(b"key"), Some(&vec![0; 600_000]), &[]);
        batch.build(0, -1).into()
    };
    (0..4).for_each(|offset| assert_eq!(client.produce("hung", 0, keyed()), (0, offset)));
    wait("compaction waits for the drive", || lab.used(Class::Opened) > 0);
    let search = |mut client: Client| std::thread::spawn(move || client.list_offset("hung", 0, 1));
    let searches: Vec<_> = (0..SEARCHES_MAX).map(|_| search(lab.client())).collect();
    wait("the searches have all permits", || {
        lab.on(0, |shard| shard.memory.budget().waiting(Class::Opened)) == SEARCHES_MAX
    });

    lab.perturbation.hold(Step::Commit);
    client.send(&produce(-1, &[("hung", 0, keyed())]), PRODUCE);
    assert_eq!(lab.client().list_offset("healthy", 0, 1), (0, 7, 0));

    lab.perturbation.let_go(Step::Commit);
    drop(closed);
    searches.into_iter().for_each(|search| assert_eq!(search.join().unwrap().0, 0));
    wait("all memory is released", || lab.used(Class::Opened) == 0);
}

/// The drive takes no writes, and its segment is a FIFO, whose open blocks like a read of a hung drive.
#[test]
fn a_hung_read_holds_no_memory_and_blocks_no_work_on_another_drive() {
    const STORAGE_ERROR: i16 = 56;
    let dirs = [folder(), folder()];
    let lab = start(&dirs);
    let mut client = lab.client();
    let keyed = || {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(7, Some(b"key"), Some(&vec![0; 600_000]), &[]);
        batch.build(0, -1).into()
    };
    for name in ["hung", "healthy"] {
        client.create_topic(name, 1, &[("retention.ms", "-1"), ("segment.bytes", "1048576")]);
        (0..3).for_each(|offset| assert_eq!(client.produce(name, 0, keyed()), (0, offset)));
    }
    let (hung_dir, topic) = (client.log_dir_of("hung", 0).unwrap(), client.topic_id("hung"));
    assert_ne!(Some(&hung_dir), client.log_dir_of("healthy", 0).as_ref());
    drop((client, lab));
    let lab = start(&dirs);
    let mut client = lab.client();
    let segment = files(&partition_folder(&hung_dir, topic, 0), "log").remove(0);
    std::fs::remove_file(&segment).unwrap();
    mknodat(CWD, &segment, FileType::Fifo, Mode::RWXU, 0).unwrap();

    let compact = |client: &mut Client, name| {
        assert_eq!(client.alter(Resource::Topic, name, &[("cleanup.policy", Some("compact"))]), 0)
    };
    compact(&mut client, "hung");
    wait("compaction waits for the drive", || lab.used(Class::Opened) > 0);
    let response = client.call(&fetch(0, 1, &[("hung", 0, 0), ("healthy", 0, 0)]), FETCH);
    let results: Vec<_> = fetched(&response)
        .map(|(_, data)| (data.error_code, data.records.as_ref().is_some_and(|it| !it.is_empty())))
        .collect();
    assert_eq!(results, [(STORAGE_ERROR, false), (0, true)]);
    wait("no memory is held", || lab.used(Class::Responses) == 0);
    compact(&mut client, "healthy");
    wait("the other log is compacted", || {
        lab.on(0, |shard| shard.replicas().view().cleaner().totals().passes) > 0
    });

    // A writer ends the opens that wait, and later ones find no file.
    let _writer = std::fs::File::options().read(true).write(true).open(&segment).unwrap();
    std::fs::remove_file(&segment).unwrap();
    let key = PartitionKey { topic, partition: 0 };
    wait("the suspended pass ends", || {
        lab.on(0, move |shard| {
            let replicas = shard.replicas();
            replicas.view().cleaner().failure(replicas.table().find(&key).unwrap().ix).is_some()
        })
    });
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

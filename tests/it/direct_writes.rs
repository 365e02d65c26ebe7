//! Large batches are written once, on leaders and followers, and only where a rollback is ruled out.

use bytes::Bytes;
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::fixture::format_of;
use ringlog_tests::requests::{KEPT_FROM, batch, create_topic};
use ringlog_tests::rng::Rng;
use std::fs::File;
use std::os::unix::fs::FileExt;

const DIRECT_BYTES: &str = "ringlog_direct_write_bytes_total";

/// Produces a large and a small batch to the leader.
fn produce(leader: &Broker, rng: &mut Rng, sent: &mut Vec<Bytes>) {
    for bytes in [300_000, 100] {
        let records = batch(&[&rng.bytes(bytes)], wall_ms(), None);
        assert_eq!(leader.client().produce("large", 0, records.clone()), (0, sent.len() as i64));
        sent.push(records);
    }
}

/// Checks the directories of the stopped brokers, which verifies every batch.
fn check_directories(cluster: &mut Cluster) {
    for id in 1..=3 {
        let directory = cluster.change_folder(id, folder());
        assert_eq!(format_of(directory.path()), 10);
        let _ = run(&["check", "--data-dir", directory.path().to_str().unwrap()]).done();
        cluster.change_folder(id, directory);
    }
}

#[test]
fn every_replica_writes_large_batches_once_and_has_them_after_a_kill() {
    let mut cluster = Cluster::start(3);
    let ids = cluster.ids();
    let mut request = create_topic("large", 1, &[]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 7).topics[0].error_code, 0);
    let (leader, _) = cluster.leaders(1, "large")[0];
    eventually("the leader has the topic", || cluster.client(leader).list_offset("large", 0, -1).0 == 0);
    let (mut rng, mut sent) = (Rng::new(1), Vec::new());
    eventually("all replicas write directly", || {
        produce(cluster.broker(leader), &mut rng, &mut sent);
        ids.iter().all(|id| cluster.broker(*id).metric(DIRECT_BYTES) > 1e6)
    });
    ids.iter().for_each(|id| cluster.take(*id).kill());

    check_directories(&mut cluster);

    cluster.start_again(&ids);
    eventually("the records are readable", || {
        let (leader, _) = cluster.leaders(1, "large")[0];
        leader > 0 && cluster.client(leader).list_offset("large", 0, -1).2 == sent.len() as i64
    });
    let stored = cluster.client(cluster.leaders(1, "large")[0].0).read_all("large", 0, 0);
    assert!(
        stored.iter().map(|batch| &batch.bytes[KEPT_FROM..]).eq(sent.iter().map(|batch| &batch[KEPT_FROM..]))
    );
    ids.iter().for_each(|id| cluster.take(*id).stop());
    check_directories(&mut cluster);
}

#[test]
fn check_verifies_every_batch_that_no_checkpoint_covers() {
    let directory = folder();
    let broker = Start::new(directory.path()).ready();
    broker.client().create_topic("large", 1, &[]);
    let topic_id = broker.client().topic_id("large");
    let (mut rng, mut sent) = (Rng::new(3), Vec::new());
    eventually("it writes directly", || {
        let before = broker.metric(DIRECT_BYTES);
        produce(&broker, &mut rng, &mut sent);
        broker.metric(DIRECT_BYTES) > before.max(1e6)
    });
    broker.kill();

    let position = |batch: usize| sent[..batch].iter().map(Bytes::len).sum::<usize>() as u64;
    let check = || run(&["check", "--data-dir", directory.path().to_str().unwrap(), "--json"]);
    let report = check().done().json();
    let totals = ["segments", "batches", "bytes"].map(|name| report[name].as_u64().unwrap());
    assert_eq!(totals, [1, sent.len() as u64, position(sent.len())]);

    // The first batch is in the WAL. On a drive with FUA, the later direct writes do not flush its blocks.
    let segment = directory.path().join(format!("topics/{topic_id}/0/{:020}.log", 0));
    let file = File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[0; 4096], 0).unwrap();
    let _ = check().done();

    let last_direct = position(sent.len() - 2);
    file.write_all_at(b"damage", last_direct + 100_000).unwrap();
    let checked = check();
    assert!(checked.failed().starts_with("1 finding"), "{checked:?}");
    assert_eq!(checked.json()["findings"][0]["position"], last_direct);
}

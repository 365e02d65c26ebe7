//! What the releases wrote and offered still works. `tests/compatibility/` holds the recordings.

use ringlog::control::raft_log;
use ringlog_machine::metadata::{Batch, BrokerFeatures, METADATA_LEVEL, Record};
use ringlog_storage::disk::RealDisk;
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::run;
use ringlog_tests::released::contents::Contents;
use ringlog_tests::released::fixture::{CLUSTER, Fixture, ROUNDS, SINGLE, format_of, idempotent_batch};
use ringlog_tests::released::{RELEASES, V0_2, features, interface};

/// Where a record batch has its producer id.
const PRODUCER_ID: std::ops::Range<usize> = 43..51;

fn opens_whole(fixture: Fixture) {
    let (ids, mut opened) = (fixture.ids(), fixture.open());
    let cluster = &mut opened.cluster;
    cluster.start_again(&ids);
    let address = cluster.broker(1).address.clone();
    let contents = Contents(&address);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&fixture.expected());
    if fixture.release.has_features {
        features::verify(cluster);
    }

    let (leader, _) = cluster.leaders(1, "idempotent")[0];
    let stored = cluster.client(leader).read_all("idempotent", 0, 0).remove(0).bytes;
    let producer_id = i64::from_be_bytes(stored[PRODUCER_ID].try_into().unwrap());
    assert_eq!(
        contents.produce("idempotent", 0, &idempotent_batch(producer_id)),
        0,
        "a retry is no new batch"
    );
    assert!(cluster.client(1).producer_id().0 > producer_id, "no producer id is given out twice");

    contents.write(ROUNDS);
    let extended = contents.read();
    ids.iter().for_each(|id| cluster.take(*id).kill());
    cluster.start_again(&ids);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&extended);
    if fixture.release.has_features {
        features::verify(cluster);
        features::commit_open_transaction(cluster);
    }
    ids.iter().for_each(|id| cluster.take(*id).stop());
    for directory in &opened.directories {
        assert_eq!(
            format_of(directory),
            fixture.release.format,
            "the released binary must still be able to open it"
        );
        let _ = run(&["check", "--data-dir", directory.to_str().unwrap()]).done();
    }
}

#[test]
fn the_directory_of_a_killed_released_broker_opens_whole() {
    opens_whole(SINGLE);
}

#[test]
fn the_directories_of_a_killed_released_cluster_open_whole() {
    opens_whole(CLUSTER);
}

#[test]
fn the_metadata_of_0_2_decode_to_typed_records_with_the_same_bytes() {
    let directory = CLUSTER.of(V0_2).extract(1);
    let stored = raft_log::read(&RealDisk::new(directory.path())).unwrap().stored;
    let mut records = Vec::new();
    for bytes in stored.proposed().map(|(_, bytes)| bytes).chain([&stored.snapshot().unwrap().data]) {
        let batch = Batch::decode(bytes).unwrap();
        assert_eq!(batch.encode(), bytes[..]);
        records.extend(batch.records);
    }
    assert!(records.iter().any(|record| matches!(record, Record::ShardKeys { .. })));
    assert!(records.iter().any(|record| matches!(record, Record::Acl { .. })));
    assert!(records.iter().any(|record| matches!(record, Record::Credential { .. })));
    assert!(records.iter().any(|record| matches!(record, Record::Quota { .. })));
    for record in records {
        let Record::Broker(broker) = record else { continue };
        let features = BrokerFeatures::from(broker.features.clone());
        assert!(features.levels.keys().eq([METADATA_LEVEL]), "{features:?}");
        assert_eq!(broker.features, features.into());
    }
}

#[test]
fn the_directory_of_a_killed_broker_of_0_2_opens_whole() {
    opens_whole(SINGLE.of(V0_2));
}

#[test]
fn the_directories_of_a_killed_cluster_of_0_2_open_whole() {
    opens_whole(CLUSTER.of(V0_2));
}

#[test]
fn cluster_status_tells_upgraded_brokers_from_those_of_each_release() {
    let printed = run(&["version"]).done().out;
    let current = printed.trim().strip_prefix("ringlog ").unwrap();
    assert!(current.starts_with(env!("CARGO_PKG_VERSION")), "{current}");
    for release in RELEASES {
        let mut opened = CLUSTER.of(release).open();
        opened.cluster.start_again(&[1, 2]);
        eventually("only broker 3 has the released version", || {
            let status = opened.cluster.broker(1).cli(&["cluster", "status", "--json"]).done().json();
            crate::cli::column(&status["members"], "version") == [current, current, release.version]
        });
    }
}

#[test]
fn the_released_interface_is_still_there() {
    let recorded =
        RELEASES.map(|release| std::fs::read_to_string(release.recorded(interface::FILE)).unwrap());
    let expected = recorded.iter().flat_map(|text| text.lines()).map(str::to_owned).collect();
    let current = interface::collect(&expected);
    for (release, released) in RELEASES.iter().zip(&recorded) {
        assert!(!released.is_empty(), "the list was recorded");
        let missing: Vec<&str> = released.lines().filter(|line| !current.contains(*line)).collect();
        assert!(missing.is_empty(), "in {}, and missing now:\n{}", release.version, missing.join("\n"));
    }
}

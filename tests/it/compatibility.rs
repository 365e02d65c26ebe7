//! What the releases wrote and offered still works. `tests/compatibility/` holds the recordings.

use ringlog_machine::base::levels::METADATA_LEVEL;
use ringlog_machine::cluster::metadata::{Batch, BrokerFeatures, Record};
use ringlog_machine::control_plane::files::raft_log;
use ringlog_storage::disk::RealDisk;
use ringlog_storage::layout::CURRENT;
use ringlog_tests::broker::{Broker, eventually};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::contents::{Contents, Lines};
use ringlog_tests::released::fixture::{CLUSTER, Fixture, ROUNDS, SINGLE, format_of, idempotent_batch};
use ringlog_tests::released::state::State;
use ringlog_tests::released::{RELEASES, V0_2, V0_3, V0_4, V0_5, gathered, interface, teams};

/// Where a record batch has its producer id.
const PRODUCER_ID: std::ops::Range<usize> = 43..51;

fn opens_whole(fixture: Fixture) {
    let (ids, mut opened) = (fixture.ids(), fixture.open());
    let (cluster, state) = (&mut opened.cluster, &opened.state);
    if fixture.release.format >= gathered::FORMAT {
        assert!(gathered::has_run(&cluster.data_dirs(1)), "recovery has a run to replay");
    }
    cluster.start_again(&ids);
    let address = cluster.broker(1).address.clone();
    let contents = Contents(&address);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&fixture.expected());
    state.verify(cluster);

    let (leader, _) = cluster.leaders(1, "idempotent")[0];
    let stored = cluster.client(leader).read_all("idempotent", 0, 0).remove(0).bytes;
    let producer_id = i64::from_be_bytes(stored[PRODUCER_ID].try_into().unwrap());
    assert_eq!(
        contents.produce("idempotent", 0, &idempotent_batch(producer_id)),
        0,
        "a retry is no new batch"
    );
    assert!(cluster.client(1).producer_id().0 > producer_id, "no producer id is given out twice");

    state.write(cluster, ROUNDS);
    let extended = contents.read();
    ids.iter().for_each(|id| cluster.take(*id).kill());
    cluster.use_upgrade(false);
    cluster.start_again(&ids);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&extended);
    state.verify(cluster);
    state.resume(cluster);
    ids.iter().for_each(|id| cluster.take(*id).stop());
    for directories in ids.iter().map(|id| cluster.data_dirs(*id)) {
        let mut check = vec!["check"];
        for directory in &directories {
            assert_eq!(
                format_of(directory),
                V0_5.format,
                "the previous release must still be able to open it"
            );
            check.extend(["--data-dir", directory.to_str().unwrap()]);
        }
        let _ = run(&check).done();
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
fn the_directories_and_the_store_of_a_killed_broker_of_0_3_open_whole() {
    opens_whole(SINGLE.of(V0_3));
}

#[test]
fn the_directories_and_the_store_of_a_killed_cluster_of_0_3_open_whole() {
    opens_whole(CLUSTER.of(V0_3));
}

#[test]
fn the_schemas_and_the_streams_group_of_a_killed_broker_of_0_4_open_whole() {
    opens_whole(SINGLE.of(V0_4));
}

#[test]
fn the_schemas_and_the_streams_group_of_a_killed_cluster_of_0_4_open_whole() {
    opens_whole(CLUSTER.of(V0_4));
}

#[test]
fn the_runs_roles_and_policies_of_a_killed_broker_of_0_5_open_whole() {
    opens_whole(SINGLE.of(V0_5));
}

#[test]
fn the_runs_roles_and_policies_of_a_killed_cluster_of_0_5_open_whole() {
    opens_whole(CLUSTER.of(V0_5));
}

#[test]
fn the_backup_of_0_5_restores_its_role() {
    let opened = SINGLE.of(V0_5).open();
    let destination = Cluster::start_with(1, &V0_5.settings());
    let restored = destination.broker(1);
    let _ = restored.cli(&["acl", "mode", "enforce"]).done();
    let _ = restored.cli(&["restore", &opened.state.store.as_ref().unwrap().backup_url()]).done();
    teams::verify_security(restored);
}

#[test]
fn a_copy_of_a_broker_of_0_5_needs_a_take_over() {
    let mut opened = SINGLE.of(V0_5).open();
    for directory in opened.cluster.data_dirs(1) {
        // As `cp -a` leaves it.
        let current = std::fs::File::open(directory.join(CURRENT)).unwrap();
        current.set_modified(directory.join("VERSION").metadata().unwrap().modified().unwrap()).unwrap();
    }
    opened.cluster.start_again(&[1]);
    let broker = opened.cluster.broker(1);
    assert_eq!(broker.cli(&["remote", "take-over", "--json"]).done().json()["changed"], true);
    opened.state.write(&opened.cluster, ROUNDS);
}

/// The committed records of some topics. A restore changes leader epochs and producer ids, so batches would differ.
fn records(broker: &Broker, topics: &[&str]) -> Lines {
    let consume = ["consume", "-e", "--isolation", "read_committed", "-f", "%t %p %o %T %h %k %S %s\n"];
    broker.cli(&[&consume, topics].concat()).done().out.lines().map(str::to_owned).collect()
}

#[test]
fn the_backup_and_the_archive_of_0_3_are_restored() {
    let fixture = SINGLE.of(V0_3);
    let (mut opened, listing) = (fixture.open(), fixture.expected());
    let store = opened.state.store.as_ref().unwrap();
    let destination = Cluster::start_with(1, &V0_3.settings());
    let restored = destination.broker(1);
    let _ = restored.cli(&["restore", &store.archive_url(), "--from-archive"]).done();
    let archived = records(restored, &["tiered"]);
    assert_eq!(restored.client().delete_topic("tiered"), 0);
    let _ = restored.cli(&["acl", "mode", "enforce"]).done();
    let _ = restored.cli(&["restore", &store.backup_url()]).done();

    State::verify_restored(restored);
    let without_epoch = |line: &String| {
        line.split(' ').filter(|word| !word.starts_with("epoch=")).collect::<Vec<_>>().join(" ")
    };
    let found: Lines = Contents(&restored.address).read().iter().map(without_epoch).collect();
    // The destination has no store, so the settings of the tiered topic differ.
    let is_restored = |line: &&String| {
        ["log ", "offset ", "setting Topic:"].iter().any(|kind| line.starts_with(kind))
            && !line.contains(":tiered ")
    };
    for line in listing.iter().filter(is_restored).map(without_epoch) {
        assert!(found.contains(&line), "`{line}` is missing in {found:#?}");
    }
    let transactional = ["consume", "__transactional", "-e", "--isolation", "read_committed"];
    assert_eq!(
        restored.cli(&transactional).done().out,
        "committed\nplain\n",
        "the open transaction is aborted"
    );

    opened.cluster.start_again(&[1]);
    let original = opened.cluster.broker(1);
    assert_eq!(archived, records(original, &["tiered"]));
    let listed = listing.iter().filter_map(|line| Some(line.strip_prefix("log ")?.split_once("-0 ")?.0));
    let topics: Vec<&str> = listed.chain(["__cleaned"]).collect();
    assert!(records(restored, &topics) == records(original, &topics), "the restored records differ");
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
            let versions = crate::cli::column(&status["members"], "version");
            // From 0.3.0 on, the commit follows the version.
            let third = versions.get(2).and_then(|version| version.as_str()?.split(' ').next());
            third == Some(release.version) && versions[..2] == [current, current]
        });
    }
}

#[test]
fn the_released_interface_is_still_there() {
    let recorded = std::fs::read_to_string(V0_5.recorded(interface::FILE)).unwrap();
    let expected: Lines = recorded.lines().map(str::to_owned).collect();
    assert!(!expected.is_empty(), "the list was recorded");
    let current = interface::collect(&expected);
    let missing: Vec<&str> = expected.difference(&current).map(String::as_str).collect();
    assert!(missing.is_empty(), "in {}, and missing now:\n{}", V0_5.version, missing.join("\n"));
}

//! Tests of pointers, tombstones and the settings of tiered topics.

use super::*;
use crate::cluster::metadata::fixture::{Cluster, registration, topic};
use crate::cluster::metadata::{
    AlterOp, Batch, Command, ConfigResource, Delta, NewTopic, Reply, SettingChange, TopicRef,
};
use crate::tiered::objects::{ManifestRef, ObjectId};
use std::ops::Range;
use uuid::Uuid;

const ENABLE: &str = "remote.storage.enable=true";
const DISABLE: &str = "remote.storage.enable=false remote.log.delete.on.disable=true";

fn cluster_with(stores: [bool; 2]) -> Cluster {
    let mut cluster = Cluster::of(0);
    for (id, has_store) in (1..).zip(stores) {
        let mut broker = registration(id);
        broker.features.has_remote_store = has_store;
        cluster.register(broker).unwrap();
    }
    cluster
}

fn pairs(settings: &str) -> impl Iterator<Item = (String, Option<String>)> {
    settings
        .split(' ')
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, value)| (name.into(), Some(value.into())))
}

fn message(error: ApiError) -> String {
    assert_eq!(error.code, ErrorCode::INVALID_CONFIG, "{error:?}");
    error.message
}

fn create(cluster: &mut Cluster, name: &str, settings: &str) -> Result<Uuid, String> {
    let topics = vec![NewTopic { settings: pairs(settings).collect(), ..topic(name, 70, 2) }];
    let Reply::Created(mut results) = cluster.run(&Command::CreateTopics { topics, validate_only: false })
    else {
        panic!()
    };
    results.remove(0).1.map(|created| created.id).map_err(message)
}

fn set(cluster: &mut Cluster, resource: ConfigResource, settings: &str) -> Result<(), String> {
    let changes = pairs(settings).map(|(name, value)| SettingChange { name, op: AlterOp::Set, value });
    let resources = vec![(resource, changes.collect())];
    let Reply::Altered(mut results) =
        cluster.run(&Command::IncrementalAlterConfigs { resources, validate_only: false })
    else {
        panic!()
    };
    results.remove(0).1.map_err(message)
}

/// A cluster with the tiered topic `t`, whose first partition has an empty pointer at offset 10.
struct Lab {
    cluster: Cluster,
    key: PartitionKey,
    archive: Uuid,
}

impl Lab {
    fn new() -> Lab {
        let mut cluster = cluster_with([true; 2]);
        let topic = create(&mut cluster, "t", "remote.storage.enable=TRUE").unwrap();
        let archive = cluster.image.archives().id(topic).unwrap();
        let mut lab = Lab { cluster, key: PartitionKey { topic, partition: 0 }, archive };
        lab.change(PointerChange::Create { log_start: 10 }).unwrap();
        lab
    }

    /// Also checks that the command and the resulting image survive their encodings.
    fn run(&mut self, changes: &[ArchiveChange]) -> Vec<Result<(), ErrorCode>> {
        let command = Command::decode(&Command::AlterArchives(changes.to_vec()).encode()).unwrap();
        let Reply::ArchivesAltered(results) = self.cluster.run(&command) else { panic!() };
        let snapshot = Batch::decode(&self.cluster.image.to_snapshot().unwrap().encode()).unwrap();
        assert_eq!(Image::from_snapshot(&snapshot).archives(), self.archives());
        results
    }

    fn change(&mut self, change: PointerChange) -> Result<(), ErrorCode> {
        self.run(&[ArchiveChange::pointer(self.key, self.archive, 0, change)])[0]
    }

    fn set(&mut self, settings: &str) -> Result<(), String> {
        set(&mut self.cluster, ConfigResource::Topic("t".into()), settings)
    }

    fn archives(&self) -> &Archives {
        self.cluster.image.archives()
    }

    /// The version, the offsets, the last epoch and the bytes.
    fn state(&self) -> (u64, Range<i64>, i32, u64) {
        let pointer = self.archives().pointer(&self.key).unwrap();
        (pointer.version, pointer.log_start..pointer.end, pointer.last_epoch, pointer.bytes)
    }
}

fn commit(version: u64, Range { start, end }: Range<i64>) -> PointerChange {
    let manifest =
        ManifestRef { id: ObjectId { version, random: end as u64 }, bytes: 1, copy: 1, start, end };
    PointerChange::Commit { manifest, last_epoch: 0, bytes: 100, max_timestamp: 0 }
}

fn advance(log_start: i64, bytes: Option<(u64, u64)>) -> PointerChange {
    PointerChange::AdvanceStart { log_start, bytes }
}

#[test]
fn one_commit_wins_each_version_and_may_be_repeated() {
    let mut lab = Lab::new();
    let changes =
        [commit(0, 10..20), commit(0, 10..30), commit(0, 10..20), PointerChange::Create { log_start: 0 }];
    let results = lab.run(&changes.map(|change| ArchiveChange::pointer(lab.key, lab.archive, 0, change)));
    assert_eq!(results, [Ok(()), Err(ErrorCode::INVALID_UPDATE_VERSION), Ok(()), Ok(())]);
    assert_eq!(lab.state(), (1, 10..20, 0, 100));
    for offsets in [11..30, 10..19] {
        assert_eq!(lab.change(commit(1, offsets)), Err(ErrorCode::INVALID_REQUEST));
    }
}

#[test]
fn a_replaced_leader_changes_nothing() {
    let mut lab = Lab::new();
    lab.cluster.fence(lab.cluster.led(lab.key.topic).0.unwrap());
    for change in [commit(0, 10..20), advance(15, None)] {
        assert_eq!(lab.change(change), Err(ErrorCode::FENCED_LEADER_EPOCH));
    }
    assert_eq!(lab.state(), (0, 10..10, -1, 0));
}

#[test]
fn the_log_start_only_rises_and_may_overtake_an_upload() {
    let mut lab = Lab::new();
    for (change, state) in [
        (commit(0, 10..20), (1, 10..20, 0, 100)),
        (advance(15, Some((0, 1))), (1, 15..20, 0, 100)),
        (advance(12, Some((1, 80))), (1, 15..20, 0, 80)),
        (advance(40, None), (1, 40..40, -1, 0)),
        (commit(1, 10..30), (2, 40..40, -1, 0)),
        (commit(2, 40..50), (3, 40..50, 0, 100)),
    ] {
        assert_eq!((lab.change(change), lab.state()), (Ok(()), state), "{change:?}");
    }
}

#[test]
fn a_pointer_change_names_its_partitions_and_changes_nothing_else() {
    let mut lab = Lab::new();
    let before = lab.cluster.image.clone();
    let keys = [1, 69].map(|partition| PartitionKey { partition, ..lab.key });
    lab.run(
        &keys.map(|key| ArchiveChange::pointer(key, lab.archive, 0, PointerChange::Create { log_start: 0 })),
    );
    let after = lab.cluster.image.clone();
    assert_eq!(Archives::changed(&before, &after), keys);
    assert_eq!(Archives::changed(&before, &Image::from_snapshot(&after.to_snapshot().unwrap())), keys);
    assert!(Delta::between(&before, &after).is_empty() && after.differs_only_in_archives(&before));

    for settings in [DISABLE, ENABLE] {
        lab.set(settings).unwrap();
        assert_eq!(Archives::changed(&after, &lab.cluster.image).len(), 70);
        assert!(!lab.cluster.image.differs_only_in_archives(&after));
    }
}

#[test]
fn disabling_needs_consent_and_enabling_again_takes_a_new_archive() {
    let mut lab = Lab::new();
    assert!(
        lab.set("remote.storage.enable=false").unwrap_err().contains("remote.log.delete.on.disable=true")
    );
    let resources = vec![(ConfigResource::Topic("t".into()), Vec::new())];
    assert_eq!(lab.cluster.decide(&Command::AlterConfigs { resources, validate_only: false }).records, []);

    lab.change(commit(0, 10..20)).unwrap();
    lab.set(DISABLE).unwrap();
    lab.set(ENABLE).unwrap();
    assert_eq!(lab.change(commit(0, 10..20)), Err(ErrorCode::UNKNOWN_TOPIC_ID));
    lab.run(&[ArchiveChange::SetEmptySince { archive: lab.archive, time_ms: Some(7) }]);
    let tombstone = lab.archives().tombstone(lab.archive).unwrap();
    assert_eq!((tombstone.version, tombstone.empty_since_ms), (1, Some(7)));
    assert_eq!((lab.archives().counts(), lab.archives().pointer(&lab.key)), ((1, 1), None));
}

#[test]
fn the_marker_is_set_once_and_ends_with_the_last_tombstone() {
    let mut lab = Lab::new();
    let results = lab.run(&[1, 2, 1].map(|id| ArchiveChange::SetMarker(Uuid::from_u128(id))));
    assert_eq!(results, [Ok(()), Err(ErrorCode::INVALID_UPDATE_VERSION), Ok(())]);
    lab.cluster
        .run(&Command::DeleteTopics { topics: vec![TopicRef { name: None, id: Some(lab.key.topic) }] });
    assert_eq!((lab.archives().counts(), lab.archives().marker()), ((0, 1), Some(Uuid::from_u128(1))));
    assert_eq!(lab.run(&[ArchiveChange::DropTombstone(lab.archive); 2]), [Ok(()); 2]);
    assert_eq!(*lab.archives(), Archives::default());
}

#[test]
fn tiering_needs_a_store_on_every_broker_and_an_ordinary_topic() {
    for (has_store, name, cause) in
        [(false, "t", "disabled on broker 2"), (true, "__consumer_offsets", "internal topic")]
    {
        let refusal = create(&mut cluster_with([true, has_store]), name, ENABLE).unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn no_default_compacts_a_tiered_topic() {
    let mut lab = Lab::new();
    assert!(lab.set("cleanup.policy=delete,compact").unwrap_err().contains("cannot be compacted"));
    for resource in [ConfigResource::Cluster, ConfigResource::Broker(2)] {
        assert!(
            set(&mut lab.cluster, resource, "log.cleanup.policy=compact").unwrap_err().contains("topic t.")
        );
    }
    let (image, file) =
        (&lab.cluster.image, Settings::from([("log.cleanup.policy".into(), "compact".into())]));
    assert!(!image.resolve_topic_config(image.topic_named("t").unwrap(), 2, &file).cleanup_policy.compact);

    lab.set("cleanup.policy=delete").unwrap();
    set(&mut lab.cluster, ConfigResource::Cluster, "log.cleanup.policy=compact").unwrap();
    assert!(create(&mut lab.cluster, "u", ENABLE).unwrap_err().contains("cannot be compacted"));
}

#[test]
fn local_retention_lies_within_retention() {
    let mut lab = Lab::new();
    for (total, local, is_copy_disabled, resolved) in [
        (9, -2, true, Ok(Some(9))),
        (9, 9, true, Ok(Some(9))),
        (9, 5, true, Err(())),
        (9, 5, false, Ok(Some(5))),
        (9, 10, false, Err(())),
        (9, -1, false, Err(())),
        (-1, -1, false, Ok(None)),
    ] {
        let limits =
            ["ms", "bytes"].map(|unit| format!("retention.{unit}={total} local.retention.{unit}={local}"));
        let settings = format!("{} remote.log.copy.disable={is_copy_disabled}", limits.join(" "));
        let result = lab.set(&settings).map_err(drop);
        let image = &lab.cluster.image;
        let config = image.resolve_topic_config(image.topic_named("t").unwrap(), 1, &Settings::new());
        assert_eq!(result.map(|()| config.local_retention_ms), resolved, "{settings}");
        assert_eq!(config.local_retention_bytes, config.local_retention_ms);
    }
}

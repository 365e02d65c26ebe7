//! Quorum recoveries from metadata that are older than the store.

use crate::base::error::ErrorCode;
use crate::cluster::metadata::survivors::for_survivors;
use crate::cluster::metadata::{ArchiveRecord, Command, Image};
use crate::data_plane::replica::archive::collect::fixture::{Lab, batch};
use crate::data_plane::replica::fixture::{A, B, MemoryDisk, Reach};
use crate::tiered::archive::marker;
use crate::tiered::archive::pointer::{ArchiveChange, Pointer, PointerChange};
use crate::tiered::objects::ObjectName;

const DISABLE: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Archives more records, and collects the earlier manifests.
fn extend(lab: &mut Lab, records: i64) {
    for timestamp in 0..records {
        lab.append(timestamp);
        lab.upload();
    }
    lab.check();
}

/// Seven records that only the store has, and the metadata after the first `known`.
fn outdated(known: i64) -> (Lab, Image) {
    let mut lab = Lab::new(known);
    lab.set(&[("local.retention.bytes", "0")]);
    let old = lab.broker.cluster.image.clone();
    extend(&mut lab, 7 - known);
    assert_eq!(lab.starts(), (0, 7));
    (lab, old)
}

/// Recovers the quorum from old metadata, which loses the claim to the archives.
fn recover_quorum(lab: &mut Lab, old: &Image) {
    let cluster = &mut lab.broker.cluster;
    let first = (uuid::Uuid::max(), cluster.image.offset().unwrap());
    cluster.image = for_survivors(old, first, 1, &[1].into()).0;
}

/// Recovers the quorum, takes the archives over, and starts the broker.
fn recover(lab: &mut Lab, old: &Image) {
    recover_quorum(lab, old);
    let (broker, claim) = (&mut lab.broker, ArchiveRecord::Claim(old.archives().claim()));
    broker.cluster.record(|_, _| Ok(vec![claim.into()])).unwrap();
    broker.restart(&[A, B]);
    broker.manager.schedule.retention_ms = u64::MAX;
    broker.run_for(200);
}

fn root(lab: &Lab) -> ObjectName {
    lab.name(lab.pointer().manifest.unwrap().id)
}

#[track_caller]
fn assert_continues(lab: &mut Lab, log_start: i64, end: i64) {
    extend(lab, 1);
    assert_eq!((lab.pointer().log_start, lab.pointer().end), (log_start, end + 1));
    assert!(lab.referenced().is_subset(&lab.stored()));
    assert_eq!(lab.broker.manager.uploads().totals().gap_offsets, 0);
}

#[test]
fn the_last_pointer_is_found_again_with_or_without_the_log() {
    for (known, log_start, has_log) in
        [(0, 0, true), (2, 4, true), (2, 7, true), (6, 0, false), (7, 1, false)]
    {
        let (mut lab, old) = outdated(known);
        lab.delete_records(log_start);
        lab.check();
        let last = lab.pointer();
        if !has_log {
            lab.broker.drives = [MemoryDisk::empty(), MemoryDisk::empty()];
        }
        recover(&mut lab, &old);
        assert!(
            lab.pointer().bytes >= last.bytes,
            "the size includes expired objects until retention has run"
        );
        assert_eq!(Pointer { manifest: last.manifest, bytes: last.bytes, ..lab.pointer() }, last);
        assert_continues(&mut lab, log_start, 7);
    }
}

#[test]
fn metadata_without_the_pointer_and_the_marker_find_the_archive() {
    let mut lab = Lab::new(0);
    let mut old = Image::default();
    for batch in &lab.broker.cluster.log {
        if old.archives().is_empty() {
            old.replay(batch);
        }
    }
    assert_eq!((old.archives().pointer(&lab.key), old.archives().marker()), (None, None));
    lab.set(&[("local.retention.bytes", "0")]);
    extend(&mut lab, 1);
    recover(&mut lab, &old);
    assert_continues(&mut lab, 0, 1);
}

#[test]
fn of_several_uncommitted_manifests_the_last_is_adopted() {
    let (mut lab, old) = outdated(2);
    lab.broker.reach = Reach::Barriers;
    for _ in 0..3 {
        lab.restart();
        lab.broker.timed_out.clear();
        lab.append(0);
        lab.broker.run_until(|broker| !broker.timed_out.is_empty());
    }
    lab.broker.reach = Reach::All;
    recover(&mut lab, &old);
    let Some(Command::AlterArchives(last)) = lab.broker.timed_out.pop() else { panic!("no proposal") };
    let ArchiveChange::Pointer { change: PointerChange::Commit { manifest, .. }, .. } = last[0] else {
        panic!("{last:?}")
    };
    assert_eq!(root(&lab), lab.name(manifest.id));
    assert_continues(&mut lab, 0, 10);
}

#[test]
fn a_partition_is_offline_until_its_archive_is_readable_or_given_up() {
    for cause in ["is down", "marker", "is missing"] {
        let (mut lab, old) = outdated(2);
        let intact = lab.broker.remote.store.clone();
        let marker = marker::name(old.archives().marker().unwrap());
        match cause {
            "is down" => lab.set_down(true),
            "marker" => drop(lab.broker.remote.store.objects.remove(&marker)),
            _ => lab.broker.remote.store.objects.retain(|name, _| *name == marker),
        }
        recover(&mut lab, &old);
        lab.broker.produce(lab.key, &batch(0));
        assert_eq!(lab.broker.results.pop(), Some(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
        let warnings = &lab.broker.remote.warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(cause)), "{warnings:?}");
        if cause == "is down" {
            lab.set(&DISABLE);
            lab.append(0);
        } else {
            lab.broker.remote.store = intact;
            lab.broker.run_for(1_100);
            assert_continues(&mut lab, 0, 7);
        }
    }
}

#[test]
fn a_lost_or_damaged_manifest_is_derived_from_the_objects() {
    for is_lost in [true, false] {
        let (mut lab, old) = outdated(2);
        let root = root(&lab);
        lab.put(&root);
        lab.broker.remote.store.objects.retain(|name, _| !is_lost || *name != root);
        recover(&mut lab, &old);
        assert_continues(&mut lab, 0, 7);
    }
}

#[test]
fn a_deleted_archive_is_served_from_the_local_log() {
    let mut lab = Lab::new(3);
    let old = lab.broker.cluster.image.clone();
    lab.set(&DISABLE);
    lab.check();
    assert!(lab.stored().is_empty());
    recover(&mut lab, &old);
    lab.set(&[("local.retention.bytes", "0")]);
    lab.append(0);
    lab.check();
    assert_eq!(lab.starts(), (0, 0));
}

#[test]
fn a_second_recovery_of_the_old_cluster_is_an_old_copy() {
    let (mut lab, old) = outdated(2);
    recover(&mut lab, &old);
    assert_continues(&mut lab, 0, 7);
    let stored = lab.stored();
    recover(&mut lab, &old);
    lab.broker.run_until(|broker| broker.remote.warnings.iter().any(|it| it.contains("an old copy")));
    lab.check();
    assert_eq!((lab.pointer().end, lab.stored()), (2, stored));
}

#[test]
fn a_rehearsed_recovery_does_not_delete_the_archive() {
    let mut lab = Lab::new(3);
    lab.renew_claims();
    let (old, stored) = (lab.broker.cluster.image.clone(), lab.stored());
    recover_quorum(&mut lab, &old);
    lab.broker.restart(&[A, B]);
    lab.renew_claims();
    lab.set(&DISABLE);
    (0..3).for_each(|_| lab.check());
    assert_eq!(lab.stored(), stored);
}

//! What the collector deletes and keeps, with failures and outdated pointers.

use super::fixture::{DAY_MS, Lab};
use crate::cluster::metadata::ConfigResource;
use crate::data_plane::replica::fixture::{Broker, Reach, tiered_topic};
use crate::tiered::archive::marker;
use crate::tiered::objects::{ObjectId, ObjectName, StoreRequest};

const DISABLE: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

fn tombstones(lab: &Lab) -> Vec<Option<i64>> {
    lab.broker.cluster.image.archives().tombstones().map(|tombstone| tombstone.empty_since_ms).collect()
}

/// Puts more than a page of names that Ringlog does not write among the first objects.
fn put_foreign(lab: &mut Lab) -> Vec<ObjectName> {
    let own = lab.name(ObjectId { version: 0, random: 0 });
    let names: Vec<_> = (0..9).map(|copy| ObjectName::new(&format!("{own}.{copy}")).unwrap()).collect();
    names.iter().for_each(|name| lab.put(name));
    names
}

#[test]
fn exactly_the_referenced_objects_stay_at_every_log_start() {
    let mut lab = Lab::new(28);
    let foreign = put_foreign(&mut lab);
    assert_ne!(lab.stored(), lab.referenced(), "old manifests");
    for start in 0..=32 {
        if start % 10 == 1 {
            lab.append(0);
            lab.upload();
        }
        lab.delete_records(start);
        lab.check();
        assert_eq!(lab.pointer().log_start, start);
        assert_eq!(lab.stored(), lab.referenced(), "from {start}");
    }
    assert_eq!(lab.stored().len(), 1);
    assert!(foreign.iter().all(|name| lab.has(name)));
}

#[test]
fn only_the_daily_pass_lists_the_middle_of_an_archive() {
    let mut lab = Lab::new(20);
    lab.check();
    let orphan = lab.name(ObjectId { version: 5, random: 1 });
    lab.put(&orphan);
    lab.append(0);
    lab.upload();
    lab.delete_records(1);
    lab.check();
    assert!(lab.has(&orphan));

    lab.broker.remote.requests.clear();
    lab.check();
    assert_eq!(lab.broker.remote.requests, [], "an idle partition costs no requests");
    lab.broker.now.wall_ms += DAY_MS;
    lab.check();
    assert_eq!(lab.stored(), lab.referenced());
}

#[test]
fn a_new_leader_deletes_what_expired_before_its_election() {
    let mut lab = Lab::new(6);
    lab.check();
    lab.delete_records(4);
    lab.restart();
    lab.check();
    assert_eq!(lab.stored(), lab.referenced());
}

#[test]
fn the_objects_of_a_commit_that_timed_out_stay() {
    let mut lab = Lab::new(4);
    lab.broker.reach = Reach::Nothing;
    (0..2).for_each(|_| lab.append(0));
    lab.broker.run_until(|broker| !broker.timed_out.is_empty());
    lab.broker.now.wall_ms += DAY_MS;
    lab.check();
    lab.broker.reach = Reach::All;
    lab.upload();
    assert!(lab.stored().is_superset(&lab.referenced()));
}

#[test]
fn a_job_with_an_outdated_pointer_keeps_later_commits() {
    let mut lab = Lab::new(4);
    lab.broker.remote.held = Some(Vec::new());
    lab.check();
    let held = lab.broker.remote.held.take();
    for _ in 0..3 {
        lab.append(0);
        lab.upload();
    }
    lab.broker.remote.held = held;
    lab.release();
    lab.check();
    assert_eq!(lab.stored(), lab.referenced());
}

#[test]
fn a_failed_request_is_not_taken_for_absence() {
    let mut lab = Lab::new(12);
    let stored = lab.broker.remote.store.clone();
    for mut successes in 0..30 {
        lab.broker.remote.store = stored.clone();
        lab.broker.remote.fails = Some(Box::new(move |_: &StoreRequest| {
            successes -= 1;
            successes == -1
        }));
        lab.broker.now.wall_ms += DAY_MS;
        (0..2).for_each(|_| lab.check());
        assert_eq!(lab.stored(), lab.referenced());
    }
}

#[test]
fn an_old_copy_and_a_broker_with_another_store_delete_nothing() {
    for cause in ["is newer than", "manifest", "marker"] {
        let mut lab = Lab::new(4);
        lab.restart();
        let root = lab.name(lab.pointer().manifest.unwrap().id);
        let marker = marker::name(lab.broker.cluster.image.archives().marker().unwrap());
        match cause {
            "manifest" => drop(lab.broker.remote.store.objects.remove(&root)),
            "marker" => drop(lab.broker.remote.store.objects.remove(&marker)),
            _ => lab.put(&lab.name(ObjectId { version: lab.pointer().version + 1, random: 1 })),
        }
        let stored = lab.stored();
        lab.delete_records(4);
        (0..2).for_each(|_| lab.check());
        assert_eq!(lab.stored(), stored);
        let warnings = &lab.broker.remote.warnings;
        assert!(matches!(&warnings[..], [only] if only.contains(cause)), "{warnings:?}");
        if cause != "manifest" {
            lab.set(&DISABLE);
            lab.check();
            assert_eq!((lab.stored(), tombstones(&lab)), (stored, vec![None]));
        }
    }
}

#[test]
fn a_tombstone_stays_until_its_archive_has_been_empty_for_a_day() {
    let mut lab = Lab::new(6);
    let foreign = put_foreign(&mut lab);
    let late = lab.name(ObjectId { version: lab.pointer().version, random: 1 });
    lab.set_down(true);
    lab.set(&DISABLE);
    lab.check();
    assert_eq!(tombstones(&lab), [None]);
    lab.set_down(false);
    for has_late_put in [true, false] {
        (0..3).for_each(|_| lab.check());
        assert!(lab.stored().is_empty() && matches!(tombstones(&lab)[..], [Some(_)]));
        if has_late_put {
            lab.put(&late);
        }
        lab.broker.now.wall_ms += DAY_MS;
    }
    lab.check();
    assert_eq!(tombstones(&lab), []);
    assert!(foreign.iter().all(|name| lab.has(name)));
}

#[test]
fn the_tombstone_of_a_cluster_that_never_reached_its_store_is_dropped() {
    let mut broker = Broker::tiered();
    broker.remote.fails = Some(Box::new(|_: &StoreRequest| true));
    let key = broker.create_topic(tiered_topic("t", 1, &[1], &[]));
    let mut lab = Lab { broker, key };
    lab.check();
    lab.set(&DISABLE);
    assert_eq!(tombstones(&lab), [None]);
    lab.check();
    assert_eq!(tombstones(&lab), []);
}

#[test]
fn jobs_of_a_disabled_archive_do_not_touch_its_successor() {
    let mut lab = Lab::new(6);
    lab.broker.remote.held = Some(Vec::new());
    lab.check();
    let held = lab.broker.remote.held.take();
    lab.set(&DISABLE);
    lab.set(&[("remote.storage.enable", "true")]);
    lab.upload();
    lab.broker.remote.held = held;
    lab.release();
    lab.check();
    assert_eq!((lab.starts(), lab.stored()), ((0, 0), lab.referenced()));
}

#[test]
fn expired_objects_and_deleted_archives_stay_for_the_delete_delay() {
    let deletions: [fn(&mut Lab); 2] = [|lab| lab.delete_records(4), |lab| lab.set(&DISABLE)];
    for delete in deletions {
        let mut lab = Lab::new(4);
        lab.renew_claims();
        lab.broker.set(ConfigResource::Cluster, &[("ringlog.remote.delete.delay.ms", "1000")]);
        let stored = lab.stored();
        delete(&mut lab);
        (0..3).for_each(|_| lab.check());
        assert_eq!(lab.stored(), stored);
        lab.broker.run_for(1_000);
        lab.check();
        assert!(lab.stored().len() <= 1, "only a manifest may stay");
    }
}

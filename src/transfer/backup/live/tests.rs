//! Pruning and verification under damage, failures and other writers.

use bytes::Bytes;

use super::fixture::{Backup, NOW, Served};
use crate::backup::prune::Prune;
use crate::backup::verify::Verify;
use ringlog_machine::tiered::objects::{
    LIST_PAGE_MAX, ObjectId, ObjectName, StoreError, StoreErrorKind, StoreReply, StoreRequest,
};

/// The manifests have pages for offsets 0 to 15 and 16 to 31.
const POINTS: [(i64, i64); 3] = [(0, 20), (18, 25), (22, 35)];
/// More than any machine sends for that backup.
const REQUESTS_MAX: u64 = 70;

fn keep_from(point: u64) -> Option<u64> {
    Some(NOW.wall_ms as u64 - point)
}

fn outage() -> Served {
    Err(StoreError::new(StoreErrorKind::Unavailable, "timed out"))
}

#[track_caller]
fn assert_intact(backup: &mut Backup) {
    assert_eq!(backup.run(Verify::new(true)).unwrap().problems, []);
}

#[test]
fn pruning_leaves_exactly_what_the_kept_points_need() {
    let mut backup = Backup::new(&POINTS);
    for (keep_ms, kept, start) in [(None, 3, 0), (keep_from(2), 2, 18), (Some(0), 1, 22), (Some(0), 1, 22)] {
        let before = backup.store.objects.clone();
        let planned = backup.run(Prune::dry_run(keep_ms)).unwrap();
        assert_eq!(backup.store.objects, before);
        assert_eq!(backup.run(Prune::new(keep_ms)), Ok(planned));
        assert_eq!((planned.points_kept, backup.stored()), (kept, (start..35).collect()));
        let objects = backup.store.objects.keys().filter_map(|name| ObjectId::parse(name.as_str())).count();
        let verified = backup.run(Verify::new(true)).unwrap();
        assert_eq!((verified.objects, verified.problems), (objects as u64, vec![]));
    }
}

#[test]
fn pruning_deletes_orphans_but_no_upload_of_the_next_commit_and_no_foreign_file() {
    let mut backup = Backup::new(&POINTS);
    backup.upload(3, 40);
    let orphans = (0..=LIST_PAGE_MAX as u64).map(|random| ObjectId { version: 2, random }.name());
    backup.store.objects.extend(orphans.chain(ObjectName::new("data/2/a")).map(|name| (name, Bytes::new())));
    assert_eq!(backup.run(Prune::new(None)).unwrap().objects_deleted, LIST_PAGE_MAX as u64 + 1);
    backup.add_point(22, 40);
    assert_intact(&mut backup);
}

#[test]
fn a_request_that_times_out_and_succeeds_later_loses_nothing() {
    for failing in 0..REQUESTS_MAX / 2 {
        let (mut backup, mut late) = (Backup::new(&POINTS), None);
        let _ = backup.run_with(Prune::new(keep_from(2)), &mut |backup, number, request| {
            assert!(!matches!(late, Some(StoreRequest::PutIfAbsent { .. })), "the commit is in doubt");
            if number != failing {
                return backup.store.execute(request);
            }
            late = Some(request.clone());
            outage()
        });
        assert_intact(&mut backup);
        let _ = late.map(|request| backup.store.execute(&request));
        backup.run(Prune::new(keep_from(2))).unwrap();
        assert_eq!(backup.stored(), Vec::from_iter(18..35));
    }
}

#[test]
fn other_writers_at_any_step_cause_neither_loss_nor_a_false_report() {
    for step in 0..REQUESTS_MAX {
        let mut serve = |backup: &mut Backup, number, request: &StoreRequest| {
            if number == step {
                backup.add_point(33, 37);
                backup.run(Prune::new(Some(0))).unwrap();
            }
            backup.store.execute(request)
        };
        let mut backup = Backup::new(&POINTS);
        backup.run_with(Prune::new(keep_from(2)), &mut serve).unwrap();
        assert_intact(&mut backup);
        assert_eq!(Backup::new(&POINTS).run_with(Verify::new(true), &mut serve).unwrap().problems, []);
    }
}

#[test]
fn every_missing_or_damaged_object_is_named_and_pruning_adds_no_loss() {
    let mut backup = Backup::new(&POINTS);
    let intact = backup.store.objects.clone();
    for (name, bytes) in intact.iter().filter(|(name, _)| ObjectId::parse(name.as_str()).is_some()) {
        let mut flipped = bytes.to_vec();
        flipped[12] ^= 1;
        for (damaged, is_deep) in
            [(None, false), (Some(bytes.slice(1..)), false), (Some(flipped.into()), true)]
        {
            backup.store.objects.remove(name);
            backup.store.objects.extend(damaged.map(|bytes| (name.clone(), bytes)));
            let problems = backup.run(Verify::new(is_deep)).unwrap().problems;
            assert!(
                problems.len() == 1 && problems[0].message.contains(name.as_str()),
                "{name}: {problems:?}"
            );
            let _ = backup.run(Prune::new(None));
            backup.store.objects.insert(name.clone(), bytes.clone());
            assert_eq!(backup.store.objects, intact);
        }
    }
}

#[test]
fn a_problem_lists_only_the_points_that_need_the_object() {
    for (offset, points) in [(17, &[1][..]), (18, &[1, 2]), (20, &[2]), (24, &[2, 3]), (25, &[3])] {
        let mut backup = Backup::new(&POINTS);
        backup.store.objects.remove(&backup.objects[offset].name());
        let verified = backup.run(Verify::new(false)).unwrap();
        assert!(verified.problems[0].message.starts_with(&format!("t-0, offsets {offset} to {offset}: ")));
        assert_eq!(verified.problems[0].points, points);
        assert!(verified.damaged_points.iter().eq(points));
    }
}

#[test]
fn a_stale_listing_or_one_corrupt_read_is_not_damage_and_an_outage_is_a_failure() {
    let mut backup = Backup::new(&POINTS);
    let verified = backup.run_with(Verify::new(false), &mut |backup, number, request| match request {
        StoreRequest::List { .. } => Ok(StoreReply::Listed(Vec::new())),
        _ if number == 40 => Ok(StoreReply::Data(Bytes::new())),
        _ => backup.store.execute(request),
    });
    assert_eq!(verified.unwrap().problems, []);
    let failed = backup.run_with(Verify::new(true), &mut |backup, number, request| {
        if number == 40 { outage() } else { backup.store.execute(request) }
    });
    assert!(failed.unwrap_err().0.contains("timed out"));
}

#[test]
fn an_empty_store_is_not_a_valid_backup() {
    let mut backup = Backup::new(&[]);
    assert!(backup.run(Verify::new(false)).unwrap_err().0.contains("no backup"));
    assert!(backup.run(Prune::new(Some(0))).unwrap_err().0.contains("no backup"));
}

#[test]
fn a_full_store_can_be_pruned() {
    let mut backup = Backup::new(&POINTS);
    let capacity = backup.store.objects.len();
    let pruned = backup.run_with(Prune::new(Some(0)), &mut |backup, _, request| match request {
        StoreRequest::Put { .. } | StoreRequest::PutIfAbsent { .. }
            if backup.store.objects.len() >= capacity =>
        {
            Err(StoreError::new(StoreErrorKind::Full, "full"))
        }
        _ => backup.store.execute(request),
    });
    assert_eq!((pruned.unwrap().points_removed, backup.stored()), (2, (22..35).collect()));
    assert_intact(&mut backup);
}

#[test]
fn old_commits_may_be_in_an_archival_storage_class() {
    let old = [1, 2].map(crate::backup::catalog::commit_name);
    let listed =
        Backup::new(&POINTS).run_with(crate::backup::list::List::default(), &mut |backup, _, request| {
            match request {
                StoreRequest::Get { name, .. } if old.contains(name) => {
                    Err(StoreError::new(StoreErrorKind::Frozen, "InvalidObjectState"))
                }
                _ => backup.store.execute(request),
            }
        });
    assert_eq!(listed.unwrap().version, 3);
}

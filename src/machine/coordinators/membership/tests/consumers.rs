//! Joining, reconciliation, static members and patterns.

use super::*;
use crate::cluster::config::security::AclConfig;
use crate::cluster::security::Principal;
use crate::cluster::security::acl::{Acl, AclMode, PatternType};

#[test]
fn a_partition_moves_only_after_its_revocation_even_across_a_failover() {
    let mut lab = Lab::new();
    assert_eq!(lab.start(join("a")), [2]);
    let owns_both = lab.report("a");
    lab.heartbeat(join("b")).unwrap();
    let reply = lab.heartbeat(owns_both.clone()).unwrap();
    assert_eq!((reply.member_epoch, reply.assignment.unwrap().len()), (owns_both.member_epoch, 1));
    lab.fail_over();
    assert_eq!(lab.heartbeat(owns_both).unwrap().assignment, None);
    assert_eq!(lab.heartbeat(lab.report("b")).unwrap().assignment, Some(partitions(&[])));
    assert_eq!(lab.group().state, "Reconciling");
    lab.heartbeat(lab.report("a")).unwrap();
    assert_eq!(lab.heartbeat(lab.report("b")).unwrap().assignment.unwrap().len(), 1);
    assert_eq!(lab.group().state, "Stable");
    assert!(Arc::ptr_eq(&lab.member("a").topics, &lab.member("b").topics), "descriptions share the list");
}

#[test]
fn a_late_acknowledgement_of_an_earlier_assignment_frees_no_partition() {
    let mut lab = Lab::new();
    assert_eq!(lab.heartbeat(join("a")).unwrap().assignment, Some(partitions(&[])));
    let reply = lab.heartbeat(beat("a", lab.member("a").member_epoch)).unwrap();
    assert_eq!(reply.assignment, Some(partitions(&[0, 1])));
    lab.wait(INTERVAL_MS);
    lab.heartbeat(join("b")).unwrap();
    lab.heartbeat(Heartbeat { owned: Some(partitions(&[])), ..beat("a", reply.member_epoch) }).unwrap();
    assert_eq!(lab.heartbeat(lab.report("b")).unwrap().assignment, Some(partitions(&[])));
    assert_eq!(lab.settle(), [1, 1]);
}

#[test]
fn a_waiting_member_has_a_short_interval_for_two_normal_ones() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    assert_eq!(lab.heartbeat(join("b")).unwrap().heartbeat_interval_ms, 50);
    assert_eq!(lab.heartbeat(lab.report("a")).unwrap().heartbeat_interval_ms, 5_000);
    for (wait_ms, interval_ms) in [(9_999, 50), (1, 5_000)] {
        lab.wait(wait_ms);
        assert_eq!(lab.heartbeat(lab.report("b")).unwrap().heartbeat_interval_ms, interval_ms);
    }
}

#[test]
fn the_short_interval_grows_with_the_group() {
    let mut lab = Lab::new();
    let intervals: Vec<_> =
        (0..110).map(|id| lab.heartbeat(join(&id.to_string())).unwrap().heartbeat_interval_ms).collect();
    assert_eq!((intervals[99], intervals[109]), (50, 55));
}

#[test]
fn the_previous_epoch_gets_the_assignment_again_and_others_are_fenced() {
    let mut lab = Lab::new();
    lab.heartbeat(join("a")).unwrap();
    let retry = lab.report("a");
    let lost = lab.heartbeat(retry.clone());
    lab.heartbeat(join("b")).unwrap();
    lab.wait(INTERVAL_MS);
    for _ in 0..2 {
        assert_eq!(lab.heartbeat(retry.clone()), lost);
    }
    for fenced in [Heartbeat { owned: Some(partitions(&[5])), ..retry }, beat("a", 99)] {
        assert_eq!(lab.heartbeat(fenced), Err(ErrorCode::FENCED_MEMBER_EPOCH));
    }
    assert_eq!(lab.start(join("a")), [1, 1]);
}

#[test]
fn both_timeouts_remove_a_member() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    lab.heartbeat(join("b")).unwrap();
    let epoch = lab.heartbeat(lab.report("a")).unwrap().member_epoch;
    lab.wait(20_000);
    assert_eq!(lab.heartbeat(beat("a", epoch)), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(lab.settle(), [2]);
    lab.wait(SESSION_MS);
    assert_eq!(lab.group().state, "Empty");
}

#[test]
fn a_static_member_passes_its_partitions_and_pattern_to_its_successor() {
    let mut lab = Lab::new();
    lab.start(as_static(pattern_join("a", "t")));
    let (epoch, successor) = (lab.group().group_epoch, as_static(pattern_join("b", "t")));
    assert_eq!(lab.heartbeat(successor.clone()), Err(ErrorCode::UNRELEASED_INSTANCE_ID));
    lab.heartbeat(as_static(beat("a", STATIC_LEAVE_EPOCH))).unwrap();
    lab.fail_over();
    assert_eq!(lab.heartbeat(successor).unwrap().assignment, Some(partitions(&[0, 1])));
    assert_eq!(lab.group().group_epoch, epoch);
    assert_eq!(lab.heartbeat(as_static(beat("a", epoch))), Err(ErrorCode::FENCED_INSTANCE_ID));
}

#[test]
fn a_static_member_that_is_replaced_during_an_assignment_gets_its_target() {
    let mut lab = Lab::new();
    lab.holds_jobs = true;
    for heartbeat in [join("a"), beat("a", STATIC_LEAVE_EPOCH), join("b")] {
        lab.heartbeat(as_static(heartbeat)).unwrap();
    }
    lab.release();
    assert_eq!(lab.settle(), [2]);
}

#[test]
fn a_late_assignment_is_installed_for_its_own_epoch() {
    let mut lab = Lab::new();
    lab.holds_jobs = true;
    lab.heartbeat(join("a")).unwrap();
    let epoch = lab.group().group_epoch;
    lab.heartbeat(join("b")).unwrap();
    lab.release();
    assert_eq!((lab.group().assignment_epoch, lab.group().state), (epoch, "Assigning"));
    assert_eq!(lab.settle(), [1, 1]);
}

#[test]
fn the_assignment_follows_topics_and_subscriptions() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    lab.extend_topic(TOPIC, 2..3);
    assert_eq!(lab.settle(), [3]);
    lab.apply([Record::TopicDeleted { id: TOPIC }]);
    lab.create_topic(Uuid::from_u128(10), "t", 3);
    lab.fail_over();
    assert_eq!(lab.settle(), [3]);
    assert!(lab.member("a").assignment.iter().all(|(topic, _)| topic != TOPIC));
    assert_eq!(lab.start(Heartbeat { topics: Some(Vec::new()), ..lab.report("a") }), [0]);
}

#[test]
fn a_pattern_follows_topics_until_it_is_unset() {
    let mut lab = Lab::new();
    assert_eq!(lab.heartbeat(pattern_join("a", "(")), Err(ErrorCode::INVALID_REGULAR_EXPRESSION));
    assert_eq!(lab.start(pattern_join("a", "t.?")), [2]);
    lab.create_topic(Uuid::from_u128(10), "t1", 1);
    lab.create_topic(Uuid::from_u128(11), "t11", 4);
    assert_eq!(lab.settle(), [3]);
    assert_eq!(lab.start(Heartbeat { pattern: Some(String::new()), ..lab.report("a") }), [0]);
}

#[test]
fn a_pattern_follows_the_acls() {
    let mut lab = Lab::new();
    let config = AclConfig {
        mode: AclMode::Enforce,
        super_users: Vec::new(),
        allows_without_acl: false,
        allows_plaintext_peers: false,
    };
    let rights = Some(Rights {
        config,
        principal: Principal::user("alice"),
        groups: Default::default(),
        host: [127, 0, 0, 1].into(),
    });
    assert_eq!(lab.start(Heartbeat { rights: rights.clone(), ..pattern_join("a", ".*") }), [0]);
    for (exists, assigned) in [(true, 2), (false, 0)] {
        lab.apply([Record::Acl { acl: Acl::example(PatternType::Literal, "t"), exists }]);
        assert_eq!(lab.start(Heartbeat { rights: rights.clone(), ..lab.report("a") }), [assigned]);
    }
}

#[test]
fn share_members_get_partitions_without_revocation() {
    let mut lab = Lab::new();
    assert_eq!(lab.start(share_join("a")), [2]);
    lab.heartbeat(share_join("b")).unwrap();
    assert_eq!(lab.heartbeat(lab.report("b")).unwrap().assignment.unwrap().len(), 1);
    lab.fail_over();
    assert!(lab.start(share_join("c")).iter().all(|count| *count > 0));
    assert_eq!(lab.heartbeat(join("d")), Err(ErrorCode::GROUP_ID_NOT_FOUND));
    assert_eq!(lab.commit("", -1, 0), ErrorCode::GROUP_ID_NOT_FOUND);
}

#[test]
fn a_large_group_is_assigned_and_expired_in_slices() {
    let mut lab = Lab::new();
    lab.extend_topic(TOPIC, 2..200);
    (0..200).for_each(|n| lab.submit(join(&n.to_string())));
    lab.run();
    lab.wait(INTERVAL_MS);
    assert_eq!(lab.group().state, "Assigning");
    // The next coordinator finds overlapping targets.
    lab.fail_over();
    lab.heartbeat(lab.report("1")).unwrap();
    lab.wait(1);
    let targets: Partitions = lab.group().members.iter().filter_map(|it| it.target.iter().next()).collect();
    assert_eq!((lab.group().state, targets.len()), ("Reconciling", 200));
    lab.wait(SESSION_MS);
    assert!((1..200).contains(&lab.group().members.len()));
    (0..8).for_each(|_| lab.wait(1));
    assert_eq!(lab.group().state, "Empty");
}

#[test]
fn a_join_writes_no_more_records_in_a_larger_group() {
    let written = |members: i32| {
        let mut lab = Lab::new();
        lab.extend_topic(TOPIC, 2..4 * members);
        (0..members).for_each(|n| lab.submit(join(&n.to_string())));
        [0, INTERVAL_MS, INTERVAL_MS].into_iter().for_each(|ms| lab.wait(ms));
        lab.holds_appends = true;
        lab.send(join("new"));
        assert_eq!(lab.member("new").target.len(), 3);
        lab.appends.iter().map(|(_, records)| records.len()).sum::<usize>()
    };
    assert_eq!(written(10), written(100));
}

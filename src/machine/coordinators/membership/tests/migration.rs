//! The conversion of a classic group, and classic members of a consumer group.

use super::*;
use crate::coordinators::group::codec::Writer;
use crate::coordinators::group::consumer_protocol::Assignment;
use crate::coordinators::group::{HeartbeatRequest, JoinRequest, LeaveRequest, LeavingMember, SyncRequest};
use bytes::Bytes;

/// The member id that `classic_join` gets.
pub(super) const OLD: &str = "old-1";

pub(super) fn classic_join(member_id: &str, owned: &[i32]) -> JoinRequest {
    let mut subscription = Writer::new(1);
    subscription.list(&["t"], |writer, topic| writer.string(topic));
    subscription.bytes(&[]);
    subscription.array_length(1);
    subscription.string("t");
    subscription.list(owned, |writer, index| writer.i32(*index));
    JoinRequest {
        group: "g".to_owned(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 20_000,
        member_id: member_id.to_owned(),
        instance_id: None,
        protocol_type: "consumer".to_owned(),
        protocols: vec![("cooperative-sticky".to_owned(), subscription.finish())],
        client_id: "old".to_owned(),
        client_host: String::new(),
        uuid: "1".to_owned(),
        require_known_member_id: false,
        supports_skip_assignment: true,
        reason: None,
    }
}

pub(super) fn sync(generation: i32, assignment: Bytes) -> Request {
    Request::Sync(SyncRequest {
        group: "g".to_owned(),
        generation,
        member_id: OLD.to_owned(),
        instance_id: None,
        protocol_type: None,
        protocol: None,
        assignments: vec![(OLD.to_owned(), assignment)],
    })
}

pub(super) fn assignment(indexes: &[i32]) -> Bytes {
    Assignment::encode(&[("t".to_owned(), indexes.to_vec())])
}

/// A classic group whose only member has joined generation 1.
fn joined(join: JoinRequest) -> Lab {
    let mut lab = Lab::new();
    lab.send(Request::Join(join));
    lab.wait(lab.env.config.group_initial_rebalance_delay_ms);
    lab
}

fn classic_heartbeat(lab: &mut Lab) -> Reply {
    let generation = lab.member(OLD).member_epoch;
    lab.plain(Request::Heartbeat(HeartbeatRequest {
        group: "g".into(),
        generation,
        member_id: OLD.into(),
        instance_id: None,
    }))
}

/// Rejoins at the coordinator's request, and returns the new assignment.
pub(super) fn rejoin(lab: &mut Lab, owned: &[i32]) -> Vec<i32> {
    assert_eq!(classic_heartbeat(lab), Reply::Heartbeat(ErrorCode::REBALANCE_IN_PROGRESS));
    let Reply::Join(joined) = lab.plain(Request::Join(classic_join(OLD, owned))) else { unreachable!() };
    let Reply::Sync(synced) = lab.plain(sync(joined.generation, Bytes::new())) else { unreachable!() };
    assert_eq!(synced.error, ErrorCode::NONE);
    Assignment::decode(&synced.assignment).unwrap().partitions.into_iter().flat_map(|(_, it)| it).collect()
}

pub(super) fn join_error(lab: &Lab, token: u64) -> ErrorCode {
    let GroupReply::Plain(Reply::Join(reply)) = &lab.replies[&token] else { unreachable!() };
    reply.error
}

#[test]
fn only_an_empty_group_changes_between_classic_and_streams() {
    let mut lab = joined(classic_join("", &[]));
    lab.plain(sync(1, assignment(&[0])));
    assert_eq!(lab.commit(OLD, 1, 0), ErrorCode::NONE);
    let join = streams::join_with("a", 0, vec![streams::counting()]);
    assert_eq!(lab.heartbeat(join.clone()), Err(ErrorCode::GROUP_ID_NOT_FOUND));
    lab.wait(SESSION_MS);
    lab.start(join);
    let Reply::Join(refused) = lab.plain(Request::Join(classic_join("", &[]))) else { unreachable!() };
    assert_eq!(refused.error, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    lab.wait(SESSION_MS);
    lab.send(Request::Join(classic_join("", &[])));
    assert!(lab.machine.has_members("g"));
    lab.fail_over();
    assert!(lab.has_offsets() && lab.machine.membership_records().is_empty());
}

#[test]
fn a_live_group_converts_and_rolls_back_with_its_offsets() {
    let mut lab = joined(classic_join("", &[]));
    lab.plain(sync(1, assignment(&[0, 1])));
    assert_eq!(lab.start(join("new")), [0, 2]);
    assert_eq!(lab.commit(OLD, 1, 0), ErrorCode::NONE);
    lab.fail_over();
    let kept = rejoin(&mut lab, &[0, 1]);
    assert_eq!(lab.settle(), [0, 1]);
    assert_eq!(rejoin(&mut lab, &kept), kept);
    assert_eq!(lab.settle(), [1, 1]);
    assert_eq!(classic_heartbeat(&mut lab), Reply::Heartbeat(ErrorCode::NONE));
    lab.configure("group.consumer.migration.policy", "upgrade");
    lab.start(beat("new", LEAVE_EPOCH));
    assert_eq!(rejoin(&mut lab, &kept), [0, 1]);
    let members = vec![LeavingMember { member_id: OLD.to_owned(), instance_id: None, reason: None }];
    lab.plain(Request::Leave(LeaveRequest { group: "g".to_owned(), members }));
    lab.send(Request::Join(classic_join("", &[])));
    assert!(lab.machine.summary("g").unwrap().group_type.is_none() && lab.has_offsets());
}

#[test]
fn a_cooperative_revocation_in_progress_survives_the_conversion() {
    let mut lab = joined(classic_join("", &[0, 1]));
    lab.plain(sync(1, assignment(&[0])));
    assert_eq!(lab.start(join("new")), [0, 1]);
    rejoin(&mut lab, &[0]);
    assert_eq!(lab.settle(), [1, 1]);
}

#[test]
fn the_conversion_waits_for_appends_and_makes_waiting_members_rejoin() {
    let mut lab = joined(classic_join("", &[]));
    lab.holds_appends = true;
    lab.send(sync(1, assignment(&[0, 1])));
    assert_eq!(lab.heartbeat(join("new")), Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    lab.release();
    let waiting = lab.send(Request::Join(JoinRequest { uuid: "2".to_owned(), ..classic_join("", &[]) }));
    assert_eq!(lab.start(join("new")), [0, 2]);
    assert_eq!(join_error(&lab, waiting), ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_static_member_keeps_its_partitions_across_protocols() {
    let mut lab = Lab::new();
    lab.start(as_static(join("a")));
    lab.plain(Request::Join(JoinRequest { instance_id: Some("i".to_owned()), ..classic_join("", &[]) }));
    assert_eq!(lab.machine.summary("g").unwrap().group_type, None);
    assert_eq!(lab.heartbeat(as_static(join("b"))).unwrap().assignment, Some(partitions(&[0, 1])));
}

#[test]
fn a_refused_conversion_leaves_the_classic_group() {
    let with_user_data = Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x");
    let (policy, not_found) = ("group.consumer.migration.policy", ErrorCode::GROUP_ID_NOT_FOUND);
    for (protocol_type, assigned, (name, value), error) in [
        ("connect", assignment(&[0]), (policy, "upgrade"), not_found),
        ("consumer", with_user_data, (policy, "upgrade"), not_found),
        ("consumer", assignment(&[0]), (policy, "disabled"), not_found),
        ("consumer", assignment(&[0]), (policy, "downgrade"), not_found),
        ("consumer", assignment(&[0]), ("group.consumer.max.size", "1"), ErrorCode::GROUP_MAX_SIZE_REACHED),
    ] {
        let mut lab =
            joined(JoinRequest { protocol_type: protocol_type.to_owned(), ..classic_join("", &[]) });
        lab.plain(sync(1, assigned));
        lab.configure(name, value);
        assert_eq!(lab.heartbeat(join("new")), Err(error));
        assert_eq!(
            lab.machine.summary("g"),
            Some(Summary { group_type: None, state: "Stable", members: 1, epoch: 1 })
        );
    }
}

#[test]
fn a_classic_join_does_not_wait_for_a_stuck_append() {
    let mut lab = Lab::new();
    lab.start(join("new"));
    lab.holds_appends = true;
    let waiting = lab.send(Request::Join(classic_join("", &[])));
    lab.wait(lab.env.config.offsets_commit_timeout_ms);
    lab.release();
    assert_eq!(join_error(&lab, waiting), ErrorCode::COORDINATOR_NOT_AVAILABLE);
}

#[test]
fn an_abandoned_classic_join_does_not_expire_old_offsets() {
    for fails_over in [false, true] {
        let mut lab = Lab::new();
        let retention_ms = lab.env.config.offsets_retention_ms;
        lab.start(join("a"));
        lab.commit("a", lab.member("a").member_epoch, 0);
        lab.wait(retention_ms);
        let token =
            lab.send(Request::Join(JoinRequest { require_known_member_id: true, ..classic_join("", &[]) }));
        assert_eq!(join_error(&lab, token), ErrorCode::MEMBER_ID_REQUIRED);
        if fails_over {
            lab.fail_over();
        }
        lab.wait(retention_ms / 2);
        assert!(lab.has_offsets());
        lab.wait(retention_ms / 2);
        assert!(lab.is_log_empty());
    }
}

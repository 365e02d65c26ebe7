//! The conversion of a consumer group back into a classic group.

use super::migration::{OLD, assignment, classic_join, join_error, rejoin, sync};
use super::*;
use crate::coordinators::group::{
    HeartbeatRequest, JoinReply, JoinRequest, LeaveRequest, LeavingMember, SyncRequest,
};
use bytes::Bytes;
use ringlog_storage::transactions::Outcome;

const POLICY: &str = "group.consumer.migration.policy";

/// A stable consumer group in which the static member `new` and the classic member [`OLD`] have one partition each.
/// Returns their epoch too.
fn mixed() -> (Lab, i32) {
    let mut lab = Lab::new();
    lab.start(as_static(join("new")));
    lab.plain(Request::Join(classic_join("", &[])));
    lab.settle();
    assert_eq!(rejoin(&mut lab, &[]), [0]);
    let epoch = lab.member(OLD).member_epoch;
    (lab, epoch)
}

/// The state of the group, if it is classic.
fn classic_state(lab: &Lab) -> Option<&'static str> {
    let summary = lab.machine.summary("g").unwrap();
    summary.group_type.is_none().then_some(summary.state)
}

fn heartbeat(lab: &mut Lab, generation: i32) -> ErrorCode {
    let request =
        HeartbeatRequest { group: "g".into(), generation, member_id: OLD.into(), instance_id: None };
    let Reply::Heartbeat(error) = lab.plain(Request::Heartbeat(request)) else { unreachable!() };
    error
}

fn join_as(lab: &mut Lab, join: JoinRequest) -> JoinReply {
    let Reply::Join(reply) = lab.plain(Request::Join(join)) else { unreachable!() };
    reply
}

fn sync_after(lab: &mut Lab, joined: &JoinReply) -> (ErrorCode, Bytes) {
    let Request::Sync(request) = sync(joined.generation, assignment(&[0, 1])) else { unreachable!() };
    let request =
        SyncRequest { member_id: joined.member_id.clone(), protocol: joined.protocol.clone(), ..request };
    let Reply::Sync(reply) = lab.plain(Request::Sync(request)) else { unreachable!() };
    (reply.error, reply.assignment)
}

/// The classic successor of `new`.
fn successor() -> JoinRequest {
    JoinRequest { instance_id: Some("i".to_owned()), ..classic_join("", &[]) }
}

fn leave(lab: &mut Lab, _: i32) {
    lab.heartbeat(beat("new", LEAVE_EPOCH)).unwrap();
}

fn expire(lab: &mut Lab, epoch: i32) {
    lab.heartbeat(as_static(beat("new", STATIC_LEAVE_EPOCH))).unwrap();
    lab.wait(SESSION_MS / 2);
    assert_eq!((heartbeat(lab, epoch), classic_state(lab)), (ErrorCode::NONE, None));
    lab.wait(SESSION_MS / 2);
}

fn remove_as_admin(lab: &mut Lab, _: i32) {
    let members =
        vec![LeavingMember { member_id: String::new(), instance_id: Some("i".to_owned()), reason: None }];
    lab.plain(Request::Leave(LeaveRequest { group: "g".to_owned(), members }));
}

#[test]
fn the_group_rebalances_as_a_classic_one_without_its_last_new_member() {
    for remove in [leave, expire, remove_as_admin] {
        for fails_over in [false, true] {
            let (mut lab, epoch) = mixed();
            lab.commit("new", epoch, 1);
            remove(&mut lab, epoch);
            if fails_over {
                lab.fail_over();
            }
            assert_eq!(classic_state(&lab), Some("PreparingRebalance"));
            assert!(lab.has_offsets() && lab.machine.membership_records().is_empty());
            assert_eq!(heartbeat(&mut lab, epoch), ErrorCode::REBALANCE_IN_PROGRESS);
            assert_eq!(lab.commit(OLD, epoch, 0), ErrorCode::NONE);
            assert_eq!(lab.commit("new", epoch, 1), ErrorCode::UNKNOWN_MEMBER_ID);
            let joined = join_as(&mut lab, classic_join(OLD, &[0]));
            assert_eq!((&*joined.leader, joined.generation), (OLD, epoch + 1));
            assert_eq!(sync_after(&mut lab, &joined), (ErrorCode::NONE, assignment(&[0, 1])));
            lab.fail_over();
            assert_eq!(classic_state(&lab), Some("Stable"));
        }
    }
}

#[test]
fn a_static_successor_converts_the_group_without_a_rebalance() {
    for supports_skip_assignment in [false, true] {
        let (mut lab, epoch) = mixed();
        let joined = join_as(&mut lab, JoinRequest { supports_skip_assignment, ..successor() });
        assert_eq!(
            [joined.skip_assignment, joined.leader == joined.member_id],
            [supports_skip_assignment; 2]
        );
        for _ in 0..2 {
            assert_eq!(sync_after(&mut lab, &joined), (ErrorCode::NONE, assignment(&[1])));
            assert_eq!((classic_state(&lab), heartbeat(&mut lab, epoch)), (Some("Stable"), ErrorCode::NONE));
            lab.fail_over();
        }
    }
}

#[test]
fn a_static_successor_rebalances_a_stale_assignment() {
    let (mut lab, _) = mixed();
    lab.extend_topic(TOPIC, 2..3);
    let joined = join_as(&mut lab, successor());
    assert_eq!(classic_state(&lab), Some("PreparingRebalance"));
    assert_eq!(sync_after(&mut lab, &joined).0, ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn the_policy_decides_on_classic_joins_and_on_the_conversion() {
    for (policy, error, converts) in [
        ("bidirectional", ErrorCode::NONE, true),
        ("downgrade", ErrorCode::NONE, true),
        ("upgrade", ErrorCode::NONE, false),
        ("disabled", ErrorCode::INCONSISTENT_GROUP_PROTOCOL, false),
    ] {
        let [(mut replaced, _), (mut left, epoch)] = [mixed(), mixed()];
        replaced.configure(POLICY, policy);
        assert_eq!(join_as(&mut replaced, successor()).error, error, "{policy}");
        left.configure(POLICY, policy);
        leave(&mut left, epoch);
        assert_eq!([&replaced, &left].map(|lab| classic_state(lab).is_some()), [converts; 2], "{policy}");
    }
}

#[test]
fn the_conversion_waits_for_a_revocation() {
    let mut lab = Lab::new();
    lab.start(join("new"));
    lab.plain(Request::Join(classic_join("", &[])));
    // The classic member has not synced yet.
    lab.start(beat("new", LEAVE_EPOCH));
    assert_eq!(rejoin(&mut lab, &[]), [0, 1]);
    lab.start(join("new"));
    let kept = rejoin(&mut lab, &[0, 1]);
    lab.start(beat("new", LEAVE_EPOCH));
    assert_eq!((kept.len(), classic_state(&lab)), (1, None));
    rejoin(&mut lab, &kept);
    let epoch = lab.member(OLD).member_epoch;
    heartbeat(&mut lab, epoch);
    assert_eq!(classic_state(&lab), Some("PreparingRebalance"));
}

#[test]
fn a_member_with_an_older_epoch_is_not_fenced() {
    let (mut lab, epoch) = mixed();
    lab.extend_topic(TOPIC, 2..3);
    lab.settle();
    assert!(join_as(&mut lab, successor()).generation > epoch);
    assert_eq!((classic_state(&lab), lab.commit(OLD, epoch, 0)), (None, ErrorCode::NONE));
}

#[test]
fn members_that_cannot_form_a_classic_group_stay_in_the_consumer_group() {
    let (mut lab, _) = mixed();
    let mut other_assignor = successor();
    other_assignor.protocols[0].0 = "range".to_owned();
    assert_eq!((join_as(&mut lab, other_assignor).error, classic_state(&lab)), (ErrorCode::NONE, None));

    let (mut lab, _) = mixed();
    lab.configure("group.max.size", "1");
    lab.fail_over();
    assert_eq!((join_as(&mut lab, successor()).error, classic_state(&lab)), (ErrorCode::NONE, None));
}

#[test]
fn the_conversion_waits_for_the_policy_and_a_writable_log() {
    let (mut lab, epoch) = mixed();
    lab.configure(POLICY, "upgrade");
    lab.holds_jobs = true;
    leave(&mut lab, epoch);
    lab.configure(POLICY, "bidirectional");
    for (is_under_min_isr, state) in [(true, None), (false, Some("PreparingRebalance"))] {
        lab.env.is_under_min_isr = is_under_min_isr;
        heartbeat(&mut lab, epoch);
        assert_eq!(classic_state(&lab), state);
    }
}

#[test]
fn a_failed_conversion_leaves_the_consumer_group() {
    let (mut lab, _) = mixed();
    let before = lab.machine.membership_records();
    lab.holds_appends = true;
    let token = lab.send(Request::Join(successor()));
    let (id, _) = lab.appends.pop_front().unwrap();
    assert!(classic_state(&lab).is_some() && lab.appends.is_empty() && lab.replies.is_empty());
    lab.machine.on_appended(lab.now(), &lab.env, id, Err(ErrorCode::NOT_ENOUGH_REPLICAS));
    lab.release();
    assert_eq!((join_error(&lab, token), lab.needs_reload), (ErrorCode::NOT_COORDINATOR, true));
    lab.fail_over();
    assert_eq!((classic_state(&lab), lab.machine.membership_records()), (None, before));
}

#[test]
fn owners_survive_a_conversion_there_and_back() {
    let (mut lab, epoch) = mixed();
    leave(&mut lab, epoch);
    lab.start(join("new"));
    assert_eq!([OLD, "new"].map(|id| lab.member(id).assignment), [partitions(&[0]), partitions(&[1])]);
}

#[test]
fn a_pending_transactional_offset_survives() {
    let (mut lab, epoch) = mixed();
    lab.commit(OLD, epoch, 0);
    let offset = lab.log.remove(&crate::coordinators::group::encode_offset_key("g", "t", 0)).unwrap();
    lab.machine = lab.replayed();
    lab.machine.replay(&offset.key, offset.value.as_deref(), offset.timestamp_ms, Some(5)).unwrap();
    lab.machine.activate(lab.now(), &lab.env);
    leave(&mut lab, epoch);
    assert!(classic_state(&lab).is_some() && !lab.has_offsets());
    lab.machine.on_marker(lab.now(), 5, Outcome::Commit);
    assert!(lab.has_offsets());
}

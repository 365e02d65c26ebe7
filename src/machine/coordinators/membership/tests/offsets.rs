//! Committed offsets, and the admin requests for all group types.

use super::*;
use crate::coordinators::group::{FetchGroup, FetchRequest, ListRequest, OffsetDeleteRequest};
use crate::coordinators::share::state::{OffsetsAction, OffsetsRequest};

/// The member `a` has committed an offset.
fn committed() -> Lab {
    let mut lab = Lab::new();
    lab.start(join("a"));
    assert_eq!(lab.commit("a", lab.member("a").member_epoch, 0), ErrorCode::NONE);
    lab
}

#[test]
fn an_earlier_epoch_commits_only_partitions_owned_since_then() {
    let mut lab = committed();
    let earlier = lab.member("a").member_epoch;
    lab.start(join("b"));
    let [kept, moved] = ["a", "b"].map(|id| lab.member(id).assignment.iter().next().unwrap().1);
    assert_eq!(lab.commit("a", earlier, moved), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(lab.start(beat("b", LEAVE_EPOCH)), [2]);
    lab.fail_over();
    assert_eq!(lab.commit("a", earlier, kept), ErrorCode::NONE);
    assert_eq!(lab.commit("a", earlier, moved), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(lab.commit("a", 99, kept), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(lab.commit("", -1, kept), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_fetch_validates_the_member_of_each_group() {
    let mut lab = committed();
    let epoch = lab.member("a").member_epoch;
    let member = |id: &str, member_epoch| Some(FetchingMember { member_id: id.to_owned(), member_epoch });
    let members = vec![None, member("a", epoch), member("a", epoch - 1), member("b", epoch)];
    let groups = vec![FetchGroup { group: "g".to_owned(), topics: None }; 4];
    let fetch = FetchRequest { groups, require_stable: true };
    let Reply::Fetch(reply) = lab.plain(GroupRequest::MemberFetch { fetch, members, is_stable: true }) else {
        unreachable!()
    };
    let errors: Vec<_> = reply.groups.iter().map(|group| group.error).collect();
    assert_eq!(
        errors,
        [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::STALE_MEMBER_EPOCH, ErrorCode::UNKNOWN_MEMBER_ID]
    );
}

#[test]
fn offsets_expire_only_after_the_group_has_been_empty_for_the_retention() {
    let mut lab = committed();
    let config = Rc::clone(&lab.env.config);
    lab.wait(config.offsets_retention_ms);
    assert_eq!(lab.group().state, "Empty");
    lab.wait(config.offsets_retention_ms / 2);
    assert!(lab.has_offsets());
    let snapshot = lab.machine.snapshot(lab.now()).unwrap();
    lab.log = snapshot.into_iter().map(|record| (record.key.clone(), record)).collect();
    lab.fail_over();
    lab.wait(config.offsets_retention_ms / 2);
    assert!(!lab.has_offsets());
    lab.wait(config.offsets_retention_check_interval_ms);
    assert!(lab.machine.next_group(None).is_none() && lab.is_log_empty());
}

#[test]
fn offsets_of_a_subscribed_topic_cannot_be_deleted() {
    let mut lab = committed();
    for expected in [ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC, ErrorCode::NONE] {
        let delete = OffsetDeleteRequest { group: "g".to_owned(), topics: vec![("t".to_owned(), vec![0])] };
        let Reply::OffsetDelete(reply) = lab.plain(Request::OffsetDelete(delete)) else { unreachable!() };
        assert_eq!((reply.topics[0].partitions[0].1, lab.has_offsets()), (expected, expected.is_error()));
        lab.start(Heartbeat { topics: Some(Vec::new()), ..lab.report("a") });
    }
}

#[test]
fn groups_of_both_types_are_listed_once_and_deleted_with_their_offsets() {
    let mut lab = committed();
    let action = OffsetsAction::Alter(vec![("t".to_owned(), vec![(0, 3)])]);
    lab.send(GroupRequest::ShareOffsets(OffsetsRequest { group: "s".to_owned(), action }));
    let Reply::List(list) = lab.plain(Request::List(ListRequest::default())) else { unreachable!() };
    let listed: Vec<_> = list.groups.iter().map(|it| (&*it.group, it.group_type, it.state)).collect();
    assert_eq!(listed, [("g", "consumer", "Stable"), ("s", "share", "Empty")]);
    let delete = |lab: &mut Lab| {
        let Reply::Delete(results) = lab.plain(Request::Delete(vec!["g".into(), "s".into()])) else {
            unreachable!()
        };
        [results[0].1, results[1].1]
    };
    assert_eq!(delete(&mut lab), [ErrorCode::NON_EMPTY_GROUP, ErrorCode::NONE]);
    assert!(lab.has_offsets());
    lab.heartbeat(beat("a", LEAVE_EPOCH)).unwrap();
    assert_eq!(delete(&mut lab), [ErrorCode::NONE, ErrorCode::GROUP_ID_NOT_FOUND]);
    assert!(lab.is_log_empty());
}

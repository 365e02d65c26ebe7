//! Appends that are stuck or fail, invalid requests, and limits.

use super::*;

#[test]
fn a_reply_waits_only_for_the_records_of_its_member() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    (lab.holds_appends, lab.holds_jobs) = (true, true);
    let tokens = [lab.send(join("b")), lab.send(lab.report("b"))];
    assert!(lab.heartbeat(lab.report("a")).is_ok() && lab.replies.is_empty());
    assert!(lab.machine.snapshot(lab.now()).is_none());
    lab.release();
    assert!(tokens.into_iter().all(|token| lab.result(token).is_ok()));
}

#[test]
fn nothing_changes_below_min_isr() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    lab.heartbeat(join("b")).unwrap();
    lab.heartbeat(lab.report("a")).unwrap();
    lab.env.is_under_min_isr = true;
    let log = lab.log.clone();
    lab.wait(SESSION_MS);
    assert!(lab.heartbeat(lab.report("b")).is_ok());
    for change in [join("c"), beat("b", LEAVE_EPOCH), lab.report("a")] {
        assert_eq!(lab.heartbeat(change), Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    }
    assert_eq!(lab.log, log);
    lab.env.is_under_min_isr = false;
    assert_eq!(lab.settle(), [1, 1]);
}

#[test]
fn a_failed_append_fails_every_request_and_reloads() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    (lab.holds_appends, lab.holds_jobs) = (true, true);
    let waiting = [lab.send(join("b")), lab.send(pattern_join("c", "t"))];
    lab.machine.on_appended(lab.now(), &lab.env, lab.appends[0].0, Err(ErrorCode::KAFKA_STORAGE_ERROR));
    for token in waiting.into_iter().chain([lab.send(join("d"))]) {
        assert_eq!(lab.result(token), Err(ErrorCode::NOT_COORDINATOR));
    }
    assert!(lab.needs_reload);
    lab.fail_over();
    assert_eq!(lab.settle(), [2]);
}

#[test]
fn the_assignment_of_a_deleted_group_is_dropped() {
    let mut lab = Lab::new();
    lab.holds_jobs = true;
    lab.heartbeat(Heartbeat { topics: Some(Vec::new()), ..join("a") }).unwrap();
    lab.heartbeat(beat("a", LEAVE_EPOCH)).unwrap();
    lab.plain(Request::Delete(vec!["g".to_owned()]));
    lab.heartbeat(join("a")).unwrap();
    lab.release();
    assert_eq!(lab.settle(), [2]);
}

#[test]
fn an_invalid_heartbeat_creates_no_group() {
    let mut lab = Lab::new();
    let long = || "x".repeat(32_768);
    let invalid = [
        join(""),
        join(&long()),
        beat("a", JOIN_EPOCH),
        beat("a", STATIC_LEAVE_EPOCH),
        beat("a", i32::MIN),
        Heartbeat { group: long(), ..join("a") },
        Heartbeat { topics: Some(vec![long()]), ..join("a") },
        Heartbeat { topics: Some((0..300).map(|n| format!("{n}{}", &long()[9..])).collect()), ..join("a") },
        Heartbeat { owned: Some(partitions(&[0])), ..join("a") },
        Heartbeat { topics: Some(Vec::new()), ..share_join("a") },
    ];
    for heartbeat in invalid {
        assert_eq!(lab.heartbeat(heartbeat), Err(ErrorCode::INVALID_REQUEST));
    }
    assert_eq!(lab.limits, [limit::SUBSCRIPTION_BYTES]);
    assert_eq!(
        lab.heartbeat(Heartbeat { assignor: Some(long()), ..join("a") }),
        Err(ErrorCode::UNSUPPORTED_ASSIGNOR)
    );
    assert!(lab.log.is_empty());
}

#[test]
fn a_full_group_refuses_only_new_members() {
    let mut lab = Lab::new();
    lab.start(join("a"));
    lab.env.memory.member_bytes = 1;
    assert_eq!(lab.heartbeat(join("b")), Err(ErrorCode::GROUP_MAX_SIZE_REACHED));
    lab.configure("group.consumer.max.size", "1");
    assert_eq!(lab.heartbeat(join("b")), Err(ErrorCode::GROUP_MAX_SIZE_REACHED));
    assert_eq!(lab.limits, [limit::MEMBER_BYTES, limit::CONSUMER_GROUP_SIZE]);
    assert_eq!(lab.start(join("a")), [2]);
}

#[test]
fn a_limited_number_of_heartbeats_share_one_resolution() {
    let mut lab = Lab::new();
    lab.holds_jobs = true;
    (0..limit::HEARTBEATS_PER_RESOLUTION_MAX).for_each(|n| lab.submit(pattern_join(&n.to_string(), "t")));
    assert_eq!(lab.heartbeat(pattern_join("a", "t")), Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    assert_eq!((lab.jobs.len(), &*lab.limits), (1, &[limit::RESOLUTIONS][..]));
    lab.release();
    assert_eq!(lab.group().members.len(), limit::HEARTBEATS_PER_RESOLUTION_MAX);
}

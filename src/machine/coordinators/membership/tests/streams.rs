//! The members of streams groups.

use super::*;
use crate::coordinators::membership::streams::*;

pub(super) fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }
}

/// Reads `t`, and has the changelog `log`.
pub(super) fn counting() -> Subtopology {
    let (source_topics, changelog_topics) = (vec!["t".into()], vec![internal("log", 0)]);
    Subtopology { id: "0".into(), source_topics, changelog_topics, ..Subtopology::default() }
}

fn tasks(active: &[i32], standby: &[i32]) -> Tasks {
    let ids = |indexes: &[i32]| Vec::from_iter((!indexes.is_empty()).then(|| ("0".into(), indexes.to_vec())));
    Tasks { active: ids(active), standby: ids(standby) }
}

pub(super) fn with(mut heartbeat: Heartbeat, change: impl FnOnce(&mut StreamsHeartbeat)) -> Heartbeat {
    change(heartbeat.streams.get_or_insert_default());
    Heartbeat { group_type: GroupType::Streams, ..heartbeat }
}

pub(super) fn holding(id: &str, epoch: i32, tasks: Tasks) -> Heartbeat {
    with(beat(id, epoch), |it| {
        (it.active_tasks, it.standby_tasks) = (Some(tasks.active), Some(tasks.standby));
        it.warmup_tasks = Some(Vec::new());
    })
}

/// The first letter of the id names the process.
pub(super) fn join_with(id: &str, epoch: i32, subtopologies: Vec<Subtopology>) -> Heartbeat {
    with(
        Heartbeat { rebalance_timeout_ms: Some(20_000), ..holding(id, JOIN_EPOCH, Tasks::default()) },
        |it| {
            (it.topology, it.process_id) = (Some(Topology { epoch, subtopologies }), Some(id[..1].into()));
            it.endpoint = Some(Endpoint { host: id[..1].into(), port: 80 });
        },
    )
}

fn join(id: &str) -> Heartbeat {
    join_with(id, 0, vec![counting()])
}

fn leave(id: &str) -> Heartbeat {
    with(beat(id, LEAVE_EPOCH), |_| ())
}

impl Lab {
    fn with_threads(standbys: usize, ids: &[&str]) -> Lab {
        let mut lab = Lab::new();
        lab.configure("group.streams.num.standby.replicas", &standbys.to_string());
        lab.create_topic(Uuid::from_u128(10), "log", 2);
        ids.iter().for_each(|id| _ = lab.start(join(id)));
        lab
    }

    pub(super) fn streams(&mut self, heartbeat: Heartbeat) -> StreamsReply {
        *self.heartbeat(heartbeat).unwrap().streams.unwrap()
    }

    /// With the heartbeat interval.
    fn statuses(&mut self, heartbeat: Heartbeat) -> (Vec<StatusCode>, i32) {
        let reply = self.heartbeat(heartbeat).unwrap();
        (reply.streams.unwrap().statuses.iter().map(|it| it.code).collect(), reply.heartbeat_interval_ms)
    }

    fn tasks(&self, id: &str) -> Tasks {
        self.member(id).streams.unwrap().assignment
    }
}

#[test]
fn a_new_group_waits_for_its_topics_and_the_initial_delay() {
    use StatusCode::*;
    let mut lab = Lab::new();
    let part = Subtopology { source_topics: vec!["u".into()], ..counting() };
    assert_eq!(
        lab.statuses(join_with("a", 0, vec![part])),
        (vec![MissingSourceTopics, AssignmentDelayed], 5_000)
    );
    lab.create_topic(Uuid::from_u128(11), "u", 1);
    assert_eq!(lab.statuses(lab.report("a")), (vec![MissingInternalTopics, AssignmentDelayed], 250));
    assert_eq!(lab.group().state, "NotReady");
    lab.create_topic(Uuid::from_u128(10), "log", 1);
    lab.wait(1_000);
    assert_eq!(lab.statuses(lab.report("a")), (vec![AssignmentDelayed], 2_000));
    lab.wait(2_000);
    assert_eq!(lab.statuses(lab.report("a")), (vec![], 5_000));
    assert_eq!((lab.group().state, lab.tasks("a")), ("Stable", tasks(&[0], &[])));

    lab.extend_topic(Uuid::from_u128(11), 1..2);
    lab.fail_over();
    assert_eq!((lab.group().state, lab.settle()), ("NotReady", vec![0]));
    assert_eq!(lab.statuses(lab.report("a")).0, [IncorrectlyPartitionedTopics]);
    lab.extend_topic(Uuid::from_u128(10), 1..2);
    assert_eq!(lab.settle(), [2]);
}

#[test]
fn a_task_moves_after_its_revocation_and_fences_the_former_owner() {
    let mut lab = Lab::with_threads(0, &["a"]);
    let (old_epoch, unrevoked) = (lab.member("a").member_epoch, lab.report("a"));
    assert_eq!(lab.statuses(join("b")), (vec![StatusCode::AssignmentDelayed], 50));
    // The second heartbeat is that of a member that has missed the response.
    for _ in 0..2 {
        assert_eq!(lab.streams(unrevoked.clone()).tasks, Some(tasks(&[1], &[])));
        assert_eq!((lab.statuses(lab.report("b")), lab.tasks("b")), ((vec![], 50), Tasks::default()));
        lab.fail_over();
    }
    assert_eq!(lab.commit("a", old_epoch, 0), ErrorCode::NONE);
    assert_eq!(lab.settle(), [1, 1]);
    lab.fail_over();
    assert_eq!(
        [0, 1].map(|at| lab.commit("a", old_epoch, at)),
        [ErrorCode::STALE_MEMBER_EPOCH, ErrorCode::NONE]
    );
    assert_eq!(lab.commit("", -1, 0), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(lab.heartbeat(unrevoked), Err(ErrorCode::FENCED_MEMBER_EPOCH));
}

#[test]
fn a_standby_is_promoted_in_one_step_even_if_the_response_is_lost() {
    let mut lab = Lab::with_threads(0, &["a", "b"]);
    lab.configure("group.streams.num.standby.replicas", "2");
    lab.settle();
    assert_eq!([lab.tasks("a"), lab.tasks("b")], [tasks(&[1], &[0]), tasks(&[0], &[1])]);
    let report = lab.report("b");
    lab.streams(leave("a"));
    for _ in 0..2 {
        assert_eq!(lab.streams(report.clone()).tasks, Some(tasks(&[0, 1], &[])));
    }
}

#[test]
fn a_promoted_task_is_not_revoked_while_its_standby_is_reported() {
    let mut lab = Lab::with_threads(1, &["b", "a"]);
    let before = lab.tasks("b");
    lab.streams(leave("a"));
    lab.settle();
    lab.streams(join("c"));
    assert_eq!(lab.streams(lab.report("b")).tasks, Some(tasks(&[1], &[])));
    lab.streams(holding("b", lab.member("b").member_epoch, before));
    lab.streams(lab.report("c"));
    assert_eq!(lab.tasks("c").active, []);
}

#[test]
fn a_thread_waits_for_the_copy_in_its_process() {
    let mut lab = Lab::with_threads(1, &["a", "b1"]);
    lab.streams(join("b2"));
    assert_eq!(lab.streams(lab.report("b2")).tasks, Some(Tasks::default()));
    lab.settle();
    assert_eq!([lab.tasks("b1"), lab.tasks("b2")], [tasks(&[0], &[]), tasks(&[], &[1])]);
}

#[test]
fn restarted_instances_get_the_tasks_whose_state_they_report() {
    for partition in 0..2 {
        let mut lab = Lab::with_threads(0, &[]);
        for (id, offset) in [("a", 5), ("b", 9)] {
            let offsets = [TaskOffset { subtopology: "0".into(), partition, offset }];
            lab.streams(with(join(id), |it| it.task_offsets = Some(offsets.into())));
        }
        lab.settle();
        assert_eq!(lab.tasks("b"), tasks(&[partition], &[]));
    }
}

#[test]
fn a_static_member_keeps_its_tasks_in_the_same_or_another_process() {
    let mut lab = Lab::with_threads(1, &["a"]);
    lab.start(as_static(join("b1")));
    let (held, epoch) = (lab.tasks("b1"), lab.group().group_epoch);
    for (old, new, epoch) in [("b1", "b2", epoch), ("b2", "c", epoch + 1)] {
        assert_eq!(lab.heartbeat(as_static(join(new))), Err(ErrorCode::UNRELEASED_INSTANCE_ID));
        lab.streams(as_static(Heartbeat { member_epoch: STATIC_LEAVE_EPOCH, ..leave(old) }));
        assert_eq!(lab.streams(as_static(join(new))).tasks, Some(held.clone()));
        assert_eq!(lab.group().group_epoch, epoch);
    }
}

#[test]
fn endpoints_are_sent_only_after_a_change() {
    let mut lab = Lab::with_threads(1, &["a", "b1", "b2"]);
    let first = lab.streams(lab.report("a"));
    let [_, b] = first.endpoints.as_deref().unwrap() else { panic!("{first:?}") };
    assert_eq!([&b.active[..], &b.standby], [0, 1].map(|index| [("t".to_owned(), vec![index])]));
    let ask =
        |lab: &mut Lab| lab.streams(with(lab.report("b1"), |it| it.endpoints_epoch = first.endpoints_epoch));
    lab.fail_over();
    assert_eq!(ask(&mut lab).endpoints, None);
    lab.streams(leave("a"));
    assert_eq!(ask(&mut lab).endpoints.unwrap().len(), 1);
}

#[test]
fn a_shutdown_lasts_until_the_group_is_empty() {
    let mut lab = Lab::with_threads(0, &["a", "b"]);
    lab.streams(with(leave("a"), |it| it.requests_shutdown = true));
    assert_eq!(lab.statuses(lab.report("b")).0, [StatusCode::ShutdownApplication]);
    lab.streams(leave("b"));
    assert_eq!(lab.statuses(join("c")).0, [StatusCode::AssignmentDelayed]);
}

#[test]
fn only_an_empty_group_changes_its_topology() {
    let mut lab = Lab::with_threads(0, &["a"]);
    let changed = join_with("b", 1, vec![Subtopology { id: "fifteen-letters".into(), ..counting() }]);
    assert_eq!(lab.heartbeat(changed.clone()), Err(ErrorCode::INVALID_REQUEST));
    lab.streams(leave("a"));
    lab.start(changed);
    assert_eq!(lab.tasks("b").active, [("fifteen-letters".to_owned(), vec![0, 1])]);
}

#[test]
fn a_lower_topology_epoch_gives_no_tasks_of_another_topology() {
    let mut lab = Lab::with_threads(0, &[]);
    lab.start(join_with("a", 1, vec![Subtopology { id: "1".into(), ..counting() }]));
    assert_eq!(lab.heartbeat(join_with("b", -1, Vec::new())), Err(ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH));
    assert_eq!(lab.heartbeat(join_with("b", 0, Vec::new())), Err(ErrorCode::INVALID_REQUEST));
    lab.streams(leave("a"));
    lab.start(join("b"));
    assert_eq!(lab.tasks("b"), tasks(&[0, 1], &[]));
}

#[test]
fn offsets_and_records_stay_until_the_empty_group_expires_or_is_deleted() {
    for is_deleted in [false, true] {
        let mut lab = Lab::with_threads(0, &[]);
        assert_eq!(lab.commit("", -1, 0), ErrorCode::NONE);
        lab.start(join("a"));
        let retention_ms = lab.env.config.offsets_retention_ms;
        // The offsets are checked before the session times out.
        lab.wait(2 * retention_ms);
        assert!(lab.has_offsets() && lab.group().state == "Empty");
        if is_deleted {
            lab.plain(Request::Delete(vec!["g".into()]));
        } else {
            (0..3).for_each(|_| lab.wait(retention_ms));
        }
        assert!(lab.is_log_empty() && lab.machine.summary("g").is_none());
    }
}

//! Much at once: groups that are deleted together, requests that are held back, a log that is loaded.

use super::{
    COMMIT, FETCH, GROUP, LOADING, NOT_COORDINATOR, ONE, about_to_compact, asked, commit, commit_of,
    committed, fetch, fetched, held, look, send, text,
};
use crate::runtime::perturb::{Perturbation, Step};
use crate::runtime::task;
use crate::shard::coordinators::load;
use crate::shard::tests::lab::{Lab, wait};
use kafka_protocol::messages::DeleteGroupsRequest;
use ringlog_machine::coordinators::coordinator::{CoordinatorEffect, HELD_REQUESTS_MAX};
use ringlog_machine::coordinators::group::{ListRequest, Request};
use ringlog_machine::data_plane::replica::CoordinatorEvent;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Waker};

/// Each of them appends, and each append is refused at once: none of them on the stack of another.
#[test]
fn thousands_of_groups_are_deleted_in_constant_stack() {
    const GROUPS: usize = 3000;
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    wait("the coordinator is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    lab.on(0, |shard| {
        for group in 0..GROUPS {
            send(shard, commit_of(&group.to_string(), [0; 16]));
        }
        shard.pump();
    });
    wait("all of them have an offset", || asked(&lab) == 0);
    let names = (0..GROUPS).map(|group| text(&group.to_string()).into());
    let delete = DeleteGroupsRequest::default().with_groups_names(names.collect());
    let mut all_are_told = |error: i16| {
        let results = client.call(&delete, 1).results;
        results.len() == GROUPS && results.iter().all(|result| result.error_code == error)
    };
    lab.perturbation.fill_disk(true);
    assert!(all_are_told(NOT_COORDINATOR));
    lab.perturbation.fill_disk(false);
    wait("they go when there is room", || all_are_told(0));
}

/// What is in flight may never end, and then nothing that waits for it does.
#[test]
fn requests_are_held_back_up_to_a_number() {
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    let many = about_to_compact(&lab, &mut client);
    let left = lab.on(0, |shard| {
        for _ in 0..HELD_REQUESTS_MAX {
            send(shard, Request::List(ListRequest::default()));
        }
        let machine = shard.driver.machine();
        (machine.groups().held_requests().is_some(), machine.groups().unanswered_requests())
    });
    assert_eq!(left, (false, 1), "all but the commit are answered");
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(committed(&mut client, many), [0]);
}

#[test]
fn requests_are_held_back_for_no_longer_than_a_commit_waits() {
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    let many = about_to_compact(&lab, &mut client);
    lab.on(0, |shard| send(shard, Request::List(ListRequest::default())));
    assert_eq!((held(&lab), asked(&lab)), (Some(1), 2));
    let limit_ms = lab.on(0, |shard| shard.config().offsets_commit_timeout_ms);
    look(&lab, limit_ms);
    assert_eq!((held(&lab), asked(&lab)), (None, 1), "all but the commit are answered");
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(committed(&mut client, many), [0]);
}

/// What is read from memory is there at once, however much it is.
#[test]
fn others_have_their_turns_while_a_log_is_loaded() {
    // It polls by hand, and only glommio's time slice stays over meanwhile.
    if ringlog_tests::runner::skip_without_io_uring() {
        return;
    }
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    for offset in [7, 8, 9] {
        let one = client.send(&commit(0..1, offset), COMMIT);
        assert_eq!(committed(&mut client, one), [0]);
    }
    let turns = lab.on(0, |shard| {
        shard.pump();
        let (now, ix) = (shard.timing.read_time(), super::log(shard).ix);
        let effect = shard.input().with_groups(now, |groups, replicas| {
            groups.on_event(now, replicas, ix, CoordinatorEvent::Resigned);
            groups.on_event(now, replicas, ix, CoordinatorEvent::Elected);
            groups.poll()
        });
        let Some(CoordinatorEffect::Load(id)) = effect else { panic!("a new coordinator loads its log") };
        // Until this returns, the executor says to every task that it has run for long enough.
        while !task::need_preempt() {
            std::thread::yield_now();
        }
        let mut load = pin!(load(Rc::clone(shard), id));
        let mut context = Context::from_waker(Waker::noop());
        (0..100).take_while(|_| load.as_mut().poll(&mut context).is_pending()).count()
    });
    assert_eq!(turns, 3, "one before each batch");
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), [(0, 9)].into());
}

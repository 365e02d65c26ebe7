//! How the controller queues, batches and completes commands.

use super::*;
use crate::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use crate::cluster::metadata::fixture::{registration, topic};
use crate::cluster::metadata::{MorePartitions, Record, Registration, supported_features};
use crate::control_plane::consensus::{Action, TICK_MS};
use crate::control_plane::control::fixture::{ME, context};
use crate::control_plane::control::{Effect, rpc};

/// The term in which the node's Raft member leads.
const TERM: u64 = 2;

/// The node and the sequence number of a command, and its result.
type Response = (i32, u64, Result<Reply, Refused>);

fn create_topic(validate_only: bool) -> Command {
    Command::CreateTopics { topics: vec![topic("t", 1, 1)], validate_only }
}

fn register(rack: Option<String>) -> Command {
    let mut registration = Registration { rack, incarnation: Uuid::from_u128(1), ..registration(1) };
    registration.features.levels = supported_features();
    Command::RegisterBroker(registration)
}

fn outcomes(responses: Vec<Response>) -> Vec<(i32, u64, Option<Refused>)> {
    responses.into_iter().map(|(node, sequence, result)| (node, sequence, result.err())).collect()
}

fn not_controller(leader: i32) -> Option<Refused> {
    Some(Refused::NotController { leader: Some(leader) })
}

/// A controller above a single Raft voter that leads. The tests choose which roles and entries the controller sees.
struct Lab {
    cx: Context,
    controller: Controller,
    reads: Reads,
}

impl Lab {
    fn standby() -> Lab {
        let (mut image, level) =
            (Image::default(), Record::Feature { name: METADATA_LEVEL.into(), level: LEVEL_MAX });
        image.replay(&metadata::Batch { offset: 1, base: None, timestamp_ms: 0, records: vec![level] });
        let cx = context(&[ME], &image);
        let mut lab = Lab { controller: Controller::new(&cx), cx, reads: Reads::default() };
        for tick in 0..5 {
            lab.cx.consensus.tick(tick * TICK_MS, &mut lab.cx.actions);
            lab.run_consensus();
        }
        assert!(lab.cx.is_leader() && lab.cx.consensus.role().term == TERM);
        lab
    }

    fn active() -> Lab {
        let mut lab = Lab::standby();
        lab.on_role(TERM, ME);
        lab.apply(TERM, Bytes::new());
        lab
    }

    fn run_consensus(&mut self) {
        let Context { consensus, actions, .. } = &mut self.cx;
        while !actions.is_empty() {
            match actions.remove(0) {
                Action::Persist(persist) => consensus.persisted(persist.number, actions),
                Action::Apply(entries) => consensus.applied(entries.last().unwrap().index, actions),
                _ => {}
            }
        }
    }

    /// The responses since the last call.
    fn responses(&mut self) -> Vec<Response> {
        self.controller.check(&self.cx);
        let responses = self.cx.effects.drain(..).filter_map(|effect| {
            let Effect::Respond { token: Token(token), body } = effect else { return None };
            Some(((token >> 32) as i32, token as u32 as u64, rpc::decode::<CommandResponse>(&body?)?.result))
        });
        responses.collect()
    }

    fn on_role(&mut self, term: u64, leader: i32) -> Vec<Response> {
        let part = if leader == ME { Part::Leader } else { Part::Follower };
        self.controller.on_role(&mut self.cx, Role { part, term, leader: Some(leader) });
        self.responses()
    }

    fn send(&mut self, node: i32, sequence: u64, command: Command) {
        let origin = Origin { node, incarnation: Uuid::from_u128(node as u128), sequence, low: 0 };
        let waiter = Waiter::Peer(Token((node as u64) << 32 | sequence));
        self.controller.on_command(&mut self.cx, waiter, Asked { origin, command });
    }

    fn allocate(&mut self, node: i32, sequence: u64) {
        self.send(node, sequence, Command::AllocateProducerIds);
    }

    fn step(&mut self) -> bool {
        let has_decided = self.controller.step(&mut self.cx, &mut self.reads);
        self.run_consensus();
        has_decided
    }

    /// Decides a batch, and returns its entry.
    fn propose(&mut self) -> Bytes {
        let last = self.cx.consensus.status().last;
        assert!(self.step());
        self.cx
            .consensus
            .entries()
            .find(|(index, ..)| *index == last + 1)
            .expect("an entry was proposed")
            .2
            .clone()
    }

    fn apply(&mut self, term: u64, data: Bytes) -> Vec<Response> {
        assert_eq!(self.responses(), [], "a reply waits for its entry");
        let entries =
            [Committed { index: self.cx.loader.applied_index() + 1, term, data, context: Bytes::new() }];
        if let Some(before) = self.cx.loader.apply(&entries) {
            self.controller.on_image(&mut self.cx, &before);
        }
        self.controller.on_applied(&mut self.cx, &entries);
        self.responses()
    }

    fn on_read(&mut self, number: u64) -> Vec<Response> {
        self.controller.on_read(&mut self.cx, number, true);
        self.responses()
    }

    fn tick(&mut self, now_ms: u64) -> Vec<Response> {
        self.cx.advance(now_ms);
        self.controller.tick(&mut self.cx);
        self.responses()
    }
}

#[test]
fn only_a_leader_that_has_applied_an_entry_of_its_term_decides() {
    let mut lab = Lab::standby();
    lab.on_role(1, 2);
    lab.allocate(1, 0);
    assert_eq!(outcomes(lab.responses()), [(1, 0, not_controller(2))]);
    lab.on_role(TERM, ME);
    lab.allocate(1, 0);
    assert!(!lab.step(), "its image may lack committed entries");
    lab.apply(1, Bytes::new());
    assert!(!lab.step(), "that entry was of an older term");
    lab.apply(TERM, Bytes::new());
    assert_eq!(lab.controller.active_term(), Some(TERM));
    lab.propose();
}

#[test]
fn commands_that_arrive_while_a_batch_is_in_the_log_form_the_next() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    let first = lab.propose();
    lab.allocate(1, 1);
    lab.allocate(2, 0);
    assert!(!lab.step(), "one batch at a time");
    assert_eq!(outcomes(lab.apply(TERM, first)), [(1, 0, None)]);
    let second = lab.propose();
    assert_eq!(outcomes(lab.apply(TERM, second)), [(1, 1, None), (2, 0, None)]);
    assert_eq!(lab.cx.image().next_producer_id(), 3_000);
}

#[test]
fn a_batch_whose_entry_was_replaced_is_refused() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    lab.propose();
    assert_eq!(outcomes(lab.apply(TERM + 1, Bytes::new())), [(1, 0, not_controller(ME))]);
}

#[test]
fn a_deposed_leader_refuses_its_commands_and_a_retry_gets_the_stored_outcome() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    let entry = lab.propose();
    lab.allocate(1, 1);
    assert_eq!(outcomes(lab.on_role(3, 2)), [(1, 0, not_controller(2)), (1, 1, not_controller(2))]);
    lab.on_role(4, ME);
    assert_eq!(lab.apply(TERM, entry), [], "it has committed after all");
    lab.apply(4, Bytes::new());
    lab.allocate(1, 0);
    assert!(lab.step());
    assert_eq!(lab.on_read(1), [(1, 0, Ok(Reply::ProducerIds(Ok((0, 1_000)))))]);
}

#[test]
fn a_new_term_of_the_same_leader_refuses_the_batch_of_the_old_one() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    lab.propose();
    assert_eq!(lab.on_role(TERM, ME), []);
    assert_eq!(outcomes(lab.on_role(TERM + 1, ME)), [(1, 0, not_controller(ME))]);
    assert_eq!(lab.controller.active_term(), None);
}

#[test]
fn a_retried_command_is_queued_once_and_answered_on_its_latest_request() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    lab.allocate(1, 0);
    assert_eq!(lab.controller.queue.len(), 1);
    let entry = lab.propose();
    lab.allocate(1, 0);
    assert!(lab.controller.queue.is_empty(), "it is in the log");
    let dropped = lab.cx.effects.iter().filter(|effect| matches!(effect, Effect::Respond { body: None, .. }));
    assert_eq!(dropped.count(), 2);
    assert_eq!(outcomes(lab.apply(TERM, entry)), [(1, 0, None)]);
}

#[test]
fn a_batch_without_an_entry_is_answered_once_the_leadership_is_confirmed() {
    let mut lab = Lab::active();
    lab.send(1, 0, create_topic(true));
    assert!(lab.step());
    lab.allocate(1, 1);
    assert_eq!((lab.step(), lab.responses()), (false, vec![]), "it is a batch like any other");
    assert_eq!(outcomes(lab.on_read(1)), [(1, 0, None)]);
    lab.propose();

    let mut lab = Lab::active();
    lab.send(1, 0, create_topic(true));
    lab.step();
    assert_eq!(lab.tick(CONFIRM_TIMEOUT_MS - 1), []);
    assert_eq!(outcomes(lab.tick(CONFIRM_TIMEOUT_MS)), [(1, 0, Some(Refused::Busy))]);
    lab.send(1, 0, create_topic(true));
    lab.step();
    assert_eq!(lab.on_read(1), [], "that read belongs to the first batch");
    assert_eq!(outcomes(lab.on_role(3, 4)), [(1, 0, not_controller(4))]);
    assert_eq!(lab.on_read(2), [], "it was refused already");
}

#[test]
fn a_batch_that_raft_refuses_is_refused() {
    let mut lab = Lab::active();
    lab.cx.consensus.set_room(false);
    lab.allocate(1, 0);
    assert!(lab.controller.step(&mut lab.cx, &mut lab.reads));
    assert_eq!(outcomes(lab.responses()), [(1, 0, Some(Refused::Busy))]);
    for (refusal, expected) in [
        (Refusal::NotLeader { leader: Some(5) }, Refused::NotController { leader: Some(5) }),
        (Refusal::HandingOver, Refused::NotController { leader: None }),
        (Refusal::NoPart, Refused::NotController { leader: None }),
        (Refusal::Busy, Refused::Busy),
        (Refusal::Size, Refused::TooLarge),
    ] {
        assert_eq!(refused(refusal), expected);
    }
}

#[test]
fn a_batch_that_is_too_large_is_made_of_fewer_commands() {
    let mut lab = Lab::active();
    lab.cx.config.limits.proposal_bytes = 400;
    lab.send(1, 0, register(Some("x".repeat(1_000))));
    (0..20).for_each(|sequence| lab.allocate(2, sequence));
    assert!(lab.step());
    assert_eq!(outcomes(lab.responses()), [(1, 0, Some(Refused::TooLarge))]);
    assert!(lab.propose().len() <= 400);
    let left = lab.controller.queue.len();
    assert!((1..20).contains(&left), "{left} are left for the next batch");
}

/// The leader must get to send Raft's heartbeats in between.
#[test]
fn a_long_batch_leaves_the_rest_to_the_next() {
    let mut lab = Lab::active();
    lab.send(1, 0, register(None));
    lab.send(1, 1, create_topic(false));
    for step in 1..=3 {
        let more = MorePartitions { name: "t".into(), count: 6_000 * step, assignments: None };
        lab.send(1, 1 + step as u64, Command::CreatePartitions { topics: vec![more], validate_only: false });
    }
    for responses in [3, 1, 1] {
        let entry = lab.propose();
        assert_eq!(lab.apply(TERM, entry).len(), responses);
    }
    assert_eq!((lab.controller.queue.len(), lab.cx.image().partition_count()), (0, 18_000));
}

#[test]
fn a_full_queue_is_busy() {
    let mut lab = Lab::active();
    for node in 1..=4 {
        (0..QUEUE_MAX as u64 / 4).for_each(|sequence| lab.allocate(node, sequence));
    }
    lab.allocate(5, 0);
    assert_eq!(outcomes(lab.responses()), [(5, 0, Some(Refused::Busy))]);
    let entry = lab.propose();
    assert_eq!(lab.controller.queue.len(), QUEUE_MAX - BATCH_MAX);
    assert_eq!(lab.apply(TERM, entry).len(), BATCH_MAX);
}

#[test]
fn a_batch_that_a_snapshot_has_passed_is_refused() {
    let mut lab = Lab::active();
    lab.allocate(1, 0);
    lab.propose();
    lab.controller.on_installed(&mut lab.cx, 9);
    assert_eq!(outcomes(lab.responses()), [(1, 0, not_controller(ME))]);
}

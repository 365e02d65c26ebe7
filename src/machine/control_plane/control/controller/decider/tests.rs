//! Tests of the controller.

use super::*;
use crate::cluster::config::Settings;
use crate::cluster::metadata::{Batch, Capacity, Command, MorePartitions, NewTopic, Registration, Reports};
use std::collections::BTreeSet;

const ENTRY_BYTES_MAX: usize = 1 << 20;

fn role(part: Part, term: u64, leader: i32) -> Role {
    Role { part, term, leader: Some(leader) }
}

fn asked(node: i32, sequence: u64, command: Command) -> Asked {
    let incarnation = Uuid::from_u128(node as u128);
    Asked { origin: Origin { node, incarnation, sequence, low: 0 }, command }
}

fn ids(node: i32, sequence: u64) -> Asked {
    asked(node, sequence, Command::AllocateProducerIds)
}

fn probe(node: i32, sequence: u64) -> Asked {
    let topic = NewTopic { name: "t".into(), partitions: 1, replication_factor: 1, ..NewTopic::default() };
    asked(node, sequence, Command::CreateTopics { topics: vec![topic], validate_only: true })
}

/// Of broker 1, which goes into service at once.
fn registration(rack: Option<String>) -> Registration {
    Registration {
        id: 1,
        cluster_id: None,
        directory: Uuid::from_u128(1),
        incarnation: Uuid::from_u128(1),
        start: 1,
        endpoints: Vec::new(),
        rack,
        features: Default::default(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        clean: true,
        unfenced: true,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}

/// A controller with its image and the log that it proposes to.
struct Voter {
    controller: Controller,
    image: Image,
    index: u64,
    out: Vec<Action>,
}

impl Voter {
    fn new(entry_bytes_max: usize) -> Voter {
        Voter {
            controller: Controller::new(entry_bytes_max),
            image: Image::default(),
            index: 0,
            out: Vec::new(),
        }
    }

    /// It leads in term 1 and has applied the first entry.
    fn active() -> Voter {
        let mut voter = Voter::new(ENTRY_BYTES_MAX);
        voter.controller.on_role(role(Part::Leader, 1, 0), &mut voter.out);
        voter.apply(1, None);
        voter
    }

    fn ask(&mut self, asked: Asked) {
        let from = asked.origin.node;
        self.controller.on_request(asked, from, &mut self.out);
    }

    /// Decides, and returns what is to be done.
    fn decide(&mut self) -> Vec<Action> {
        let (settings, reports) = (Settings::new(), Reports::default());
        let mut id = 100;
        let mut new_id = || {
            id += 1;
            Uuid::from_u128(id)
        };
        let mut context = Context {
            node_id: 0,
            settings: &settings,
            reports: &reports,
            voters: &BTreeSet::new(),
            new_id: &mut new_id,
        };
        self.controller.decide(0, &self.image, &mut context, 0, &mut self.out);
        self.controller.check();
        std::mem::take(&mut self.out)
    }

    /// The entry that it proposes next.
    fn proposes(&mut self) -> Bytes {
        let out = self.decide();
        let [Action::Propose(entry)] = &out[..] else { panic!("{out:?}") };
        entry.clone()
    }

    /// The next entry is applied, and returns the answers.
    fn apply(&mut self, term: u64, entry: Option<Bytes>) -> Vec<Action> {
        self.index += 1;
        if let Some(entry) = entry {
            let mut batch = Batch::decode(&entry).expect("it is one");
            batch.offset = self.index as i64;
            self.image.replay(&batch);
        }
        self.controller.applied(self.index, term, &mut self.out);
        self.controller.check();
        std::mem::take(&mut self.out)
    }
}

fn sequences(out: &[Action]) -> Vec<(u64, bool)> {
    let answers = out.iter().map(|action| match action {
        Action::Answer { origin, result, .. } => (origin.sequence, result.is_ok()),
        other => panic!("{other:?}"),
    });
    answers.collect()
}

fn refused(out: &[Action]) -> Refused {
    let [Action::Answer { result: Err(refused), .. }] = out else { panic!("{out:?}") };
    *refused
}

#[test]
fn only_who_leads_and_has_applied_its_first_entry_decides() {
    let mut voter = Voter::new(ENTRY_BYTES_MAX);
    voter.controller.on_role(role(Part::Follower, 1, 2), &mut voter.out);
    voter.ask(ids(1, 0));
    let out = std::mem::take(&mut voter.out);
    assert_eq!(refused(&out), Refused::NotController { leader: Some(2) });
    voter.controller.on_role(role(Part::Leader, 2, 0), &mut voter.out);
    voter.ask(ids(1, 0));
    assert_eq!((voter.decide(), voter.controller.queued()), (vec![], 1), "its image may lack something");
    assert_eq!(voter.apply(1, None), []);
    assert_eq!(voter.decide(), [], "an entry of an older term says nothing");
    voter.apply(2, None);
    assert_eq!(voter.controller.active_term(), Some(2));
    voter.proposes();
}

#[test]
fn what_arrives_while_a_batch_is_on_its_way_is_the_next_and_answers_wait_for_the_entry() {
    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    let first = voter.proposes();
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    voter.ask(ids(1, 1));
    voter.ask(ids(2, 0));
    assert_eq!(voter.decide(), [], "one batch at a time, and no answer before it is applied");
    assert_eq!(sequences(&voter.apply(1, Some(first))), [(0, true)]);
    let second = voter.proposes();
    voter.controller.proposed(Proposed { index: 3, term: 1 }, &mut voter.out);
    let out = voter.apply(1, Some(second));
    assert_eq!(sequences(&out), [(1, true), (0, true)]);
    let to = out.iter().map(|action| match action {
        Action::Answer { to, .. } => *to,
        _ => -1,
    });
    assert_eq!(to.collect::<Vec<_>>(), [1, 2]);
    assert_eq!(voter.image.next_producer_id(), 3_000);
}

#[test]
fn an_entry_of_another_term_or_the_loss_of_leadership_answers_nothing() {
    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    let entry = voter.proposes();
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    let out = voter.apply(2, None);
    assert!(matches!(refused(&out), Refused::NotController { .. }), "another entry took its place");

    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    let other = voter.proposes();
    assert_eq!(entry, other);
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    voter.ask(ids(1, 1));
    voter.controller.on_role(role(Part::Follower, 2, 7), &mut voter.out);
    assert_eq!(sequences(&voter.out), [(0, false), (1, false)]);
    voter.out.clear();
    // It is committed after all, and is asked again.
    voter.controller.on_role(role(Part::Leader, 3, 0), &mut voter.out);
    assert_eq!(voter.apply(1, Some(other)), []);
    voter.apply(3, None);
    voter.ask(ids(1, 0));
    let out = voter.decide();
    assert!(matches!(out[..], [Action::Confirm { number: 1 }]), "the image knows the answer: {out:?}");
    voter.controller.confirmed(1, &mut voter.out);
    assert!(matches!(voter.out[..], [Action::Answer { result: Ok(Reply::ProducerIds(Ok((0, _)))), .. }]));
}

#[test]
fn a_leader_that_leads_again_in_another_term_has_lost_what_it_proposed() {
    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    voter.proposes();
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    voter.controller.on_role(role(Part::Leader, 1, 0), &mut voter.out);
    assert_eq!(voter.out, [], "nothing has changed");
    voter.controller.on_role(role(Part::Leader, 3, 0), &mut voter.out);
    assert_eq!(sequences(&voter.out), [(0, false)]);
    assert_eq!(voter.controller.active_term(), None);
}

#[test]
fn a_command_that_comes_again_is_queued_once_and_answered_where_it_came_from_last() {
    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    voter.ask(ids(1, 0));
    assert_eq!(voter.controller.queued(), 1);
    let entry = voter.proposes();
    voter.ask(ids(1, 0));
    assert_eq!(voter.controller.queued(), 0, "it is on its way");
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    assert_eq!(sequences(&voter.apply(1, Some(entry))), [(0, true)]);
}

#[test]
fn what_changes_nothing_is_answered_once_consensus_confirms() {
    let mut voter = Voter::active();
    voter.ask(probe(1, 0));
    assert_eq!(voter.decide(), [Action::Confirm { number: 1 }]);
    voter.ask(ids(1, 1));
    assert_eq!(voter.decide(), [], "it is a batch like any other");
    assert_eq!(voter.controller.next_deadline(), Some(CONFIRM_MS));
    voter.controller.confirmed(1, &mut voter.out);
    assert_eq!(sequences(&voter.out), [(0, true)]);
    voter.out.clear();
    voter.proposes();

    let mut voter = Voter::active();
    voter.ask(probe(1, 0));
    voter.decide();
    voter.controller.tick(CONFIRM_MS - 1, &mut voter.out);
    assert_eq!(voter.out, []);
    voter.controller.tick(CONFIRM_MS, &mut voter.out);
    assert_eq!(refused(&std::mem::take(&mut voter.out)), Refused::Busy);
    voter.ask(probe(1, 0));
    assert_eq!(voter.decide(), [Action::Confirm { number: 2 }]);
    voter.controller.confirmed(1, &mut voter.out);
    assert_eq!(voter.out, [], "that was another one's");
    voter.controller.on_role(role(Part::Follower, 2, 4), &mut voter.out);
    voter.out.clear();
    voter.controller.confirmed(2, &mut voter.out);
    assert_eq!(voter.out, [], "it was answered already");
}

#[test]
fn what_consensus_refuses_is_refused() {
    let cases = [
        (Refusal::NotLeader { leader: Some(5) }, Refused::NotController { leader: Some(5) }),
        (Refusal::HandingOver, Refused::NotController { leader: None }),
        (Refusal::NoPart, Refused::NotController { leader: None }),
        (Refusal::Busy, Refused::Busy),
        (Refusal::NoRoom, Refused::Busy),
        (Refusal::Size, Refused::TooLarge),
    ];
    for (refusal, expected) in cases {
        let mut voter = Voter::active();
        voter.ask(ids(1, 0));
        voter.proposes();
        voter.controller.refused(refusal, &mut voter.out);
        assert_eq!(refused(&voter.out), expected);
        voter.controller.check();
    }
}

#[test]
fn a_batch_that_is_too_large_is_made_of_fewer_commands() {
    let mut voter = Voter::new(400);
    voter.controller.on_role(role(Part::Leader, 1, 0), &mut voter.out);
    voter.apply(1, None);
    let large = registration(Some("x".repeat(1_000)));
    voter.ask(asked(1, 0, Command::RegisterBroker(large)));
    (0..20).for_each(|sequence| voter.ask(ids(2, sequence)));
    let out = voter.decide();
    let [Action::Answer { result, .. }, Action::Propose(entry)] = &out[..] else { panic!("{out:?}") };
    assert_eq!(*result, Err(Refused::TooLarge));
    assert!(entry.len() <= 400);
    let left = voter.controller.queued();
    assert!((1..20).contains(&left), "{left} are left for the next");
}

/// So that the leader is heard of in between, however many brokers go or come at a time.
#[test]
fn a_long_batch_leaves_the_rest_to_the_next() {
    let mut voter = Voter::active();
    voter.ask(asked(1, 0, Command::RegisterBroker(registration(None))));
    let topic = NewTopic { name: "t".into(), partitions: 1, replication_factor: 1, ..NewTopic::default() };
    voter.ask(asked(1, 1, Command::CreateTopics { topics: vec![topic], validate_only: false }));
    for step in 1..=3 {
        let more = MorePartitions { name: "t".into(), count: 6_000 * step, assignments: None };
        let command = Command::CreatePartitions { topics: vec![more], validate_only: false };
        voter.ask(asked(1, 1 + step as u64, command));
    }
    for (index, answered) in [(2, 3), (3, 1), (4, 1)] {
        let entry = voter.proposes();
        voter.controller.proposed(Proposed { index, term: 1 }, &mut voter.out);
        assert_eq!(voter.apply(1, Some(entry)).len(), answered, "with entry {index}");
    }
    assert_eq!((voter.controller.queued(), voter.image.partition_count()), (0, 18_000));
}

#[test]
fn a_full_queue_is_busy() {
    let mut voter = Voter::active();
    let per_node = QUEUE_MAX as u64 / 4;
    for node in 1..=4 {
        (0..per_node).for_each(|sequence| voter.ask(ids(node, sequence)));
    }
    assert_eq!(voter.out, []);
    voter.ask(ids(5, 0));
    assert_eq!(refused(&voter.out), Refused::Busy);
    voter.out.clear();
    let entry = voter.proposes();
    assert_eq!(voter.controller.queued(), QUEUE_MAX - BATCH_MAX);
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    assert_eq!(voter.apply(1, Some(entry)).len(), BATCH_MAX);
}

#[test]
fn a_snapshot_that_passes_a_proposal_leaves_its_fate_open() {
    let mut voter = Voter::active();
    voter.ask(ids(1, 0));
    voter.proposes();
    voter.controller.proposed(Proposed { index: 2, term: 1 }, &mut voter.out);
    voter.controller.installed(9, &mut voter.out);
    assert!(matches!(refused(&voter.out), Refused::NotController { .. }));
}

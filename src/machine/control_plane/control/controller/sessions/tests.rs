//! Tests of sessions.

use super::*;
use crate::base::capacity::Capacity;
use crate::cluster::config::Settings;
use crate::cluster::metadata::{Context, NewTopic, Registration, decide};
use std::collections::BTreeSet;
use uuid::Uuid;

mod stalls;

const SESSION_MS: u64 = 1_000;

/// A cluster whose log is applied at once, and the sessions of its leader.
struct Leader {
    sessions: Sessions,
    image: Image,
    now_ms: u64,
}

fn registration(id: i32, incarnation: u128) -> Registration {
    Registration {
        id,
        cluster_id: None,
        directory: Uuid::from_u128(id as u128),
        incarnation: Uuid::from_u128(incarnation),
        start: incarnation as u64,
        endpoints: Vec::new(),
        rack: None,
        features: Default::default(),
        capacity: Capacity::default(),
        lost: Vec::new(),
        unsynced: Vec::new(),
        clean: true,
        unfenced: false,
        directories: Vec::new(),
        unverified: Vec::new(),
    }
}

impl Leader {
    /// Brokers 1 to `brokers`, registered and fenced.
    fn of(brokers: i32) -> Leader {
        let mut leader = Leader { sessions: Sessions::new(SESSION_MS), image: Image::default(), now_ms: 0 };
        (1..=brokers).for_each(|id| leader.run(Command::RegisterBroker(registration(id, 100))));
        leader.sessions.lead(0, &leader.image);
        leader
    }

    /// The same, all in service.
    fn serving(brokers: i32) -> Leader {
        let mut leader = Leader::of(brokers);
        (1..=brokers).for_each(|id| {
            leader.serves(id);
        });
        assert!((1..=brokers).all(|id| leader.image.is_unfenced(id)));
        leader
    }

    fn run(&mut self, command: Command) {
        let (settings, reports) = (Settings::new(), self.sessions.reports(self.now_ms, &self.image));
        let mut id = self.image.offset().unwrap_or(0) as u128 * 100;
        let mut new_id = || {
            id += 2;
            Uuid::from_u128(id)
        };
        let mut context = Context {
            node_id: 1,
            settings: &settings,
            reports: &reports,
            voters: &BTreeSet::new(),
            new_id: &mut new_id,
        };
        let records = decide(&self.image, &mut context, &command).records;
        let base = self.image.offset();
        let offset = base.map_or(0, |offset| offset + 1);
        let batch = crate::cluster::metadata::Batch { offset, base, timestamp_ms: 0, records };
        self.image.replay(&batch);
        self.sessions.observe(self.now_ms, &self.image);
        self.sessions.check(&self.image);
    }

    fn epoch(&self, id: i32) -> i64 {
        self.image.broker(id).expect("it is registered").epoch
    }

    /// A heartbeat, and the commands that it leads to.
    fn beat(&mut self, id: i32, offset: i64, wants: Wants) -> (HeartbeatResponse, Vec<Command>) {
        let heartbeat = HeartbeatRequest {
            id,
            epoch: self.epoch(id),
            metadata_offset: offset,
            wants,
            disk_hangs: false,
            load: BrokerLoad::default(),
            health: Default::default(),
        };
        let mut out = Vec::new();
        let answer = self.sessions.heartbeat(self.now_ms, &heartbeat, &self.image, &mut out);
        self.sessions.check(&self.image);
        (answer.expect("it leads"), out)
    }

    fn newest(&self) -> i64 {
        self.image.offset().expect("there is something")
    }

    /// A heartbeat of a broker that holds everything; what it leads to is done.
    fn serves(&mut self, id: i32) -> HeartbeatResponse {
        let newest = self.newest();
        let (answer, commands) = self.beat(id, newest, Wants::Serve);
        commands.into_iter().for_each(|command| self.run(command));
        answer
    }

    /// Time passes, and the process runs: the commands that this leads to.
    fn tick(&mut self, now_ms: u64) -> Vec<Command> {
        let mut out = Vec::new();
        while self.now_ms < now_ms {
            out.extend(self.wake(now_ms.min(self.now_ms + SESSION_MS / LOOK_PART)));
        }
        out
    }

    /// The process goes on that stood still until now.
    fn wake(&mut self, now_ms: u64) -> Vec<Command> {
        self.now_ms = now_ms;
        let mut out = Vec::new();
        self.sessions.tick(now_ms, &self.image, &mut out);
        out
    }

    /// Those that count as heard of.
    fn alive(&self, now_ms: u64) -> Vec<i32> {
        self.sessions.reports(now_ms, &self.image).alive.into_iter().collect()
    }

    fn fence(&self, id: i32) -> Command {
        Command::FenceBroker { id, epoch: self.epoch(id) }
    }

    fn unfence(&self, id: i32) -> Command {
        Command::UnfenceBroker { id, epoch: self.epoch(id) }
    }

    fn rest(&self, id: i32) -> Command {
        Command::StopBroker { id, epoch: self.epoch(id), comes_back: true }
    }

    /// A heartbeat of a broker whose disk takes nothing, and the commands that it has led to. They are done.
    fn rests(&mut self, id: i32) -> Vec<Command> {
        let newest = self.newest();
        let (_, commands) = self.beat(id, newest, Wants::Rest);
        commands.iter().cloned().for_each(|command| self.run(command));
        commands
    }

    /// Who leads the only partition.
    fn led(&self) -> Option<i32> {
        self.image.topics().next().expect("there is one").partitions[0].leader
    }

    fn topic(&mut self, brokers: Vec<i32>) {
        let assignments = vec![(0, brokers)];
        let topic = NewTopic {
            name: "t".into(),
            partitions: -1,
            replication_factor: -1,
            assignments,
            ..NewTopic::default()
        };
        self.run(Command::CreateTopics { topics: vec![topic], validate_only: false });
        assert_eq!(self.image.partition_count(), 1);
    }
}

/// The session of the node that led until it fell silent began then, not with the election that followed.
#[test]
fn a_new_leader_knows_when_it_heard_of_the_one_before() {
    let mut leader = Leader::serving(4);
    leader.sessions.resign();
    for (at_ms, id) in [(1_000, 2), (1_100, 3), (2_000, 1)] {
        leader.sessions.heard(at_ms, id);
    }
    leader.sessions.lead(2_050, &leader.image);
    assert_eq!(leader.alive(2_549), [1, 2, 3, 4], "whoever is there has time to say so");
    assert_eq!(leader.alive(2_550), [1, 4]);
    assert_eq!(leader.alive(3_000), [4], "a whole session from when it was heard of");
    assert_eq!(leader.alive(3_050), [] as [i32; 0], "a whole session where nobody heard of it");
    leader.sessions.lead(9_000, &leader.image);
    assert_eq!(leader.alive(9_999), [1, 2, 3, 4], "what was heard before it led is forgotten");
}

/// Whoever is elected because the leader's process is gone fences it at once.
#[test]
fn a_new_leader_remembers_who_is_gone() {
    let mut leader = Leader::serving(4);
    leader.sessions.resign();
    let epochs = [1, 2, 3].map(|id| leader.epoch(id));
    let mut out = Vec::new();
    for (id, epoch) in [(1, epochs[0]), (2, epochs[1] - 1), (3, epochs[2])] {
        leader.sessions.heard(1_000, id);
        leader.sessions.gone(1_000, id, epoch, &leader.image, &mut out);
    }
    // What it had sent before it went.
    leader.sessions.heard(1_000 + SESSION_MS / LATE_PART - 1, 1);
    // The proof was wrong.
    leader.sessions.heard(1_000 + SESSION_MS / LATE_PART, 3);
    assert_eq!(out, [], "it is not for a follower to fence");
    leader.sessions.lead(1_300, &leader.image);
    assert_eq!(leader.sessions.next_deadline(&leader.image), Some(1_300));
    assert_eq!(leader.wake(1_300), [Command::FenceBroker { id: 1, epoch: epochs[0] }]);
    assert_eq!(leader.alive(1_300), [2, 3, 4], "another process of broker 2 was gone");
    // Who led then would have fenced it: it is there again, and nobody here heard of it.
    leader.sessions.resign();
    leader.sessions.gone(2_000, 4, leader.epoch(4), &leader.image, &mut out);
    leader.sessions.lead(2_000 + SESSION_MS, &leader.image);
    assert_eq!(leader.alive(2_000 + SESSION_MS), [1, 2, 3, 4]);
}

#[test]
fn a_session_that_ends_fences_and_is_asked_for_again_until_the_image_shows_it() {
    let mut leader = Leader::serving(2);
    assert_eq!(leader.sessions.next_deadline(&leader.image), Some(SESSION_MS / LOOK_PART));
    assert_eq!(leader.tick(600), []);
    leader.serves(2);
    assert_eq!(leader.tick(999), []);
    assert_eq!(leader.sessions.next_deadline(&leader.image), Some(SESSION_MS));
    assert_eq!(leader.tick(1_000), [leader.fence(1)]);
    assert_eq!(leader.tick(1_500), [], "it is asked for");
    assert_eq!(leader.sessions.next_deadline(&leader.image), Some(1_600));
    assert_eq!(leader.tick(1_600), [leader.fence(2)]);
    assert_eq!(leader.tick(2_000), [leader.fence(1)]);
    leader.run(leader.fence(1));
    leader.run(leader.fence(2));
    assert_eq!((leader.tick(9_000), leader.sessions.next_deadline(&leader.image)), (vec![], None));
}

/// What the others said meanwhile waits to be taken.
#[test]
fn a_controller_that_stood_still_counts_that_against_nobody() {
    let mut leader = Leader::serving(3);
    assert_eq!(leader.tick(800), []);
    leader.serves(3);
    let goes_on_ms = 60_800;
    assert_eq!(leader.wake(goes_on_ms), []);
    leader.serves(1);
    assert_eq!(leader.tick(goes_on_ms + 199), []);
    assert_eq!(leader.tick(goes_on_ms + 200), [leader.fence(2)], "what was left of its session is over");
    assert_eq!(leader.tick(goes_on_ms + SESSION_MS), [leader.fence(1), leader.fence(3)], "and no more");
    // Proof counts, whenever it comes.
    let mut leader = Leader::serving(2);
    assert_eq!(prove_gone(&mut leader, 60_000), 1);
    assert_eq!(leader.alive(60_000), [2]);
}

#[test]
fn after_an_election_every_broker_has_a_whole_session() {
    let mut leader = Leader::serving(2);
    leader.sessions.resign();
    let (wants, disk_hangs, load) = (Wants::Serve, false, BrokerLoad::default());
    let heartbeat = HeartbeatRequest {
        id: 1,
        epoch: 0,
        metadata_offset: 9,
        wants,
        disk_hangs,
        load,
        health: Default::default(),
    };
    let answer = leader.sessions.heartbeat(5_000, &heartbeat, &leader.image, &mut Vec::new());
    assert_eq!(answer, None, "it does not lead");
    assert_eq!(leader.tick(5_000), []);
    leader.sessions.lead(5_000, &leader.image);
    assert_eq!((leader.tick(5_999), leader.tick(6_000).len()), (vec![], 2));
    assert_eq!(leader.alive(5_999), [1, 2]);
    assert!(leader.alive(6_000).is_empty());
}

#[test]
fn a_fenced_broker_serves_once_it_holds_its_registration_and_about_all_else() {
    let mut leader = Leader::of(1);
    let registered = leader.newest();
    let unfence = Command::UnfenceBroker { id: 1, epoch: leader.epoch(1) };
    let (answer, commands) = leader.beat(1, registered - 1, Wants::Serve);
    assert_eq!((answer.fenced, commands), (true, vec![]));
    (0..=BEHIND_MAX).for_each(|_| leader.run(Command::AllocateProducerIds));
    assert_eq!(leader.beat(1, registered, Wants::Serve).1, [], "it is too far behind");
    assert_eq!(leader.beat(1, registered + 1, Wants::Serve).1, std::slice::from_ref(&unfence));
    assert_eq!(leader.beat(1, registered + 1, Wants::Serve).1, [], "it is asked for");
    leader.now_ms = SESSION_MS;
    assert_eq!(leader.beat(1, registered, Wants::Serve).1, std::slice::from_ref(&unfence), "and again");
    leader.run(unfence);
    assert!(!leader.serves(1).fenced);
}

#[test]
fn a_broker_that_falls_behind_in_service_is_not_made_a_leader() {
    for (behind, leads) in [(vec![], 2), (vec![2], 3), (vec![2, 3], 2)] {
        let mut leader = Leader::serving(3);
        leader.topic(vec![1, 2, 3]);
        let old = leader.newest();
        (0..=BEHIND_MAX).for_each(|_| leader.run(Command::AllocateProducerIds));
        let newest = leader.newest();
        for id in 1..=3 {
            let offset = if behind.contains(&id) { old } else { newest };
            assert_eq!(leader.beat(id, offset, Wants::Serve).1, [], "it stays in service");
        }
        assert_eq!(prove_gone(&mut leader, 0), 1);
        let partition = leader.image.topics().next().expect("there is one").partitions[0].clone();
        assert_eq!(partition.leader, Some(leads), "behind: {behind:?}");
    }
}

#[test]
fn what_brokers_carry_is_known_from_their_heartbeats() {
    let mut leader = Leader::serving(2);
    let says = |leader: &mut Leader, disk_free_bytes, disk_hangs| {
        let load = BrokerLoad { disk_bytes: 1_000, disk_free_bytes, ..BrokerLoad::default() };
        let (epoch, metadata_offset) = (leader.epoch(2), leader.newest());
        let heartbeat = HeartbeatRequest {
            id: 2,
            epoch,
            metadata_offset,
            wants: Wants::Serve,
            disk_hangs,
            load,
            health: Default::default(),
        };
        leader.sessions.heartbeat(0, &heartbeat, &leader.image, &mut Vec::new());
        assert_eq!(leader.sessions.loads(0).remove(&2), Some(load));
        let Reports { crowded, hanging, .. } = leader.sessions.reports(0, &leader.image);
        (crowded, hanging)
    };
    let (none, it) = (BTreeSet::new(), BTreeSet::from([2]));
    assert_eq!(says(&mut leader, 100, true), (none.clone(), it.clone()));
    assert_eq!(
        says(&mut leader, 99, false),
        ([1, 2].into(), none.clone()),
        "an unknown disk is not preferred"
    );
    let load = BrokerLoad { disk_bytes: 1_000, disk_free_bytes: 500, ..BrokerLoad::default() };
    let (epoch, metadata_offset) = (leader.epoch(1), leader.newest());
    let heartbeat = HeartbeatRequest {
        id: 1,
        epoch,
        metadata_offset,
        wants: Wants::Serve,
        disk_hangs: false,
        load,
        health: Default::default(),
    };
    leader.sessions.heartbeat(0, &heartbeat, &leader.image, &mut Vec::new());
    assert_eq!(says(&mut leader, 99, false), (it, none));
    assert_eq!(leader.sessions.loads(SESSION_MS).remove(&2), None, "it may be gone");
}

#[test]
fn an_older_registration_is_not_known_and_does_not_keep_the_new_one_alive() {
    let mut leader = Leader::serving(1);
    let old = leader.epoch(1);
    leader.now_ms = 500;
    leader.run(Command::RegisterBroker(registration(1, 101)));
    assert_ne!(leader.epoch(1), old);
    let (wants, disk_hangs, load) = (Wants::Serve, false, BrokerLoad::default());
    let stale = HeartbeatRequest {
        id: 1,
        epoch: old,
        metadata_offset: 99,
        wants,
        disk_hangs,
        load,
        health: Default::default(),
    };
    let mut out = Vec::new();
    let answer = leader.sessions.heartbeat(900, &stale, &leader.image, &mut out).expect("it leads");
    assert_eq!((answer.epoch_is_known, out.len()), (false, 0));
    assert_eq!(leader.alive(1_499), [1]);
    assert!(leader.alive(1_500).is_empty(), "a whole session from its registration");
    let unknown = HeartbeatRequest { id: 9, ..stale };
    let answer = leader.sessions.heartbeat(900, &unknown, &leader.image, &mut out);
    assert!(answer.is_some_and(|answer| !answer.epoch_is_known));
}

#[test]
fn a_broker_may_stop_once_it_leads_nothing_and_everybody_in_service_knows() {
    let mut leader = Leader::serving(3);
    leader.topic(vec![1, 2]);
    let newest = leader.newest();
    let (answer, commands) = leader.beat(1, newest, Wants::Stop);
    assert_eq!(commands, [Command::StopBroker { id: 1, epoch: leader.epoch(1), comes_back: false }]);
    assert!(!answer.may_stop);
    leader.run(commands[0].clone());
    let left = leader.newest();
    assert!(!leader.beat(1, newest, Wants::Stop).0.may_stop, "the others send clients to it");
    leader.beat(2, left, Wants::Serve);
    assert!(!leader.beat(1, newest, Wants::Stop).0.may_stop, "broker 3 does");
    leader.beat(3, left, Wants::Serve);
    assert!(leader.beat(1, newest, Wants::Stop).0.may_stop);
    let (answer, commands) = leader.beat(1, left, Wants::Serve);
    assert!(!answer.may_stop);
    assert!(matches!(commands[..], [Command::UnfenceBroker { id: 1, .. }]), "it wants to serve after all");
}

#[test]
fn who_alone_can_lead_may_stop_all_the_same_once_everybody_knows() {
    let mut leader = Leader::serving(2);
    leader.topic(vec![1]);
    let newest = leader.newest();
    let (answer, commands) = leader.beat(1, newest, Wants::Stop);
    assert!(!answer.may_stop, "nobody knows of it yet");
    leader.run(commands[0].clone());
    leader.serves(2);
    assert!(leader.beat(1, newest, Wants::Stop).0.may_stop, "what can move has moved in the same entry");
}

#[test]
fn who_cannot_write_comes_into_service_and_leaves_the_leading_to_others() {
    let mut leader = Leader::of(2);
    let newest = leader.newest();
    let (_, commands) = leader.beat(1, newest, Wants::Rest);
    assert!(
        matches!(commands[..], [Command::UnfenceBroker { id: 1, .. }]),
        "what it alone holds is to be read"
    );
    leader.run(commands[0].clone());
    assert_eq!(leader.beat(1, newest, Wants::Rest).1, [], "there is nobody to leave it to");
    leader.serves(2);
    let newest = leader.newest();
    let (answer, commands) = leader.beat(1, newest, Wants::Rest);
    assert_eq!(commands, [Command::StopBroker { id: 1, epoch: leader.epoch(1), comes_back: true }]);
    assert!(!answer.may_stop);
}

/// The disks of brokers 3 and 2 are full when broker 1 goes, which led last. Broker 4 holds nothing.
#[test]
fn who_cannot_write_is_back_once_for_what_nobody_else_can_lead() {
    let mut leader = Leader::serving(4);
    leader.topic(vec![1, 2, 3]);
    for id in [3, 2] {
        assert_eq!(leader.rests(id), [leader.rest(id)]);
        assert_eq!(leader.rests(id), [], "broker 1 leads");
    }
    assert_eq!((prove_gone(&mut leader, 0), leader.led()), (1, None));
    assert_eq!(leader.rests(3), [], "it lacks records");
    assert_eq!((leader.rests(2), leader.led()), (vec![leader.unfence(2)], Some(2)));
    assert_eq!((leader.rests(2), leader.led()), (vec![leader.rest(2)], Some(2)));
    assert_eq!((leader.rests(2), leader.led()), (vec![], Some(2)), "it does not come and go");
}

/// Broker 1 led last, and has lost what it had in memory alone. Broker 2 has everything, until its disk loses some of it.
#[test]
fn who_cannot_write_is_back_for_what_it_led_last_once_nobody_has_everything() {
    let mut leader = Leader::serving(4);
    leader.topic(vec![1, 2, 3]);
    let partition = (leader.image.topics().next().expect("there is one").id, 0);
    [3, 2].into_iter().for_each(|id| leader.run(Command::RegisterBroker(registration(id, 101))));
    let crashed = Registration { clean: false, unsynced: vec![partition], ..registration(1, 101) };
    leader.run(Command::RegisterBroker(crashed));
    assert_eq!((leader.rests(1), leader.led()), (vec![leader.unfence(1)], None));
    assert_eq!(leader.rests(1), [leader.rest(1)]);
    assert_eq!(leader.rests(1), [], "broker 2 is waited for");
    let damaged = Registration { lost: vec![partition], ..registration(2, 102) };
    leader.run(Command::RegisterBroker(damaged));
    assert_eq!((leader.rests(1), leader.led()), (vec![leader.unfence(1)], Some(1)));
    assert_eq!((leader.rests(1), leader.led()), (vec![leader.rest(1)], Some(1)));
    assert_eq!((leader.rests(1), leader.led()), (vec![], Some(1)), "it does not come and go");
}

#[test]
fn a_fenced_broker_may_stop_at_once() {
    let mut leader = Leader::of(1);
    let (answer, commands) = leader.beat(1, 0, Wants::Stop);
    assert_eq!((answer.may_stop, commands), (true, vec![]));
}

/// Proof that a broker's process is gone: how many commands follow.
fn prove_gone(leader: &mut Leader, now_ms: u64) -> usize {
    leader.now_ms = now_ms;
    let (epoch, mut out) = (leader.epoch(1), Vec::new());
    leader.sessions.gone(now_ms, 1, epoch - 1, &leader.image, &mut out);
    assert_eq!(out, [], "that was another registration");
    leader.sessions.gone(now_ms, 1, epoch, &leader.image, &mut out);
    let number = out.len();
    out.into_iter().for_each(|command| leader.run(command));
    number
}

#[test]
fn proof_fences_at_once_however_often_a_broker_is_killed() {
    let mut leader = Leader::serving(1);
    for start in 1..5 {
        assert_eq!(prove_gone(&mut leader, start * 2_000), 1, "start {start}");
        leader.now_ms += SESSION_MS / LATE_PART - 1;
        leader.serves(1);
        assert!(!leader.image.is_unfenced(1), "it said that before it went");
        leader.run(Command::RegisterBroker(registration(1, 100 + u128::from(start))));
        leader.serves(1);
        assert!(leader.image.is_unfenced(1));
    }
}

/// A command may wait for its turn for as long as it takes a broker to be heard of again.
#[test]
fn who_was_heard_of_before_it_was_fenced_is_fenced_at_once_when_it_is_gone() {
    let mut leader = Leader::serving(1);
    let commands = leader.tick(SESSION_MS);
    assert_eq!(commands, [leader.fence(1)]);
    leader.serves(1);
    commands.into_iter().for_each(|command| leader.run(command));
    assert!(leader.image.is_unfenced(1), "it is there");
    assert_eq!(prove_gone(&mut leader, SESSION_MS + 1), 1);
    assert!(!leader.image.is_unfenced(1));
}

#[test]
fn after_a_wrong_proof_only_sessions_count_for_a_minute() {
    let mut leader = Leader::serving(1);
    for (now_ms, fenced) in [(0, 1), (10_000, 0), (60_249, 0), (60_250, 1)] {
        assert_eq!(prove_gone(&mut leader, now_ms), fenced, "at {now_ms}");
        // The same process is heard of again.
        leader.now_ms += SESSION_MS / LATE_PART;
        leader.serves(1);
        assert!(leader.image.is_unfenced(1));
    }
}

#[test]
fn a_failover_is_timed_from_the_last_word_on() {
    let mut leader = Leader::serving(2);
    assert_eq!(leader.tick(400), []);
    leader.serves(1);
    assert_eq!(leader.tick(900), []);
    leader.serves(2);
    let commands = leader.tick(1_400);
    leader.now_ms = 1_403;
    commands.into_iter().for_each(|command| leader.run(command));
    let failover = Failover { heard_ms: 400, gone_ms: 1_400, decided_ms: 1_403 };
    assert_eq!(leader.sessions.take_failovers(), [failover]);
    assert_eq!(leader.sessions.take_failovers(), [], "it is told once");
}

//! Tests of the machine alone: what the simulator would meet too rarely, or could not see.

use super::frame::Frame;
use super::log::{LogRecord, Remembered, Stored};
use super::membership::{Change, Step};
use super::*;
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use uuid::Uuid;

fn peer(node: i32) -> Peer {
    Peer { node, directory: Uuid::from_u128(100 + node as u128) }
}

fn settings(node: i32) -> Settings {
    Settings {
        me: peer(node),
        incarnation: 7,
        seed: 1,
        timing: Profile::Lan.timing(),
        limits: Limits::default(),
        journal: Journal::SILENT,
    }
}

fn voters(number: i32) -> Stored {
    let peers: Vec<Peer> = (0..number).map(peer).collect();
    let mut stored = Stored::founding(Members::founding(Uuid::from_u128(9), &peers), Bytes::new());
    stored.count_up();
    stored
}

fn fresh() -> Stored {
    let mut stored = Stored::new(None);
    stored.count_up();
    stored
}

/// A machine, its clock, and what it asked for.
struct Lab {
    me: Peer,
    machine: Consensus,
    now_ms: u64,
    out: Actions,
    /// What [`exchange`] has written for it.
    writes: Vec<Write>,
}

impl Lab {
    fn new(node: i32, stored: Stored) -> Lab {
        Lab::with(settings(node), stored)
    }

    fn with(settings: Settings, stored: Stored) -> Lab {
        let (me, mut out) = (settings.me, Vec::new());
        let machine = Consensus::new(settings, stored, 0, &mut out);
        Lab { me, machine, now_ms: 0, out, writes: Vec::new() }
    }

    /// These peers never heard of the folder, and now remember it.
    fn is_known_to(&mut self, nodes: &[i32]) {
        let known = Remembered::default();
        let (run, members) = (settings(self.me.node).incarnation, Box::default());
        let recall = Frame::Recall { run, known, index: 0, members };
        for frame in [recall, Frame::Remember { count: 1, run, known }] {
            for node in nodes {
                self.machine.step(peer(*node), &frame.encode(), &mut self.out).expect("it is well formed");
            }
        }
    }

    /// A peer tells how far its folder has counted.
    fn hears(&mut self, from: Peer, Remembered { count, run }: Remembered) -> Actions {
        let frame = Frame::Announce { count, run }.encode();
        self.machine.step(from, &frame, &mut self.out).expect("it is well formed");
        self.take()
    }

    /// Takes what was asked for; entries and snapshots are applied at once, writes are not done.
    fn take(&mut self) -> Actions {
        let mut all = Vec::new();
        while !self.out.is_empty() {
            for action in std::mem::take(&mut self.out) {
                match &action {
                    Action::Apply(entries) => {
                        let last = entries.last().expect("an apply is not empty").index;
                        self.machine.applied(last, &mut self.out);
                    }
                    Action::Install(snapshot) => self.machine.applied(snapshot.index, &mut self.out),
                    _ => {}
                }
                all.push(action);
            }
        }
        self.machine.check();
        all
    }

    /// Ticks until something that is looked for is asked for; all writes are done where `writes` says so.
    fn until(&mut self, writes: bool, looked_for: impl Fn(&Action) -> bool) -> Actions {
        let mut all = Vec::new();
        for _ in 0..1_000 {
            self.now_ms += TICK_MS;
            self.machine.tick(self.now_ms, &mut self.out);
            loop {
                let taken = self.take();
                let mut numbers: Vec<u64> = taken.iter().filter_map(written).collect();
                all.extend(taken);
                if !writes || numbers.is_empty() {
                    break;
                }
                numbers.sort_unstable();
                numbers.into_iter().for_each(|number| self.machine.persisted(number, &mut self.out));
            }
            if all.iter().any(&looked_for) {
                return all;
            }
        }
        panic!("it never came: {all:?}");
    }
}

fn written(action: &Action) -> Option<u64> {
    if let Action::Persist(write) = action { Some(write.number) } else { None }
}

/// Whether it is a write of what was heard of that peer.
fn notes(action: &Action, of: Peer, heard: Remembered) -> bool {
    let Action::Persist(Persist { write: Write::Append(body), .. }) = action else { return false };
    LogRecord::all(body).expect("it is a body").contains(&LogRecord::PeerCount(of, heard))
}

fn leads(action: &Action) -> bool {
    matches!(action, Action::Role(Role { part: Part::Leader, .. }))
}

fn sends(action: &Action) -> bool {
    matches!(action, Action::Send { .. } | Action::SendBulk { .. })
}

#[test]
fn a_single_voter_leads_at_its_first_tick() {
    let mut lab = Lab::new(0, voters(1));
    lab.take();
    lab.machine.tick(TICK_MS, &mut lab.out);
    assert!(lab.take().iter().any(leads), "it has nobody to wait for");
    let mut one_of_two = Lab::new(0, voters(2));
    one_of_two.take();
    one_of_two.machine.tick(TICK_MS, &mut one_of_two.out);
    assert!(!one_of_two.take().iter().any(leads));
}

/// raft-rs makes a single voter leader, and has entries for its learners, in a Ready whose term is not durable.
#[test]
fn a_single_voter_says_nothing_before_its_term_is_durable() {
    let mut lab = Lab::new(0, voters(1));
    lab.until(true, leads);
    let step = lab.machine.change(Change::Learner(peer(1)), &mut lab.out);
    assert_eq!(step, Ok(Step::AddLearner(peer(1))));
    let all = lab.until(true, |action| matches!(action, Action::Members(_)));
    let members = all.iter().find_map(|a| if let Action::Members(m) = a { Some(m) } else { None });
    let mut snapshot = (**voters(1).snapshot().expect("founded")).clone();
    snapshot.members = members.expect("looked for").clone();
    (snapshot.index, snapshot.term) = (4, 2);
    let mut again = Stored::new(Some(snapshot));
    again.count_up();
    let mut lab = Lab::new(0, again.finish().expect("it is whole"));
    let all = lab.until(false, leads);
    assert!(all.iter().any(|action| written(action).is_some()), "the term is to be written");
    for _ in 0..100 {
        lab.now_ms += TICK_MS;
        lab.machine.tick(lab.now_ms, &mut lab.out);
    }
    let after = lab.take();
    let silent = all.iter().chain(&after).all(|action| !sends(action));
    assert!(silent, "nothing leaves before the term is durable");
    let numbers: Vec<u64> = all.iter().filter_map(written).collect();
    numbers.into_iter().for_each(|number| lab.machine.persisted(number, &mut lab.out));
    assert!(lab.take().iter().any(sends), "and then it does");
}

#[test]
fn a_fresh_folder_neither_votes_nor_campaigns() {
    let mut fresh = Lab::new(2, fresh());
    for _ in 0..500 {
        fresh.now_ms += TICK_MS;
        fresh.machine.tick(fresh.now_ms, &mut fresh.out);
    }
    assert_eq!(fresh.take(), []);
    let question = campaign_of(0);
    fresh.machine.step(peer(0), &question, &mut fresh.out).expect("it is well formed");
    assert_eq!(fresh.take(), []);
}

/// The question of a voter that campaigns.
fn campaign_of(node: i32) -> Bytes {
    let mut lab = Lab::new(node, voters(3));
    lab.is_known_to(&(0..3).filter(|other| *other != node).collect::<Vec<_>>());
    let asks = |action: &Action| matches!(action, Action::Send { frame, .. } if peek(frame).is_some());
    let all = lab.until(true, asks);
    let frame = all.iter().find_map(|action| match action {
        Action::Send { to, frame } if peek(frame).is_some() && to.node == 3 - node - 1 => Some(frame.clone()),
        _ => None,
    });
    frame.unwrap_or_else(|| panic!("it campaigns: {all:?}"))
}

#[test]
fn a_voter_without_room_neither_votes_nor_campaigns() {
    let mut lab = Lab::new(0, voters(1));
    lab.machine.set_room(false);
    for _ in 0..500 {
        lab.now_ms += TICK_MS;
        lab.machine.tick(lab.now_ms, &mut lab.out);
    }
    assert!(!lab.take().iter().any(leads));
    lab.machine.set_room(true);
    lab.until(true, leads);
}

#[test]
fn malformed_and_misdirected_frames_are_refused() {
    let mut lab = Lab::new(1, voters(3));
    lab.is_known_to(&[0, 2]);
    assert!(lab.machine.takes_part());
    let frame = |change: fn(&mut raft::eraftpb::Message)| {
        let mut message = raft::eraftpb::Message { from: 1, to: 2, term: 5, ..Default::default() };
        message.set_msg_type(raft::eraftpb::MessageType::MsgHeartbeat);
        change(&mut message);
        super::frame::Frame::Raft(Box::new(message)).encode()
    };
    let mut step = |frame: Bytes| lab.machine.step(peer(0), &frame, &mut lab.out);
    assert_eq!(step(frame(|_| {})), Ok(()));
    assert_eq!(step(frame(|m| m.from = 3)), Err(BadFrame::Misdirected));
    assert_eq!(step(frame(|m| m.to = 1)), Err(BadFrame::Misdirected));
    assert_eq!(step(frame(|m| m.term = 0)), Err(BadFrame::Malformed));
    use raft::eraftpb::MessageType::{MsgPropose, MsgReadIndex, MsgSnapshot, MsgUnreachable};
    assert_eq!(step(frame(|m| m.set_msg_type(MsgPropose))), Err(BadFrame::Malformed));
    assert_eq!(step(frame(|m| m.set_msg_type(MsgSnapshot))), Err(BadFrame::Malformed));
    assert_eq!(step(frame(|m| m.set_msg_type(MsgUnreachable))), Err(BadFrame::Malformed));
    assert_eq!(
        step(frame(|m| m.set_msg_type(MsgReadIndex))),
        Err(BadFrame::Malformed),
        "raft-rs would panic"
    );
    assert_eq!(step(Bytes::from_static(b"\x01\xff")), Err(BadFrame::Malformed));
    assert_eq!(step(Bytes::new()), Err(BadFrame::Malformed));
}

/// A leader that knows that this folder held entries which it does not hold: raft-rs would panic.
#[test]
fn a_folder_that_lost_entries_is_refused() {
    let mut lab = Lab::new(1, voters(2));
    lab.is_known_to(&[0]);
    let mut message = raft::eraftpb::Message { from: 1, to: 2, term: 5, commit: 9, ..Default::default() };
    message.set_msg_type(raft::eraftpb::MessageType::MsgHeartbeat);
    let frame = super::frame::Frame::Raft(Box::new(message)).encode();
    lab.machine.step(peer(0), &frame, &mut lab.out).expect("it is well formed");
    let refused = RefusedFolder::LostEntries { leader: 0, held: 9, last: 1 };
    assert!(lab.take().contains(&Action::Refused(refused)));
    assert!(!lab.machine.takes_part());
}

#[test]
fn proposals_are_bounded() {
    let mut lab = Lab::new(0, voters(1));
    let nothing = Bytes::new;
    let some = || Bytes::from_static(b"x");
    assert_eq!(lab.machine.propose(some(), nothing(), &mut lab.out), Err(Refusal::NoPart));
    let mut follower = Lab::new(1, fresh());
    let refusal = follower.machine.propose(some(), nothing(), &mut follower.out);
    assert_eq!(refusal, Err(Refusal::NotLeader { leader: None }));
    lab.until(true, leads);
    assert_eq!(lab.machine.propose(nothing(), nothing(), &mut lab.out), Err(Refusal::Size));
    let large = Bytes::from(vec![0; Limits::default().proposal_bytes + 1]);
    assert_eq!(lab.machine.propose(large, nothing(), &mut lab.out), Err(Refusal::Size));
    let proposed =
        (0..10_000).take_while(|_| lab.machine.propose(some(), nothing(), &mut lab.out).is_ok()).count();
    assert!((100..1_000).contains(&proposed), "{proposed} writes wait for a disk that does not answer");
    assert_eq!(lab.machine.propose(some(), nothing(), &mut lab.out), Err(Refusal::Busy));
    lab.machine.set_room(false);
    assert_eq!(lab.machine.propose(some(), nothing(), &mut lab.out), Err(Refusal::NoRoom));
}

/// They are in memory, and every snapshot writes them anew.
#[test]
fn entries_kept_behind_a_snapshot_are_bounded_in_bytes() {
    let limits = Limits { message_bytes: 1_000, kept_bytes: 1_000, ..Limits::default() };
    let mut lab = Lab::with(Settings { limits, ..settings(0) }, voters(1));
    lab.until(true, leads);
    for _ in 0..20 {
        let proposed = lab.machine.propose(Bytes::from(vec![7; 300]), Bytes::new(), &mut lab.out);
        proposed.expect("it leads");
    }
    lab.until(true, |action| matches!(action, Action::Apply(_)));
    let point = lab.machine.snapshot_point().expect("there is something new");
    assert_eq!(point.index, lab.machine.status().last);
    lab.machine.compact(point, Bytes::from_static(b"image"), &mut lab.out);
    let taken = lab.take();
    let body = taken.iter().find_map(|action| match action {
        Action::Persist(Persist { write: Write::Switch { body, .. }, .. }) => Some(body),
        _ => None,
    });
    let records = LogRecord::all(body.expect("the log begins anew")).expect("it is a body");
    let kept = records.iter().filter(|record| matches!(record, LogRecord::Entry { .. })).count();
    assert_eq!(kept, 3, "the newest");
}

/// A cluster that stands still counts on, and writes that down: no snapshot would hold more than the last one.
#[test]
fn a_log_that_grew_by_counts_begins_anew_behind_the_same_snapshot() {
    let timing = Timing { count_ms: 100, ..Profile::Lan.timing() };
    let mut lab = Lab::with(Settings { timing, ..settings(0) }, voters(1));
    lab.until(true, leads);
    lab.machine.propose(Bytes::from_static(b"one"), Bytes::new(), &mut lab.out).expect("it leads");
    lab.until(true, |action| matches!(action, Action::Apply(_)));
    assert!(!lab.machine.renew_log(&mut lab.out), "there is something new");
    let point = lab.machine.snapshot_point().expect("there is something new");
    lab.machine.compact(point, Bytes::from_static(b"image"), &mut lab.out);
    let appends =
        |action: &Action| matches!(action, Action::Persist(Persist { write: Write::Append(_), .. }));
    lab.until(true, appends);
    assert_eq!(lab.machine.snapshot_point(), None);
    assert!(lab.machine.renew_log(&mut lab.out));
    let taken = lab.take();
    let [Action::Persist(Persist { write: Write::Switch { snapshot, body, .. }, .. })] = &taken[..] else {
        panic!("one write, not {taken:?}")
    };
    assert_eq!(&snapshot.data[..], b"image");
    let records = LogRecord::all(body).expect("it is a body");
    assert!(records.contains(&LogRecord::Count(lab.machine.count())), "{records:?}");
}

/// A tick of machines whose disks are quick, and all that it leads to. `passes` says which frames arrive.
fn exchange(labs: &mut [Lab], passes: impl Fn(Peer, &Frame) -> bool) {
    for lab in labs.iter_mut() {
        lab.now_ms += TICK_MS;
        lab.machine.tick(lab.now_ms, &mut lab.out);
    }
    loop {
        let mut frames = Vec::new();
        for lab in labs.iter_mut() {
            for action in lab.take() {
                match action {
                    Action::Persist(Persist { number, write, .. }) => {
                        lab.machine.persisted(number, &mut lab.out);
                        lab.writes.push(write);
                    }
                    Action::Send { to, frame } | Action::SendBulk { to, frame } => {
                        frames.push((lab.me, to, frame));
                    }
                    Action::TakeSnapshot => {
                        let point = lab.machine.snapshot_point().expect("there is something new");
                        lab.machine.compact(point, Bytes::from_static(b"image"), &mut lab.out);
                    }
                    _ => {}
                }
            }
        }
        if frames.is_empty() && labs.iter().all(|lab| lab.out.is_empty()) {
            return;
        }
        for (from, to, frame) in frames {
            if !passes(from, &Frame::decode(&frame).expect("machines send frames")) {
                continue;
            }
            if let Some(lab) = labs.iter_mut().find(|lab| lab.me == to) {
                lab.machine.step(from, &frame, &mut lab.out).expect("machines send what machines take");
            }
        }
    }
}

/// A voter that leads alone, and a folder that it has made a learner, and that may have taken its snapshot since.
fn leader_and_learner(passes: impl Fn(Peer, &Frame) -> bool) -> [Lab; 2] {
    let mut labs = [Lab::new(0, voters(1)), Lab::new(1, fresh())];
    labs[0].until(true, leads);
    let leader = &mut labs[0];
    let step = leader.machine.change(Change::Learner(peer(1)), &mut leader.out);
    assert_eq!(step, Ok(Step::AddLearner(peer(1))));
    (0..100).for_each(|_| exchange(&mut labs, &passes));
    labs
}

/// Others have filled the disk, and nothing is decided for a day: what the log has left is for votes and entries.
#[test]
fn a_log_without_a_reserve_hardly_grows_by_counts() {
    const STEP_MS: u64 = 10_000;
    let mut labs = leader_and_learner(|_, _| true);
    labs[0].machine.set_reserve(false);
    labs[0].writes.clear();
    for _ in 0..24 * 3_600_000 / STEP_MS {
        labs.iter_mut().for_each(|lab| lab.now_ms += STEP_MS - TICK_MS);
        exchange(&mut labs, |_, _| true);
    }
    // Each write takes a block, and one more to state it durable. The reserve is missed when half of its 8 MiB is left.
    let bytes = labs[0].writes.len() * 2 * 4_096;
    assert!(bytes < 4 << 20, "{bytes} bytes in a day");
    let heard = labs[0].machine.remembers(peer(1));
    assert!(heard > 1_000, "the other one counts every minute, not {heard} times");
    let Some(Write::Append(body)) = labs[0].writes.last() else { panic!("it counts, too") };
    let records = LogRecord::all(body).expect("it is a body");
    let is_noted = |record: &LogRecord| match record {
        LogRecord::PeerCount(of, known) => *of == peer(1) && known.count + 15 > heard,
        _ => false,
    };
    assert!(records.iter().any(is_noted), "what it heard is durable with its own count: {records:?}");
}

/// The peer may have ended meanwhile: it will not say it again.
#[test]
fn what_was_heard_without_a_reserve_is_written_when_there_is_one() {
    let [mut lab, _] = leader_and_learner(|_, _| true);
    lab.machine.set_reserve(false);
    let heard = Remembered { count: lab.machine.remembers(peer(1)) + 1, run: settings(1).incarnation };
    assert!(lab.hears(peer(1), heard).iter().all(|action| written(action).is_none()), "a run that it knows");
    lab.machine.set_reserve(true);
    lab.now_ms += settings(0).timing.count_ms;
    lab.until(true, |action| notes(action, peer(1), heard));
}

/// Else this node might forget that run, and object to no copy from before it.
#[test]
fn a_new_run_is_durable_before_it_is_answered() {
    let [mut lab, _] = leader_and_learner(|_, _| true);
    lab.machine.set_reserve(false);
    let heard = Remembered { count: lab.machine.remembers(peer(1)) + 1, run: settings(1).incarnation + 1 };
    let taken = lab.hears(peer(1), heard);
    assert!(taken.iter().any(|action| notes(action, peer(1), heard)), "{taken:?}");
    assert!(!taken.iter().any(sends), "{taken:?}");
    taken.iter().filter_map(written).for_each(|number| lab.machine.persisted(number, &mut lab.out));
    assert!(lab.take().iter().any(sends));
}

/// It may be a copy from before it joined, and knew nobody to ask until now.
#[test]
fn a_folder_that_joins_asks_before_it_takes_part() {
    let is_answer = |frame: &Frame| matches!(frame, Frame::Recall { .. } | Frame::Remember { .. });
    let counts = |frame: &Frame| match frame {
        Frame::Raft(message) => {
            let confirms = !message.context.is_empty();
            confirms || (message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject)
        }
        _ => false,
    };
    let mut labs = leader_and_learner(|from, frame| {
        assert!(from != peer(1) || !counts(frame), "nothing counts that it says before: {frame:?}");
        !is_answer(frame)
    });
    assert!(labs[1].machine.members().knows(peer(1)), "it has taken the snapshot");
    assert!(!labs[1].machine.takes_part(), "it has asked, and nobody has answered");
    // Nobody else may know yet where it is: it can register, and be found, only with the log.
    let leader = &mut labs[0];
    let proposed = leader.machine.propose(Bytes::from_static(b"more"), Bytes::new(), &mut leader.out);
    let index = proposed.expect("it leads").index;
    (0..100).for_each(|_| exchange(&mut labs, |_, frame| !is_answer(frame)));
    assert!(!labs[1].machine.takes_part() && labs[1].machine.status().applied >= index, "it hears the log");
    assert!(labs[1].machine.read(&mut labs[1].out).is_ok(), "and may ask what is committed");
    (0..10).for_each(|_| exchange(&mut labs, |_, _| true));
    assert!(labs[1].machine.takes_part());
    assert_eq!(labs[0].machine.status().peers[1].matched, labs[0].machine.status().last, "it catches up");
}

/// The log is long, and the leader sends no more of it before somebody says that he has it: with the part that came all
/// voters may be on other folders by now.
#[test]
fn a_folder_that_joins_asks_the_leader_where_the_voters_are() {
    let mut lab = Lab::new(1, voters(2));
    let leader = Peer { directory: Uuid::from_u128(5), ..peer(0) };
    let mut message = Message { from: 1, to: 2, term: 5, ..Default::default() };
    message.set_msg_type(MessageType::MsgHeartbeat);
    let frame = Frame::Raft(Box::new(message)).encode();
    lab.machine.step(leader, &frame, &mut lab.out).expect("it is well formed");
    let asks = |action: &Action| matches!(action, Action::Send { to, frame } if *to == leader && Frame::decode(frame) == Some(Frame::Ask { run: 7 }));
    lab.until(true, asks);
    let members = Box::new(Members::founding(Uuid::from_u128(9), &[leader, lab.me]));
    let recall = Frame::Recall { run: 7, known: Remembered::default(), index: 99, members };
    lab.machine.step(leader, &recall.encode(), &mut lab.out).expect("it is well formed");
    let told = Frame::Remember { count: 1, run: 7, known: Remembered::default() };
    lab.machine.step(leader, &told.encode(), &mut lab.out).expect("it is well formed");
    assert!(lab.machine.takes_part());
}

/// A folder that does not know whom to ask yet hears heartbeats, and confirms to nobody that it leads.
#[test]
fn a_folder_outside_answers_heartbeats_without_their_context() {
    let mut lab = Lab::new(1, fresh());
    let mut message = Message { from: 1, to: 2, term: 5, ..Default::default() };
    message.set_msg_type(MessageType::MsgHeartbeat);
    message.context = Bytes::from_static(b"a read");
    let frame = Frame::Raft(Box::new(message)).encode();
    lab.machine.step(peer(0), &frame, &mut lab.out).expect("it is well formed");
    let numbers: Vec<u64> = lab.take().iter().filter_map(written).collect();
    numbers.into_iter().for_each(|number| lab.machine.persisted(number, &mut lab.out));
    let taken = lab.take();
    let [Action::Send { frame, .. }] = &taken[..] else { panic!("one answer, not {taken:?}") };
    let expected = Peek { term: Some(5), votes_for: None, holds: None, confirms: false };
    assert_eq!(peek(frame), Some(expected));
}

/// A leader that nobody hears any more knows the members as they were.
#[test]
fn a_change_is_done_once_a_majority_confirms_the_leader() {
    let mut labs = leader_and_learner(|_, _| true);
    let promote = Change::Voter(peer(1));
    for _ in 0..20 {
        let leader = &mut labs[0];
        leader.machine.change(promote, &mut leader.out).expect("it leads");
        exchange(&mut labs, |_, _| true);
    }
    let leader = &mut labs[0];
    assert_eq!(leader.machine.change(promote, &mut leader.out), Ok(Step::Done));
    let surely = |labs: &mut [Lab; 2]| {
        let leader = &mut labs[0];
        leader.machine.change_surely(promote, &mut leader.out)
    };
    assert_eq!(surely(&mut labs), Ok(Step::Wait), "it is asked now");
    (0..3).for_each(|_| exchange(&mut labs, |_, _| false));
    assert_eq!(surely(&mut labs), Ok(Step::Wait), "nobody has answered");
    (0..10).for_each(|_| exchange(&mut labs, |_, _| true));
    assert_eq!(surely(&mut labs), Ok(Step::Done));
    assert_eq!(surely(&mut labs), Ok(Step::Wait), "each answer is asked for anew");
}

#[test]
fn voters_are_called_before_they_change() {
    let is_there = |frame: &Frame| matches!(frame, Frame::Present { .. });
    let mut labs = leader_and_learner(|_, _| true);
    let wish = |labs: &mut [Lab; 2]| {
        let leader = &mut labs[0];
        leader.machine.change(Change::Voter(peer(1)), &mut leader.out)
    };
    let waits = Ok(Step::WaitForVoters([1].into()));
    assert_eq!(wish(&mut labs), waits, "it is asked now");
    exchange(&mut labs, |_, frame| !is_there(frame));
    assert_eq!(wish(&mut labs), waits, "the answer was lost, and it is asked again");
    exchange(&mut labs, |_, _| true);
    for _ in 0..5 * settings(0).timing.election_ms / TICK_MS {
        exchange(&mut labs, |_, _| true);
    }
    assert_eq!(wish(&mut labs), waits, "what was heard is out of date");
    let late = Frame::Present { run: settings(0).incarnation, number: 1 }.encode();
    let other = Frame::Present { run: 1, number: 2 }.encode();
    for (from, frame) in [(peer(1), late), (peer(1), other)] {
        let leader = &mut labs[0];
        leader.machine.step(from, &frame, &mut leader.out).expect("it is well formed");
    }
    assert_eq!(wish(&mut labs), waits, "an answer to another call is none to this");
    labs[1].machine.set_room(false);
    exchange(&mut labs, |_, _| true);
    assert_eq!(wish(&mut labs), waits, "one without room is not there");
    labs[1].machine.set_room(true);
    exchange(&mut labs, |_, _| true);
    assert_eq!(wish(&mut labs), Ok(Step::Promote(1)));
    (0..10).for_each(|_| exchange(&mut labs, |_, _| true));
    assert_eq!(wish(&mut labs), Ok(Step::Done));
    // Another folder of that node is another member.
    let leader = &mut labs[0];
    let remove = leader.machine.change(Change::Remove(1), &mut leader.out);
    assert_eq!(remove, waits);
    let stranger = Peer { directory: Uuid::from_u128(5), ..peer(1) };
    for number in 1..10 {
        let frame = Frame::Present { run: settings(0).incarnation, number }.encode();
        leader.machine.step(stranger, &frame, &mut leader.out).expect("it is well formed");
    }
    assert_eq!(leader.machine.change(Change::Remove(1), &mut leader.out), waits);
}

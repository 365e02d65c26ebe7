//! The files of the consensus machine's log, life after life from a seed: crashes at any operation, full disks, switches,
//! and damage to what is on the disk. What was acknowledged is there after each start, or the start is refused.

use super::files::ME;
use crate::counts::Counts;
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use crate::seeds::{self, Simulated, must_be_caught};
use crate::unreserved::Unreserved;
use bytes::Bytes;
use ringlog_machine::control_plane::consensus::log::{HardState, Snapshot, Stored};
use ringlog_machine::control_plane::consensus::{Members, Persist, Write};
use ringlog_machine::control_plane::files::raft_log::mutant::{self, Mutant};
use ringlog_machine::control_plane::files::raft_log::{self, RaftLog, Read};
use ringlog_storage::disk::Disk;
use ringlog_storage::mutant as storage;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use uuid::Uuid;

/// Lives of a seed.
const LIVES: u64 = 6;
const DIR: &str = "metadata/raft";
const HIDDEN: &str = "metadata/hidden";

/// What a run of all seeds must have met.
const EXPECTED: &[&str] = &[
    "crashes at an operation",
    "damage refused",
    "damage that took nothing",
    "damage to what is not stated durable",
    "durability stated",
    "files missing",
    "heads damaged",
    "snapshots damaged",
    "starts refused for want of room",
    "starts that crashed",
    "statements refused for want of room",
    "switches",
    "switches refused for want of room",
    "truncations",
    "writes in flight kept",
    "writes in flight lost",
    "writes refused for want of room",
];

struct World<'a> {
    rng: Rng,
    disk: SimDisk,
    counts: &'a mut Counts,
    /// What the log says after each write since its file began; the last of them is acknowledged.
    history: Vec<Stored>,
    /// How many of them the disk says to be durable: damage to those is never taken for a torn tail.
    stated: usize,
    /// What follows the last, where a crash came before it was acknowledged: any first part of it may be there.
    in_flight: Vec<Stored>,
    /// How many writes at the end of `history` a start read after a kill. A power loss can undo them until a new log begins.
    unsynced: usize,
    was_killed: bool,
}

fn record(kind: u8, payload: &[u8]) -> Vec<u8> {
    [&[kind][..], &(payload.len() as u32).to_le_bytes(), payload].concat()
}

fn numbers(of: &[u64]) -> Vec<u8> {
    of.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// An entry as protobuf has it: term, index, and data.
fn entry(term: u64, index: u64, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for (tag, mut value) in [(0x10, term), (0x18, index), (0x22, data.len() as u64)] {
        out.push(tag);
        while value >= 0x80 {
            out.push(value as u8 | 0x80);
            value >>= 7;
        }
        out.push(value as u8);
    }
    out.extend_from_slice(data);
    record(3, &out)
}

fn hard_state(hard: &HardState) -> Vec<u8> {
    record(2, &numbers(&[hard.term, hard.vote, hard.commit]))
}

fn after(stored: &Stored, body: &[u8]) -> Stored {
    let mut next = stored.clone();
    next.replay(body).expect("it follows");
    next.finish().expect("it belongs together")
}

impl World<'_> {
    /// Runs a seed, and gives the hash of all that the disk was asked to do.
    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::new(rng.fork());
        let history = vec![Stored::new(None)];
        let mut world = World {
            rng,
            disk,
            counts,
            history,
            stated: 1,
            in_flight: Vec::new(),
            unsynced: 0,
            was_killed: false,
        };
        for _ in 0..LIVES {
            let read = world.read();
            world.damage();
            world.live(&read);
        }
        world.disk.trace()
    }

    fn note(&mut self, what: &'static str) {
        self.counts.note(what);
    }

    fn last(&self) -> &Stored {
        self.history.last().expect("it begins with what a fresh folder says")
    }

    /// What a start finds: all that was acknowledged, and of what was in flight a first part.
    fn read(&mut self) -> Read {
        let read = raft_log::read(&self.disk).expect("nothing is damaged");
        let mut in_flight = self.history.split_off(self.history.len() - self.unsynced);
        in_flight.append(&mut self.in_flight);
        let known = [self.last().clone()].into_iter().chain(in_flight.iter().cloned());
        let found = known.into_iter().position(|stored| stored == read.stored);
        let found = found.unwrap_or_else(|| {
            let before = self.history.contains(&read.stored);
            let what = if before { "what was acknowledged is missing" } else { "it was never so" };
            panic!("{what}: {:?} was found, {:?} was acknowledged", read.stored, self.last());
        });
        if !in_flight.is_empty() {
            self.note(if found > 0 { "writes in flight kept" } else { "writes in flight lost" });
        }
        self.history.extend(in_flight.into_iter().take(found));
        self.unsynced = if self.was_killed { found } else { 0 };
        read
    }

    /// Damages something, reads, and makes it whole again.
    fn damage(&mut self) {
        let files = self.disk.files(DIR);
        let named = files.iter().filter(|path| !path.ends_with(".tmp")).cloned().collect::<Vec<_>>();
        for _ in 0..named.len() * 3 {
            let path = named[self.rng.index(named.len())].clone();
            let len = self.disk.contents(&path).expect("it was listed").len() as u64;
            if len == 0 || !self.counts_now(&path) {
                continue;
            }
            let is_log = path.ends_with(".log");
            // First blocks are small beside what follows them.
            let is_head = is_log && self.rng.percent(30);
            let byte = self.rng.below(if is_head { len.min(64) } else { len });
            let bit = self.rng.below(8) as u8;
            self.disk.flip(&path, byte, bit);
            let left = self.left(&path);
            self.disk.flip(&path, byte, bit);
            match (is_log, byte) {
                (false, _) => {
                    assert_eq!(left, None, "any bit of {path} counts");
                    self.note("snapshots damaged");
                }
                (true, 0..64) => {
                    assert_eq!(left, None, "the damaged head of {path} is noticed");
                    self.note("heads damaged");
                }
                _ => self.check_damaged_commit(left),
            }
        }
        for path in named.iter().filter(|path| !path.ends_with("/current")) {
            if self.counts_now(path) {
                self.disk.rename(path, HIDDEN).expect("no crash is due");
                let left = self.left(path);
                self.disk.rename(HIDDEN, path).expect("no crash is due");
                assert_eq!(left, None, "that {path} is gone is noticed");
                self.note("files missing");
            }
        }
        if !named.is_empty() {
            Disk::sync_dir(&self.disk, DIR).expect("no crash is due");
            Disk::sync_dir(&self.disk, "metadata").expect("no crash is due");
        }
    }

    /// Whether `current` names a file, or it is that file.
    fn counts_now(&self, path: &str) -> bool {
        let Some(current) = self.disk.contents(&format!("{DIR}/current")) else { return false };
        let number = |at: usize| u64::from_le_bytes(current[at..at + 8].try_into().expect("eight bytes"));
        let log = format!("{DIR}/{:012}.log", number(12));
        let snapshot = format!("{DIR}/{:012}.snapshot", number(20));
        path == log || path == snapshot || path.ends_with("/current")
    }

    /// Reads what is damaged: none where that is refused, else how many of the writes are there.
    fn left(&mut self, path: &str) -> Option<usize> {
        match raft_log::read(&self.disk) {
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
                assert!(error.to_string().contains(path), "{path} is named: {error}");
                self.note("damage refused");
                None
            }
            Ok(read) => {
                let at = self.history.iter().position(|known| *known == read.stored);
                Some(at.map_or(0, |at| at + 1))
            }
        }
    }

    /// All is there, or all that is stated durable.
    fn check_damaged_commit(&mut self, left: Option<usize>) {
        let (stated, all) = (self.stated, self.history.len());
        match left {
            None => {}
            Some(left) if left == all => self.note("damage that took nothing"),
            Some(left) => {
                assert!(left >= stated, "{left} writes are left, {stated} are stated durable");
                self.note("damage to what is not stated durable");
            }
        }
    }

    fn live(&mut self, read: &Read) {
        if self.rng.percent(60) {
            let within = self.rng.pick(&[12, 60]);
            let at = self.rng.below(within);
            self.disk.crash_in(Some(at));
        }
        let crowded = self.rng.percent(15);
        self.disk.set_full(crowded);
        match self.open(read) {
            Ok(log) => {
                let worked = self.work(log);
                assert!(worked.is_ok() || self.disk.has_crashed(), "a full disk is no error: {worked:?}");
            }
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                self.in_flight.clear();
                self.note("starts refused for want of room");
            }
            Err(error) => {
                assert!(self.disk.has_crashed(), "{error}");
                self.note("starts that crashed");
            }
        }
        if self.disk.has_crashed() {
            self.note("crashes at an operation");
        }
        let survives = match self.rng.below(3) {
            0 => Survives::Written,
            _ => Survives::Percent(self.rng.pick(&[0, 30, 70, 100])),
        };
        self.was_killed = survives == Survives::Written;
        self.disk.power_on(survives);
    }

    fn open(&mut self, read: &Read) -> io::Result<RaftLog> {
        let reserves = self.rng.percent(50);
        let on: Arc<dyn Disk> =
            if reserves { Arc::new(self.disk.clone()) } else { Arc::new(Unreserved(self.disk.clone())) };
        let mut draws = self.rng.fork();
        let mut stored = read.stored.clone();
        if stored.is_fresh() {
            let members = Members::founding(Uuid::from_u128(9), &[ME]);
            stored = Stored::founding(members, Bytes::from_static(b"image"));
        }
        stored.count_up();
        self.in_flight = vec![stored.clone()];
        let log = RaftLog::open(on, read, &stored, Box::new(move || draws.next()))?;
        self.begun();
        let reserve = self.rng.pick(&[0, 12_288, 1 << 20]);
        log.with_reserve(reserve)
    }

    /// A new log file counts: what it begins with is durable.
    fn begun(&mut self) {
        self.history = std::mem::take(&mut self.in_flight);
        (self.stated, self.unsynced) = (self.history.len(), 0);
    }

    /// Works until the crash, or for a while.
    fn work(&mut self, mut log: RaftLog) -> io::Result<()> {
        for _ in 0..self.rng.below(25) {
            match self.rng.below(10) {
                0 => {
                    if log.state_durable()? {
                        self.stated = self.history.len();
                        self.note("durability stated");
                    } else {
                        self.note("statements refused for want of room");
                    }
                }
                1 => self.switch(&mut log)?,
                2 => {
                    let full = self.rng.percent(30);
                    self.disk.set_full(full);
                }
                _ => self.append(&mut log)?,
            }
        }
        Ok(())
    }

    /// One body: perhaps the suffix is cut, some entries, and a hard state.
    fn body(&mut self, before: &Stored) -> Vec<u8> {
        let mut hard = before.hard_state();
        let mut last = before.last_index();
        let mut body = Vec::new();
        if last > hard.commit && self.rng.percent(20) {
            last = self.rng.between(hard.commit, last - 1);
            body.extend(record(4, &numbers(&[last + 1])));
            hard.term += 1;
            self.note("truncations");
        }
        for _ in 0..self.rng.below(4) {
            last += 1;
            let len = if self.rng.percent(10) { 9_000 } else { 40 };
            let data = vec![self.rng.below(256) as u8; len];
            body.extend(entry(hard.term, last, &data));
        }
        hard.commit = self.rng.between(hard.commit, last);
        // No two writes say the same.
        hard.vote += 1;
        body.extend(hard_state(&hard));
        body
    }

    /// Appends some bodies at once.
    fn append(&mut self, log: &mut RaftLog) -> io::Result<()> {
        let mut writes = Vec::new();
        let mut state = self.last().clone();
        for number in 0..self.rng.between(1, 4) {
            let body = self.body(&state);
            state = after(&state, &body);
            let (hard, last) = (state.hard_state(), state.last_index());
            writes.push(Persist { number, hard, last, write: Write::Append(body) });
            self.in_flight.push(state.clone());
        }
        let done = log.persist(&writes)?;
        if done == writes.len() {
            // The first of them says how far those before it are durable.
            self.stated = self.history.len();
            self.history.append(&mut self.in_flight);
        } else {
            assert_eq!(done, 0, "appends are taken together");
            self.in_flight.clear();
            self.note("writes refused for want of room");
        }
        Ok(())
    }

    /// Replaces log and snapshot, as the machine does once it has compacted.
    fn switch(&mut self, log: &mut RaftLog) -> io::Result<()> {
        let before = self.last().clone();
        let last = before.last_index();
        // All of it is committed by now, and in the snapshot.
        let hard = HardState { commit: last, ..before.hard_state() };
        let known = before.snapshot().expect("the cluster has begun");
        let data = Bytes::from(vec![self.rng.below(256) as u8; self.rng.between(1, 9_000) as usize]);
        let (index, term) = (last, hard.term);
        let snapshot = Snapshot { index, term, members: known.members.clone(), data };
        let base = record(1, &numbers(&[index, term]));
        let body = [base, hard_state(&hard), record(7, &numbers(&[before.said(), 1]))].concat();
        self.in_flight = vec![after(&Stored::new(Some(snapshot.clone())), &body)];
        let snapshot = Arc::new(snapshot);
        let write = Persist { number: 1, hard, last, write: Write::Switch { snapshot, body, instead: None } };
        if log.persist(&[write])? == 1 {
            self.begun();
            self.note("switches");
        } else {
            self.in_flight.clear();
            self.note("switches refused for want of room");
        }
        Ok(())
    }
}

impl Simulated for World<'_> {
    const SEEDS: u64 = 150;
    const EXPECTED: &'static [&'static str] = EXPECTED;
    const REPEAT: &'static str = "cargo test --profile sim -p ringlog-sim consensus::files_world::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::run(seed, counts)
    }
}

#[test]
fn seeds() {
    seeds::run_all::<World<'_>>();
}

macro_rules! bugs {
    ($($name:ident: $bug:ident, $check:literal;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<World<'_>, _>(Mutant::$bug, mutant::set, $check, 1);
            }
        )*
    };
}

bugs! {
    append_not_synced: Unsynced, "what was acknowledged is missing";
    head_not_synced: UnsyncedHead, "the header block is corrupt";
    new_log_not_in_its_folder: UnsyncedFolder, "metadata/raft/current refers to it";
    refused_write_not_undone: NotUndone, "it was never so";
    durability_never_stated: NeverStated, "are stated durable";
    bad_head_skipped: BadHeadSkipped, "the damaged head of";
    gaps_ignored: GapsIgnored, "is gone is noticed";
    removed_without_room: RemovedWithoutRoom, "metadata/raft/current refers to it";
    named_before_it_is_there: NamedFirst, "metadata/raft/current refers to it";
}

#[test]
fn current_put_in_place_without_its_folder() {
    must_be_caught::<World<'_>, _>(
        storage::Mutant::NoDirSync,
        storage::set,
        "metadata/raft/current refers to it",
        1,
    );
}

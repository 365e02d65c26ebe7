//! Everything that happens, in the order of its time: I/O, messages, images, faults, and what clients do.

mod clients;
mod control;
mod faults;
mod groups;
mod io;
mod lasting;
mod node;
mod producers;
mod scenarios;
mod well;
mod wires;

use super::broker::{Process, Sizes};
use super::controller::Controller;
use super::history::History;
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use crate::trace::Trace;
use bytes::Bytes;
pub use faults::Fault;
use groups::Consumer;
pub use groups::{Host, mutant as loading};
use node::Node;
pub use node::Promise;
use producers::Producer;
use ringlog::machine::metadata::{BrokerState, Image, IsrChange};
use ringlog::machine::partition::{Ask, Head, LOOK_MS, Leader, Settings, Tell, ThrottleRates};
use ringlog_storage::PartitionKey;
use ringlog_storage::job::JobId;
use ringlog_storage::store::{ColdRead, LogSettings, PartitionIx, StoreSettings};
use ringlog_storage::wal::writer::WalSettings;
pub use scenarios::{
    a_leader_is_emptied_before_a_log_begins_anew, all_lose_their_memory, an_unclean_election,
};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;
use wires::Wire;

/// A broker that was not heard of for so long is fenced, in microseconds.
const SESSION_US: u64 = 1_000_000;
/// Between two ticks of a process.
const TICK_US: u64 = 10_000;
/// Between two notes of watermarks in the logs, in milliseconds.
const NOTE_MS: u64 = 300;
/// How long everything may take to be well after the last fault.
const CALM_US: u64 = 30_000_000;

/// Something that is to happen.
pub(super) enum What {
    Tick(usize, u64),
    Commit {
        at: usize,
        run: u64,
        commit: u64,
        write: u64,
    },
    Job(usize, u64, JobId),
    Read {
        at: usize,
        run: u64,
        to: u64,
        head: Head,
        ix: PartitionIx,
        read: ColdRead,
        range: (i64, i64, usize),
    },
    Check {
        at: usize,
        run: u64,
        ix: PartitionIx,
        read: ColdRead,
        offset: i64,
    },
    Dial {
        at: usize,
        run: u64,
        leader: Leader,
    },
    Ended {
        at: usize,
        run: u64,
        number: u64,
    },
    /// A connection breaks.
    Lose(u64),
    Asked(u64, Ask),
    Told(u64, Tell),
    Records(u64, Head, Bytes),
    ChangeIsr {
        at: usize,
        run: u64,
        epoch: i64,
        change: IsrChange,
    },
    Refused {
        at: usize,
        run: u64,
        ix: PartitionIx,
        partition_epoch: i32,
    },
    Sessions,
    Fault,
    Client,
    /// A record is to be written, all being well.
    Write(PartitionKey),
    Start(usize),
    /// It has handed over what it led, ends, and is back some time later.
    Stop {
        at: usize,
        run: u64,
        back_us: u64,
    },
    Replace(usize),
    /// Looks whether all is copied since a disk was replaced: the next one may go then.
    Replaced,
    Restore(usize),
}

/// See the file's documentation.
pub struct World {
    pub(super) rng: Rng,
    /// For what is to leave the course of a seed as it is wherever it does not happen.
    aside: Rng,
    pub(super) now_us: u64,
    number: u64,
    queue: BTreeMap<(u64, u64), What>,
    /// The number of what happens now.
    happening: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) controller: Controller,
    pub(super) wires: BTreeMap<u64, Wire>,
    /// Pairs of brokers that do not reach each other.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// The first does not reach the second.
    pub(super) cut_one_way: BTreeSet<(usize, usize)>,
    pub(super) history: History,
    /// Idempotent ones.
    pub(super) producers: BTreeMap<PartitionKey, Producer>,
    /// Where a record is still to be written, all being well.
    pub(super) unwritten: BTreeSet<PartitionKey>,
    /// The topic that holds the state of groups.
    pub(super) groups: Uuid,
    /// Of each partition of it, a group's only consumer.
    pub(super) consumers: BTreeMap<PartitionKey, Consumer>,
    /// Nobody is controller before.
    pub(super) no_controller_until_us: u64,
    pub(super) counts: Counts,
    trace: Trace,
    sizes: Sizes,
    pub(super) is_calm: bool,
    pub(super) promise: Promise,
    /// A disk is to be replaced, or was, and not everything has been copied since.
    pub(super) is_replacing: bool,
    /// Longest time between two faults.
    fault_every_us: u64,
    /// Those that happen here, each as often as its share.
    faults: Vec<Fault>,
    pub(super) topics: u64,
    is_loud: bool,
}

fn sizes(rng: &mut Rng, aside: &mut Rng) -> Sizes {
    let kib = |n: u64| n << 10;
    let file_bytes = kib(rng.pick(&[256, 1024]));
    Sizes {
        store: StoreSettings {
            wal: WalSettings {
                file_bytes,
                max_bytes: 4 * file_bytes,
                commits_in_flight: rng.between(1, 5) as usize,
            },
            memory_bytes: kib(rng.pick(&[32, 1024])) as usize,
            checkpoint_bytes: kib(256),
            checkpoint_ms: rng.pick(&[200, 3000]),
            deltas_max: aside.pick(&[1, 4, 32]),
            write_bytes: kib(aside.pick(&[4, 256])),
        },
        log: LogSettings {
            segment_bytes: kib(rng.pick(&[16, 128])),
            segment_ms: 1_000_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 512,
        },
        replication: Settings {
            lag_ms: 1_000,
            window_bytes: kib(rng.pick(&[4, 64, 1024])),
            all_windows_bytes: kib(rng.pick(&[4, 64, 1024])),
            catch_up_bytes_per_s: rng.pick(&[400_000, u64::MAX]),
            read_bytes: kib(rng.pick(&[1, 16])) as usize,
            marks_at_once: rng.pick(&[false, true]),
        },
        throttles: ThrottleRates::default(),
    }
}

impl World {
    /// The world of a seed: three to six brokers, and two topics.
    pub fn new(seed: u64) -> World {
        let (mut rng, mut aside) = (Rng::new(seed), Rng::beside(seed));
        let sizes = sizes(&mut rng, &mut aside);
        let count = rng.between(3, 6);
        let promise =
            rng.pick(&[Promise::Copies, Promise::Copies, Promise::Copies, Promise::Disks, Promise::Memory]);
        let fault_every_us = rng.pick(&[150_000, 1_000_000, 1_000_000]);
        let faults = faults::some(&mut rng);
        let nodes = (0..count).map(|_| Node::new(&mut rng)).collect();
        World {
            rng,
            aside,
            now_us: 0,
            number: 0,
            queue: BTreeMap::new(),
            happening: 0,
            nodes,
            controller: Controller::new(),
            wires: BTreeMap::new(),
            cut: BTreeSet::new(),
            cut_one_way: BTreeSet::new(),
            history: History::default(),
            producers: BTreeMap::new(),
            unwritten: BTreeSet::new(),
            groups: Uuid::nil(),
            consumers: BTreeMap::new(),
            no_controller_until_us: 0,
            counts: Counts::new(super::EXPECTED),
            trace: Trace::default(),
            sizes,
            is_calm: true,
            promise,
            is_replacing: false,
            fault_every_us,
            faults,
            topics: 0,
            is_loud: std::env::var_os("RINGLOG_SIM_TRACE").is_some(),
        }
    }

    /// The same where nothing else than some faults happens.
    pub fn with_only(seed: u64, faults: &[Fault]) -> World {
        World { faults: faults.to_vec(), ..World::new(seed) }
    }

    /// The same where acknowledged records outlive this.
    pub fn promising(self, promise: Promise) -> World {
        World { promise, ..self }
    }

    /// The same with replication throttles.
    pub fn throttled(mut self) -> World {
        let [leader, follower] = [(); 2].map(|()| Some(self.aside.pick(&[50_000, 400_000])));
        self.sizes.throttles = ThrottleRates { leader, follower };
        self
    }

    /// Runs it. Returns the hash of all that happened.
    pub fn run(mut self, counts: &mut Counts) -> u64 {
        self.form();
        (0..2).for_each(|_| self.create_topic());
        self.create_groups();
        self.is_calm = false;
        self.after(1_000, What::Client);
        self.after(500_000, What::Fault);
        if self.promise == Promise::Copies && self.rng.percent(50) {
            // Also in worlds whose faults replace no disk.
            let (at, pause) = (self.rng.index(self.nodes.len()), self.rng.between(10_000, 2_000_000));
            self.is_replacing = true;
            self.after(pause, What::Replace(at));
        }
        let chaos = self.rng.between(2_000_000, 8_000_000);
        self.until(chaos, |_| false);
        self.calm();
        let well = self.until(CALM_US, World::is_well);
        assert!(
            well,
            "{} s after the last fault the cluster is not well: {}",
            CALM_US / 1_000_000,
            self.ails()
        );
        self.compare();
        self.write_everywhere();
        let is_told = self.until(CALM_US, |world| world.is_all_told() && world.is_well());
        assert!(is_told, "records are not acknowledged though all was well: {}", self.ails());
        self.are_commits_kept();
        self.consume_everything();
        self.go_on_without_one();
        counts.merge(&self.counts);
        self.trace.value()
    }

    pub(super) fn say(&self, what: impl FnOnce() -> String) {
        if self.is_loud {
            eprintln!("{:>9.3} {}", self.now_us as f64 / 1000.0, what());
        }
    }

    /// Makes something happen later.
    pub(super) fn after(&mut self, delay_us: u64, what: What) {
        self.number += 1;
        self.queue.insert((self.now_us + delay_us, self.number), what);
    }

    /// Makes what is happening happen at a later time, in the order in which all was to: what was said first is heard first.
    pub(super) fn postpone(&mut self, until_us: u64, what: What) {
        self.queue.insert((until_us, self.happening), what);
    }

    /// Lets things happen until something is so, or the time is up.
    fn until(&mut self, longest_us: u64, is_so: impl Fn(&World) -> bool) -> bool {
        let end = self.now_us + longest_us;
        let mut look_us = self.now_us;
        while let Some(entry) = self.queue.first_entry() {
            if entry.key().0 > end {
                break;
            }
            let ((at, number), what) = entry.remove_entry();
            (self.now_us, self.happening) = (at, number);
            self.happen(what);
            if self.now_us >= look_us {
                look_us = self.now_us + TICK_US;
                if is_so(self) {
                    return true;
                }
            }
        }
        self.now_us = end;
        false
    }

    /// Whose process an event is for, if that process still runs. One that is frozen gets it later.
    fn awake(&mut self, at: usize, run: u64, what: What) -> Option<What> {
        let node = &self.nodes[at];
        if node.run != run || node.process.is_none() {
            return None;
        }
        if node.frozen_until_us > self.now_us {
            self.postpone(node.frozen_until_us, what);
            return None;
        }
        Some(what)
    }

    fn happen(&mut self, what: What) {
        let of = match &what {
            What::Tick(at, run) | What::Job(at, run, _) => Some((*at, *run)),
            What::Stop { at, run, .. }
            | What::Commit { at, run, .. }
            | What::Read { at, run, .. }
            | What::Check { at, run, .. }
            | What::Dial { at, run, .. }
            | What::Ended { at, run, .. }
            | What::Refused { at, run, .. } => Some((*at, *run)),
            _ => None,
        };
        let what = match of {
            None => what,
            Some((at, run)) => match self.awake(at, run, what) {
                Some(what) => what,
                None => return,
            },
        };
        match what {
            What::Tick(at, run) => self.tick(at, run),
            What::Commit { at, commit, write, .. } => {
                let now_us = self.now_us;
                let process = self.process(at);
                process.disk.complete(write).expect("the disk works");
                process.store.commit_written(commit);
                process.commits.end(process.store.wal().durable(), 1_000 * now_us);
            }
            What::Job(at, _, id) => self.run_job(at, id),
            What::Read { at, to, head, ix, read, range, .. } => {
                self.read_file(at, to, head, ix, &read, range)
            }
            What::Check { at, ix, read, offset, .. } => self.check_file(at, ix, &read, offset),
            What::Dial { at, run, leader } => self.dial(at, run, leader),
            What::Ended { at, number, .. } => self.ended(at, number),
            What::Lose(wire) => self.break_wire(wire),
            What::Asked(wire, ask) => self.asked(wire, ask),
            What::Told(wire, tell) => self.told(wire, &tell),
            What::Records(wire, head, bytes) => self.take_records(wire, head, bytes),
            What::ChangeIsr { at, run, epoch, change } => self.change_isr(at, (run, epoch), change),
            What::Refused { at, ix, partition_epoch, .. } => {
                let process = self.process(at);
                process.replication.refused(ix, partition_epoch, &process.store, &mut process.out);
            }
            What::Sessions => self.sessions(),
            What::Fault => self.fault(),
            What::Client => self.client(),
            What::Write(key) => self.write(key),
            What::Start(at) => self.start(at),
            What::Stop { at, back_us, .. } => {
                self.counts.note("brokers stopped in order");
                self.after(back_us, What::Start(at));
                return self.crash(at, Survives::Written);
            }
            What::Replace(at) => self.replace_disk(at),
            What::Replaced => self.await_copies(),
            What::Restore(at) => self.restore_folder(at),
        }
        if let Some((at, _)) = of {
            self.pump(at);
        }
    }

    /// A process that runs.
    pub(super) fn process(&mut self, at: usize) -> &mut Process {
        self.nodes[at].process.as_mut().expect("it runs")
    }

    fn start(&mut self, at: usize) {
        if self.nodes[at].process.is_some() {
            return;
        }
        self.nodes[at].run += 1;
        self.nodes[at].starts += u64::from(!self.nodes[at].is_restored);
        (self.nodes[at].is_leaving, self.nodes[at].rests_until_us) = (false, 0);
        if self.nodes[at].copy.is_none() && self.rng.percent(30) {
            let rng = self.rng.fork();
            let node = &mut self.nodes[at];
            node.copy = Some((node.disk.copy(rng), node.starts));
        }
        // Recovery has a reserve on a full disk; here it is all the room there is.
        self.nodes[at].disk.set_full(false);
        let run = self.nodes[at].run;
        let process = Process::start(at as i32, &self.nodes[at].disk.clone(), &self.sizes, &mut self.rng);
        self.nodes[at].process = Some(process);
        self.say(|| format!("broker {at} starts"));
        self.after(0, What::Tick(at, run));
    }

    fn tick(&mut self, at: usize, run: u64) {
        let now_ms = self.nodes[at].clock_ms(self.now_us);
        let before_ms = self.nodes[at].clock_ms(self.now_us.saturating_sub(TICK_US));
        let is_due = |every_ms: u64| now_ms / every_ms != before_ms / every_ms;
        self.after(TICK_US, What::Tick(at, run));
        if self.reaches_controller(at) {
            self.register(at);
            if self.nodes[at].process.is_none() {
                return;
            }
            let newest = self.controller.images.len() - 1;
            let most = self.rng.below(4) as usize;
            for _ in 0..most {
                let taken = self.process(at).taken;
                if taken < newest {
                    // Who is busy for longer gets the newest only.
                    self.take_image(at, if most == 3 { newest } else { taken + 1 });
                    self.pump(at);
                }
            }
        }
        let process = self.nodes[at].process.as_mut().expect("it runs");
        process.store.tick(now_ms);
        let has_room = !process.store.is_full();
        process.replication.set_room(has_room, (&mut process.store, now_ms as i64), &mut process.out);
        if is_due(NOTE_MS) {
            process.replication.note_watermarks(&mut process.store);
        }
        if is_due(LOOK_MS) {
            let image = std::sync::Arc::clone(&process.image);
            let serving = |id| {
                let broker = image.broker(id).filter(|broker| broker.state == BrokerState::Unfenced)?;
                Some(broker.epoch)
            };
            process.replication.look(now_ms, serving, &mut process.store, &mut process.out);
            process.replication.settle_quotas(now_ms, &mut process.quotas);
            process.replication.resume_throttled((&mut process.store, now_ms as i64), &mut process.out);
            let lost: Vec<_> = process.replication.lost().collect();
            // While the controller counts on a disk that is gone, this one may be the only one that has everything.
            if !lost.is_empty() && self.reaches_controller(at) && self.are_disks_known() {
                self.report_lost(at, &lost);
            }
        }
    }

    /// A process ends, and its disk keeps what survives.
    pub(super) fn crash(&mut self, at: usize, survives: Survives) {
        let node = &mut self.nodes[at];
        let Some(process) = node.process.take() else { return };
        let ends = process.parts.iter().map(|(key, ix)| (*key, process.store.durable_offset(*ix)));
        // What it had not opened yet is as it was.
        node.durable.extend(ends);
        if self.promise == Promise::Memory {
            let told = process.parts.keys().filter_map(|key| Some((*key, process.end(key)?)));
            told.for_each(|(key, end)| node.note_gone(key, end));
        }
        node.run += 1;
        drop(process);
        node.disk.power_on(survives);
        self.break_all(at, false);
        self.say(|| format!("broker {at} crashes"));
    }

    /// The partitions by the controller's image, with where they are.
    pub(super) fn partitions(&self) -> Vec<PartitionKey> {
        let image: &Image = self.controller.image();
        let topics = image.topics_by_name();
        let keys = topics.iter().flat_map(|topic| {
            (0..).zip(&topic.partitions).map(|(partition, _)| PartitionKey { topic: topic.id, partition })
        });
        keys.collect()
    }
}

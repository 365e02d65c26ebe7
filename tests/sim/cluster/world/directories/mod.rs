//! Worlds whose brokers have up to three data directories. The usual clients, faults and checks run too.
//!
//! | file | what it does |
//! |---|---|
//! | `startup` | starts a broker through the real rules, with crashes in between |
//! | `actions` | fails and fills drives, plays the operator, and aims faults at moves |
//! | `checks` | a replica opens only in its directory, and a paused move changes neither copy |
//! | `histories` | fixed sequences for rare cases |
//! | `liveness` | moves end with one copy; a full, failed or draining drive does not stop the others |

mod actions;
mod checks;
pub mod histories;
mod liveness;
mod startup;

use super::{Event, Fault, Promise, World};
use crate::control_host::Message;
use crate::counts::Counts;
use crate::disk::SimDisk;
use crate::rng::Rng;
use actions::Action;
use checks::WatchedMove;
use ringlog_machine::cluster::metadata::directories::{Directory, DirectoryState};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use uuid::Uuid;

/// Everything that a run of the default size meets.
pub const EXPECTED: &[&str] = &[
    "records acknowledged",
    "partitions moved",
    "compaction passes",
    "directories added",
    "directories registered as failed",
    "directories registered as missing",
    "failed directories retried",
    "missing directories that returned",
    "directories dropped with replicas",
    "directories reported full",
    "old copies refused",
    "snapshots from the latest run restored",
    "metadata logs replaced",
    "crashes during a start",
    "crashes inside a job during a move",
    "moves committed",
    "moves cancelled or aborted",
    "moves cancelled while paused",
    "moves committed during recovery",
    "moves committed after a timeout",
    "moves of leaders",
    "moves of followers",
    "moves of single replicas",
    "moves of coordinators",
    "moves of compacted logs",
    "moves with an open transaction",
    "moves during a reassignment",
    "kills while copying",
    "kills while pausing",
    "kills while ready",
    "power losses while copying",
    "power losses while pausing",
    "power losses while ready",
    "starts with two copies",
    "copies kept for an offline replica",
    "followers in sync beside a full drive",
    "directories drained",
];

/// The part of a world that only these worlds use.
#[derive(Default)]
pub(super) struct Directories {
    pub is_enabled: bool,
    /// By node.
    pub delayed: BTreeMap<usize, Delayed>,
    /// The actions of this world, each repeated by its weight.
    actions: Vec<Action>,
    /// The chance that a fault is aimed at a step of a move.
    disturb_percent: u64,
    /// The balancer optimizes, and repairs within seconds. Otherwise it only drains and relieves directories.
    has_balancer: bool,
    /// The moves that running processes carry out, by node and partition.
    moves: BTreeMap<(usize, PartitionKey), WatchedMove>,
    /// The ids of the moves that a shard has proposed to commit.
    ready: BTreeSet<Uuid>,
    /// The logs that a start has found outside their assigned directory: the directory, topic id and index.
    misplaced: BTreeSet<(Uuid, (Uuid, i32))>,
}

/// The last requests of a process, which stay in the network until its successor recovers.
pub(super) struct Delayed {
    pub incarnation: Uuid,
    pub requests: Vec<Message>,
}

pub(super) enum DirectoryEvent {
    /// The next random action.
    Act,
    /// A fault hits a node's move between these two directories.
    Disturb(usize, PartitionKey, [Uuid; 2]),
    /// A node whose requests are being delayed crashes.
    Crash(usize),
    /// A drive returns to a snapshot from this run of its node.
    RestoreSnapshot { at: usize, run: u64, drive: usize, snapshot: SimDisk },
}

/// Runs a seed.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    // Small clusters and short runs give the most moves for the time.
    let mut rng = Rng::new(seed);
    let brokers = rng.pick(&[3, 3, 4]);
    let world = World::with_nodes(rng, brokers, 0..3);
    let world = match seed % 6 {
        0 => world.transactional(),
        1 => world.compacted(),
        2 => world.throttled(),
        _ => world,
    };
    run_in(world, seed, counts)
}

/// Gives a world its drives, and runs it. A failure also prints the state of every directory and replica.
pub(super) fn run_in(mut world: World, seed: u64, counts: &mut Counts) -> u64 {
    world.enable_directories();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        world.set_up();
        world.after(200_000, Event::Directory(DirectoryEvent::Act));
        world.inject_faults(4_000_000);
        world.restore_directories();
        world.check_convergence();
        world.check_lasting_condition(seed);
    }));
    if let Err(panic) = outcome {
        world.print_directories();
        resume_unwind(panic);
    }
    world.finish(counts)
}

impl World {
    fn enable_directories(&mut self) {
        self.directories = Directories {
            is_enabled: true,
            actions: actions::some(&mut self.rng),
            disturb_percent: self.rng.pick(&[1, 3, 8]),
            has_balancer: self.promise != Promise::Memory && self.rng.percent(50),
            ..Directories::default()
        };
        // Drives are replaced one by one here. The other faults leave moves the time to finish.
        self.faults.retain(|fault| *fault != Fault::ReplaceDisk);
        self.fault_every_us *= 2;
        if self.promise == Promise::Copies && self.rng.percent(30) {
            self.promise = Promise::Disks;
        }
        if self.rng.percent(30) {
            self.settings
                .insert("replica.alter.log.dirs.io.max.bytes.per.second".to_owned(), "300000".to_owned());
        }
        self.configure_balancer();
        for at in 0..self.nodes.len() {
            let (count, has_metadata_disk) = (self.rng.pick(&[1, 2, 2, 2, 2, 3]), self.rng.percent(60));
            self.install_drives(at, count, has_metadata_disk);
        }
    }

    fn configure_balancer(&mut self) {
        let (mode, dead_ms) =
            if self.directories.has_balancer { ("full", "2000") } else { ("repair", "1000000") };
        for (name, value) in
            [("mode", mode), ("delay.ms", "1000"), ("dead.timeout.ms", dead_ms), ("rest.ms", "2000")]
        {
            self.settings.insert(format!("ringlog.balance.{name}"), value.to_owned());
        }
    }

    /// A drive's directory in the newest image.
    fn directory(&self, at: usize, drive: usize) -> Option<&Directory> {
        let id = self.nodes[at].drives[drive].directory;
        self.image.directories(at as i32).iter().find(|directory| directory.id == id)
    }

    fn directory_state(&self, at: usize, drive: usize) -> Option<DirectoryState> {
        self.directory(at, drive).map(|directory| directory.state)
    }

    /// The partitions that the newest image assigns to a directory.
    fn assigned_to(&self, at: usize, directory: Uuid) -> Vec<PartitionKey> {
        let is_there = |key: &PartitionKey| {
            self.record(key).replicas.contains(&(at as i32))
                && self.image.directory_of(at as i32, key) == Some(directory)
        };
        self.keys.iter().copied().filter(is_there).collect()
    }

    fn print_directories(&self) {
        eprintln!(
            "at {} ms: {:?}, {:?}, {:?}",
            self.now_us / 1_000,
            self.promise,
            self.sizes.store,
            self.settings
        );
        for (id, node) in (0..).zip(&self.nodes) {
            eprintln!("broker {id}: {:?}", self.image.broker(id).map(|broker| (broker.state, broker.epoch)));
            for (index, drive) in node.drives.iter().enumerate() {
                eprintln!(
                    "  {}: {:?}, {:?}",
                    drive.path,
                    drive.absence(),
                    self.directory(id as usize, index)
                );
            }
            for replica in node.replicas() {
                let (key, status) = (replica.partition.key, replica.store.move_status(replica.ix));
                let volume = replica.store.volume(replica.store.volume_of(replica.ix));
                eprintln!(
                    "  {key} on {id} in {} (full: {}, stalled: {}): {:?}, {status:?}, {:?}",
                    replica.volume().directory,
                    volume.is_full(),
                    volume.wal().is_out_of_room(),
                    replica.observe(),
                    self.image.directory_move(id, &key)
                );
            }
        }
    }
}

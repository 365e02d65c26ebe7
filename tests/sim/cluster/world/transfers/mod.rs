//! Backup, restore and migration: the real commands between two simulated clusters and a faulty object store.
//!
//! | file | what it does |
//! |---|---|
//! | `host` | runs the commands, and carries their calls |
//! | `server`, `kafka` | serve those calls in a cluster |
//! | `store` | injects the store's faults, and checks garbage collection |
//! | `points`, `imported` | check every restore point, and the destination |
//! | `backups`, `migrations` | play the operator |
//! | `histories` | fixed sequences |

pub mod backups;
pub mod histories;
mod host;
mod imported;
mod kafka;
pub mod migrations;
mod points;
mod server;
mod store;

use super::transactions::INPUT_TOPIC;
use super::{Event, Fault, Promise, World};
use crate::rng::Rng;
use host::Host;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_transfer::contract::Request;
use ringlog_transfer::contract::kafka::{GroupOffset, TopicPartition};
pub use server::{Part, Server};

/// How often the operator acts.
const TURN_MS: u64 = 20;
/// More than a loop consumes in any seed.
const INPUTS: i64 = 4_000;
/// A group that commits outside transactions.
const READER: &str = "reader";

impl World {
    /// Gives the loops a real input, because the commands copy only the group offsets of copied topics.
    fn create_input_topic(&mut self) {
        let (name, replication_factor) = (INPUT_TOPIC.to_owned(), self.replication_factor());
        let settings = vec![("cleanup.policy".to_owned(), Some("delete".to_owned()))];
        self.create(NewTopic { name, partitions: 1, replication_factor, settings, ..NewTopic::default() });
        self.until_well();
        let (key, mut builder) = (self.key_named(INPUT_TOPIC, 0), BatchBuilder::new(Codec::None));
        (0..INPUTS).for_each(|_| builder.push(self.time(0).wall_ms, Some(b""), Some(b""), &[]));
        let id = self.leader(&key).expect("the cluster has converged");
        assert!(self.produce_batch(id, key, &builder.build(0, -1)), "an idle broker takes records");
        self.pause(100);
        self.until_well();
        self.delete_at_leader(&key, INPUTS);
    }

    fn set_up_destination(&mut self) {
        for (name, value) in [("log.cleaner.threads", "0"), ("log.retention.check.interval.ms", "100000000")]
        {
            self.settings.insert(name.to_owned(), value.to_owned());
        }
        self.form();
        self.create_offsets_topic();
        self.until_well();
    }

    /// Unlike `calm`, this deletes no records.
    fn end_faults(&mut self) {
        self.faults = vec![Fault::Mend];
        self.mend();
        (0..self.nodes.len()).for_each(|at| self.after(0, Event::Start(at)));
    }
}

impl Host {
    /// The destination has its own number of brokers and shards. It is not started yet.
    fn with_source(seed: u64, source: World) -> Host {
        let mut rng = Rng::beside(seed);
        let destination = World::new(rng.next()).promising(Promise::Disks);
        Host::new(rng, source, destination)
    }

    fn start_call_faults(&mut self) {
        self.unreliable_percent = self.rng.pick(&[0, 1, 4]);
        self.store.stale_percent = self.rng.pick(&[0, 40]);
        self.store.corrupt_percent = self.rng.pick(&[0, 2]);
    }

    fn end_call_faults(&mut self) {
        (self.unreliable_percent, self.store.down_until_ms) = (0, 0);
        (self.store.stale_percent, self.store.corrupt_percent) = (0, 0);
    }

    fn start_destination_faults(&mut self) {
        self.destination.is_calm = false;
        self.destination.after(self.rng.below(200_000), Event::Fault);
    }

    fn end_destination_faults(&mut self) {
        self.destination.is_calm = true;
        self.destination.end_faults();
    }

    /// Now and then kills a command, or pauses it. Returns whether the operator replaces it, which leaves a paused one
    /// as a zombie.
    fn disturb(&mut self, id: u64, one_in: u64) -> bool {
        if self.rng.below(one_in) == 0 {
            match self.rng.pick(&[0, 0, 100, 400, 2_500]) {
                0 => self.kill(id),
                ms => self.pause(id, ms),
            }
            return self.rng.percent(70);
        }
        !self.is_running(id)
    }

    fn move_an_importing_partition(&mut self) {
        if self.destination.commands.is_empty() && self.rng.percent(3) {
            self.destination.reassign();
        }
    }

    /// [`READER`] commits the end of a topic's first partition.
    fn commit_end_of(&mut self, topic: &str) {
        let key = self.source.key_named(topic, 0);
        if self.source.leader(&key).is_some() {
            let at = TopicPartition { topic: topic.into(), partition: 0 };
            let offsets = vec![GroupOffset {
                at,
                offset: self.source.led(&key).high_watermark(),
                metadata: String::new(),
            }];
            let ticket = self.next_id();
            self.source.receive(
                ticket,
                Request::CommitOffsets { group: READER.to_owned(), is_share: false, offsets },
            );
        }
    }
}

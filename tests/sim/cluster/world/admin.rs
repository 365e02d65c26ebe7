//! The administrator. It sends one command at a time, through any broker, and retries it until the controller replies.

use super::{CALM_US, Event, Promise, Proposer, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::cluster::metadata::{
    AlterOp, Command, ConfigResource, FeatureUpdate, MorePartitions, NewTopic, Reassign, Reply,
    SettingChange, TopicRef, UpgradeType,
};
use ringlog_storage::PartitionKey;

const TIMEOUT_MS: u64 = 1_000;

impl World {
    pub(super) fn command(&mut self, command: Command) {
        self.commands.push_back(command);
        if self.commands.len() == 1 {
            self.after(0, Event::Admin);
        }
    }

    pub(super) fn submit_command(&mut self) {
        let at = self.rng.index(self.nodes.len());
        if !self.is_awake(at) || self.nodes[at].shards().is_empty() {
            return self.after(10_000, Event::Admin);
        }
        self.propose(at, Proposer::Admin, self.commands[0].clone(), TIMEOUT_MS);
        self.pump_control(at);
    }

    pub(super) fn on_command_result(&mut self, result: Result<Reply, ErrorCode>) {
        if let Ok(reply) = result {
            self.commands.pop_front();
            let is_elected = matches!(reply, Reply::Elected(results) if !results.is_empty());
            self.counts.add("preferred leaders restored", u64::from(is_elected && !self.is_calm));
        }
        if !self.commands.is_empty() {
            self.after(1_000, Event::Admin);
        }
    }

    pub(super) fn await_commands(&mut self) {
        let is_done = self.until(CALM_US, |world| world.commands.is_empty());
        assert!(is_done, "the controller does not reply to {:?}", self.commands);
    }

    /// Changes something. Each change is planned on the result of the previous one.
    pub(super) fn administer(&mut self, key: PartitionKey) {
        match self.rng.below(100) {
            _ if !self.commands.is_empty() => {}
            0..10 if self.image.features()[METADATA_LEVEL] < LEVEL_MAX => self.raise_level(),
            // As for a new topic.
            10..18 if self.are_disks_known() => self.add_partition(key),
            0..50 => self.change_settings(key),
            // A broker whose disk is gone could become the only in-sync replica of a new topic.
            50..65 if self.are_disks_known() && !self.is_output(&key) => {
                self.counts.note("topics deleted");
                self.command(Command::DeleteTopics {
                    topics: vec![TopicRef { id: Some(key.topic), name: None }],
                });
                if self.rng.percent(50) {
                    self.counts.note("topics created again");
                    self.create_topic_named(self.topic_name(&key));
                } else {
                    self.create_topic();
                }
            }
            _ => self.reassign(),
        }
    }

    fn raise_level(&mut self) {
        let name = METADATA_LEVEL.to_owned();
        let updates = vec![FeatureUpdate { name, level: LEVEL_MAX, upgrade: UpgradeType::Upgrade }];
        self.command(Command::UpdateFeatures { updates, validate_only: false });
    }

    pub(super) fn add_partition(&mut self, key: PartitionKey) {
        let topic = self.image.topic(key.topic).expect("the topic exists");
        let count = topic.partitions.len() as i32 + 1;
        let topics = vec![MorePartitions { name: topic.name.to_string(), count, assignments: None }];
        self.command(Command::CreatePartitions { topics, validate_only: false });
    }

    pub(super) fn replication_factor(&mut self) -> i16 {
        if self.promise == Promise::Disks { self.rng.pick(&[1, 2, 3]) } else { 3 }
    }

    pub(super) fn create(&mut self, topic: NewTopic) {
        self.command(Command::CreateTopics { topics: vec![topic], validate_only: false });
    }

    pub(super) fn create_offsets_topic(&mut self) {
        let replication_factor = self.replication_factor();
        self.create(NewTopic {
            name: OFFSETS_TOPIC.to_owned(),
            partitions: 2,
            replication_factor,
            ..NewTopic::default()
        });
    }

    pub(super) fn create_topic(&mut self) {
        self.topics += 1;
        self.create_topic_named(format!("topic-{}", self.topics));
    }

    fn create_topic_named(&mut self, name: String) {
        let replication_factor = self.replication_factor();
        let mut topic = NewTopic { name, partitions: 4, replication_factor, ..NewTopic::default() };
        let mut set =
            |name: &str, value: &str| topic.settings.push((name.to_owned(), Some(value.to_owned())));
        if self.promise == Promise::Memory && self.rng.percent(70) {
            set("ringlog.durability", "async");
        }
        if self.rng.percent(50) {
            set("compression.type", "uncompressed");
        }
        match self.rng.below(8) {
            0 => set("retention.bytes", "40000"),
            1 => set("retention.ms", "1500"),
            _ => {}
        }
        // Of the four partitions, one is throttled on neither side, one on each, and one on both.
        for (side, partitions) in [("leader", [1, 3]), ("follower", [2, 3])] {
            if self.settings.contains_key(&format!("{side}.replication.throttled.rate")) {
                let replicas = (0..self.nodes.len())
                    .flat_map(|at| partitions.map(|partition| format!("{partition}:{at}")));
                set(
                    &format!("{side}.replication.throttled.replicas"),
                    &replicas.collect::<Vec<_>>().join(","),
                );
            }
        }
        self.create(topic);
    }

    /// Moves a partition to other brokers, and perhaps to more or fewer. Most often it is one that has moved before.
    pub(super) fn reassign(&mut self) {
        // That could remove the only intact copy.
        if self.copies.is_enabled {
            return;
        }
        let least = if self.promise == Promise::Disks { 1 } else { 2 };
        let most = if self.has_stalls { self.nodes.len() as u64 } else { 3 };
        let factor = self.rng.between(least, most) as usize;
        let mut replicas: Vec<i32> = (0..self.nodes.len() as i32).collect();
        while replicas.len() > factor {
            replicas.swap_remove(self.rng.index(replicas.len()));
        }
        let key =
            if self.rng.percent(70) { self.keys[self.keys.len() - 1] } else { self.rng.pick(&self.keys) };
        let topic = self.topic_name(&key);
        if factor == 2 && self.promise != Promise::Disks {
            // Otherwise one of the two would be enough, and that one may lose its records.
            self.set_option(&topic, "min.insync.replicas", "2");
        }
        let partitions = vec![Reassign { topic, index: key.partition, replicas: Some(replicas) }];
        self.command(Command::AlterPartitionReassignments { partitions, allow_factor_change: true });
    }

    /// Asks for records on more disks or on fewer, or only in memory.
    fn change_settings(&mut self, key: PartitionKey) {
        let partitions = &self.image.topic(key.topic).expect("the topic exists").partitions;
        let are_few = partitions.iter().any(|one| one.replicas.len() < 3 || one.is_reassigning());
        let topic = self.topic_name(&key);
        if self.promise == Promise::Memory && self.rng.percent(50) {
            self.counts.note("durability changed");
            let to = if self.lose_unsynced(&key) { "commit" } else { self.rng.pick(&["async", "commit"]) };
            return self.set_option(&topic, "ringlog.durability", to);
        }
        if self.has_stalls && self.rng.percent(50) {
            self.counts.note("durability changed");
            let to = self.rng.pick(&["quorum", "commit"]);
            return self.set_option(&topic, "ringlog.durability", to);
        }
        self.counts.note("min ISR changed");
        let least = match self.promise {
            Promise::Copies => 2,
            // As in `reassign`.
            Promise::Memory if are_few => 2,
            Promise::Memory | Promise::Disks => 1,
        };
        let value = self.rng.between(least, 3).to_string();
        self.set_option(&topic, "min.insync.replicas", &value);
    }

    pub(super) fn set_option(&mut self, topic: &str, name: &str, value: &str) {
        self.set_options(topic, &[(name, value)]);
    }

    pub(super) fn set_options(&mut self, topic: &str, settings: &[(&str, &str)]) {
        let changes = settings.iter().map(|&(name, value)| SettingChange {
            name: name.to_owned(),
            op: AlterOp::Set,
            value: Some(value.to_owned()),
        });
        let resources = vec![(ConfigResource::Topic(topic.to_owned()), changes.collect())];
        self.command(Command::IncrementalAlterConfigs { resources, validate_only: false });
    }
}

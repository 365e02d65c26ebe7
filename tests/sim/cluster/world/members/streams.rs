//! A Kafka Streams application with a stateless and a stateful subtopology.
//!
//! A member holds an active task as its input partition, so the checks of owners and commits are those of consumers.

use super::member::{Member, keys_of};
use super::{GROUPS, HEARTBEAT_INTERVAL_MS, SESSION_TIMEOUT_MS, World, churn_with_faults};
use crate::counts::Counts;
use ringlog_machine::cluster::config::groups::GroupConfig;
use ringlog_machine::cluster::metadata::{AlterOp, Command, Image, NewTopic, SettingChange};
use ringlog_machine::coordinators::membership::streams::{
    InternalTopic, StreamsReply, Subtopology, TaskIds, Topology,
};
use ringlog_machine::coordinators::membership::{GroupType, Heartbeat, JOIN_EPOCH, Partitions};
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;
use uuid::Uuid;

/// What the seeds of [`run`] meet.
pub const EXPECTED: &[&str] = &[
    "internal topics created",
    "standbys promoted",
    "revocations",
    "revocations beyond the rebalance timeout",
    "responses lost",
    "previous member epochs accepted",
    "members fenced",
    "instance ids still in use",
    "commits with an earlier epoch",
    "stale commits refused",
    "replays compared",
];

const GROUP: usize = 4;
const _: () = assert!(matches!(GROUPS[GROUP].1, GroupType::Streams));

/// Each subtopology has the name of its input as its id.
const SOURCE: &str = "words";
const REPARTITION: &str = "by-word";
/// Stands for the topic of a standby task.
const STANDBY: Uuid = Uuid::nil();

/// Runs a seed with a streams group, and all faults.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut world = World::new(seed).with_members();
    if world.rng.percent(30) {
        world = world.compacted();
    }
    let settings = [
        ("session.timeout.ms", SESSION_TIMEOUT_MS),
        ("heartbeat.interval.ms", HEARTBEAT_INTERVAL_MS),
        ("assignment.interval.ms", world.rng.pick(&[0, 0, 200])),
        ("initial.rebalance.delay.ms", world.rng.pick(&[0, 300])),
        ("num.standby.replicas", 1),
    ];
    world.settings.extend(settings.map(|(name, value)| (format!("group.streams.{name}"), value.to_string())));
    (world.members.active, world.fault_every_us) = (vec![GROUP], world.rng.pick(&[1_000_000, 3_000_000]));
    world.set_up();
    world.set_up_groups();
    world.create_for_application(SOURCE, 2);
    churn_with_faults(world, counts)
}

fn topology() -> Topology {
    let internal = |name: &str, partitions| {
        vec![InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }]
    };
    let stateless = Subtopology {
        id: SOURCE.into(),
        source_topics: vec![SOURCE.into()],
        repartition_sinks: vec![REPARTITION.into()],
        ..Subtopology::default()
    };
    let stateful = Subtopology {
        id: REPARTITION.into(),
        repartition_sources: internal(REPARTITION, 4),
        changelog_topics: internal("counts", 0),
        ..Subtopology::default()
    };
    Topology { epoch: 0, subtopologies: vec![stateless, stateful] }
}

/// Like Java's client, a member sends nothing but its tasks after it has joined.
pub(super) fn complete(
    mut heartbeat: Heartbeat,
    member: &Member,
    image: &Image,
    reports_tasks: bool,
) -> Heartbeat {
    let fields = heartbeat.streams.get_or_insert_default();
    if member.epoch == JOIN_EPOCH {
        heartbeat.rebalance_timeout_ms = Some(SESSION_TIMEOUT_MS as i32);
        (fields.topology, fields.process_id) = (Some(topology()), member.process.map(|it| it.to_string()));
    }
    let held = |id: &str, topic| -> TaskIds {
        let keys = member.owned.keys().filter(|key| Some(key.topic) == topic);
        keys.map(|key| (id.to_owned(), vec![key.partition])).collect()
    };
    if reports_tasks {
        fields.active_tasks = Some([SOURCE, REPARTITION].map(|id| held(id, image.topic_id(id))).concat());
        (fields.standby_tasks, fields.warmup_tasks) =
            (Some(held(REPARTITION, Some(STANDBY))), Some(Vec::new()));
    }
    heartbeat
}

fn standby(partition: i32) -> PartitionKey {
    PartitionKey { topic: STANDBY, partition }
}

impl World {
    fn create_for_application(&mut self, name: &str, partitions: i32) {
        let replication_factor = self.replication_factor();
        self.create(NewTopic {
            name: name.to_owned(),
            partitions,
            replication_factor,
            ..NewTopic::default()
        });
    }

    /// Sometimes adds a task, or changes the number of standbys.
    pub(super) fn change_application(&mut self) {
        match (self.rng.below(30), self.image.topic_id(SOURCE)) {
            _ if !self.commands.is_empty() => {}
            (0, Some(topic)) if self.are_disks_known() => {
                self.add_partition(PartitionKey { topic, partition: 0 })
            }
            (1, _) => {
                let (name, value) =
                    ("streams.num.standby.replicas".to_owned(), Some(self.rng.below(3).to_string()));
                let groups =
                    vec![(GROUPS[GROUP].0.to_owned(), vec![SettingChange { name, op: AlterOp::Set, value }])];
                self.command(Command::AlterGroupConfigs { groups, replaces: false, validate_only: false });
            }
            _ => {}
        }
    }

    /// Creates a missing topic, as the broker's handler does. Returns the new assignment.
    pub(super) fn on_streams_reply(&mut self, member: &Member, reply: &StreamsReply) -> Option<Partitions> {
        if let Some(topic) = reply.topics_to_create.iter().find(|it| self.image.topic_id(&it.name).is_none())
            && self.commands.is_empty()
            && self.are_disks_known()
        {
            self.counts.note("internal topics created");
            self.create_for_application(&topic.name, topic.partitions);
        }
        let (tasks, mut keys) = (reply.tasks.as_ref()?, Vec::new());
        for (id, indexes) in &tasks.active {
            let topic = self.image.topic_id(id).expect("a task's input exists");
            keys.extend(indexes.iter().map(|index| (topic, *index)));
            let promoted =
                indexes.iter().filter(|it| id == REPARTITION && member.owned.contains_key(&standby(**it)));
            self.counts.add("standbys promoted", promoted.count() as u64);
        }
        for (id, indexes) in &tasks.standby {
            assert_eq!(id, REPARTITION, "a stateless task has a standby");
            keys.extend(indexes.iter().map(|index| (STANDBY, *index)));
            let topic = self.image.topic_id(id).expect("a task's input exists");
            assert!(
                indexes.iter().all(|it| !keys.contains(&(topic, *it))),
                "a thread has two copies: {tasks:?}"
            );
        }
        Some(keys.into_iter().collect())
    }

    /// Two threads of a process never use the same state directory.
    pub(super) fn check_copies(&self, member: &Member, other: &Member) {
        if member.process.is_none() || member.process != other.process {
            return;
        }
        let source = self.image.topic_id(SOURCE);
        let [left, right] = [member, other].map(|it| {
            it.owned
                .keys()
                .filter(|key| Some(key.topic) != source)
                .map(|key| key.partition)
                .collect::<BTreeSet<_>>()
        });
        assert!(left.is_disjoint(&right), "a process has two copies of a task: {member:?} and {other:?}");
    }

    /// Why the running members do not have all tasks and standbys, with the active ones in equal shares.
    pub(super) fn unconverged_tasks(&self, members: &[&Member]) -> Option<String> {
        let loads = members.iter().map(|it| it.owned.keys().filter(|key| key.topic != STANDBY).count());
        if loads.clone().max()? > loads.min()? + 1
            || members.iter().any(|it| it.lease_until_us <= self.now_us)
        {
            return Some(format!("{members:?}"));
        }
        let [Some(source), Some(repartition)] = [SOURCE, REPARTITION].map(|it| self.image.topic_named(it))
        else {
            return Some("a topic is missing".to_owned());
        };
        let config = GroupConfig::of(
            &self.image,
            &self.image.resolve_broker_config(0, &self.settings),
            GROUPS[GROUP].0,
        );
        let processes: BTreeSet<_> = members.iter().map(|it| it.process).collect();
        let copies = config.tasks.standby_replicas.min(processes.len() - 1);
        let active = keys_of(source).chain(keys_of(repartition)).map(|key| (key, 1));
        let mut wanted = active.chain(keys_of(repartition).map(|key| (standby(key.partition), copies)));
        let wrong = wanted
            .find(|(key, count)| members.iter().filter(|it| it.owned.contains_key(key)).count() != *count);
        wrong.map(|(key, count)| format!("{key} does not have {count} holders: {members:?}"))
    }
}

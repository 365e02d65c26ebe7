//! Worlds with the members of classic, consumer, share and streams groups.
//!
//! | file | what it does |
//! |---|---|
//! | `member`, `churn` | a member's state; starts, changes and stops members |
//! | `heartbeat`, `classic`, `consumer_protocol` | the clients of the membership protocols |
//! | `network` | carries requests to coordinators, and loses or delays responses |
//! | `commits`, `checks` | check offset commits; owners, replay and convergence |
//! | `sessions`, `effects`, `resets` | share consumers; the I/O of share partitions; the administrator of share groups |
//! | `ledger`, `queues` | check locks and redeliveries; start offsets and dead letters |
//! | `streams` | the threads of a Kafka Streams application, and their checks |
//! | `histories` | fixed sequences that random seeds rarely produce |

mod checks;
mod churn;
mod classic;
mod commits;
mod consumer_protocol;
mod effects;
mod heartbeat;
pub mod histories;
mod ledger;
mod member;
mod network;
mod queues;
mod resets;
mod sessions;
pub mod streams;

pub use network::Caller;
pub use sessions::Acks;

use super::{CALM_US, Event, World};
use crate::counts::Counts;
use churn::SLOTS;
use member::{Client, Member};
use network::Sent;
use queues::Queue;
use resets::Reset;
use ringlog_machine::cluster::config::groups::DEAD_LETTERS_ENABLE;
use ringlog_machine::cluster::metadata::{AlterOp, Command, NewTopic, SettingChange};
use ringlog_machine::coordinators::membership::{GroupReply, GroupType};
use ringlog_storage::PartitionKey;
use sessions::{Session, SessionId};
use std::collections::BTreeMap;

/// What the seeds of [`run_rebalances`] meet.
pub const REBALANCES_EXPECTED: &[&str] = &[
    "assignments in classic groups",
    "live classic groups converted",
    "members kept by a downgrade",
    "classic members served by a consumer group",
    "revocations",
    "revocations beyond the rebalance timeout",
    "responses lost",
    "previous member epochs accepted",
    "members fenced",
    "instance ids still in use",
    "coordinator jobs",
    "commits with an earlier epoch",
    "stale commits refused",
    "replays compared",
    "topics created again",
];

/// What the seeds of [`run`] meet.
pub const EXPECTED: &[&str] = &[
    "commits of members in transactions",
    "replays compared",
    "records accepted",
    "records released",
    "records rejected",
    "locks renewed",
    "gaps acknowledged",
    "last deliveries",
    "acknowledgements without the lock",
    "share connections closed",
    "files read for share groups",
    "committed transactional records shared",
    "dead letters",
    "dead letters retried",
    "share offsets reset",
    "share offsets deleted",
    "share groups deleted",
    "resets refused for members",
    "topics created again",
    "compaction passes",
    "states of groups written again",
    "full disks",
];

/// Each partition of the offsets topic has a consumer group and a share group. A consumer group is a classic one at times.
const GROUPS: [(&str, GroupType); 5] = [
    ("consumers-0", GroupType::Consumer),
    ("consumers-1", GroupType::Consumer),
    ("queue-0", GroupType::Share),
    ("queue-1", GroupType::Share),
    ("application", GroupType::Streams),
];
pub(super) const DEAD_LETTER_TOPIC: &str = "dlq.all";

/// Also the rebalance timeout.
const SESSION_TIMEOUT_MS: u64 = 1_500;
const HEARTBEAT_INTERVAL_MS: u64 = 100;
const LOCK_DURATION_MS: u64 = 1_000;
/// How long a group may take to converge in a healthy cluster.
const SETTLE_US: u64 = 10_000_000;

/// A broker's timer of this length cannot fire earlier, however fast its clock runs.
fn surely_within_us(timer_ms: u64) -> u64 {
    timer_ms * 900
}

/// Clients are identified by number. A timer has the ticket that it was set for.
pub(super) enum MemberEvent {
    Churn,
    Wake(u64, u64),
    Response(Sent, Box<GroupReply>),
    SessionTimer(SessionId, u64),
    SessionProgress(SessionId, u64),
    Reset(usize, u64),
}

#[derive(Default)]
struct Group {
    /// The protocol of the next consumer that starts.
    is_classic: bool,
    /// The highest confirmed offset commits.
    committed: BTreeMap<PartitionKey, i64>,
    queue: Queue,
    /// No member runs meanwhile.
    reset: Option<Reset>,
}

#[derive(Default)]
pub(super) struct Members {
    /// The indexes in [`GROUPS`] that this world uses.
    active: Vec<usize>,
    groups: [Group; GROUPS.len()],
    clients: BTreeMap<u64, Client>,
    /// A coordinator cannot tell them from live members, so they keep their partitions until their leases end.
    crashed: Vec<Member>,
    sessions: BTreeMap<SessionId, Session>,
    /// The share of the responses that are lost.
    loss_percent: u64,
    /// The longest time between two changes of members.
    churn_every_us: u64,
    query_reply: Option<GroupReply>,
}

impl Members {
    /// The members that a group must still have.
    fn with_lease(&self, group: usize, now_us: u64) -> impl Iterator<Item = &Member> {
        let members = self.clients.values().map(|client| &client.member).chain(&self.crashed);
        members.filter(move |member| member.group == group && member.lease_until_us > now_us)
    }

    fn in_slot(&self, group: usize, slot: u64) -> Option<u64> {
        let mut clients = self.clients.iter();
        clients.find(|(_, it)| (it.member.group, it.member.slot) == (group, slot)).map(|(number, _)| *number)
    }
}

/// Runs a seed with a group of each type, and all faults.
pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    run_in(World::new(seed), counts)
}

pub(super) fn run_in(world: World, counts: &mut Counts) -> u64 {
    let mut world = world.with_members();
    world = match world.rng.below(4) {
        0 => world.compacted(),
        1 => world.transactional(),
        _ => world,
    };
    world.transactions.unreliable_percent = world.rng.pick(&[0, 3, 15]);
    world.members.active = world.rng.pick(&[&[0, 2][..], &[0, 3], &[1, 2], &[0, 1, 2, 3]]).to_vec();
    world.set_up();
    world.set_up_groups();
    world.schedule(100_000, MemberEvent::Churn);
    world.inject_faults(6_000_000);
    world.set_option(DEAD_LETTER_TOPIC, DEAD_LETTERS_ENABLE, "true");
    world.check_groups();
    world.members.active.clone().into_iter().for_each(|group| world.check_dead_letters(group));
    if world.transactions.is_enabled {
        world.check_transactions();
    }
    world.check_commits_are_kept();
    world.finish(counts)
}

/// Runs a seed with only classic and consumer groups. Without records it is cheap, and so it can last for many sessions.
pub fn run_rebalances(seed: u64, counts: &mut Counts) -> u64 {
    let mut world = World::new(seed).with_members();
    if world.rng.percent(30) {
        world = world.compacted();
    }
    (world.members.active, world.fault_every_us) = (vec![0, 1], world.rng.pick(&[1_000_000, 3_000_000]));
    world.set_up();
    world.set_up_groups();
    churn_with_faults(world, counts)
}

fn churn_with_faults(mut world: World, counts: &mut Counts) -> u64 {
    world.is_calm = false;
    world.schedule(100_000, MemberEvent::Churn);
    world.after(500_000, Event::Fault);
    for _ in 0..4 {
        world.pause(3_000);
        world.mend();
    }
    world.calm();
    world.check_groups();
    world.finish(counts)
}

impl World {
    fn with_members(mut self) -> World {
        let mut set =
            |name: &str, value: u64| self.settings.insert(format!("group.{name}"), value.to_string());
        for prefix in ["consumer", "share"] {
            set(&format!("{prefix}.session.timeout.ms"), SESSION_TIMEOUT_MS);
            set(&format!("{prefix}.heartbeat.interval.ms"), HEARTBEAT_INTERVAL_MS);
            set(&format!("{prefix}.assignment.interval.ms"), self.rng.pick(&[0, 0, 200]));
        }
        set("min.session.timeout.ms", SESSION_TIMEOUT_MS);
        set("initial.rebalance.delay.ms", self.rng.pick(&[0, 50]));
        set("share.record.lock.duration.ms", LOCK_DURATION_MS);
        set("share.partition.max.record.locks", self.rng.pick(&[100, 100, 2_000]));
        self.members.loss_percent = self.rng.pick(&[0, 3, 15]);
        self.members.churn_every_us = self.rng.pick(&[50_000, 200_000]);
        self
    }

    fn set_up_groups(&mut self) {
        let settings = [(DEAD_LETTERS_ENABLE, "true"), ("cleanup.policy", "delete")];
        let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into();
        let (name, replication_factor) = (DEAD_LETTER_TOPIC.to_owned(), self.replication_factor());
        self.create(NewTopic { name, partitions: 2, replication_factor, assignments: Vec::new(), settings });
        for group in self.members.active.clone() {
            self.members.groups[group].is_classic = self.rng.percent(50);
            if GROUPS[group].1 == GroupType::Share {
                let offset_reset = self.rng.pick(&["earliest", "earliest", "latest", "by_duration:PT1S"]);
                let has_dead_letters = self.rng.percent(60);
                self.configure_queue(group, offset_reset, has_dead_letters);
            }
        }
        self.await_images();
        for group in self.members.active.clone() {
            (0..SLOTS).for_each(|slot| self.start_member(group, slot));
        }
    }

    fn configure_queue(&mut self, group: usize, offset_reset: &str, has_dead_letters: bool) {
        let queue = &mut self.members.groups[group].queue;
        (queue.starts_earliest, queue.has_dead_letters) = (offset_reset == "earliest", has_dead_letters);
        (queue.is_read_committed, queue.delivery_limit) = (self.rng.percent(60), self.rng.pick(&[2, 3, 5]));
        let settings = [
            ("share.auto.offset.reset", offset_reset),
            (
                "share.isolation.level",
                if queue.is_read_committed { "read_committed" } else { "read_uncommitted" },
            ),
            ("share.delivery.count.limit", &queue.delivery_limit.to_string()),
            ("errors.deadletterqueue.topic.name", if has_dead_letters { DEAD_LETTER_TOPIC } else { "" }),
            ("errors.deadletterqueue.copy.record.enable", self.rng.pick(&["true", "false"])),
        ];
        let changes = settings.map(|(name, value)| SettingChange {
            name: name.to_owned(),
            op: AlterOp::Set,
            value: Some(value.to_owned()),
        });
        let groups = vec![(GROUPS[group].0.to_owned(), changes.into())];
        self.command(Command::AlterGroupConfigs { groups, replaces: false, validate_only: false });
    }

    /// Waits until every shard has applied all commands.
    fn await_images(&mut self) {
        self.await_commands();
        let offset = self.image.offset();
        let is_applied = |world: &World| {
            world
                .nodes
                .iter()
                .flat_map(|node| node.shards())
                .all(|shard| shard.manager().image().offset() >= offset)
        };
        assert!(self.until(CALM_US, is_applied), "an image does not arrive: {}", self.ails());
    }

    pub(super) fn member_event(&mut self, event: MemberEvent) {
        match event {
            MemberEvent::Churn => self.churn(),
            MemberEvent::Wake(client, ticket) => self.wake_client(client, ticket),
            MemberEvent::Response(sent, reply) => self.on_response(&sent, *reply),
            MemberEvent::SessionTimer(session, ticket) => self.on_session_timer(session, ticket),
            MemberEvent::SessionProgress(session, ticket) => self.on_session_progress(session, ticket),
            MemberEvent::Reset(group, ticket) => self.attempt_reset(group, ticket),
        }
    }

    /// After the last fault the groups converge, finish their records, and become empty once their members stop.
    fn check_groups(&mut self) {
        let groups = self.members.active.clone();
        self.until_well();
        let is_reset =
            self.until(SETTLE_US, |world| world.members.groups.iter().all(|it| it.reset.is_none()));
        assert!(is_reset, "a group without running members cannot be reset");
        groups.iter().for_each(|group| self.check_group_converges(*group));
        let queues = groups.iter().copied().filter(|group| GROUPS[*group].1 == GroupType::Share);
        queues.clone().for_each(|group| self.consume_all_topics(group));
        queues.for_each(|group| self.check_queue_drains(group));
        groups.iter().for_each(|group| self.stop_members(*group));
        for group in groups {
            self.check_group_empties(group);
            self.check_member_commits(group);
        }
        let is_done = self.until(CALM_US, |world| world.is_all_answered() && world.is_well());
        assert!(is_done, "requests to groups get no response: {}", self.ails());
    }

    /// Subscribes a member that follows its assignment to every topic.
    fn consume_all_topics(&mut self, group: usize) {
        if self.members.in_slot(group, 1).is_none() {
            self.start_member(group, 1);
        }
        let number = self.members.in_slot(group, 1).expect("it was just started");
        self.subscribe(number, self.consumable_topics());
    }
}

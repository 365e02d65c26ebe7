//! The steps of a round, in order, and the peers that each one runs for.

use ringlog_storage::compression::Codec;

use super::background::{Kind, beside};
use super::peers::Peer::{self, Bare, Baseline, BaselineCounted, Counted, Disk, Kafka, KafkaSynced, Ringlog};
use super::run::Turn;
use super::server::{Layout, Server};
use super::{
    Outcome, background, backlog, clients, compaction, compressed, counts, directories, failover, groups,
    loads, metered, moves, partitions, registry, search, security, shards, steady, tailing, tiered,
    transactions, transfers,
};
use Action::{Own, Shared};

/// One measurement.
pub struct Step {
    /// What `--only` matches.
    pub name: &'static str,
    pub action: Action,
    pub site: Site,
    /// The peers of every round.
    every_round: &'static [Peer],
    /// The peers of rounds 1, 3, 5 and so on: their figures are secondary.
    odd_rounds: &'static [Peer],
    /// The peers of the single pass: they are slow here, or serve only as a reference.
    pub once: &'static [Peer],
}

/// How a step gets its broker.
#[derive(Clone, Copy)]
pub enum Action {
    /// It uses the peer's warm broker, which the steps of a round share.
    Shared(fn(&mut Turn, &mut Server) -> Outcome<()>),
    /// It starts what it needs.
    Own(fn(&mut Turn) -> Outcome<()>),
}

/// Where the brokers of an [`Action::Shared`] run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Site {
    /// On the disk, warmed up: one broker, or three with `--replicated`. At the other sites, the steps warm them up.
    Disk,
    /// Three brokers on the disk.
    Cluster,
    /// This many brokers, each on a modelled drive.
    Drives(usize),
}

/// The steps that the texts of `--only` select.
pub fn selected(all: &'static [Step], only: &[String]) -> Outcome<Vec<&'static Step>> {
    let selects = |text: &str, step: &Step| {
        step.name == text || (step.name.contains(text) && all.iter().all(|other| other.name != text))
    };
    if let Some(text) = only.iter().find(|text| !all.iter().any(|step| selects(text, step))) {
        let names: Vec<&str> = all.iter().map(|step| step.name).collect();
        return Err(format!("--only {text} matches no step; the steps are {}", names.join(", ")).into());
    }
    Ok(all.iter().filter(|step| only.is_empty() || only.iter().any(|text| selects(text, step))).collect())
}

impl Step {
    const fn new(name: &'static str, action: Action) -> Step {
        Step { name, action, site: Site::Disk, every_round: &[], odd_rounds: &[], once: &[] }
    }

    const fn at(self, site: Site) -> Step {
        Step { site, ..self }
    }

    const fn every(self, every_round: &'static [Peer]) -> Step {
        Step { every_round, ..self }
    }

    const fn odd(self, odd_rounds: &'static [Peer]) -> Step {
        Step { odd_rounds, ..self }
    }

    const fn once(self, once: &'static [Peer]) -> Step {
        Step { once, ..self }
    }

    /// The peers of a round, in their order. The order is reversed each time, so that no peer always runs first.
    pub fn peers(&self, round: usize) -> Vec<Peer> {
        let mut peers = [self.every_round, if round % 2 == 1 { self.odd_rounds } else { &[] }].concat();
        let count = if self.every_round.is_empty() { round.div_ceil(2) } else { round };
        if count.is_multiple_of(2) {
            peers.reverse();
        }
        peers
    }
}

const LOAD: Action = Shared(loads::run);
const BROKERS: &[Peer] = &[Ringlog, Baseline, Kafka];
const BUILDS: &[Peer] = &[Ringlog, Baseline];

/// The steps of `--readme`. Each runs its own rounds. At a site, Kafka's JVMs also profit from the earlier steps.
pub const README: &[Step] = &[
    // The first, so that no other broker holds memory or disk space.
    Step::new("first-second", Own(steady::first_second::new_brokers)),
    Step::new("produce-one-record", Shared(|turn, server| in_rounds(turn, server, loads::run))),
    Step::new("produce-one-in-flight", Shared(|turn, server| in_rounds(turn, server, loads::run))),
    Step::new("consume-backlog", Shared(|turn, server| in_rounds(turn, server, backlog::consume))),
    Step::new("saturated", Shared(steady::saturated)),
    Step::new("fixed-rate", Shared(steady::fixed_rate)),
    Step::new("java", Shared(metered::java)).at(Site::Drives(1)),
    Step::new("backlog", Shared(|turn, server| metered::backlog::beside_producers(turn, server, 100)))
        .at(Site::Drives(1)),
    Step::new("tailing", Shared(tailing::one_load)).at(Site::Drives(3)),
    Step::new("replicated", Shared(metered::cluster::saturated)).at(Site::Drives(3)),
    // The last, because it loses warm JVMs.
    Step::new("kill", Shared(failover::kill)).at(Site::Drives(3)),
];

fn in_rounds(
    turn: &mut Turn,
    server: &mut Server,
    run: fn(&mut Turn, &mut Server) -> Outcome<()>,
) -> Outcome<()> {
    turn.repeat(&server.pids.clone(), |turn| run(turn, server))
}

/// The step of `--failover`, which runs its own rounds.
pub const FAILOVER: &[Step] = &[Step::new("faults", Shared(failover::all_faults)).at(Site::Cluster)];

/// The steps of `--background`. Here and in [`STEADY`], `--peers` can add the baseline to any step.
pub const BACKGROUND: &[Step] = &[
    Step::new("retention", Own(|turn| beside(turn, &[Kind::Retention]))).every(&[Ringlog]),
    Step::new("topic-deletion", Own(|turn| beside(turn, &[Kind::TopicDeletion]))).every(&[Ringlog]),
    Step::new("compaction", Own(|turn| beside(turn, &[Kind::Compaction]))).every(&[Ringlog]),
    Step::new("backlog-sealed", Own(|turn| beside(turn, &[Kind::SealedBacklog]))).every(&[Ringlog]),
    Step::new("backlog-active", Own(|turn| beside(turn, &[Kind::ActiveBacklog]))).every(&[Ringlog]),
    Step::new("copy", Own(|turn| beside(turn, &[Kind::Copy]))).every(&[Ringlog]),
    Step::new("backup", Own(|turn| beside(turn, &[Kind::Backup]))).every(&[Ringlog]),
    Step::new("search", Own(|turn| beside(turn, &[Kind::Search]))).every(&[Ringlog]),
    Step::new("start", Own(background::start)).every(&[Ringlog]),
    Step::new("restart", Own(background::restart)).every(&[Ringlog]),
    Step::new("all", Own(|turn| beside(turn, &Kind::COMBINED))).every(&[Ringlog]),
];
/// The steps that `--idle` leaves out.
pub const ONLY_UNDER_LOAD: [&str; 3] = ["start", "restart", "all"];

/// The steps of `--steady`. Kafka comes last in each, because it leaves the most memory to be freed.
pub const STEADY: &[Step] = &[
    Step::new("one-record", Own(steady::costs::one_record)).every(&[Bare, Ringlog, Baseline]),
    Step::new("tls", Own(steady::costs::tls)).every(&[Ringlog]),
    Step::new("partitions", Own(steady::costs::partitions)).every(&[Ringlog]),
    Step::new("eight-producers", Own(|turn| steady::on_new_broker(turn, steady::eight_producers)))
        .every(BUILDS),
    Step::new("large", Own(steady::large)).every(&[Disk, Bare, Ringlog]),
    Step::new("fixed-rate", Own(|turn| steady::on_new_broker(turn, steady::fixed_rate)))
        .every(&[Bare, Ringlog, Kafka]),
    Step::new("saturated", Own(|turn| steady::on_new_broker(turn, steady::saturated)))
        .every(&[Bare, Ringlog, Kafka]),
    Step::new("first-second", Own(steady::first_second::one_broker)).every(&[Bare, Ringlog, Kafka]),
    Step::new("first-second-replicated", Own(steady::first_second::three_replicas)).every(&[Ringlog]),
    Step::new("clients", Own(steady::clients::measure)).every(&[Ringlog, Kafka]),
];

/// The short loads on one broker.
pub const SINGLE: &[Step] = &[
    Step::new("produce-64k", LOAD).every(BROKERS).once(&[KafkaSynced, Bare]),
    Step::new("produce-900k-limited", LOAD).every(&[Ringlog]).once(&[Baseline]),
    Step::new("produce-64k-deep", LOAD).every(&[Ringlog]).odd(&[Baseline]),
    Step::new("produce-one-record", LOAD).every(BUILDS).odd(&[Kafka]).once(&[KafkaSynced, Bare]),
    Step::new("produce-one-in-flight", LOAD)
        .every(&[Bare, Ringlog, Baseline])
        .odd(&[Kafka])
        .once(&[KafkaSynced]),
    Step::new("end-to-end", LOAD).every(BUILDS).odd(&[Kafka]),
    Step::new("generator", Shared(clients::generator_check)).once(&[Kafka]),
    Step::new("consume-in-memory", Shared(backlog::in_memory)).odd(BROKERS),
    Step::new("produce-1000-partitions", LOAD).odd(BUILDS).once(&[Kafka, Bare]),
    Step::new("consume-backlog", Shared(backlog::consume)).every(&[Ringlog, Kafka]).odd(&[Baseline]),
    // Kafka's restart comes last, because it loses the warm JVM.
    Step::new("restart", Shared(backlog::restart)).odd(BUILDS),
    Step::new("restart-kafka", Shared(backlog::restart)).once(&[Kafka]),
    Step::new("request-one-in-flight", Own(counts::one_in_flight)).every(&[Counted]).once(&[BaselineCounted]),
    Step::new("request-pipelined", Own(counts::pipelined)).once(&[Counted, BaselineCounted]),
    Step::new("shards-used", Own(shards::used)).every(BUILDS),
    Step::new("shards-scaling", Own(shards::scaling)).every(&[Ringlog]),
    Step::new("shards-two", Own(shards::two)).odd(&[Baseline]),
    Step::new("shards-crossing", Own(shards::crossing)).once(&[Baseline]),
    Step::new("idle-three", Own(partitions::idle_cluster)).every(BUILDS),
    Step::new("first-record", Own(partitions::first_record)).odd(BROKERS),
    Step::new("idle-one", Own(partitions::idle)).odd(BUILDS).once(&[Kafka]),
];

/// The steps with three brokers.
pub const REPLICATED: &[Step] = &[
    Step::new("produce-64k", LOAD).every(BROKERS),
    Step::new("produce-900k", LOAD).every(BROKERS),
    Step::new("produce-one-record", LOAD).every(BROKERS),
    Step::new("produce-one-in-flight", LOAD).every(BROKERS),
    Step::new("produce-open-loop", LOAD).every(BROKERS),
    Step::new("end-to-end", LOAD).every(BROKERS),
    Step::new("consume-backlog", Shared(backlog::consume)).odd(BROKERS),
    Step::new("idle-three", Own(partitions::idle_cluster)).every(BUILDS).once(&[Kafka]),
];

/// The steps of `--moves`.
pub const MOVES: &[Step] = &[
    Step::new("plan", Own(moves::plan::measure)).every(&[Ringlog]),
    Step::new("rebalance", Own(moves::rebalance::measure)).every(&[Ringlog]),
    Step::new("idle-move", Shared(moves::idle::measure)).at(Site::Cluster).every(&[Ringlog, Kafka]),
];

/// The steps of `--directories`.
pub const DIRECTORIES: &[Step] = &[
    Step::new("one-shard", Own(|turn| directories::scaling(turn, 1))).every(&[Ringlog]),
    Step::new("two-shards", Own(|turn| directories::scaling(turn, 2))).every(&[Ringlog]),
    Step::new("move", Own(directories::moving)).every(&[Ringlog]),
    Step::new("failure", Own(directories::failure)).every(&[Ringlog]),
];

/// The steps of `--groups`. Each runs its own rounds.
pub const GROUPS: &[Step] = &[
    Step::new("join", Own(groups::rebalance::join)),
    Step::new("streams", Own(groups::streams::join)),
    Step::new("rebalance", Own(groups::rebalance::beside_produce)),
    Step::new("scaled-cpu", Own(groups::rebalance::scaled_cpu)),
    Step::new("scaled-memory", Own(groups::rebalance::scaled_memory)),
    Step::new("queue", Own(groups::queue::throughput)),
    Step::new("queue-from-disk", Own(groups::queue::from_disk)),
    Step::new("acknowledgement", Own(|turn| groups::queue::acknowledgement(turn, Layout::Default))),
    Step::new("replicated-acknowledgement", Own(|turn| groups::queue::acknowledgement(turn, Layout::Three))),
];

/// The steps of `--transfers`. Each runs its own rounds.
pub const TRANSFERS: &[Step] = &[
    Step::new("migration", Own(transfers::migration::measure)),
    Step::new("backup", Own(transfers::backup::backup)),
    Step::new("restore", Own(transfers::backup::restore)),
];

/// The steps of `--search`. Each runs its own rounds.
pub const SEARCH: &[Step] = &[
    Step::new("key", Own(search::key)),
    Step::new("scan", Own(|turn| search::scan(turn, Codec::None))),
    Step::new("scan-lz4", Own(|turn| search::scan(turn, Codec::Lz4))),
    Step::new("scan-zstd", Own(|turn| search::scan(turn, Codec::Zstd))),
];

/// The step of `--registry`, which runs its own rounds.
pub const REGISTRY: &[Step] = &[Step::new("schemas", Own(registry::measure))];

/// The steps of `--tiered`. Each runs its own rounds.
pub const TIERED: &[Step] = &[
    Step::new("produce", Own(tiered::produce)),
    Step::new("move", Own(tiered::moves)),
    Step::new("read", Own(|turn| tiered::read(turn, 1))),
    Step::new("read-many", Own(|turn| tiered::read(turn, 100))),
    Step::new("restart", Own(tiered::restart)),
];

/// The steps of `--security`. Each runs its own rounds.
pub const SECURITY: &[Step] = &[
    Step::new("plaintext", Own(security::plaintext::measure)),
    Step::new("acls", Own(security::acls::measure)),
    Step::new("token-groups", Own(security::groups::measure)),
    Step::new("tls", Own(security::tls::measure)),
    Step::new("quota", Own(security::quota::measure)),
    Step::new("kerberos", Own(security::kerberos::measure)),
];

/// The steps of `--compaction`. Each runs its own rounds.
pub const COMPACTION: &[Step] = &[
    Step::new("cleaner", Own(compaction::cleaner::measure)),
    Step::new("coordinator", Own(compaction::coordinator::measure)),
];

/// The step of `--compressed`, which runs its own rounds.
pub const COMPRESSED: &[Step] = &[Step::new("librdkafka", Own(compressed::measure))];

/// The steps of `--transactions`. Each runs its own rounds.
pub const TRANSACTIONS: &[Step] = &[
    Step::new("java", Own(transactions::java::measure)),
    Step::new("plain", Own(transactions::plain::measure)),
];

/// The step of `--tailing`.
pub const TAILING: &[Step] = &[Step::new("java", Own(tailing::measure))];

/// The steps of `--metered`.
pub const METERED: &[Step] = &[
    Step::new("16k", Own(metered::batches_of_16_kib)).every(BROKERS),
    Step::new("java", Shared(metered::java)).at(Site::Drives(1)).every(BROKERS),
    Step::new("2k", Own(metered::batches_of_2_kib)).every(BROKERS),
    Step::new("125k", Own(metered::batches_of_125_kib)).every(BROKERS),
    Step::new("replicated", Shared(metered::cluster::saturated)).at(Site::Drives(3)).every(BROKERS),
    Step::new("idempotent", Shared(metered::cluster::saturated_idempotent))
        .at(Site::Drives(3))
        .every(BROKERS),
    Step::new("stall", Shared(metered::cluster::stall)).at(Site::Drives(3)).every(BUILDS),
    Step::new("at-0.32", Own(|turn| metered::at_share(turn, 0.32))).every(BROKERS),
    Step::new("at-0.6", Own(|turn| metered::at_share(turn, 0.6))).every(BROKERS),
    Step::new("1-shard", Own(|turn| metered::small_commits(turn, 1))).every(BUILDS),
    Step::new("16-shards", Own(|turn| metered::small_commits(turn, 16))).every(BUILDS),
    Step::new("async", Own(metered::async_topic)).every(BUILDS),
    Step::new("quiet", Own(metered::quiet_topic)).every(BUILDS),
    Step::new("overload", Own(metered::overload)).every(BUILDS),
    Step::new("catch-up", Own(metered::cluster::catch_up)).every(BUILDS),
    Step::new("backlog", Shared(|turn, server| metered::backlog::beside_producers(turn, server, 100)))
        .at(Site::Drives(1))
        .every(BROKERS),
    Step::new("backlog-500", Shared(|turn, server| metered::backlog::beside_producers(turn, server, 500)))
        .at(Site::Drives(1))
        .every(BUILDS),
    Step::new("other-topic", Own(metered::backlog::beside_other_producers)).every(BROKERS),
    Step::new("shared", Own(metered::backlog::shared)).every(BROKERS),
    Step::new("recent", Own(metered::backlog::recent)).every(BROKERS),
    Step::new("cached", Own(metered::backlog::cached)).every(BROKERS),
];

//! The whole-cluster simulator. Each broker runs the real control node and one to four real shard machines, over a disk
//! that loses unsynced writes and a network that breaks. The simulator only carries their effects, injects faults, plays the
//! clients and checks.
//!
//! `RINGLOG_SIM_TRACE=1` prints all that happens in a seed.

mod broker;
mod drive;
mod history;
mod mutants;
mod originals;
mod tiered;
mod world;

use crate::counts::Counts;
use crate::seeds::{self, Simulated};
use ringlog_machine::base::rows::Row;
use world::{
    COMPACTION_EXPECTED, ELASTIC_EXPECTED, Fault, Promise, TRANSACTIONS_EXPECTED, World,
    a_large_elastic_cluster, all_lose_their_memory, an_elastic_cluster, an_unclean_election,
};

/// Everything that a run of enough seeds meets.
const EXPECTED: &[&str] = &[
    "records acknowledged",
    "records acknowledged by one broker",
    "records that waited for a disk, then for followers",
    "records acknowledged in memory",
    "records refused for want of replicas",
    "min ISR changed",
    "durability changed",
    "replicas lost while durability changes",
    "replicas lost on their way into sync",
    "leaderships begun",
    "logs cut",
    "logs that could not be cut",
    "logs that took no more records",
    "logs begun anew",
    "replicas asked out",
    "replicas asked in",
    "ISR changes whose leader crashed",
    "power losses",
    "process crashes",
    "power losses of all",
    "power losses of all but one",
    "brokers stopped in order",
    "preferred leaders restored",
    "disks replaced",
    "disks replaced while others lacked something",
    "directories restored",
    "batches sent again and found",
    "records lost",
    "direct writes",
    "records damaged",
    "connections lost at once",
    "links cut",
    "links cut one way",
    "voters frozen",
    "learners frozen",
    "controllers changed",
    "offsets committed",
    "committed offsets read",
    "states of groups written again",
    "requests to groups that were being loaded",
    "full disks",
    "slow disks",
    "brokers that rested",
    "voters cut off",
    "learners cut off",
    "ends of logs not told yet",
    "reads of files that met damage",
    "topics deleted",
    "topics created again",
    "log starts moved",
    "deletions acknowledged",
    "links that stayed cut",
    "connections that went silent",
    "disks that went on hanging",
    "brokers that stayed away",
    "partitions moved",
    "partitions given more replicas",
    "partitions given fewer replicas",
    "partitions led alone that got followers",
    "brokers fenced",
    "files read for followers",
    "batches consumed",
    "reads from followers",
    "records written with acks=0",
    "records acknowledged with acks=1",
    "appends that timed out",
    "appends failed by a shrinking ISR",
    "appends failed by a change of leader",
    "batches validated off the shard",
    "long polls woken by records",
    "long polls that timed out",
    "segments deleted by size",
    "segments deleted by age",
    "loads of groups that failed",
    "controllers crashed",
    "metadata snapshots installed",
    "connections between unequal shards",
    "restarts with another shard count",
    "kills, then restarts, then power losses",
];

/// Rows of the decision tables that it meets. The stories below meet the other elections; what else is missing here is so rare that
/// it takes a long run, or is met by no broker that keeps the rules: docs/internals/testing.md.
const ROWS: &[Row] = &[
    ("ISR change", "A replica that is to be in sync is not in service."),
    ("ISR change", "So it is."),
    ("ISR change", "The broker does not lead in this epoch."),
    ("ISR change", "The partition has changed since."),
    ("election", "eligible"),
    ("election", "in sync"),
    ("election", "nobody"),
    ("follower", "cut off, and needed"),
    ("follower", "cut off, and not needed"),
    ("follower", "has caught up"),
    ("follower", "is waited for"),
    ("follower", "late, and gets no further"),
    ("follower", "late, and needed"),
    ("follower", "late, and not needed"),
    ("truncation", "nothing that the follower has is in the leader's log"),
    ("truncation", "the follower has deleted all that it had, and the leader had that, too"),
    ("truncation", "the logs part inside the follower's"),
    ("truncation", "the same, and that is empty"),
];

impl Simulated for World {
    const SEEDS: u64 = 200;
    const SHORT: u64 = 30;
    const ENOUGH: u64 = 200;
    const EXPECTED: &'static [&'static str] = EXPECTED;
    const ROWS: &'static [Row] = ROWS;
    const REPEAT: &'static str = "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).run(counts)
    }
}

/// Worlds where nothing else happens than some faults, and a test of their seeds: some bugs show in one of a hundred of
/// these, and in one of thousands of others.
macro_rules! only {
    ($(#[$doc:meta] $world:ident, $test:ident: [$($fault:ident),*] $(of $promise:ident)?, meets $met:tt;)*) => {
        $(
            #[$doc]
            struct $world;

            impl Simulated for $world {
                const SEEDS: u64 = 20;
                const ENOUGH: u64 = 20;
                const EXPECTED: &'static [&'static str] = &$met;
                const REPEAT: &'static str = concat!(
                    "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::",
                    stringify!($test)
                );

                fn run(seed: u64, counts: &mut Counts) -> u64 {
                    World::with_only(seed, &[$(Fault::$fault),*])$(.promising(Promise::$promise))?.run(counts)
                }
            }

            #[test]
            fn $test() {
                seeds::run_all::<$world>();
            }
        )*
    };
}

only! {
    /// Brokers lose records, on their disks and from their memory.
    OnlyLosses, seeds_with_losses: [LoseRecords, LoseRecords, PowerLoss, Mend] of Copies,
        meets ["records acknowledged", "records lost", "power losses"];
    /// Links break and heal.
    OnlyLinks, seeds_with_links: [CutLink, Mend], meets ["records acknowledged", "links cut"];
}

/// All faults, with replication throttles on both sides.
struct Throttled;

impl Simulated for Throttled {
    const SEEDS: u64 = 40;
    const SHORT: u64 = 16;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = &["records acknowledged", "replicas asked in"];
    const ROWS: &'static [Row] = &[
        ("throttle", "the follower defers records"),
        ("throttle", "the follower drops records"),
        ("throttle", "the leader waits for credit"),
    ];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_throttles";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).throttled().run(counts)
    }
}

#[test]
fn seeds_with_throttles() {
    seeds::run_all::<Throttled>();
}

/// All faults, with more idempotent producers than the shards have memory for.
struct ManyProducers;

impl Simulated for ManyProducers {
    const SEEDS: u64 = 20;
    const ENOUGH: u64 = 20;
    const EXPECTED: &'static [&'static str] = &["new producers refused", "batches sent again and found"];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_many_producers";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).with_many_producers().run(counts)
    }
}

#[test]
fn seeds_with_many_producers() {
    seeds::run_all::<ManyProducers>();
}

/// The administrator has a replica lead that lacks records.
struct OnlyUnclean;

impl Simulated for OnlyUnclean {
    const SEEDS: u64 = 20;
    const EXPECTED: &'static [&'static str] = &["records acknowledged", "logs cut", "log starts moved"];
    const ROWS: &'static [Row] = &[("election", "any")];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::unclean_elections";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        an_unclean_election(seed, counts)
    }
}

#[test]
fn unclean_elections() {
    seeds::run_all::<OnlyUnclean>();
}

/// All replicas lose records that were acknowledged from their memory.
struct OnlyUnsynced;

impl Simulated for OnlyUnsynced {
    const SEEDS: u64 = 20;
    const EXPECTED: &'static [&'static str] = &["records acknowledged in memory"];
    const ROWS: &'static [Row] = &[("election", "last known")];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::memory_lost_everywhere";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        all_lose_their_memory(seed, counts)
    }
}

#[test]
fn memory_lost_everywhere() {
    seeds::run_all::<OnlyUnsynced>();
}

/// A majority of the voters is lost for good.
struct LostQuorum;

impl Simulated for LostQuorum {
    const SEEDS: u64 = 40;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::lost_quorum::LOST_QUORUM_EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::lost_quorums";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::lost_quorum::a_lost_quorum(seed, counts)
    }
}

#[test]
fn lost_quorums() {
    seeds::run_all::<LostQuorum>();
}

/// The balancer is on, and up to eight brokers join, drain and die.
struct Elastic;

impl Simulated for Elastic {
    const SEEDS: u64 = 40;
    const SHORT: u64 = 16;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = ELASTIC_EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim -- --exact cluster::elastic_clusters";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        an_elastic_cluster(seed, counts)
    }
}

#[test]
fn elastic_clusters() {
    seeds::run_all::<Elastic>();
}

/// The same with 12 to 100 brokers.
struct LargeElastic;

impl Simulated for LargeElastic {
    const SEEDS: u64 = 1;
    // Leaves the clusters of 100 brokers to longer runs.
    const FIRST: u64 = 2;
    const ENOUGH: u64 = 100;
    const EXPECTED: &'static [&'static str] = ELASTIC_EXPECTED;
    const REPEAT: &'static str = "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim -- --exact cluster::large_elastic_clusters";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        a_large_elastic_cluster(seed, counts)
    }
}

#[test]
fn large_elastic_clusters() {
    seeds::run_all::<LargeElastic>();
}

#[test]
fn seeds() {
    seeds::run_all::<World>();
}

/// ACLs are created and deleted during the faults.
struct WithAcls;

impl Simulated for WithAcls {
    const SEEDS: u64 = 20;
    const EXPECTED: &'static [&'static str] = &["ACLs created", "ACLs deleted", "ACL changes that failed"];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::acl_changes";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).with_acls().run(counts)
    }
}

#[test]
fn acl_changes() {
    seeds::run_all::<WithAcls>();
}

/// All faults, with compacted topics.
struct Compacted;

impl Simulated for Compacted {
    const SEEDS: u64 = 30;
    const SHORT: u64 = 16;
    const ENOUGH: u64 = 100;
    const EXPECTED: &'static [&'static str] = COMPACTION_EXPECTED;
    const ROWS: &'static [Row] = &[
        ("purge", "an empty log adopts the leader's offset"),
        ("purge", "the follower may have missed a tombstone"),
    ];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_compaction";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).compacted().run(counts)
    }
}

#[test]
fn seeds_with_compaction() {
    seeds::run_all::<Compacted>();
}

/// All faults, with transactional workers.
struct Transactional;

impl Simulated for Transactional {
    const SEEDS: u64 = 30;
    const SHORT: u64 = 16;
    const ENOUGH: u64 = 50;
    const EXPECTED: &'static [&'static str] = TRANSACTIONS_EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_transactions";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::new(seed).transactional().run(counts)
    }
}

#[test]
fn seeds_with_transactions() {
    seeds::run_all::<Transactional>();
}

/// All faults, with the members of classic, consumer and share groups.
struct WithGroups;

impl Simulated for WithGroups {
    const SEEDS: u64 = 10;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::members::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_groups";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::members::run(seed, counts)
    }
}

#[test]
fn seeds_with_groups() {
    seeds::run_all::<WithGroups>();
}

/// All faults, with classic and consumer groups that rebalance and migrate all the time.
struct Rebalancing;

impl Simulated for Rebalancing {
    const SEEDS: u64 = 10;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::members::REBALANCES_EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_rebalances";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::members::run_rebalances(seed, counts)
    }
}

#[test]
fn seeds_with_rebalances() {
    seeds::run_all::<Rebalancing>();
}

/// All faults, with a streams group whose threads start, stop and crash all the time.
struct WithStreams;

impl Simulated for WithStreams {
    const SEEDS: u64 = 5;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::members::streams::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_streams";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::members::streams::run(seed, counts)
    }
}

#[test]
fn seeds_with_streams() {
    seeds::run_all::<WithStreams>();
}

/// Brokers have up to three data directories. Drives fail, and replicas move between them.
struct WithDirectories;

impl Simulated for WithDirectories {
    const SEEDS: u64 = 40;
    // Not every short run has a move during a reassignment.
    const FIRST: u64 = 21;
    const EXPECTED: &'static [&'static str] = world::directories::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_directories";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::directories::run(seed, counts)
    }
}

#[test]
fn seeds_with_directories() {
    seeds::run_all::<WithDirectories>();
}

/// All faults during backups and a restore, with transactions and compaction.
struct WithBackups;

impl Simulated for WithBackups {
    const SEEDS: u64 = 10;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::transfers::backups::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_backups";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::transfers::backups::run(seed, counts)
    }
}

#[test]
fn seeds_with_backups() {
    seeds::run_all::<WithBackups>();
}

/// All faults in both clusters of a migration.
struct WithMigrations;

impl Simulated for WithMigrations {
    const SEEDS: u64 = 10;
    const ENOUGH: u64 = 40;
    const EXPECTED: &'static [&'static str] = world::transfers::migrations::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_migrations";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::transfers::migrations::run(seed, counts)
    }
}

#[test]
fn seeds_with_migrations() {
    seeds::run_all::<WithMigrations>();
}

/// All faults, with the durability `quorum` and stalling drives.
struct WithStalls;

impl Simulated for WithStalls {
    const SEEDS: u64 = 64;
    const EXPECTED: &'static [&'static str] = world::stalls::EXPECTED;
    const ROWS: &'static [Row] =
        &[("comparison", "the unverified log is complete"), ("comparison", "the witness has more")];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_stalls";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::stalls::run(seed, counts)
    }
}

#[test]
fn seeds_with_stalls() {
    seeds::run_all::<WithStalls>();
}

/// One lasting partial fault.
struct HalfBroken;

impl Simulated for HalfBroken {
    const SEEDS: u64 = 32;
    const EXPECTED: &'static [&'static str] = world::half_broken::EXPECTED;
    const ROWS: &'static [Row] = &[];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_partial_faults";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::half_broken::run(seed, counts)
    }
}

#[test]
fn seeds_with_partial_faults() {
    seeds::run_all::<HalfBroken>();
}

/// All faults, while partitions move between shards.
struct WithShardMoves;

impl Simulated for WithShardMoves {
    const SEEDS: u64 = 44;
    const EXPECTED: &'static [&'static str] = world::shard_moves::EXPECTED;
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim cluster::seeds_with_shard_moves";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        world::shard_moves::run(seed, counts)
    }
}

#[test]
fn seeds_with_shard_moves() {
    seeds::run_all::<WithShardMoves>();
}

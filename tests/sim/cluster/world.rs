//! The event loop: everything that happens in a cluster, in the order of its time.
//!
//! | file | what it does |
//! |---|---|
//! | `node` | a host: its disk, its clock and its process |
//! | `control`, `io`, `wires` | carry the effects of control nodes, of shards, and of replication connections |
//! | `clients`, `producers`, `groups`, `admin` | play consumers, producers, group members and the administrator |
//! | `faults`, `lasting`, `scenarios`, `directed` | inject random faults, one permanent fault, and fixed sequences |
//! | `safety`, `sharding`, `well` | check what must always hold, which shards hold a partition, and that the cluster converges |
//! | `elastic`, `operator`, `loads` | run a cluster with the balancer on: its operator, and the sizes that brokers report |
//! | `moves`, `balanced` | check every move, and the state in which the balancer comes to rest |
//! | `compaction`, `tombstones` | write and check compacted topics; directed histories for them |
//! | `producer_budget` | has more idempotent producers than the shards have memory for |
//! | `workers`, `transactions` | play transactional producers; carry their calls, and check atomicity |
//! | `lost_quorum` | loses most voters for good, and recovers the survivors |
//! | `directories` | gives brokers several drives, fails them, and moves replicas between them |
//! | `members` | plays the members of classic, consumer and share groups, and checks them |
//! | `transfers` | backs a cluster up, and restores or migrates it into a second one |
//! | `tiering` | archives topics in a faulty object store, and checks both tiers |
//! | `stalls` | stalls drives with the durability `quorum`; handovers and demotion |
//! | `half_broken` | keeps one broker or link half alive, and checks that the others serve without flapping |
//! | `shard_moves` | moves partitions between shards, and aims faults at that |
//! | `metered` | gives the drives limits on bytes and operations, and makes the shards gather batches |
//! | `copies` | damages several replicas at once and cuts the power of all brokers, with any number of replicas |
//! | `security` | changes ACLs, and checks that acknowledged changes hold |

mod admin;
mod balanced;
mod clients;
mod compaction;
mod control;
mod copies;
pub mod directed;
pub mod directories;
mod elastic;
mod faults;
mod groups;
pub mod half_broken;
mod io;
mod lasting;
mod loads;
pub mod lost_quorum;
pub mod members;
pub mod metered;
mod moves;
mod node;
mod operator;
pub mod producer_budget;
mod producers;
mod safety;
mod scenarios;
mod security;
pub mod shard_moves;
mod sharding;
pub mod stalls;
pub mod tiering;
mod tombstones;
mod transactions;
pub mod transfers;
mod well;
mod wires;
mod workers;

use super::broker::{Process, Shard, Sizes};
use super::history::History;
use super::originals::Originals;
use crate::counts::Counts;
use crate::rng::Rng;
use crate::trace::Trace;
pub use clients::Request;
pub use compaction::COMPACTION_EXPECTED;
use control::ControlEvent;
pub use control::Proposer;
use directories::{Directories, DirectoryEvent};
use elastic::Elastic;
pub use elastic::{ELASTIC_EXPECTED, a_large_elastic_cluster, an_elastic_cluster};
pub use faults::Fault;
use groups::Group;
use io::ShardEvent;
use members::{MemberEvent, Members};
use node::Node;
pub use node::Promise;
use producers::Producer;
use ringlog_machine::base::levels::{LEVEL_FLOOR, LEVEL_MAX};
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::config;
use ringlog_machine::cluster::metadata::{Command, Image, Partition};
use ringlog_machine::coordinators::coordinator::SnapshotPolicy;
use ringlog_machine::data_plane::call::Call;
use ringlog_machine::data_plane::partition::Settings;
use ringlog_machine::data_plane::replica::archive::ArchiveOptions;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{LogSettings, StoreSettings};
use ringlog_storage::wal::writer::WalSettings;
pub use scenarios::{
    a_leader_is_emptied_before_a_log_begins_anew, all_lose_their_memory, an_unclean_election,
};
use security::AclAdmin;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use tiering::{Tiering, TieringEvent};
pub use transactions::TRANSACTIONS_EXPECTED;
use transactions::Transactions;
use wires::{Frame, Wire};

/// How often a condition that the world waits for is evaluated.
const POLL_US: u64 = 10_000;
/// How long the cluster may take to converge after the last fault.
const CALM_US: u64 = 30_000_000;

/// A shard of the process that runs on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShardId {
    at: usize,
    shard: usize,
}

/// A scheduled event.
enum Event {
    /// For a node's control plane, if this run of its process has not ended.
    Control(usize, u64, ControlEvent),
    /// For a shard, if this run of its process has not ended.
    Shard(ShardId, u64, ShardEvent),
    /// A frame arrives on a replication connection.
    Frame(u64, Frame),
    /// A replication connection breaks.
    Break(u64),
    /// A message about a transaction or a share group arrives.
    Call(ShardId, Box<Call>),
    /// The transactional worker with this ticket sends a request.
    Worker(u64),
    Fault,
    Stall,
    MoveShards,
    DisturbShardMove(ShardId),
    Client,
    Admin,
    /// Retries a write that must succeed.
    Write(PartitionKey),
    Start(usize),
    PowerLoss(usize),
    Replace(usize),
    /// Checks whether a replaced disk has been refilled, so that the next one may go.
    Replaced,
    Restore(usize),
    /// In an elastic cluster: the next request of the constant load.
    Load,
    /// In an elastic cluster: measures the disks, and looks at the brokers and the quorum.
    Survey,
    Directory(DirectoryEvent),
    Tiering(Box<TieringEvent>),
    Member(Box<MemberEvent>),
}

/// A cluster, its clients and its checkers.
pub struct World {
    rng: Rng,
    now_us: u64,
    /// The source of event numbers, tokens and connection numbers.
    last_id: u64,
    queue: BTreeMap<(u64, u64), Event>,
    nodes: Vec<Node>,
    /// The nodes that vote in Raft. The others are learners.
    voters: Range<usize>,
    /// The metadata level that the cluster gets once its founders have registered.
    founder_level: i16,
    /// The newest image that any node has applied, and its partitions.
    image: Arc<Image>,
    keys: Vec<PartitionKey>,
    /// The node that was the active controller in each term.
    controllers: BTreeMap<u64, usize>,
    wires: BTreeMap<u64, Wire>,
    /// Pairs of brokers that cannot replicate to each other.
    cut: BTreeSet<(usize, usize)>,
    /// The first cannot send replication frames to the second.
    cut_one_way: BTreeSet<(usize, usize)>,
    /// The first cannot send control messages to the second.
    cut_control: BTreeSet<(usize, usize)>,
    history: History,
    originals: Rc<RefCell<Originals>>,
    /// Each partition's idempotent producer.
    producers: BTreeMap<PartitionKey, Producer>,
    /// The partitions with a pending [`Event::Write`].
    unwritten: BTreeSet<PartitionKey>,
    /// The only group in each partition of the offsets topic.
    groups: BTreeMap<PartitionKey, Group>,
    /// The administrator's commands. The first is retried until the controller replies.
    commands: VecDeque<Command>,
    counts: Counts,
    trace: Trace,
    sizes: Sizes,
    /// Every broker's static settings.
    settings: config::Settings,
    is_calm: bool,
    promise: Promise,
    /// A disk is about to be replaced, or was and has not been refilled.
    is_replacing: bool,
    /// The longest time between two faults.
    fault_every_us: u64,
    /// The faults of this world, each repeated by its weight.
    faults: Vec<Fault>,
    topics: u64,
    elastic: Elastic,
    directories: Directories,
    acl_admin: AclAdmin,
    transactions: Transactions,
    members: Members,
    server: transfers::Server,
    tiering: Tiering,
    shard_moves: shard_moves::ShardMoves,
    copies: copies::Copies,
    has_stalls: bool,
    metered: Option<metered::Metered>,
    is_traced: bool,
}

fn sizes(rng: &mut Rng) -> Sizes {
    let kib = |n: u64| n << 10;
    let file_bytes = kib(rng.pick(&[128, 128, 256, 512]));
    Sizes {
        checkpoint_step: 1024,
        store: StoreSettings {
            wal: WalSettings {
                file_bytes,
                max_bytes: 4 * file_bytes,
                commits_in_flight: rng.between(1, 5) as usize,
            },
            memory_bytes: kib(rng.pick(&[32, 1024])) as usize,
            checkpoint_bytes: kib(256),
            checkpoint_ms: rng.pick(&[200, 3000]),
            deltas_max: rng.pick(&[1, 4, 32]),
            write_bytes: kib(rng.pick(&[4, 256])),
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
        archive: ArchiveOptions::default(),
        snapshots: SnapshotPolicy {
            growth_bytes: kib(rng.pick(&[1, 8])),
            retention_ms: rng.pick(&[0, 500]),
            check_interval_ms: 100,
        },
    }
}

impl World {
    /// The world of a seed: three to six brokers, of which three or five vote.
    pub fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let brokers = rng.between(3, 6) as usize;
        let voters = if brokers >= 5 && rng.percent(50) { 5 } else { 3 };
        World::with_nodes(rng, brokers, 0..voters)
    }

    fn with_nodes(mut rng: Rng, brokers: usize, voters: Range<usize>) -> World {
        let promises = [Promise::Copies, Promise::Copies, Promise::Copies, Promise::Disks, Promise::Memory];
        let settings = [
            ("replica.high.watermark.checkpoint.interval.ms", "300"),
            ("log.retention.check.interval.ms", "1000"),
            ("log.cleaner.backoff.ms", "100"),
            ("ringlog.cleaner.replica.wait.ms", "0"),
            // Only `with_stalls` has the checks for a new cluster's default, `quorum`.
            ("ringlog.durability", "commit"),
        ];
        World {
            sizes: sizes(&mut rng),
            promise: rng.pick(&promises),
            fault_every_us: rng.pick(&[150_000, 1_000_000, 1_000_000]),
            faults: faults::some(&mut rng),
            nodes: Node::cluster(&mut rng, brokers, voters.clone()),
            metered: metered::Metered::if_wanted(&mut rng),
            rng,
            now_us: 0,
            last_id: 0,
            queue: BTreeMap::new(),
            voters,
            founder_level: LEVEL_MAX,
            image: Arc::default(),
            keys: Vec::new(),
            controllers: BTreeMap::new(),
            wires: BTreeMap::new(),
            cut: BTreeSet::new(),
            cut_one_way: BTreeSet::new(),
            cut_control: BTreeSet::new(),
            history: History::default(),
            originals: Rc::default(),
            producers: BTreeMap::new(),
            unwritten: BTreeSet::new(),
            groups: BTreeMap::new(),
            commands: VecDeque::new(),
            counts: Counts::new(super::EXPECTED),
            trace: Trace::default(),
            settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            is_calm: true,
            is_replacing: false,
            topics: 0,
            elastic: Elastic::disabled(),
            directories: Directories::default(),
            acl_admin: AclAdmin::default(),
            transactions: Transactions::default(),
            members: Members::default(),
            server: transfers::Server::default(),
            tiering: Tiering::default(),
            shard_moves: shard_moves::ShardMoves::default(),
            copies: copies::Copies::default(),
            has_stalls: false,
            is_traced: std::env::var_os("RINGLOG_SIM_TRACE").is_some(),
        }
    }

    /// The world of a seed, with only these faults.
    pub fn with_only(seed: u64, faults: &[Fault]) -> World {
        World { faults: faults.to_vec(), ..World::new(seed) }
    }

    /// Sets what acknowledged records must survive.
    pub fn promising(self, promise: Promise) -> World {
        World { promise, ..self }
    }

    /// Adds replication throttles.
    pub fn throttled(mut self) -> World {
        for side in ["leader", "follower"] {
            let rate = self.rng.pick(&["50000", "400000"]);
            self.settings.insert(format!("{side}.replication.throttled.rate"), rate.to_owned());
        }
        self
    }

    /// Runs the seed. Returns the hash of all that happened.
    pub fn run(mut self, counts: &mut Counts) -> u64 {
        self.set_up();
        self.inject_faults(8_000_000);
        self.check_convergence();
        self.go_on_without_one();
        self.finish(counts)
    }

    /// Forms the cluster, and creates its topics.
    fn set_up(&mut self) {
        // The administrator may raise the level later.
        self.founder_level = self.rng.pick(&[LEVEL_FLOOR, LEVEL_MAX]);
        self.form();
        self.create_topic();
        self.create_topic();
        self.create_offsets_topic();
        if self.transactions.is_enabled {
            self.create_transaction_topics();
        }
        self.await_commands();
        if self.tiering.is_enabled {
            self.set_up_tiering();
        }
    }

    fn start_clients_and_faults(&mut self) {
        self.is_calm = false;
        self.after(1_000, Event::Client);
        self.after(500_000 / self.metered.as_ref().map_or(1, |it| it.shortening), Event::Fault);
        if self.shard_moves.is_enabled {
            self.after(100_000, Event::MoveShards);
        }
        if self.has_stalls {
            self.after(100_000, Event::Stall);
        }
        if self.promise == Promise::Copies && !self.directories.is_enabled && self.rng.percent(50) {
            // Also in worlds whose faults replace no disk.
            let (at, pause) = (self.rng.index(self.nodes.len()), self.rng.between(10_000, 2_000_000));
            self.is_replacing = true;
            self.after(pause, Event::Replace(at));
        }
    }

    /// Runs clients and random faults for some seconds.
    fn inject_faults(&mut self, longest_us: u64) {
        self.start_clients_and_faults();
        let chaos =
            self.rng.between(2_000_000, longest_us) / self.metered.as_ref().map_or(1, |it| it.shortening);
        if self.acl_admin.is_enabled {
            self.change_acls(chaos);
        } else {
            self.until(chaos, |_| false);
        }
        self.transactions.workers.clear();
        self.calm();
    }

    fn check_convergence(&mut self) {
        self.until_well();
        if self.transactions.is_enabled {
            self.check_transactions();
        }
        self.check_acls(&self.image);
        self.compare();
        self.check_shards();
        self.check_commits_are_kept();
        self.write_everywhere();
        let is_done = self.until(CALM_US, |world| world.is_all_answered() && world.is_well());
        assert!(is_done, "requests are not answered though all was well: {}", self.ails());
        self.check_compaction_converges();
        if self.tiering.is_enabled {
            self.check_archives_converge();
        }
        self.consume_everything();
    }

    fn finish(mut self, counts: &mut Counts) -> u64 {
        counts.merge(&self.counts);
        self.trace.note("end", "", self.now_us ^ self.last_id << 32);
        self.trace.value()
    }

    /// Starts all brokers, and waits until they serve.
    fn form(&mut self) {
        (0..self.nodes.len()).for_each(|at| self.start(at));
        self.until_well();
    }

    fn log(&self, message: impl FnOnce() -> String) {
        if self.is_traced {
            eprintln!("{:>9.3} {}", self.now_us as f64 / 1000.0, message());
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn after(&mut self, delay_us: u64, event: Event) {
        let number = self.next_id();
        self.queue.insert((self.now_us + delay_us, number), event);
    }

    fn on_control(&mut self, at: usize, delay_us: u64, event: ControlEvent) {
        self.after(delay_us, Event::Control(at, self.nodes[at].run, event));
    }

    fn on_shard(&mut self, id: ShardId, delay_us: u64, event: ShardEvent) {
        self.after(delay_us, Event::Shard(id, self.nodes[id.at].run, event));
    }

    /// Runs events until a condition holds. Returns false if the time is up first.
    fn until(&mut self, longest_us: u64, is_so: impl Fn(&World) -> bool) -> bool {
        self.until_every(POLL_US, longest_us, is_so)
    }

    fn until_every(&mut self, interval_us: u64, longest_us: u64, is_so: impl Fn(&World) -> bool) -> bool {
        let end_us = self.now_us + longest_us;
        let mut poll_us = self.now_us;
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= end_us) {
            let ((due_us, number), event) = entry.remove_entry();
            self.now_us = due_us;
            match self.blocked_until_us(&event) {
                // It keeps its number, so that delayed events stay in the order in which they were sent.
                until_us if until_us > due_us => drop(self.queue.insert((until_us, number), event)),
                _ => self.dispatch(event),
            }
            if self.now_us >= poll_us {
                poll_us = self.now_us + interval_us;
                if is_so(self) {
                    return true;
                }
            }
        }
        // A stalled job may have run the world for longer.
        self.now_us = end_us.max(self.now_us);
        false
    }

    fn blocked_until_us(&self, event: &Event) -> u64 {
        match event {
            Event::Shard(id, _, ShardEvent::Commit { .. }) => {
                self.nodes[id.at].frozen_until_us.max(self.nodes[id.at].stalled_until_us)
            }
            Event::Control(at, ..) | Event::Shard(ShardId { at, .. }, ..) => self.nodes[*at].frozen_until_us,
            Event::Frame(number, frame) => self.frame_blocked_until_us(*number, frame),
            _ => 0,
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Control(at, run, event) if self.nodes[at].is_run(run) => self.control_event(at, event),
            Event::Shard(id, run, event) if self.nodes[id.at].is_run(run) => self.shard_event(id, event),
            Event::Control(..) | Event::Shard(..) => {}
            Event::Frame(number, frame) => self.deliver(number, frame),
            Event::Break(number) => self.break_wire(number),
            Event::Call(to, call) => self.deliver_call(to, call),
            Event::Worker(ticket) => self.work(ticket),
            Event::Fault => self.fault(),
            Event::Stall => self.random_stall(),
            Event::MoveShards => self.move_shards(),
            Event::DisturbShardMove(id) => self.disturb_shard_move(id),
            Event::Client => self.client(),
            Event::Admin => self.submit_command(),
            Event::Write(key) => self.write(key),
            Event::Start(at) => self.start(at),
            Event::PowerLoss(at) if !self.is_calm => {
                let downtime_us =
                    if self.has_stalls { self.rng.pick(&[10_000, 300_000, 2_000_000]) } else { 10_000 };
                self.lose_power(at, downtime_us)
            }
            Event::PowerLoss(_) => {}
            Event::Replace(at) => self.replace_disk(at),
            Event::Replaced => self.await_copies(),
            Event::Restore(at) => self.restore_directory(at),
            Event::Load => self.constant_load(),
            Event::Survey => self.survey(),
            Event::Directory(event) => self.directory_event(event),
            Event::Tiering(event) => self.tiering_event(*event),
            Event::Member(event) => self.member_event(*event),
        }
    }

    /// The clocks of a node.
    fn time(&self, at: usize) -> Time {
        self.nodes[at].time(self.now_us)
    }

    /// Whether a node has a process that is not frozen.
    fn is_awake(&self, at: usize) -> bool {
        self.nodes[at].process.is_some() && self.nodes[at].frozen_until_us <= self.now_us
    }

    fn process(&mut self, at: usize) -> &mut Process {
        self.nodes[at].process.as_mut().expect("the process is running")
    }

    fn shard(&self, id: ShardId) -> &Shard {
        &self.nodes[id.at].shards()[id.shard]
    }

    fn shard_mut(&mut self, id: ShardId) -> &mut Shard {
        &mut self.process(id.at).shards[id.shard]
    }

    /// The shard of a broker that has a partition open.
    fn shard_with(&self, at: usize, key: &PartitionKey) -> Option<ShardId> {
        self.nodes[at].shard_of(key).map(|shard| ShardId { at, shard })
    }

    /// A partition in the newest image.
    fn record(&self, key: &PartitionKey) -> &Partition {
        self.image.partition(key.topic, key.partition).expect("the partition exists")
    }

    fn topic_name(&self, key: &PartitionKey) -> String {
        self.image.topic(key.topic).expect("the topic exists").name.to_string()
    }

    /// The shard that the newest image makes a partition's leader, if it knows that and is not frozen.
    fn leader(&self, key: &PartitionKey) -> Option<ShardId> {
        let at = self.record(key).leader? as usize;
        self.nodes[at].replica(key)?.led_epoch()?;
        self.shard_with(at, key).filter(|_| self.is_awake(at))
    }
}

//! The state that all threads of one broker process share, grouped by owner.
//!
//! | file | what it holds |
//! |---|---|
//! | `connections` | the counts and limits of client connections |
//! | `overrides` | the connection limits of single hosts, and their addresses |
//! | `data_dir` | a data directory: its files, its space and its health |
//! | `data_dirs` | all data directories, and their devices |
//! | `index_list` | the key index files of a data directory, at a start and a stop |
//! | `image_changes` | the differences between the latest images |
//! | `links` | packet loss towards each peer, and whether the controller responds |
//! | `probes` | the requests that health checks have sent to the executors |
//! | `control_message` | the messages to the control executor |
//! | `exit` | ends the process |

mod connections;
mod control_message;
mod data_dir;
mod data_dirs;
mod exit;
mod image_changes;
mod index_list;
mod links;
mod overrides;
pub(crate) mod probes;

pub use control_message::ControlMessage;
pub(crate) use data_dir::{DataDir, DiskShare};
pub(crate) use data_dirs::{DataDirs, offline_directories};
pub(crate) use index_list::IndexList;

use crate::host::descriptors::peer_sockets;
use crate::remote::Remote;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::perturb::Source;
use crate::runtime::watchdog::Pulse;
use crate::search::Searches;
use crate::security::Security;
use crate::telemetry::cluster::ClusterCounters;
use crate::telemetry::counters::ShardCounters;
use crate::telemetry::io::IoMetrics;
use crate::telemetry::peers::PeerMetrics;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::sample::Sample;
use connections::Connections;
use ringlog_machine::base::awaited::Awaited;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::latency::Query;
use ringlog_machine::cluster::config::{BrokerConfig, QuorumConfig, Settings};
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::sharding::{Holders, Sharding};
use ringlog_machine::control_plane::files::directories::is_open_file_limit;
use ringlog_machine::data_plane::partition::Quotas;
use ringlog_machine::data_plane::replica::CleanerLimits;
use ringlog_machine::data_plane::replica::archive::ArchiveRates;
use ringlog_storage::compaction::KeyMap;
use ringlog_storage::store::VolumeIx;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use uuid::Uuid;

/// No node: ids are not negative.
pub const NOBODY: i32 = -1;

/// The shared state of one broker process. `M` is the shards' message type: it is a parameter because messages name the
/// shard, which holds this state. Other modules use the alias `shard::NodeState`.
pub(crate) struct SharedState<M> {
    /// `node.id`.
    pub node_id: i32,
    /// The number of data shards.
    pub shards: usize,
    pub identity: Identity,
    pub settings: StaticSettings,
    /// One for each shard.
    pub mailboxes: Vec<Mailbox<M>>,
    /// The control executor's mailbox.
    pub control: Mailbox<ControlMessage>,
    /// One for each shard.
    pub counters: Vec<Arc<ShardCounters>>,
    /// One for each shard, and then the control executor's.
    pub pulses: Vec<Arc<Pulse>>,
    pub control_plane: ControlPlane,
    pub data_dirs: DataDirs,
    pub replicas: Replicas,
    pub connections: Connections,
    pub security: Arc<Security>,
    pub searches: Arc<Searches>,
    pub recorder: Arc<Recorder>,
    /// The store of tiered storage, if that is enabled.
    pub remote: Option<Arc<Remote>>,
    pub lifecycle: Lifecycle,
    /// What tests pause and reorder.
    pub perturb: Source,
}

/// What this process registers with the controller, apart from its listeners.
pub(crate) struct Identity {
    pub incarnation: Uuid,
    /// `None` on a single node without a peer listener.
    pub peer_address: Option<(String, u16)>,
    pub rack: Option<String>,
    pub capacity: Capacity,
}

/// The configuration at the start, without the dynamic settings in the metadata.
pub(crate) struct StaticSettings {
    /// From the file, the environment and the command line.
    pub file: Settings,
    pub broker: BrokerConfig,
    pub quorum: QuorumConfig,
    /// `--upgrade`.
    pub upgrade: bool,
}

/// What the control executor publishes.
pub(crate) struct ControlPlane {
    /// The Raft leader, or [`NOBODY`] while it is unknown.
    pub leader: AtomicI32,
    pub counters: Arc<ClusterCounters>,
    pub peers: Arc<PeerMetrics>,
    pub image_changes: image_changes::ImageChanges,
    pub links: links::Links,
    pub probes: probes::SharedProbes,
}

/// What the replica managers of all shards share.
#[derive(Default)]
pub(crate) struct Replicas {
    /// The number of open partitions.
    pub partitions: AtomicUsize,
    /// The number of share sessions.
    pub share_sessions: AtomicUsize,
    /// Whether each shard is catching up a replica outside the ISR.
    pub shards_copying: Vec<AtomicBool>,
    /// Batches that must precede others of their producers. Locked only when a batch is refused, and when a log does not
    /// know a producer.
    pub awaited: Mutex<Awaited>,
    /// The replication quotas. A shard locks them ten times a second, and twice as often while it has throttled traffic.
    pub quotas: Mutex<Quotas>,
    /// Locked for each step of a compaction pass.
    pub cleaner_limits: Mutex<CleanerLimits>,
    /// Locked for each upload and download.
    pub archive_rates: Mutex<ArchiveRates>,
    /// The key map of the last pass, until the next one begins or the disk is idle.
    pub spare_key_map: Mutex<Option<KeyMap>>,
    /// Locked when a partition is opened, or changes its shard.
    pub holders: Mutex<Holders>,
}

impl Replicas {
    pub fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The progress of startup and shutdown.
#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Set once clients are accepted. Until then the shards may not be running.
    pub is_serving: AtomicBool,
    /// Set when the shutdown begins.
    pub is_stopping: AtomicBool,
    /// The shards that have no connections left, and wait for the others.
    pub shards_drained: AtomicUsize,
}

impl<M> SharedState<M> {
    pub fn new(
        node_id: i32,
        shards: usize,
        identity: Identity,
        settings: StaticSettings,
        data_dirs: DataDirs,
        security: Security,
    ) -> SharedState<M> {
        SharedState {
            node_id,
            shards,
            identity,
            searches: Arc::new(Searches::new(&settings.broker)),
            settings,
            mailboxes: per_shard(shards),
            control: Mailbox::default(),
            counters: per_shard(shards),
            pulses: per_shard(shards + 1),
            control_plane: ControlPlane {
                image_changes: Default::default(),
                links: Default::default(),
                probes: Default::default(),
                leader: AtomicI32::new(NOBODY),
                counters: Arc::default(),
                peers: Arc::default(),
            },
            data_dirs,
            replicas: Replicas { shards_copying: per_shard(shards), ..Replicas::default() },
            connections: Connections::new(shards),
            security: Arc::new(security),
            recorder: Arc::new(Recorder::new(shards)),
            remote: None,
            lifecycle: Lifecycle::default(),
            perturb: Source::current(),
        }
    }

    /// Reads the latency counters, which is too much work for a shard's thread. `name` returns the API of a slot.
    pub fn latency_sample(&self, query: &Query, name: fn(usize) -> &'static str) -> Sample {
        let devices = self.data_dirs.devices();
        let io = IoMetrics { shards: self.counters.clone(), devices: Box::new(move || devices.clone()) };
        let sample = Sample::collect(query, &io, &self.control_plane.counters, name);
        Sample { node_id: self.node_id, incarnation: self.identity.incarnation, ..sample }
    }

    /// Reserves descriptors for the connections with the other brokers of this image.
    pub fn reserve_descriptors(&self, image: &Image) {
        let peers = image.brokers().filter(|broker| broker.id != self.node_id);
        let sockets = peers.map(|peer| peer_sockets(self.shards, Sharding::of(peer).shards())).sum();
        self.connections.reserve(&self.data_dirs.descriptors(self.data_dirs.online().len()), sockets);
    }

    /// Whether produce requests for a directory are refused for lack of disk space.
    pub fn is_disk_low(&self, volume: VolumeIx) -> bool {
        self.data_dirs[volume].is_low.load(Ordering::Relaxed) || self.perturb.disk_is_full()
    }

    /// Ends the process after a failed write, sync or removal. If there are other directories, the next start leaves this
    /// one offline, unless the cause is an open file limit.
    pub fn fail_directory(&self, volume: VolumeIx, what: &str) {
        /// Later callers wait here, so that they do not end the process before the first failure is recorded.
        static FIRST_FAILURE: Once = Once::new();
        if self.data_dirs.online().len() == 1 {
            return exit::fatal(what);
        }
        let dir = &self.data_dirs[volume];
        dir.has_failed.store(true, Ordering::Relaxed);
        FIRST_FAILURE.call_once(|| {
            if !is_open_file_limit(what) {
                self.data_dirs.mark_failed(volume);
            }
            exit::fatal(&format!("data directory {}: {what}", dir.path.display()));
        });
    }

    /// Ends the process at once, because the state of the disk is unknown or a guarantee cannot be kept.
    pub fn fatal(&self, what: &str) {
        exit::fatal(what);
    }

    /// Ends the process, because the cluster does not admit it and the operator has to act.
    pub fn refused(&self, why: &str) {
        exit::refused(why);
    }
}

fn per_shard<T: Default>(shards: usize) -> Vec<T> {
    (0..shards).map(|_| T::default()).collect()
}

//! Legacy: the released [`Node`], for programs that run the executors themselves.

use super::data_dir::is_any_set;
use super::slot::Slot;
use super::{DataDir, DataDirs, Identity, NOBODY, StaticSettings, connections, exit};
use crate::control::ControlMessage;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::perturb::Source;
use crate::runtime::watchdog::Pulse;
use crate::security::Security;
use crate::shard::{Message, NodeState};
use crate::telemetry::cluster::ClusterCounters;
use crate::telemetry::metrics::{DiskRoom, ShardCounters};
use crate::telemetry::peers::PeerMetrics;
use ringlog_machine::base::awaited::Awaited;
use ringlog_machine::cluster::config::compat::BrokerConfig;
use ringlog_machine::cluster::config::{QuorumConfig, Settings};
use ringlog_machine::cluster::metadata::Capacity;
use ringlog_machine::data_plane::partition::shard_of;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::Disk;
use ringlog_storage::job::Files;
use ringlog_storage::reader::Segments;
use ringlog_storage::store::VolumeIx;
use std::collections::HashMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::Poll;
use uuid::Uuid;

/// Legacy: a frozen view of one broker process. Executors that are started with it read and write its fields in place.
pub struct Node {
    /// `node.id`.
    pub node_id: i32,
    /// Names this process.
    pub incarnation: Uuid,
    /// Where clients reach it.
    pub advertised: (String, u16),
    /// Where other brokers reach it; none where none can.
    pub peer_address: Option<(String, u16)>,
    /// Its rack.
    pub rack: Option<String>,
    /// What it was started with: file and command line.
    pub file: Settings,
    /// Its options as they were at the start.
    pub config: BrokerConfig,
    /// How the cluster's metadata are kept.
    pub quorum: QuorumConfig,
    /// Number of data shards.
    pub shards: usize,
    /// What its host offers.
    pub capacity: Capacity,
    /// The data folder.
    pub data_dir: PathBuf,
    /// The data folder's file system.
    pub disk: Arc<dyn Disk>,
    /// Handles of segment files being written.
    pub files: Arc<Files>,
    /// Segment files being read.
    pub segments: Arc<Segments>,
    /// One for each shard.
    pub mailboxes: Vec<Mailbox<Message>>,
    /// The control executor's.
    pub control: Mailbox<ControlMessage>,
    /// One for each shard.
    pub counters: Vec<Arc<ShardCounters>>,
    /// How the connections to other brokers stand.
    pub peer_metrics: Arc<PeerMetrics>,
    /// The control executor's.
    pub cluster: Arc<ClusterCounters>,
    /// One for each shard, and the control executor's last.
    pub pulses: Vec<Arc<Pulse>>,
    /// The node that leads the metadata, as far as this one knows; [`NOBODY`] where it knows none.
    pub metadata_leader: AtomicI32,
    /// Room on the data folder's file system, as it was looked at last.
    pub disk_room: Arc<DiskRoom>,
    /// The file system is so full that produce is refused.
    pub disk_low: AtomicBool,
    /// Whether each shard's store found no room lately.
    pub stores_full: Vec<AtomicBool>,
    /// Whether the disk keeps a commit of each shard waiting for longer than `replica.lag.time.max.ms`.
    pub stores_stuck: Vec<AtomicBool>,
    /// Whether each shard copies what its replicas that are out of sync lack.
    pub shards_copying: Vec<AtomicBool>,
    /// When the disk ended the last commit of any shard.
    pub committed_ms: AtomicU64,
    /// Partitions open on all shards.
    pub partitions: AtomicUsize,
    /// Client connections of each shard.
    pub connections: Vec<AtomicUsize>,
    /// Most connections of clients, in all and of one address: they may change while the broker runs.
    pub connections_max: [AtomicU32; 2],
    /// How many connections each client address has. Touched only when one comes or goes.
    pub clients: Mutex<HashMap<IpAddr, usize>>,
    /// Batches that must come before others of their producers. Touched only when one is refused, and when a log does not know
    /// a producer.
    pub awaited: Mutex<Awaited>,
    /// Shards that have no connections left and wait for the others.
    pub stopped: AtomicUsize,
    /// What tests pause and reorder.
    pub perturb: Source,
}

impl Node {
    /// The shard of a partition below metadata level 4, which has no shard keys.
    #[must_use]
    pub fn shard_of(&self, key: &PartitionKey) -> usize {
        shard_of(key, self.shards)
    }

    /// Ends the process at once, because the state of the disk is unknown or a guarantee cannot be kept.
    pub fn fatal(&self, what: &str) {
        exit::fatal(what);
    }

    /// Ends the process, because the cluster does not admit it and the operator has to act.
    pub fn refused(&self, why: &str) {
        exit::refused(why);
    }

    /// Applies the configured connection limits, within the host's limit on open files. Existing connections stay.
    pub fn limit_connections(&self, config: &BrokerConfig) {
        connections::set_limits(&self.connections_max, config.max_connections, config.max_connections_per_ip);
    }

    /// Counts a new connection from this address.
    ///
    /// # Errors
    /// At a limit: the total count, and that of the address.
    pub fn client_comes(&self, address: IpAddr) -> Result<(), (usize, usize)> {
        connections::admit(&self.connections_max, usize::MAX, &self.connections, &self.clients, address, None)
    }

    /// A connection from this address has closed.
    pub fn client_left(&self, address: IpAddr) {
        connections::release(&self.clients, address);
    }

    /// Whether produce requests are refused for lack of disk space.
    #[must_use]
    pub fn is_disk_low(&self) -> bool {
        self.disk_low.load(Ordering::Relaxed) || self.perturb.disk_is_full()
    }

    /// Whether a shard has run out of space, or produce requests are refused to prevent that.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.disk_low.load(Ordering::Relaxed) || is_any_set(&self.stores_full)
    }

    /// Whether a shard has waited for the disk for longer than a replica may lag.
    #[must_use]
    pub fn is_disk_stuck(&self) -> bool {
        is_any_set(&self.stores_stuck)
    }

    /// How many shards are catching up a replica outside the ISR.
    #[must_use]
    pub fn copying(&self) -> usize {
        self.shards_copying.iter().filter(|copying| copying.load(Ordering::Relaxed)).count()
    }

    /// Why the disk takes no records, if it does not.
    #[must_use]
    pub fn disk_ails(&self) -> Option<&'static str> {
        match (self.is_disk_full(), self.is_disk_stuck()) {
            (true, _) => Some("the disk is full"),
            (_, true) => Some("the disk is stalled"),
            _ => None,
        }
    }
}

/// What the executors that run with one [`Node`] share. Each keeps it for as long as it runs.
pub(crate) struct Embedded {
    node: Arc<Node>,
    pub state: Arc<NodeState>,
    has_control_executor: Mutex<bool>,
}

impl Embedded {
    pub fn of(node: &Arc<Node>) -> Arc<Embedded> {
        static RUNNING: Mutex<Vec<Weak<Embedded>>> = Mutex::new(Vec::new());
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|other| other.strong_count() > 0);
        let found = running.iter().filter_map(Weak::upgrade).find(|other| Arc::ptr_eq(&other.node, node));
        found.unwrap_or_else(|| {
            let (node, state) = (Arc::clone(node), Arc::new(borrow(node)));
            let embedded = Arc::new(Embedded { node, state, has_control_executor: Mutex::new(false) });
            running.push(Arc::downgrade(&embedded));
            embedded
        })
    }

    /// Passes the caller's control messages to the control executor. It never returns.
    pub async fn forward_from_caller(&self) {
        *self.has_control_executor.lock().unwrap_or_else(PoisonError::into_inner) = true;
        loop {
            self.state.control.send(self.node.control.receive().await.into_current());
        }
    }

    /// While no control executor runs, passes the shards' messages to the caller, who then reads `Node::control`. It never
    /// returns.
    pub async fn forward_to_caller<T>(&self) -> T {
        let mut forward = pin!(async {
            loop {
                if let Some(message) = ControlMessage::from_current(self.state.control.receive().await) {
                    self.node.control.send(message);
                }
            }
        });
        poll_fn(|cx| {
            // A mailbox has one waker. The lock keeps this task from replacing the control executor's.
            let has_executor = self.has_control_executor.lock().unwrap_or_else(PoisonError::into_inner);
            if *has_executor { Poll::Pending } else { forward.as_mut().poll(cx) }
        })
        .await
    }
}

/// A state that uses the node's fields in place. What `Node` lacks has its initial value.
fn borrow(node: &Arc<Node>) -> NodeState {
    let identity = Identity {
        incarnation: node.incarnation,
        peer_address: node.peer_address.clone(),
        rack: node.rack.clone(),
        capacity: node.capacity,
    };
    let settings =
        StaticSettings { file: node.file.clone(), broker: node.config.clone().into(), quorum: node.quorum };
    let mut data_dirs = DataDirs::new(node.data_dir.clone(), Arc::clone(&node.disk), node.shards);
    data_dirs.room = Arc::clone(&node.disk_room);
    let data_dir = DataDir {
        files: Arc::clone(&node.files),
        segments: Arc::clone(&node.segments),
        room: Arc::clone(&node.disk_room),
        is_low: Slot::borrowed(node, |node| &node.disk_low),
        stores_full: Slot::borrowed(node, |node| &node.stores_full),
        stores_stalled: Slot::borrowed(node, |node| &node.stores_stuck),
        committed_ms: Some(Slot::borrowed(node, |node| &node.committed_ms)),
        // A single directory has no entry in the metadata, so its id is not used.
        ..data_dirs.open(Uuid::nil(), node.data_dir.clone(), Arc::clone(&node.disk), 1)
    };
    data_dirs.set_online(vec![data_dir]);
    let security = Security::plaintext(node.node_id, node.advertised.clone());
    let mut state = NodeState::new(node.node_id, node.shards, identity, settings, data_dirs, security);
    state.counters = node.counters.iter().map(|view| Arc::new((&**view).into())).collect();
    state.pulses = node.pulses.clone();
    state.control_plane.counters = Arc::clone(&node.cluster);
    state.control_plane.peers = Arc::clone(&node.peer_metrics);
    state.control_plane.leader = Slot::borrowed(node, |node| &node.metadata_leader);
    state.mailboxes = Slot::borrowed(node, |node| &node.mailboxes);
    state.replicas.partitions = Slot::borrowed(node, |node| &node.partitions);
    state.replicas.shards_copying = Slot::borrowed(node, |node| &node.shards_copying);
    state.replicas.awaited = Slot::borrowed(node, |node| &node.awaited);
    state.connections.by_shard = Slot::borrowed(node, |node| &node.connections);
    state.connections.by_address = Slot::borrowed(node, |node| &node.clients);
    state.connections.limits = Slot::borrowed(node, |node| &node.connections_max);
    state.lifecycle.shards_drained = Slot::borrowed(node, |node| &node.stopped);
    state.perturb = Slot::borrowed(node, |node| &node.perturb);
    state
}

/// The value of `Shard::node` in a `Broker`, which gives no caller access to its shards. Constants and handles are the
/// state's. Mailboxes and atomics cannot be shared in this direction, and are empty.
impl From<&NodeState> for Node {
    fn from(state: &NodeState) -> Node {
        let first = &state.data_dirs[VolumeIx::FIRST];
        Node {
            node_id: state.node_id,
            shards: state.shards,
            advertised: state.security.listeners[0].advertised.clone(),
            incarnation: state.identity.incarnation,
            capacity: state.identity.capacity,
            quorum: state.settings.quorum,
            peer_address: state.identity.peer_address.clone(),
            rack: state.identity.rack.clone(),
            file: state.settings.file.clone(),
            config: state.settings.broker.clone().into(),
            data_dir: first.path.clone(),
            counters: state.counters.iter().map(|counters| Arc::new((&**counters).into())).collect(),
            pulses: state.pulses.clone(),
            disk: Arc::clone(&first.disk),
            files: Arc::clone(&first.files),
            segments: Arc::clone(&first.segments),
            disk_room: Arc::clone(&first.room),
            peer_metrics: Arc::clone(&state.control_plane.peers),
            cluster: Arc::clone(&state.control_plane.counters),
            mailboxes: Vec::new(),
            stores_full: Vec::new(),
            stores_stuck: Vec::new(),
            shards_copying: Vec::new(),
            connections: Vec::new(),
            control: Default::default(),
            disk_low: Default::default(),
            committed_ms: Default::default(),
            partitions: Default::default(),
            connections_max: Default::default(),
            clients: Default::default(),
            awaited: Default::default(),
            stopped: Default::default(),
            metadata_leader: AtomicI32::new(NOBODY),
            perturb: Source::current(),
        }
    }
}

//! What all threads of one broker process share.

mod control_message;

use crate::host;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::perturb::Source;
use crate::runtime::watchdog::Pulse;
use crate::shard::Message;
use crate::telemetry::cluster::ClusterCounters;
use crate::telemetry::metrics::{DiskRoom, ShardCounters};
use crate::telemetry::peers::PeerMetrics;
use crate::telemetry::stderr;
#[doc(hidden)]
pub use control_message::ControlMessage;
pub(crate) use control_message::{ControllerCall, Forwarded};
use ringlog_machine::awaited::Awaited;
use ringlog_machine::config::{BrokerConfig, QuorumConfig, Settings};
use ringlog_machine::metadata::Capacity;
use ringlog_machine::partition::shard_of;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::Disk;
use ringlog_storage::job::Files;
use ringlog_storage::reader::Segments;
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

/// No node: ids are not negative.
pub const NOBODY: i32 = -1;

/// One broker process.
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
    /// The shard of a partition below metadata level 4. The broker itself asks a shard's `ReplicaManager`, which also knows
    /// shard keys.
    #[must_use]
    pub fn shard_of(&self, key: &PartitionKey) -> usize {
        shard_of(key, self.shards)
    }

    /// Ends the process at once, with one line: what is on the disk is unknowable, or a promise cannot be kept any more.
    /// A disk that fails is met by several threads at the same time: only the first says so.
    pub fn fatal(&self, what: &str) {
        stderr::last(&format!(
            "ringlog: fatal: {what}; stopping the broker to avoid acknowledging data that may be lost"
        ));
        // Before the line is written: clients must not wait for whoever reads it.
        hang_up_all();
        stderr::flush();
        std::process::exit(1);
    }

    /// Ends the process, with one line: the cluster does not take it, and its operator has to do something.
    pub fn refused(&self, why: &str) {
        stderr::last(&format!("ringlog: {why}"));
        stderr::flush();
        std::process::exit(1);
    }

    /// Takes over the limits of connections from the settings as they are now, as far as the host allows so many.
    /// Connections there are stay.
    pub fn limit_connections(&self, config: &BrokerConfig) {
        let possible = host::clients_max().ok().and_then(|max| u32::try_from(max).ok()).unwrap_or(u32::MAX);
        let limits = [config.max_connections.min(possible), config.max_connections_per_ip];
        for (limit, value) in self.connections_max.iter().zip(limits) {
            limit.store(value, Ordering::Relaxed);
        }
    }

    /// Counts one more connection of this address, unless there are too many, in all or of the address.
    ///
    /// # Errors
    /// How many there are: in all, and of the address.
    pub fn client_comes(&self, address: IpAddr) -> Result<(), (usize, usize)> {
        let [total_max, of_address_max] =
            self.connections_max.each_ref().map(|max| max.load(Ordering::Relaxed) as usize);
        let total = self.connections.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        let of_address = clients.get(&address).copied().unwrap_or(0);
        if total >= total_max || of_address >= of_address_max {
            return Err((total, of_address));
        }
        clients.insert(address, of_address + 1);
        Ok(())
    }

    /// A connection of this address is gone.
    pub fn client_left(&self, address: IpAddr) {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = clients.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&address);
            }
        }
    }

    /// Whether produce is refused for want of disk space.
    #[must_use]
    pub fn is_disk_low(&self) -> bool {
        self.disk_low.load(Ordering::Relaxed) || self.perturb.disk_is_full()
    }

    /// Whether a shard found no room lately, or produce is refused before any does.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        let is_full = |full: &AtomicBool| full.load(Ordering::Relaxed);
        is_full(&self.disk_low) || self.stores_full.iter().any(is_full)
    }

    /// Whether a shard waits for the disk for longer than a replica may lag.
    #[must_use]
    pub fn is_disk_stuck(&self) -> bool {
        self.stores_stuck.iter().any(|stuck| stuck.load(Ordering::Relaxed))
    }

    /// How many shards copy what replicas out of sync lack: they share the limit on that.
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

/// Ends every connection, and refuses new ones. The kernel does so behind the end of a process, but keeps that there for as
/// long as one of its threads hangs on a disk that does not answer: clients would wait for nobody.
fn hang_up_all() {
    let open = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let numbers = open.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for number in numbers.filter(|number| *number > libc::STDERR_FILENO) {
        // All else than sockets it leaves alone.
        let _ = nix::sys::socket::shutdown(number, nix::sys::socket::Shutdown::Both);
    }
}

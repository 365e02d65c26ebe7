//! The shell of a data shard: one executor that carries the I/O of a [`ShardMachine`].
//!
//! The machine decides; this module reads sockets, writes the WAL and keeps time. Any task may give the machine an input
//! through `Shard::input`. That wakes the task in `effects`, which is the only code that carries out what the machine
//! asks for.
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | [`Shard`]: its parts, its mailbox loop, and calls to other executors |
//! | `message`, `outbox` | what other threads send to a shard; what Produce and transactions send, collected by destination |
//! | `host`, `effects` | the machine's tokens and shared state; carries out its effects |
//! | `clients`, `connection` | the set of client connections; one of them: frames in, responses out, in order |
//! | `access`, `quotas`, `audit` | the pipeline's steps for ACLs, client quotas and the audit log |
//! | `bootstrap` | stores a cluster's first users and its ACL mode |
//! | `scratch` | the receive buffers that the connections share |
//! | `dispatch`, `handlers` | the request pipeline; the APIs other than Produce and Fetch |
//! | `produce`, `fetch`, `watch` | spread a request over the shards of its partitions, and collect the results |
//! | `share` | the same for ShareFetch and ShareAcknowledge; carries out the effects of share partitions |
//! | `queries` | the same for other requests about partitions |
//! | `coordinators`, `groups`, `transactions` | finds and loads coordinators; sends them requests, and delivers their calls |
//! | `balancer` | samples the logs for the balancer |
//! | `controller` | sends commands and queries to the controller |
//! | `cleaner` | runs the steps of compaction passes, and logs their results |
//! | `archive`, `upload_reads` | runs the jobs of tiered storage, and checks its store; reads the logs for them |
//! | `scrub`, `repair` | run the reads of the scrub, and the jobs of repairs |
//! | `search` | runs the scan of a search request |
//! | `key_index` | deletes, extends and saves the key index of searches |
//! | `peers` | connections to the shards of other brokers |
//! | `storage_io`, `file_reads`, `decompress` | WAL commits and store jobs; segment reads; work on compressed batches |
//! | `memory`, `backlog_cache`, `disk_share` | the memory budget; resizes the backlog cache; the shard's share of the free disk space |
//! | `timers`, `housekeeping` | timeouts; ticks, idle connections and shutdown |
//! | `timing`, `thread_usage`, `sample`, `state_changes` | latencies and stalls; `/metrics`; the state-change log |
//! | `usage`, `uses` | counts what each client and topic costs; collects the uses of audited topics |
//! | `health` | whether the broker is live, ready, synced and stable |

mod access;
mod archive;
mod audit;
mod backlog_cache;
pub(crate) mod balancer;
pub(crate) mod bootstrap;
mod cleaner;
mod clients;
pub mod connection;
mod controller;
mod coordinators;
mod decompress;
pub(crate) mod disk_share;
mod dispatch;
mod effects;
mod fetch;
mod file_reads;
mod groups;
pub mod handlers;
pub(crate) mod health;
mod host;
mod housekeeping;
mod key_index;
mod memory;
mod message;
mod outbox;
mod peers;
mod produce;
mod queries;
mod quotas;
mod repair;
pub(crate) mod sample;
mod scratch;
mod scrub;
mod search;
mod share;
mod state_changes;
mod storage_io;
#[cfg(test)]
mod tests;
mod thread_usage;
mod timers;
mod timing;
mod transactions;
pub(crate) mod upload_reads;
pub(crate) mod usage;
mod uses;
pub mod watch;

pub(crate) use clients::accept;
pub use message::Message;
pub use peers::reencode_replication_frame;
pub use storage_io::DmaCommit as Commit;

use crate::clock::{monotonic_ms, wall_ms};
use crate::node::{ControlMessage, SharedState, offline_directories};
use crate::runtime::oneshot;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::semaphore::Semaphore;
use crate::runtime::task;
use crate::runtime::watchdog::Pulse;
use crate::security::Security;
use crate::telemetry::counters::ShardCounters;
use crate::telemetry::errors::ErrorCounts;
use crate::telemetry::usage::Ledger;
use crate::transport::Detached;
use clients::Clients;
use effects::Driver;
use file_reads::FileReads;
use host::ShardHost;
use memory::Memory;
use peers::Peers;
use ringlog_api::streams_group_heartbeat::internal_topics;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::io::Received;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::sharding::Sharding;
use ringlog_machine::cluster::metadata::{Image, ImageChange};
use ringlog_machine::control_plane::control::{QuorumRequest, QuorumResponse, RecentlyFenced};
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::coordinators::coordinator::SnapshotPolicy;
use ringlog_machine::data_plane::export::ResponseSize;
use ringlog_machine::data_plane::replica::{ReplicaManager, ShardIdentity, TopicView};
use ringlog_machine::shard::ShardMachine;
use ringlog_storage::store::Store;
use ringlog_wire::TopicRef;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;
use std::sync::{Arc, PoisonError};
use storage_io::StorageIo;
use timers::Timers;
use timing::{Doing, Timing};
use uuid::Uuid;

/// The most messages handled before other tasks get a turn.
const MESSAGES_PER_TURN: usize = 128;
/// When coordinators write snapshots. Unit tests reach one after a few commits.
const SNAPSHOTS: SnapshotPolicy = if cfg!(test) {
    SnapshotPolicy { growth_bytes: 32 << 10, ..SnapshotPolicy::DEFAULT }
} else {
    SnapshotPolicy::DEFAULT
};

/// The state that all threads of the broker share.
pub(crate) type NodeState = SharedState<Message>;

type ById<T> = RefCell<hashbrown::HashMap<u64, T, foldhash::fast::RandomState>>;

/// One core's share of the broker: its partitions, and the client connections that were assigned to it.
pub struct Shard {
    /// The shard's number.
    pub id: usize,
    shared: Arc<NodeState>,
    driver: Driver,
    storage: StorageIo,
    file_reads: FileReads,
    peers: Peers,
    clients: Clients,
    requests: Requests,
    memory: Rc<Memory>,
    timers: Timers,
    timing: Timing,
}

/// The state that APIs keep on the shard of the client's connection.
struct Requests {
    produces: produce::forward::Forwarded,
    received: Cell<Received>,
    outboxes: outbox::Outboxes,
    fetches: fetch::Fetches,
    shares: share::ShareState,
    streams_topics: RefCell<internal_topics::Attempts>,
    export_size: RefCell<ResponseSize>,
    producer_ids: handlers::ProducerIds,
    recently_fenced: RefCell<RecentlyFenced>,
    errors: ErrorCounts,
    usage: RefCell<Ledger>,
    uses: uses::Uses,
    /// Large Metadata responses are built one at a time, which leaves the other worker threads to producers.
    metadata_worker: Semaphore,
    /// The same for the usage reports of tenants.
    usage_worker: Semaphore,
    access: access::ShardAccess,
    quotas: quotas::ShardQuotas,
}

/// Runs a shard until [`Message::Stop`]. Returns whether everything was written out; a full disk may prevent that.
///
/// `ready` receives the shard's number once it serves. It is then dropped, so that a shard that never starts is noticed.
pub(crate) async fn serve(shard: Shard, image: Arc<Image>, ready: std::sync::mpsc::Sender<usize>) -> bool {
    let (id, shard) = (shard.id, Rc::new(shard));
    crate::runtime::perturb::enter(&shard.shared.perturb, Some(id));
    shard.pulse().register();
    shard.handle(Message::Image(image));
    key_index::restore(&shard);
    task::spawn(effects::run(Rc::clone(&shard)));
    let _ = ready.send(id);
    drop(ready);
    task::spawn(housekeeping::run(Rc::clone(&shard)));
    task::spawn(backlog_cache::run(Rc::clone(&shard)));
    task::spawn(archive::check_store(Rc::clone(&shard)));
    let mailbox = &shard.shared.mailboxes[id];
    while !shard.clients.is_stopping.get() {
        pause(Step::Mail).await;
        let first = mailbox.receive().await;
        let began_ns = shard.timing.read_clock();
        let more = std::iter::from_fn(|| mailbox.try_receive()).take(MESSAGES_PER_TURN);
        std::iter::once(first).chain(more).for_each(|message| shard.handle(message));
        shard.pump();
        timing::check_stall(&shard, Doing::Messages, began_ns);
        task::yield_if_needed().await;
    }
    let is_written = housekeeping::stop(&shard).await;
    uses::flush(&shard);
    key_index::stop(&shard);
    crate::runtime::blocking::finish().await;
    shard.pulse().leave();
    is_written
}

impl Shard {
    pub(crate) fn new(id: usize, node: Arc<NodeState>, store: Store<Commit>, image: &Image) -> Shard {
        let config = image.resolve_broker_config(node.node_id, &node.settings.file);
        let volumes = node.data_dirs.online().len();
        let timing = Timing::new(Arc::clone(&node.counters[id]), node.data_dirs.devices(), volumes);
        let memory = Memory::new(&node, id, &config);
        let session_ms = node.settings.quorum.broker_session_ms;
        let requests = Requests {
            produces: produce::forward::Forwarded::default(),
            received: Cell::default(),
            outboxes: outbox::Outboxes::new(node.shards),
            fetches: fetch::Fetches::new((config.fetch_session_slots as usize).div_ceil(node.shards)),
            shares: share::ShareState::default(),
            streams_topics: RefCell::default(),
            export_size: RefCell::default(),
            producer_ids: handlers::ProducerIds::default(),
            recently_fenced: RefCell::new(RecentlyFenced::new(monotonic_ms(), wall_ms(), session_ms, image)),
            errors: ErrorCounts::default(),
            usage: RefCell::default(),
            uses: uses::Uses::default(),
            metadata_worker: Semaphore::new(1),
            usage_worker: Semaphore::new(1),
            access: access::ShardAccess::default(),
            quotas: quotas::ShardQuotas::default(),
        };
        let identity = ShardIdentity {
            node_id: node.node_id,
            incarnation: node.identity.incarnation,
            shard: id,
            shards: node.shards,
            sharding: Sharding::of_process(image, node.node_id, node.shards),
            directories: node.data_dirs.online().iter().map(|dir| dir.id).collect(),
            static_settings: node.settings.file.clone(),
        };
        let replicas =
            ReplicaManager::new(timing.read_time(), ShardHost::new(&node, id), identity, config, store);
        Shard {
            id,
            shared: node,
            driver: Driver::new(ShardMachine::new(replicas, SNAPSHOTS)),
            storage: StorageIo::new(id, volumes),
            file_reads: FileReads::new(volumes),
            peers: Peers::default(),
            clients: Clients::default(),
            requests,
            memory,
            timers: Timers::default(),
            timing,
        }
    }

    fn handle(self: &Rc<Self>, message: Message) {
        self.counters().shard_messages.increment();
        self.pulse().beat();
        match message {
            Message::Image(image) => task::spawn(Rc::clone(self).finish_image(self.install_image(&image))),
            Message::Run(work) => work(self),
            Message::Stop => self.clients.is_stopping.set(true),
        }
    }

    /// Does the remaining steps of an image, if it has any, and confirms it.
    async fn finish_image(self: Rc<Self>, change: Arc<ImageChange>) {
        while self.replicas().view().is_applying_image() {
            task::yield_to_io().await;
            self.input().continue_image(self.timing.read_time());
            self.pump();
        }
        state_changes::report(&self, &change).await;
        self.shared.control.send(ControlMessage::Applied { shard: self.id, offset: change.after.offset() });
    }

    fn install_image(&self, image: &Arc<Image>) -> Arc<ImageChange> {
        self.requests.recently_fenced.borrow_mut().on_image(monotonic_ms(), &self.image(), image);
        let credentials_before = Arc::clone(self.image().credentials());
        let change = self.shared.control_plane.image_changes.between(&self.image(), image);
        self.input().begin_image(self.timing.read_time(), &change);
        access::on_image(self);
        quotas::on_image(self);
        if !Arc::ptr_eq(&credentials_before, image.credentials()) {
            connection::sasl::close_deleted_users(self);
        }
        housekeeping::publish_partition_count(self);
        if self.id == 0 {
            let paths = offline_directories(image, self.shared.node_id).map(|dir| dir.path.clone()).collect();
            *self.shared.data_dirs.offline_paths.lock().unwrap_or_else(PoisonError::into_inner) = paths;
        }
        change
    }

    /// Borrows the machine to give it an input. Its effects are carried out by the end of the executor's turn.
    fn input(&self) -> RefMut<'_, ShardMachine<ShardHost>> {
        self.driver.input()
    }

    /// Carries out the machine's effects now. This is never required. The socket loops call it after each read, so that
    /// responses and replication do not wait for the other connections, and so that a stall is attributed to its cause.
    pub fn pump(self: &Rc<Self>) {
        self.pulse().beat();
        effects::flush(self);
    }

    fn replicas(&self) -> Ref<'_, ReplicaManager<ShardHost>> {
        Ref::map(self.driver.machine(), |machine| &machine.replicas)
    }

    /// The demoted replicas that have caught up. They join their ISRs as soon as another member stops.
    pub(crate) fn standing_by(&self) -> Vec<ringlog_storage::PartitionKey> {
        let (replicas, node) = (self.replicas(), self.shared.node_id);
        let health = replicas.image().health();
        if !health.degraded().keys().any(|subject| subject.node == node) {
            return Vec::new();
        }
        let mut keys = replicas.replication().caught_up(replicas.store());
        keys.retain(|key| health.is_replica_demoted(node, key));
        keys
    }

    fn store(&self) -> Ref<'_, Store<Commit>> {
        Ref::map(self.replicas(), ReplicaManager::store)
    }

    /// The metadata that this shard has applied.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(self.replicas().image())
    }

    fn config(&self) -> Rc<BrokerConfig> {
        Rc::clone(self.replicas().config())
    }

    /// The topic that a request names.
    fn topic(&self, topic: &TopicRef<'_>) -> Option<Rc<TopicView>> {
        let replicas = self.replicas();
        match topic {
            TopicRef::Name(name) => replicas.table().topic_by_name(name).cloned(),
            TopicRef::Id(id) => replicas.table().topic(*id).cloned(),
        }
    }

    fn security(&self) -> &Arc<Security> {
        &self.shared.security
    }

    fn counters(&self) -> &ShardCounters {
        &self.shared.counters[self.id]
    }

    fn pulse(&self) -> &Pulse {
        &self.shared.pulses[self.id]
    }

    /// Runs `work` on a shard, behind all that this shard has sent there. Produce and transactions have another way: `outbox`.
    fn send(&self, to: usize, work: impl FnOnce(&Rc<Shard>) + Send + 'static) {
        outbox::flush(self);
        self.shared.mailboxes[to].send(Message::Run(Box::new(work)));
    }

    /// Runs `work` on a shard, at once if it is this one, and waits for the value that `work` sends.
    async fn call<T: Send + 'static>(
        self: &Rc<Self>,
        to: usize,
        work: impl FnOnce(&Rc<Shard>, oneshot::Sender<T>) + Send + 'static,
    ) -> T {
        let result = if to == self.id {
            let (sender, receiver) = oneshot::local();
            work(self, sender);
            receiver.await
        } else {
            let (sender, receiver) = oneshot::channel();
            self.send(to, move |shard| work(shard, sender));
            receiver.await
        };
        pause(Step::Answer).await;
        match result {
            Ok(value) => value,
            // The other shard has stopped, so no client is waiting any more.
            Err(oneshot::Canceled) => std::future::pending().await,
        }
    }

    /// A [`call`](Self::call) whose work does not wait. On this shard it allocates nothing.
    async fn compute<T: Send + 'static>(
        self: &Rc<Self>,
        on: usize,
        work: impl FnOnce(&Rc<Shard>) -> T + Send + 'static,
    ) -> T {
        if on == self.id {
            return work(self);
        }
        self.call(on, move |shard, result| drop(result.send(work(shard)))).await
    }

    /// Runs work on several other shards at once, and returns the results in the same order. Only the shard that finishes
    /// last wakes this one.
    async fn compute_all<T: Send + 'static, W: FnOnce(&Rc<Shard>) -> T + Send + 'static>(
        &self,
        works: impl Iterator<Item = (usize, W)>,
    ) -> Vec<T> {
        // Nothing is sent on this channel. It closes when the last shard drops its reference to the sender.
        let (running, all_done) = oneshot::channel::<()>();
        let running = Arc::new(running);
        let start = |(to, work): (usize, W)| {
            let ((sender, result), running) = (oneshot::channel(), Arc::clone(&running));
            self.send(to, move |shard| {
                drop(sender.send(work(shard)));
                drop(running);
            });
            result
        };
        let receivers: Vec<oneshot::Receiver<T>> = works.map(start).collect();
        drop(running);
        let _ = all_done.await;
        pause(Step::Answer).await;
        match receivers.into_iter().map(|mut result| result.try_recv().ok().flatten()).collect() {
            Some(results) => results,
            // A shard has stopped, so no client is waiting any more.
            None => std::future::pending().await,
        }
    }

    /// Sends a request to the quorum's leader.
    ///
    /// # Errors
    /// No leader responded in time.
    pub async fn ask_quorum(&self, ask: QuorumRequest, timeout_ms: u64) -> Result<QuorumResponse, ErrorCode> {
        let deadline_ms = monotonic_ms() + timeout_ms;
        let result = controller::call(self, |tell| ControlMessage::Quorum { ask, deadline_ms, tell }).await;
        result.unwrap_or(Err(ErrorCode::BROKER_NOT_AVAILABLE))
    }

    /// Serves a connection from a broker that follows partitions of this shard.
    pub fn accept_follower(self: &Rc<Self>, socket: Detached, from: &Identity) {
        peers::accept_follower(self, socket, from);
    }

    /// A random UUID.
    pub fn random_uuid(&self) -> Uuid {
        Uuid::new_v4()
    }
}

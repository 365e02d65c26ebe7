//! The shell of a data shard: one glommio executor that owns its partitions outright. The only place, with
//! `control`, that awaits.
//!
//! All tasks go by one rule. Whoever has given something to the store or to the machine of replication (a frame, a message,
//! a commit that the disk has) calls `pump` then: it carries out what these ask for, until they ask for nothing more. What
//! was appended by then leaves as one commit at the end of the turn (`commit_each_turn`).
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | what a shard is made of, how it starts and stops |
//! | `message` | what shards and other threads say to one another |
//! | `connection` | one client connection: frames in, responses out, in order |
//! | `dispatch` | a frame becomes a request that takes effect in its turn |
//! | `produce`, `fetch`, `watch`, `ask`, `answers` | what is done to and asked of partitions, here or on their shard |
//! | `memory`, `records` | memory that responses hold, and the records in it on their way to a socket |
//! | `opened` | batches are decompressed off the shard, and what that may take |
//! | `partitions` | the shard's partitions, kept in step with the metadata image |
//! | `news` | what the log says of changes to replicated partitions |
//! | `replication` | followers and leaders of this shard's partitions |
//! | `groups` | the group coordinators of this shard's `__consumer_offsets` partitions |
//! | `timeouts` | how long requests may wait |
//! | `timing`, `rings` | the clock, for the latencies of requests and the shard's pauses; the depths of its io_uring queues |
//! | `sample` | a copy of per-topic and per-group state for `/metrics` |
//! | `upkeep` | what time brings: ticks, retention, idle connections |
//! | `handlers` | the APIs that are not hot |
//! | `storage_io` | carries the store's commits and jobs |
//! | `disk_share` | its share of the free disk space |

mod answers;
pub mod ask;
pub mod connection;
pub(crate) mod disk_share;
mod dispatch;
mod fetch;
mod groups;
pub mod handlers;
mod memory;
mod message;
mod news;
mod opened;
mod partitions;
mod produce;
mod records;
mod replication;
mod rings;
pub(crate) mod sample;
mod storage_io;
#[cfg(test)]
mod tests;
mod timeouts;
mod timing;
mod upkeep;
pub mod watch;

use crate::clock::monotonic_ms;
use crate::host::memory::decompression_budget;
use crate::machine::budget::{Budget, Limits, Reservation};
use crate::machine::config::BrokerConfig;
use crate::machine::controller::{QuorumAsk, QuorumTold};
use crate::machine::deadlines::Deadlines;
use crate::machine::error::ErrorCode;
use crate::machine::fetch_session::FetchSessions;
use crate::machine::metadata::{Command, Image, Reply};
use crate::node::ControlMessage;
use crate::node::Node;
pub use crate::runtime::{blocking, mailbox, perturb, watchdog};
use crate::telemetry::errors::ErrorCounts;
use crate::telemetry::metrics::ShardCounters;
use connection::{Conn, SCRATCH_BYTES, SHARES};
use fetch::TopicKey;
use futures_channel::oneshot;
use glommio::sync::Semaphore;
use groups::Groups;
use hashbrown::HashMap;
pub use message::Message;
use partitions::Partitions;
pub use partitions::rules;
use perturb::{Step, pause};
use produce::Produce;
use replication::{Refusal, Replicas};
use ringlog_storage::random::SplitMix;
use ringlog_storage::store::Store;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage_io::{DmaCommit, WalFiles};
use timeouts::Timed;
use timing::{Doing, Timing};
use uuid::Uuid;
use watch::Signal;
use watchdog::Pulse;

/// Messages handled before what they caused is moved on.
const MAIL_AT_ONCE: usize = 128;
/// Reads of segments' files that a shard does at a time.
pub const COLD_READS_MAX: usize = 3;
/// Searches by timestamp under way at a time: each holds memory for what it opens, or waits for it.
const SEARCHES_MAX: usize = 3;

/// How long a change of the metadata is asked for where the request does not say, ms: as long as Kafka's clients wait for
/// an answer.
pub(crate) const PROPOSAL_MS: u64 = 30_000;

type ById<T> = RefCell<HashMap<u64, T, foldhash::fast::RandomState>>;

/// See the module's documentation.
pub struct Shard {
    /// Its number.
    pub id: usize,
    /// What all threads share.
    pub node: Arc<Node>,
    counters: Arc<ShardCounters>,
    errors: ErrorCounts,
    pulse: Arc<Pulse>,
    store: RefCell<Store<DmaCommit>>,
    wal_files: RefCell<WalFiles>,
    /// Set once the broker serves.
    disk_share: std::cell::OnceCell<Arc<disk_share::DiskShare>>,
    image: RefCell<Arc<Image>>,
    config: RefCell<Rc<BrokerConfig>>,
    partitions: RefCell<Partitions>,
    replicas: RefCell<Replicas>,
    /// Clients that are to be refused for good, once it is sure that this broker leads.
    refusals: RefCell<Vec<Refusal>>,
    /// The controller is being asked about that.
    is_confirming: Cell<bool>,
    /// It did not answer: until then, ms, nothing is asked again.
    unconfirmed_until_ms: Cell<u64>,
    budget: RefCell<Budget<u64>>,
    /// Who waits for memory that is not a frame's, by its number in the line.
    memory_waits: ById<oneshot::Sender<Reservation>>,
    connections: ById<Rc<Conn>>,
    scratch: RefCell<Vec<u8>>,
    sessions: RefCell<FetchSessions<TopicKey>>,
    /// Fetches that wait for more records, by the number with which other shards wake them.
    fetches: ById<Rc<Signal>>,
    /// Reads of segments' files at a time: the threads that do them also write.
    cold_reads: Semaphore,
    /// Those for consumers while commits are written.
    reads_beside_commits: Semaphore,
    /// The same for followers: a consumer reads many partitions at once, and they would wait behind all of them.
    copies_beside_commits: Semaphore,
    /// Turns of searches by timestamp.
    searches: Semaphore,
    /// Produce requests with parts on other shards, by the number with which these answer.
    produces: ById<Rc<Produce>>,
    /// Who waits until more of the write-ahead log is durable.
    durability: RefCell<Vec<Rc<Signal>>>,
    /// Up to which frame it was when they were woken last.
    durable_seen: Cell<u64>,
    groups: RefCell<Groups>,
    /// The last one that `next_number` gave.
    numbers: Cell<u64>,
    random: RefCell<SplitMix>,
    /// Ids for producers that are left: the next one, and where they end.
    producer_ids: Cell<(i64, i64)>,
    /// Who waits for more of them; nobody where none are asked for.
    producer_id_waits: RefCell<Vec<Rc<Signal>>>,
    stopping: Cell<bool>,
    /// Wakes `upkeep`, which sleeps for long where nothing goes on.
    activity: Rc<Signal>,
    /// Something has gone on since `upkeep` looked last.
    active: Cell<bool>,
    /// When the store found no room last, ms.
    full_seen: Cell<Option<u64>>,
    /// There is something that no commit holds yet which the disk has.
    appended: Signal,
    /// Commits that the disk is writing.
    commits_out: Cell<usize>,
    /// Jobs of the store that helper threads have: writes of segments, checkpoints.
    jobs_out: Cell<usize>,
    /// When the disk began with the first of `commits_out`, or ended one; moved on by the time for which the shard stood still since.
    commit_moved_ms: Cell<u64>,
    deadlines: RefCell<Deadlines<Timed>>,
    timing: Timing,
}

/// What a handler knows of a request besides its body.
#[derive(Clone, Debug)]
pub struct Context {
    /// The API.
    pub api_key: i16,
    /// The version.
    pub api_version: i16,
    /// Comes back with the answer.
    pub correlation_id: i32,
    /// What the client calls itself.
    pub client_id: Option<String>,
    /// Where it connected from, as Kafka writes it: `/10.0.0.1`.
    pub client_host: String,
    /// Number of the connection on its shard.
    pub connection: u64,
}

/// What a shard's thread is started with.
pub struct ShardStart {
    /// Its number.
    pub id: usize,
    /// What all threads share.
    pub node: Arc<Node>,
    /// Its storage, recovered.
    pub store: Store<DmaCommit>,
    /// The metadata at the start.
    pub image: Arc<Image>,
    /// Told its number once the shard serves, and let go of then: so one that never begins is found.
    pub ready: std::sync::mpsc::Sender<usize>,
}

pub use storage_io::DmaCommit as Commit;

/// Runs a shard until it is told to stop and has written everything out. Gives whether it could: a full disk may keep it
/// from that.
pub async fn run(start: ShardStart) -> bool {
    let ShardStart { id, node, store, image, ready } = start;
    perturb::enter(&node.perturb, Some(id));
    let config = image.broker_config(node.node_id, &node.file);
    let natural = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
    let limits = Limits {
        produce: natural(config.budget_produce_bytes),
        responses: natural(config.budget_response_bytes),
        requests: natural(config.budget_request_bytes),
        opened: decompression_budget(&node.file).map_or(opened::OPENED_BYTES_MAX, natural),
    };
    let slots = (config.fetch_session_slots as usize).div_ceil(node.shards);
    let replicas = Replicas::new(node.node_id, &config);
    let shard = Rc::new(Shard {
        id,
        counters: Arc::clone(&node.counters[id]),
        errors: ErrorCounts::default(),
        pulse: Arc::clone(&node.pulses[id]),
        store: RefCell::new(store),
        wal_files: RefCell::default(),
        disk_share: std::cell::OnceCell::new(),
        image: RefCell::default(),
        config: RefCell::new(Rc::new(config)),
        partitions: RefCell::default(),
        replicas: RefCell::new(replicas),
        refusals: RefCell::default(),
        is_confirming: Cell::new(false),
        unconfirmed_until_ms: Cell::default(),
        budget: RefCell::new(Budget::new(limits)),
        memory_waits: RefCell::default(),
        connections: RefCell::default(),
        scratch: RefCell::new(vec![0; SCRATCH_BYTES]),
        sessions: RefCell::new(FetchSessions::new(slots)),
        fetches: RefCell::default(),
        cold_reads: Semaphore::new(COLD_READS_MAX as u64),
        reads_beside_commits: Semaphore::new(1),
        copies_beside_commits: Semaphore::new(1),
        searches: Semaphore::new(SEARCHES_MAX as u64),
        produces: RefCell::default(),
        durability: RefCell::default(),
        durable_seen: Cell::new(0),
        groups: RefCell::default(),
        numbers: Cell::new(0),
        random: RefCell::new(SplitMix::new(Uuid::new_v4().as_u64_pair().0)),
        producer_ids: Cell::new((0, 0)),
        producer_id_waits: RefCell::default(),
        stopping: Cell::new(false),
        activity: Rc::default(),
        active: Cell::new(false),
        full_seen: Cell::new(None),
        appended: Signal::default(),
        commits_out: Cell::new(0),
        jobs_out: Cell::new(0),
        commit_moved_ms: Cell::new(0),
        deadlines: RefCell::default(),
        timing: Timing::new(),
        node,
    });
    shard.pulse.register();
    shard.take_image(&image);
    shard.start_throttles();
    glommio::spawn_local(Rc::clone(&shard).commit_each_turn()).detach();
    shard.pump();
    let _ = ready.send(id);
    drop(ready);
    let upkeep = glommio::spawn_local(Rc::clone(&shard).upkeep()).detach();
    while !shard.stopping.get() {
        pause(Step::Mail).await;
        let message = shard.node.mailboxes[id].receive().await;
        let began_ns = shard.read_clock();
        shard.handle(message);
        for _ in 0..MAIL_AT_ONCE {
            let Some(message) = shard.node.mailboxes[id].try_receive() else { break };
            shard.handle(message);
        }
        shard.pump();
        shard.did(Doing::Messages, began_ns);
        // A steady stream of mail does not keep sockets and disk from being heard.
        glommio::yield_if_needed().await;
    }
    let is_written = shard.stop().await;
    drop(upkeep);
    blocking::finish().await;
    shard.pulse.leave();
    is_written
}

/// The answer of another shard. One that ended first, at a stop, never answers: nobody waits for us then either.
async fn answered<T>(told: oneshot::Receiver<T>) -> T {
    let answer = told.await;
    pause(Step::Answer).await;
    match answer {
        Ok(answer) => answer,
        Err(_) => std::future::pending().await,
    }
}

impl Shard {
    fn handle(self: &Rc<Self>, message: Message) {
        self.pulse.beat();
        match message {
            Message::Connection(socket, peer) => self.accept(socket, peer),
            Message::Image(image) => self.take_image(&image),
            Message::Run(work) => work(self),
            Message::Stop => self.stopping.set(true),
        }
    }

    /// The metadata as this shard knows them.
    pub fn image(&self) -> Arc<Image> {
        Arc::clone(&self.image.borrow())
    }

    fn take_image(self: &Rc<Self>, image: &Arc<Image>) {
        self.apply_image(image);
        self.load_groups();
        self.node.control.send(ControlMessage::Applied { shard: self.id, offset: image.offset() });
    }

    /// A number that is unique on this shard.
    fn next_number(&self) -> u64 {
        self.numbers.set(self.numbers.get() + 1);
        self.numbers.get()
    }

    /// A random number, not for secrets.
    fn random(&self) -> u64 {
        self.random.borrow_mut().draw()
    }

    /// A random UUID.
    pub fn random_uuid(&self) -> Uuid {
        Uuid::new_v4()
    }

    /// Whether produce is refused for want of disk space.
    fn is_read_only(&self) -> bool {
        self.node.is_disk_low() || self.store.borrow().is_full()
    }

    /// Does something on another shard, or here.
    fn run_on(&self, shard: usize, work: impl FnOnce(&Rc<Shard>) + Send + 'static) {
        self.node.mailboxes[shard].send(Message::Run(Box::new(work)));
    }

    /// Does something on a shard and waits for what it gives.
    async fn call<T: Send + 'static>(
        self: &Rc<Self>,
        shard: usize,
        work: impl FnOnce(&Rc<Shard>) -> T + Send + 'static,
    ) -> T {
        if shard == self.id {
            return work(self);
        }
        let (tell, told) = oneshot::channel();
        self.run_on(shard, move |shard| {
            let _ = tell.send(work(shard));
        });
        answered(told).await
    }

    /// Does something that awaits on another shard and waits for what it gives.
    async fn call_async<T, F, W>(self: &Rc<Self>, shard: usize, work: W) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Shard>) -> F + Send + 'static,
    {
        let (tell, told) = oneshot::channel();
        self.run_on(shard, move |shard| {
            let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(work(Rc::clone(shard)));
            let shard = Rc::clone(shard);
            glommio::spawn_local(async move {
                let _ = tell.send(future.await);
                shard.pump();
            })
            .detach();
        });
        answered(told).await
    }

    /// Has a metadata command decided. It is durable and every shard has its effect when this returns.
    ///
    /// # Errors
    /// What keeps the cluster from deciding, for instance a full disk.
    pub async fn propose(&self, command: Command) -> Result<Reply, ErrorCode> {
        self.propose_within(command, PROPOSAL_MS).await
    }

    /// As [`propose`](Self::propose), given up after this time.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub async fn propose_within(&self, command: Command, timeout_ms: u64) -> Result<Reply, ErrorCode> {
        let (tell, told) = oneshot::channel();
        let deadline_ms = monotonic_ms() + timeout_ms;
        self.node.control.send(ControlMessage::Propose { command, deadline_ms, tell });
        let outcome = told.await;
        pause(Step::Proposal).await;
        outcome.unwrap_or(Err(ErrorCode::BROKER_NOT_AVAILABLE))
    }

    /// Asks the quorum's leader, wherever it is.
    ///
    /// # Errors
    /// None was found in time, or it did not answer.
    pub async fn ask_quorum(&self, ask: QuorumAsk, timeout_ms: u64) -> Result<QuorumTold, ErrorCode> {
        let (tell, told) = oneshot::channel();
        let deadline_ms = monotonic_ms() + timeout_ms;
        self.node.control.send(ControlMessage::Quorum { ask, deadline_ms, tell });
        let told = told.await;
        pause(Step::Proposal).await;
        told.unwrap_or(Err(ErrorCode::BROKER_NOT_AVAILABLE))
    }

    /// Serves a client's connection.
    fn accept(self: &Rc<Self>, socket: std::net::TcpStream, peer: std::net::SocketAddr) {
        let config = Rc::clone(&self.config.borrow());
        let limits = crate::machine::connection::Limits {
            in_flight_max: config.connection_requests_max as usize,
            unsent_bytes_max: config.connection_response_bytes_max as usize,
            stalled_ms_max: config.client_write_timeout_ms,
            silent_ms_max: config.client_read_timeout_ms,
            idle_ms_max: config.connections_max_idle_ms.filter(|ms| *ms > 0).unwrap_or(u64::MAX / 2),
        };
        let set_up = socket.set_nonblocking(true).and_then(|()| socket.set_nodelay(true));
        let polled = set_up.map_err(|e| e.to_string());
        let polled = polled.and_then(|()| glommio::io::PollableFd::new(socket).map_err(|e| e.to_string()));
        match polled {
            Ok(socket) if !self.stopping.get() => {
                let share = usize::try_from(config.budget_request_bytes).unwrap_or(usize::MAX) / SHARES;
                let conn = Rc::new(Conn::new(self.next_number(), peer, socket, limits, share));
                self.connections.borrow_mut().insert(conn.id, Rc::clone(&conn));
                self.counters.connections_accepted.increment();
                self.count_connections();
                glommio::spawn_local(connection::serve(Rc::clone(self), conn)).detach();
            }
            Ok(_) => self.release_connection(peer.ip()),
            Err(error) => {
                tracing::warn!(client = %peer, %error, "rejecting client connection: socket setup failed");
                self.release_connection(peer.ip());
            }
        }
    }

    fn count_connections(&self) {
        self.counters.connections.set(self.connections.borrow().len() as u64);
    }

    fn release_connection(&self, address: std::net::IpAddr) {
        self.node.client_left(address);
        self.node.connections[self.id].fetch_sub(1, Ordering::Relaxed);
    }

    /// A connection has ended.
    fn connection_ended(&self, conn: &Conn) {
        self.connections.borrow_mut().remove(&conn.id);
        for class in crate::machine::budget::Class::ALL {
            let mut granted = Vec::new();
            self.budget.borrow_mut().cancel(class, conn.id, &mut granted);
            granted.into_iter().for_each(|grant| self.release_or_grant(grant));
        }
        if let Some(reservation) = conn.take_grant() {
            self.release(reservation);
        }
        self.count_connections();
        self.release_connection(conn.peer.ip());
    }
}

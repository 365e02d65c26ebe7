//! Legacy: the released paths and methods that the broker itself no longer uses. Each delegates to its replacement.

pub use crate::runtime::{blocking, mailbox, perturb, watchdog};
pub use ringlog_machine::cluster::config::compat::rules;

use super::ask::{Ask, Told};
use super::connection::Conn;
use super::host::WaitToken;
use super::memory::Held;
use super::produce::{Produce, ProducePart};
use super::timing::{Doing, Traced};
use super::watch::Watcher;
use super::{Commit, Shard, dispatch, groups, produce, queries, timing, watch};
use crate::node::compat::{Embedded, Node};
use crate::telemetry::requests::Tally;
use bytes::Bytes;
use futures_channel::oneshot::Receiver;
use futures_lite::FutureExt;
use ringlog_api::table::ApiId;
use ringlog_machine::base::budget::{Class, Grant, Reservation};
use ringlog_machine::base::connection::RequestId;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::{Appended, Done};
use ringlog_machine::cluster::metadata::compat::{Command, Reply};
use ringlog_machine::cluster::metadata::sharding::ShardMap;
use ringlog_machine::cluster::metadata::{Delta, Image, OFFSETS_TOPIC, Topic};
use ringlog_machine::coordinators::group::Request;
use ringlog_machine::coordinators::membership::GroupReply;
use ringlog_machine::data_plane::replica::{
    AppendError, AppendOptions, AppendTiming, CoordinatorEvent, Origin, Records, Until,
};
use ringlog_net::TopicRef;
use ringlog_net::fetch::FetchRequest;
use ringlog_net::frame::{FrameLimits, RequestHead};
use ringlog_net::produce::ProduceRequest;
use ringlog_storage::PartitionKey;
use ringlog_storage::store::VolumeIx;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::Lsn;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

/// Legacy: what a shard's thread is started with.
pub struct ShardStart {
    /// The shard's number.
    pub id: usize,
    /// What all threads share.
    pub node: Arc<Node>,
    /// The recovered store.
    pub store: Store<Commit>,
    /// The metadata at the start.
    pub image: Arc<Image>,
    /// Receives the shard's number once it serves. The shard then drops it, so that one that never starts is noticed.
    pub ready: std::sync::mpsc::Sender<usize>,
}

/// Legacy: runs a shard until [`Message::Stop`](super::Message::Stop). Returns whether everything was written out; a full disk may prevent that.
///
/// # Panics
/// If recovery gave this shard a log that the image assigns to another one, which would open it empty. From metadata level 4
/// on, the hash of [`Node::shard_of`] does not name a partition's shard.
#[allow(deprecated)]
pub async fn run(start: ShardStart) -> bool {
    let map = ShardMap::new(&start.image, start.node.node_id, start.node.shards, []);
    for topic in start.image.topics() {
        let keys = (0..)
            .zip(topic.partitions.iter())
            .map(|(partition, _)| PartitionKey { topic: topic.id, partition });
        for key in keys.filter(|key| start.store.holds(key)) {
            assert_eq!(map.owner(&start.image, &key), start.id, "{key} was recovered for another shard");
        }
    }
    let ShardStart { id, node, store, image, ready } = start;
    let embedded = Embedded::of(&node);
    let mut shard = Shard::new(id, Arc::clone(&embedded.state), store, &image, Arc::new(map));
    shard.node = node;
    let executor = super::serve(shard, image, ready);
    if id == 0 { executor.or(embedded.forward_to_caller()).await } else { executor.await }
}

/// A handle to a partition, returned by [`Shard::led`].
pub struct Partition {
    /// Topic id and index.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Rc<str>,
    /// Its handle in the store.
    pub ix: PartitionIx,
}

impl Shard {
    /// Legacy: proposes a metadata command. When this returns, the result is committed and every shard has applied it.
    ///
    /// # Errors
    /// The controller could not decide, for example because of a full disk.
    pub async fn propose(&self, command: Command) -> Result<Reply, ErrorCode> {
        self.propose_within(command, super::PROPOSAL_MS).await
    }

    /// Legacy: [`propose`](Self::propose) with a timeout.
    ///
    /// # Errors
    /// As [`propose`](Self::propose).
    pub async fn propose_within(&self, command: Command, timeout_ms: u64) -> Result<Reply, ErrorCode> {
        super::controller::propose(self, command.into(), timeout_ms).await.map(Reply::view)
    }

    // Memory.
    pub fn reserve(&self, conn: &Rc<Conn>, class: Class, bytes: usize) -> Option<Reservation> {
        self.memory.reserve(conn, class, bytes)
    }
    pub fn begin_frame(
        &self,
        conn: &Rc<Conn>,
        class: Class,
        need: usize,
        arrived: usize,
    ) -> Option<Reservation> {
        self.memory.begin_frame(conn, class, need, arrived)
    }
    pub fn grow_frame(&self, conn: &Rc<Conn>, held: &Reservation) -> Option<Reservation> {
        self.memory.grow_frame(conn, held)
    }
    pub fn frame_is_whole(&self, held: &mut Reservation) {
        self.memory.frame_is_whole(held)
    }
    pub fn release(&self, reservation: Reservation) {
        self.memory.release(reservation)
    }
    pub fn shrink(&self, reservation: &mut Reservation, bytes: usize) {
        self.memory.shrink(reservation, bytes)
    }
    pub fn hold(self: &Rc<Self>, reservation: Reservation) -> Held {
        self.memory.hold(reservation)
    }
    pub fn hold_for(self: &Rc<Self>, conn: &Rc<Conn>, reservation: Reservation) -> Held {
        self.memory.hold_for(conn, reservation)
    }
    pub fn response_memory(self: &Rc<Self>, bytes: usize) -> Result<Held, Receiver<Reservation>> {
        self.memory.acquire(Class::Responses, bytes)
    }
    pub fn memory(self: &Rc<Self>, class: Class, bytes: usize) -> Result<Held, Receiver<Reservation>> {
        self.memory.acquire(class, bytes)
    }
    pub async fn awaited_memory(self: &Rc<Self>, queued: Receiver<Reservation>) -> Held {
        self.memory.granted(queued).await
    }
    pub fn release_or_grant(&self, grant: Grant<u64>) {
        self.memory.deliver(grant)
    }

    // Requests.
    pub fn frame_limits(&self) -> FrameLimits {
        dispatch::frame_limits(self)
    }
    pub fn malformed(&self, conn: &Conn, cause: &dyn Display) {
        dispatch::malformed(self, conn, cause)
    }
    pub fn take_request(
        self: &Rc<Self>,
        conn: &Rc<Conn>,
        request: &[u8],
        shared: Option<&Bytes>,
        reservation: Reservation,
    ) {
        dispatch::take_request(self, conn, request, shared, reservation);
    }
    pub fn produce(
        self: &Rc<Self>,
        conn: &Rc<Conn>,
        id: (RequestId, Traced),
        head: &RequestHead<'_>,
        request: &ProduceRequest<'_>,
        shared: Option<&Bytes>,
        reservation: Reservation,
    ) {
        let (context, memory) = (conn.context(ApiId::Produce, head), self.memory.hold(reservation));
        dispatch::start_produce(self, conn, id, &context, request, shared, memory);
    }
    pub fn fetch(
        self: &Rc<Self>,
        conn: &Rc<Conn>,
        id: RequestId,
        traced: Traced,
        head: &RequestHead<'_>,
        request: &FetchRequest<'_>,
        memory: Held,
    ) {
        super::fetch::start(self, conn, id, traced, &conn.context(ApiId::Fetch, head), request, memory);
    }
    pub fn refuse(self: &Rc<Self>, part: ProducePart, code: ErrorCode, message: Option<String>) {
        produce::complete(self, part, Err(AppendError { message, ..code.into() }));
    }
    pub fn time_out(&self, request: &Produce) {
        request.respond(self)
    }
    pub async fn ask(self: &Rc<Self>, asks: Vec<Ask>) -> Vec<Told> {
        queries::ask(self, asks).await
    }
    pub async fn within<T>(&self, timeout_ms: i32, work: impl Future<Output = T>) -> Result<T, ErrorCode> {
        self.timers.within(timeout_ms, work).await
    }

    // Partitions.
    pub fn apply_image(self: &Rc<Self>, image: &Arc<Image>) {
        let (shard, change) = (Rc::clone(self), self.install_image(image));
        while self.replicas().view().is_applying_image() {
            self.input().continue_image(self.timing.read_time());
        }
        crate::runtime::task::spawn(async move { super::state_changes::report(&shard, &change).await });
    }
    /// Store events are delivered with the I/O result that causes them, so none is ever left.
    pub fn deliver_events(self: &Rc<Self>) -> bool {
        self.pump();
        false
    }
    pub fn led(&self, key: &PartitionKey, epoch: i32) -> Result<Rc<Partition>, ErrorCode> {
        let replicas = self.replicas();
        let found = replicas.table().find_leader(key, epoch)?;
        Ok(Rc::new(Partition { key: found.key, topic: Rc::clone(&found.topic), ix: found.ix }))
    }
    pub fn high_watermark(&self, partition: &Partition) -> i64 {
        let replicas = self.replicas();
        replicas.table().get(partition.ix).map_or(-1, |partition| replicas.view().high_watermark(partition))
    }
    pub fn submit(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        bytes: &[u8],
        frame: Option<&Bytes>,
        zstd_allowed: bool,
        acks: i16,
        part: ProducePart,
    ) {
        let options =
            AppendOptions { acks: produce::acks(acks), timeout_ms: super::PROPOSAL_MS, zstd_allowed };
        self.input().replicas.append(
            self.timing.time(),
            &partition.key,
            Records { bytes, frame },
            Origin::Client(part),
            options,
        );
    }
    pub fn acknowledge(self: &Rc<Self>, partition: &Partition) {
        self.input().replicas.complete_waits(self.timing.time(), partition.ix)
    }
    pub fn fail_uncommitted(self: &Rc<Self>, partition: &Partition, error: ErrorCode) {
        self.input().replicas.pending().fail_unreplicated(partition.ix, error)
    }
    pub fn ease_uncommitted(self: &Rc<Self>, _now_ms: u64) {
        self.input().replicas.pending().release_request_memory()
    }
    pub fn fail_waiting(self: &Rc<Self>, partition: &Partition, error: ErrorCode) {
        self.input().replicas.pending().fail_waits(partition.ix, error);
        self.input().replicas.pending().fail_queue(self.timing.time(), partition.ix, error);
    }
    pub fn resume_queue(self: &Rc<Self>, partition: &Rc<Partition>) {
        self.input().replicas.resume_queue(self.timing.time(), partition.ix)
    }
    pub fn refuse_as_leader(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        part: ProducePart,
        code: ErrorCode,
        message: String,
    ) {
        let error = AppendError::new(code, message);
        self.input().replicas.reject_if_still_leader(
            self.timing.time(),
            partition.ix,
            Origin::Client(part),
            error,
        );
    }
    pub async fn knows_leaders(self: &Rc<Self>) -> bool {
        queries::confirm_leadership(self).await.is_ok()
    }
    pub async fn durable(self: &Rc<Self>, lsn: Lsn) {
        let _ = WaitToken::wait(|token| {
            self.input().replicas.await_durable(self.timing.time(), VolumeIx::FIRST, lsn, token)
        })
        .await;
    }
    pub fn watch(&self, key: &PartitionKey, seen: i64, reads_followers: bool, watcher: Watcher) {
        watch::watch(self, key, seen, reads_followers, watcher);
    }
    pub fn wake_watchers(&self, partition: &Partition) {
        self.input().replicas.pending().wake_polls(partition.ix)
    }
    pub fn unwatch(&self, keys: &[PartitionKey], from: usize, number: u64) {
        watch::unwatch(self, keys, from, number)
    }

    // Groups.
    pub async fn group(
        self: &Rc<Self>,
        partition: i32,
        request: Request,
    ) -> (ringlog_machine::coordinators::group::Reply, ringlog_machine::base::latency::Done) {
        let (GroupReply::Plain(reply), done) = groups::request(self, partition, request.into()).await else {
            unreachable!("a classic request has a classic reply")
        };
        (reply, done)
    }
    pub fn load_groups(self: &Rc<Self>) {
        let Some(topic) = self.topic(&TopicRef::Name(OFFSETS_TOPIC)) else { return };
        self.input().with_groups(self.timing.time(), |groups, replicas| {
            for ix in topic.local() {
                if groups.machine(ix).is_none() {
                    groups.on_event(self.timing.time(), replicas, ix, CoordinatorEvent::Elected);
                }
            }
        });
    }
    pub fn resign_groups(self: &Rc<Self>, partition: &Rc<Partition>) {
        let (now, ix, mut machine) = (self.timing.time(), partition.ix, self.input());
        machine.with_groups(now, |groups, replicas| {
            if groups.machine(ix).is_some() {
                groups.on_event(now, replicas, ix, CoordinatorEvent::Resigned);
                replicas.pending().fail_waits(ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
                replicas.pending().fail_queue(now, ix, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
        });
    }
    pub fn topics_deleted(self: &Rc<Self>, topics: &[Arc<Topic>]) {
        let (now, delta) = (self.timing.read_time(), Delta { deleted: topics.to_vec(), ..Delta::default() });
        self.input().with_groups(now, |groups, replicas| groups.on_image(now, replicas, &delta));
    }
    pub fn compact_groups(self: &Rc<Self>, now_ms: u64) {
        let now = self.timing.read_time();
        self.input().with_groups(now, |groups, replicas| groups.check_snapshots(now, replicas, now_ms));
    }
    pub fn groups_deadline(&self) -> Option<u64> {
        self.driver.machine().groups().next_deadline()
    }
    pub fn tick_groups(self: &Rc<Self>) {
        let now = self.timing.read_time();
        self.input().with_groups(now, |groups, replicas| groups.tick(now, replicas));
    }
    pub fn is_group_state(&self, key: &PartitionKey) -> bool {
        self.image().topic_id(OFFSETS_TOPIC) == Some(key.topic)
    }

    // Timing.
    pub fn read_clock(&self) -> u64 {
        self.timing.read_clock()
    }
    pub fn now_ns(&self) -> u64 {
        self.timing.now_ns()
    }
    pub fn now_ms(&self) -> u64 {
        self.timing.now_ms()
    }
    pub fn handled(&self, bytes: usize) -> u64 {
        self.timing.handled(bytes)
    }
    pub fn commit_begins(&self, last_lsn: Lsn) {
        self.timing.commit_begins(VolumeIx::FIRST, last_lsn)
    }
    pub fn commits_end(&self, durable: Lsn) {
        self.timing.commits_end(VolumeIx::FIRST, durable)
    }
    pub fn followed(&self, taken_ns: u64, bytes: usize) {
        self.timing.followed(VolumeIx::FIRST, self.store().wal().next_lsn() - 1, taken_ns, bytes)
    }
    pub fn done(&self, appended: Appended, waited_for_replicas: bool) -> Done {
        let until = if waited_for_replicas { Until::HighWatermark } else { Until::Durable };
        self.timing.done(AppendTiming { appended, waited_for: Some(until), volume: VolumeIx::FIRST })
    }
    pub fn heard_from(&self, node: i32) {
        self.timing.heard_from(node)
    }
    pub fn note_answered(&self, conn: &Conn, traced: &Traced, tally: &mut Tally<'_>) {
        self.timing.note_answered(conn, traced, tally)
    }
    pub fn name_if_slow(&self, traced: &mut Traced, topic: &TopicRef<'_>, index: i32) {
        timing::name_if_slow(self, traced, topic, index)
    }
    pub fn did(&self, doing: Doing, began_ns: u64) {
        timing::check_stall(self, doing, began_ns)
    }
    pub fn woke(&self, due_ns: u64, stalls_before: u64) {
        timing::check_wake_up(self, due_ns, stalls_before)
    }
}

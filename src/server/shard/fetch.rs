//! Fetch: reads a request's partitions on their shards, in the order of its session and within one budget of bytes. With
//! too few bytes, it waits for the next change of a high watermark.

mod answer;
mod export;
mod poll;
mod read;
mod subscriber;

pub(super) use export::export;
pub(super) use poll::{LongPoll, wake, wake_all};
pub use subscriber::Changes;
pub(super) use subscriber::notify;

use super::connection::Conn;
use super::memory::Held;
use super::timing::{self, Traced};
use super::{ById, Shard, queries, quotas};
use crate::clock::monotonic_ms;
use crate::runtime::task;
use read::Round;
use ringlog_api::context::RequestContext;
use ringlog_machine::budget::Class;
use ringlog_machine::config::BrokerConfig;
use ringlog_machine::connection::RequestId;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::fetch_session::{
    FetchParams, FetchPartition, FetchRequest as SessionRequest, FetchSessions, INITIAL_EPOCH, NO_SESSION,
    PartitionResult, Plan, owner_shard, session_id_candidate,
};
use ringlog_machine::latency::Stage;
use ringlog_machine::replica::{Consumer, PartitionFetch, PartitionRead, ResumedReads};
use ringlog_machine::security::throttle::must_read_again;
use ringlog_net::fetch::FetchRequest;
use ringlog_net::{TopicRef, guard};
use ringlog_storage::PartitionKey;
use ringlog_storage::random::SplitMix;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use subscriber::Subscriber;
use uuid::Uuid;

/// From this version on topics are named by id (KIP-516).
const TOPIC_IDS_SINCE: i16 = 13;
/// From this version on there are sessions (KIP-227).
const SESSIONS_SINCE: i16 = 7;
/// The replica id of Kafka's `kafka-replica-verification.sh`, which compares what all replicas have.
const COMPARES_REPLICAS: i32 = -2;
/// Tries at drawing a session id that is not in use.
const ID_CANDIDATES: usize = 4;

/// A topic as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TopicKey {
    /// By name.
    Name(Arc<str>),
    /// By id.
    Id(Uuid),
}

impl TopicKey {
    fn of(topic: &TopicRef<'_>) -> TopicKey {
        match topic {
            TopicRef::Name(name) => TopicKey::Name(Arc::from(*name)),
            TopicRef::Id(id) => TopicKey::Id(*id),
        }
    }

    fn resolve(&self, shard: &Shard, partition: i32) -> Option<PartitionKey> {
        let topic = match self {
            TopicKey::Id(id) => *id,
            TopicKey::Name(_) => shard.topic(&self.as_ref())?.id,
        };
        Some(PartitionKey { topic, partition })
    }

    fn as_ref(&self) -> TopicRef<'_> {
        match self {
            TopicKey::Name(name) => TopicRef::Name(name),
            TopicKey::Id(id) => TopicRef::Id(*id),
        }
    }
}

/// The fetch state of a shard.
pub(super) struct Fetches {
    pub sessions: RefCell<FetchSessions<TopicKey>>,
    /// The long polls, by the number that other shards wake them with.
    pub polls: ById<Rc<poll::Inbox>>,
    /// By connection, between two of its fetches.
    subscribers: ById<Subscriber>,
    last_number: Cell<u64>,
    /// Draws session ids.
    random: RefCell<SplitMix>,
}

impl Fetches {
    pub fn new(session_slots: usize) -> Fetches {
        Fetches {
            sessions: RefCell::new(FetchSessions::new(session_slots)),
            polls: RefCell::default(),
            subscribers: RefCell::default(),
            last_number: Cell::new(0),
            random: RefCell::new(SplitMix::new(Uuid::new_v4().as_u64_pair().0)),
        }
    }

    pub fn close_connection(&self, connection: u64) {
        self.subscribers.borrow_mut().remove(&connection);
    }

    pub fn expire_subscribers(&self, now_ms: u64) {
        self.subscribers.borrow_mut().retain(|_, subscriber| !subscriber.is_expired(now_ms));
    }

    fn next_number(&self) -> u64 {
        self.last_number.update(|number| number + 1);
        self.last_number.get()
    }
}

/// A request in flight.
struct Fetch {
    shard: Rc<Shard>,
    conn: Rc<Conn>,
    version: i16,
    correlation_id: i32,
    max_wait_ms: u64,
    min_bytes: usize,
    max_bytes: usize,
    consumer: Consumer,
    /// Whether partitions keep their position, in the client's requests or in the session, until they return something.
    keeps_order: bool,
    resumed: RefCell<ResumedReads>,
    subscriber: RefCell<Subscriber>,
    /// `None` once the response is complete, and for an export, whose handler responds.
    pending: Cell<Option<(RequestId, Traced)>>,
}

/// Starts a request in a task of its own. `memory` is the request's, and is held until its response is the next to leave.
pub(super) fn start(
    shard: &Rc<Shard>,
    conn: &Rc<Conn>,
    id: RequestId,
    traced: Traced,
    context: &RequestContext<'_>,
    request: &FetchRequest<'_>,
    memory: Held,
) {
    shard.counters().fetch_requests.increment();
    let config = shard.config();
    let natural = |n: i32| usize::try_from(n).unwrap_or(0);
    let max_bytes =
        natural(request.max_bytes).min(response_bytes_max(&config)).min(quotas::fetch_bytes_max(shard, conn));
    // The rack is empty in versions that cannot read from followers.
    let has_rack = !request.rack_id.is_empty();
    let fetch = Fetch {
        shard: Rc::clone(shard),
        conn: Rc::clone(conn),
        version: context.version,
        correlation_id: context.correlation_id,
        max_wait_ms: u64::try_from(request.max_wait_ms).unwrap_or(0),
        min_bytes: natural(request.min_bytes).min(max_bytes),
        max_bytes,
        consumer: Consumer {
            request: (shard.id, shard.requests.fetches.next_number()),
            reads_followers: has_rack || request.replica_id == COMPARES_REPLICAS,
            rack: (has_rack && config.reads_from_nearest).then(|| Arc::from(request.rack_id)),
            copies_records: conn.encrypts(),
            read_committed: request.isolation_level == 1,
            exports: false,
        },
        keeps_order: request.session_epoch >= INITIAL_EPOCH,
        resumed: RefCell::new(ResumedReads::new(context.version, request.session_epoch >= INITIAL_EPOCH)),
        subscriber: RefCell::default(),
        pending: Cell::new(Some((id, traced))),
    };
    if request.replica_id >= 0 {
        // Only a peer connection proves that the sender is a broker.
        return fetch.fail(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    let session = session_request(context.version, request);
    task::spawn(async move {
        // A client may pipeline fetches and read no response. Records read for a later one would hold memory that others
        // need, behind the client's own long poll or an unread response.
        fetch.conn.turn(id).await;
        drop(memory);
        fetch.run(session).await.unwrap_or_else(|error| fetch.fail(error));
        fetch.shard.pulse().beat();
    });
}

fn session_request(version: i16, request: &FetchRequest<'_>) -> SessionRequest<TopicKey> {
    let partitions = request.topics().flat_map(|topic| {
        let key = TopicKey::of(&topic.topic);
        topic.partitions.map(move |p| FetchPartition {
            topic: key.clone(),
            partition: p.partition,
            params: FetchParams {
                fetch_offset: p.fetch_offset,
                max_bytes: p.partition_max_bytes,
                current_leader_epoch: p.current_leader_epoch,
                last_fetched_epoch: p.last_fetched_epoch,
            },
        })
    });
    let forgotten = request.forgotten_topics().flat_map(|topic| {
        let key = TopicKey::of(&topic.topic);
        topic.partitions.map(move |partition| (key.clone(), partition))
    });
    let has_sessions = version >= SESSIONS_SINCE;
    SessionRequest {
        session_id: if has_sessions { request.session_id } else { NO_SESSION },
        session_epoch: if has_sessions { request.session_epoch } else { -1 },
        uses_topic_ids: version >= TOPIC_IDS_SINCE,
        partitions: partitions.collect(),
        forgotten: forgotten.collect(),
    }
}

/// The most bytes of a response, unless its first batch is larger. It is at most half of the response budget, so that
/// smaller responses can pass one that waits for memory.
pub(super) fn response_bytes_max(config: &BrokerConfig) -> usize {
    u64::from(config.fetch_max_bytes).min(config.budget_response_bytes / 2) as usize
}

impl Fetch {
    /// Attributes the time since the last mark to a stage.
    fn mark(&self, stage: Stage) {
        if let Some((id, mut traced)) = self.pending.take() {
            traced.mark(stage, self.shard.timing.read_clock());
            self.pending.set(Some((id, traced)));
        }
    }

    /// Responds with an error for the whole request.
    fn fail(&self, error: ErrorCode) {
        self.shard.requests.errors.count(guard::FETCH, error);
        self.answer_error(error);
    }

    async fn run(&self, session: SessionRequest<TopicKey>) -> Result<(), ErrorCode> {
        let (shard, shards) = (&self.shard, self.shard.shared.shards);
        self.mark(Stage::Queue);
        // An incremental request belongs to the shard that its session id names. A full request creates a session here,
        // and closes the one that it names.
        let (id, owner) = (session.session_id, owner_shard(session.session_id, shards));
        let home = if session.session_epoch > INITIAL_EPOCH { owner } else { shard.id };
        let principal = self.conn.session.principal().clone();
        if home != owner && id != NO_SESSION {
            let principal = principal.clone();
            shard.send(owner, move |owner| {
                owner.requests.fetches.sessions.borrow_mut().close_as(&principal, id)
            });
        }
        let (subscriber, active) = Subscriber::resume(self, &session);
        self.subscriber.replace(subscriber);
        let begin = move |home: &Rc<Shard>| {
            home.requests.fetches.sessions.borrow_mut().begin_only(
                principal,
                home.timing.now_ms(),
                session,
                active,
            )
        };
        let mut plan = shard.compute(home, begin).await?;

        let (parts, reads, held) = self.read_until_enough(&mut plan).await;
        let mut subscriber = self.subscriber.take();
        subscriber.finish(shard, &plan, &reads);

        let results: Vec<PartitionResult> = reads.iter().map(PartitionRead::for_session).collect();
        let draw = |_| session_id_candidate(home, shards, shard.requests.fetches.random.borrow_mut().draw());
        let candidates: [i32; ID_CANDIDATES] = std::array::from_fn(draw);
        let topics: Vec<(TopicKey, i32)> =
            plan.partitions.iter().map(|p| (p.topic.clone(), p.partition)).collect();
        let finish = move |home: &Rc<Shard>| {
            let mut sessions = home.requests.fetches.sessions.borrow_mut();
            let finish = sessions.finish(home.timing.now_ms(), plan, &results, &candidates);
            home.counters().fetch_sessions.set(sessions.len() as u64);
            finish
        };
        let finish = shard.compute(home, finish).await;
        if finish.error.is_error() {
            return Err(finish.error);
        }
        if !self.conn.is_closed() {
            shard.requests.fetches.subscribers.borrow_mut().insert(self.conn.id, subscriber);
        }
        reads.iter().for_each(|read| shard.requests.errors.count(guard::FETCH, read.error));
        self.count_bytes(&parts, &reads);
        self.mark(Stage::Read);
        if let Some(((topic, partition), _)) =
            topics.iter().zip(&finish.include).find(|(_, included)| **included)
        {
            let (id, mut traced) = self.pending.take().expect("there is no response yet");
            timing::name_if_slow(shard, &mut traced, &topic.as_ref(), *partition);
            self.pending.set(Some((id, traced)));
        }
        self.answer(finish.session_id, topics, reads, held, &finish.include, &shard.image());
        Ok(())
    }

    fn count_bytes(&self, parts: &[PartitionFetch], reads: &[PartitionRead]) {
        for part in parts.iter().filter(|part| reads[part.index].bytes > 0) {
            let bytes = reads[part.index].bytes as u64;
            self.shard.counters().fetch_bytes.add(bytes);
            if let Some(topic) = self.shard.replicas().table().topic(part.key.topic) {
                topic.traffic.fetched_bytes.update(|total| total + bytes);
            }
        }
    }

    /// The long poll. Returns the partitions that were read, the results of all partitions, and the memory that they hold.
    async fn read_until_enough(
        &self,
        plan: &mut Plan<TopicKey>,
    ) -> (Vec<PartitionFetch>, Vec<PartitionRead>, Option<Held>) {
        let (started_ms, wait_ms) = (monotonic_ms(), Cell::new(self.max_wait_ms));
        let deadline_ms = || started_ms + wait_ms.get() + self.resumed.borrow().extra_wait_ms();
        let is_over = || {
            self.conn.is_closed()
                || monotonic_ms() >= deadline_ms()
                || self.shard.memory.is_held_up_by(&self.conn)
                || self.conn.is_session_expired(self.shard.timing.now_ms())
        };
        let (mut is_confirmed, mut carried) = (None, None);
        loop {
            let may_wait = !is_over();
            self.subscriber.borrow_mut().refresh(&self.shard, plan, !may_wait, &mut carried);
            let has_partitions = plan.incremental() || !plan.partitions.is_empty();
            let plan = &plan.partitions;
            let round = self.plan_reads(plan, self.max_bytes, carried.take()).await;
            if is_confirmed.is_none() && round.reads.iter().any(|read| read.needs_confirmation) {
                drop(round);
                is_confirmed = Some(queries::confirm_leadership(&self.shard).await.is_ok());
                continue;
            }
            let is_enough = PartitionRead::satisfies(&round.reads, self.min_bytes) || !has_partitions;
            if !is_enough && may_wait && is_over() {
                // The last round reads every partition.
                continue;
            }
            if is_enough || !may_wait {
                if !is_enough && self.archive_wait_ms(&round.reads) > wait_ms.get() {
                    wait_ms.set(self.archive_wait_ms(&round.reads));
                    continue;
                }
                let Round { parts, shards, reads } = round;
                let (mut reads, held) = self.read_within_quota(plan, reads).await;
                if !self.resumed.borrow_mut().complete(&mut reads) {
                    drop((reads, held));
                    task::yield_if_needed().await;
                    continue;
                }
                if is_confirmed != Some(true) {
                    let unconfirmed = reads.iter_mut().filter(|read| read.needs_confirmation);
                    unconfirmed.for_each(|read| read.error = ErrorCode::NOT_LEADER_OR_FOLLOWER);
                }
                if !self.load_aborted(&parts, &mut reads).await {
                    continue;
                }
                self.remember_starved_shard(&shards, &reads);
                return (parts, reads, held);
            }
            self.mark(Stage::Read);
            drop(round);
            carried = self.wait_for_records(deadline_ms()).await;
            self.mark(Stage::Wait);
        }
    }

    /// How long a response that would be empty waits for archived records, even if the client has requested less.
    fn archive_wait_ms(&self, reads: &[PartitionRead]) -> u64 {
        let waits = reads.iter().any(PartitionRead::is_loading) && reads.iter().all(|read| read.bytes == 0);
        if waits { self.shard.config().remote.fetch_wait_ms_max } else { 0 }
    }

    /// Reads again with a lower limit if other fetches have used the quota since this one began.
    async fn read_within_quota(
        &self,
        plan: &[FetchPartition<TopicKey>],
        mut planned: Vec<PartitionRead>,
    ) -> (Vec<PartitionRead>, Option<Held>) {
        let mut max_bytes = self.max_bytes;
        loop {
            let (reads, held) = self.read_with_memory(plan, planned).await;
            let left = quotas::fetch_bytes_max(&self.shard, &self.conn);
            if !must_read_again(max_bytes, left, reads.iter().map(|read| read.bytes)) {
                return (reads, held);
            }
            drop((reads, held));
            max_bytes = left;
            planned = self.plan_reads(plan, max_bytes, None).await.reads;
        }
    }

    /// Charges planned reads to the budget, and then reads the files. If it has to wait for memory, it plans again.
    async fn read_with_memory(
        &self,
        plan: &[FetchPartition<TopicKey>],
        mut reads: Vec<PartitionRead>,
    ) -> (Vec<PartitionRead>, Option<Held>) {
        let memory = |reads: &[PartitionRead]| reads.iter().map(|read| read.memory).sum::<usize>();
        let size = |reads: &[PartitionRead]| reads.iter().map(|read| read.bytes).sum::<usize>();
        let (mut needed, mut bytes) = (memory(&reads), size(&reads));
        loop {
            let mut held = match (needed > 0).then(|| self.shard.memory.acquire(Class::Responses, needed)) {
                None => None,
                Some(Ok(held)) => Some(held),
                Some(Err(queued)) => {
                    reads.clear();
                    let held = self.shard.memory.granted(queued).await;
                    reads = self.plan_reads(plan, self.max_bytes.min(bytes), None).await.reads;
                    Some(held)
                }
            };
            let reserved = held.as_ref().map_or(0, Held::bytes);
            if memory(&reads) <= reserved {
                self.read_files(&mut reads).await;
            }
            needed = memory(&reads);
            if needed <= reserved || self.conn.is_closed() {
                held.iter_mut().for_each(|held| held.shrink(needed));
                return (reads, held);
            }
            // The first batch was larger than planned, or more records have arrived.
            drop(held);
            bytes = bytes.max(size(&reads));
            reads.clear();
            reads = self.plan_reads(plan, self.max_bytes.min(bytes), None).await.reads;
            needed = needed.max(memory(&reads));
        }
    }
}

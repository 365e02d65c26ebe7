//! Fetch: reads a request's partitions on their shards, in the order of its session and within one budget of bytes. With
//! too few bytes, it waits for the next change of a high watermark. [`ringlog_machine::data_plane::fetch`] decides each step.

mod answer;
mod export;
mod poll;
mod read;
mod steps;
mod subscriber;

pub(super) use export::export;
pub(super) use poll::{LongPoll, wake, wake_all};
pub use subscriber::Changes;
pub(super) use subscriber::notify;

use super::connection::Conn;
use super::memory::Held;
use super::timing::{self, Traced};
use super::{ById, Shard, usage, uses};
use crate::runtime::task;
use ringlog_api::context::RequestContext;
use ringlog_api::table::ApiId;
use ringlog_machine::base::connection::RequestId;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::latency::Stage;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::data_plane::fetch::{CatchUp, Request};
use ringlog_machine::data_plane::fetch_session::{
    FetchParams, FetchPartition, FetchRequest as SessionRequest, FetchSessions, INITIAL_EPOCH, NO_SESSION,
    PartitionResult, owner_shard, session_id_candidate,
};
use ringlog_machine::data_plane::replica::{Consumer, PartitionFetch, PartitionRead, ResumedReads};
use ringlog_net::fetch::FetchRequest;
use ringlog_net::guard;
use ringlog_storage::PartitionKey;
use ringlog_storage::background::Debt;
use ringlog_storage::random::SplitMix;
use ringlog_wire::TopicRef;
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use steps::{FilesRead, Outcome, Partitions};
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
    /// By connection, while it reads files.
    catch_ups: ById<CatchUp>,
    /// Until then, a consumer of this shard counts as falling behind.
    behind_until_ms: Cell<u64>,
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
            catch_ups: RefCell::default(),
            behind_until_ms: Cell::new(0),
            last_number: Cell::new(0),
            random: RefCell::new(SplitMix::new(Uuid::new_v4().as_u64_pair().0)),
        }
    }

    pub fn close_connection(&self, connection: u64) {
        self.subscribers.borrow_mut().remove(&connection);
        self.catch_ups.borrow_mut().remove(&connection);
    }

    pub fn expire_consumers(&self, now_ms: u64) {
        self.subscribers.borrow_mut().retain(|_, subscriber| !subscriber.is_expired(now_ms));
        self.catch_ups.borrow_mut().retain(|_, catch_up| !catch_up.is_expired(now_ms));
    }

    /// The debt of consumers' reads.
    pub fn debt(&self, now_ms: u64) -> Debt {
        if now_ms < self.behind_until_ms.get() { CatchUp::DEBT } else { Debt::NONE }
    }

    /// Records the progress of a connection whose response has read files.
    fn on_files_read(&self, connection: u64, now_ms: u64, Outcome { reads, files, .. }: &Outcome) {
        let Some(FilesRead { reading_ms, appended_bytes_per_s }) = *files else { return };
        let bytes = reads.iter().map(|read| read.bytes).sum();
        let mut catch_ups = self.catch_ups.borrow_mut();
        if catch_ups.entry(connection).or_default().on_response(
            now_ms,
            reading_ms,
            bytes,
            appended_bytes_per_s,
        ) {
            self.behind_until_ms.update(|until_ms| until_ms.max(now_ms + CatchUp::lifetime_ms(reading_ms)));
        }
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
    request: Request,
    consumer: Consumer,
    /// Whether partitions keep their position, in the client's requests or in the session, until they return something.
    keeps_order: bool,
    /// Whether the consumer names another rack than this broker's.
    crosses_racks: bool,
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
    // The rack is empty in versions that cannot read from followers.
    let has_rack = !request.rack_id.is_empty();
    let fetch = Fetch {
        shard: Rc::clone(shard),
        conn: Rc::clone(conn),
        version: context.version,
        correlation_id: context.correlation_id,
        request: Request {
            max_wait_ms: u64::try_from(request.max_wait_ms).unwrap_or(0),
            min_bytes: natural(request.min_bytes),
            max_bytes: natural(request.max_bytes).min(response_bytes_max(&config)),
            archive_wait_ms: config.remote.fetch_wait_ms_max,
        },
        consumer: Consumer {
            request: (shard.id, shard.requests.fetches.next_number()),
            reads_followers: has_rack || request.replica_id == COMPARES_REPLICAS,
            rack: (has_rack && config.reads_from_nearest).then(|| Arc::from(request.rack_id)),
            read_committed: request.isolation_level == 1,
            exports: false,
            takes_pipes: !conn.is_tls(),
        },
        keeps_order: request.session_epoch >= INITIAL_EPOCH,
        crosses_racks: has_rack
            && shard.shared.identity.rack.as_deref().is_some_and(|rack| rack != request.rack_id),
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
        let has_waited = fetch.conn.turn(id).await;
        drop(memory);
        let conn = Rc::downgrade(&fetch.conn);
        let result = usage::time_steps(&fetch.shard, &conn, has_waited, pin!(fetch.run(session))).await;
        result.unwrap_or_else(|error| fetch.fail(error));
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
    /// Changes the trace, unless the response is complete.
    fn trace(&self, change: impl FnOnce(&mut Traced)) {
        if let Some((id, mut traced)) = self.pending.take() {
            change(&mut traced);
            self.pending.set(Some((id, traced)));
        }
    }

    /// Attributes the time since the last mark to a stage.
    fn mark(&self, stage: Stage) {
        self.trace(|traced| traced.mark(stage, self.shard.timing.read_clock()));
    }

    /// Responds with an error for the whole request.
    fn fail(&self, error: ErrorCode) {
        self.shard.requests.errors.count(guard::FETCH, error);
        self.trace(|traced| traced.has_error = true);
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

        let has_partitions = plan.incremental() || !plan.partitions.is_empty();
        let request =
            Request { min_bytes: if has_partitions { self.request.min_bytes } else { 0 }, ..self.request };
        let resumed = ResumedReads::new(self.version, self.keeps_order);
        let outcome = self.read(request, Some(resumed), Partitions::Session(&mut plan)).await;
        shard.requests.fetches.on_files_read(self.conn.id, shard.timing.now_ms(), &outcome);
        let Outcome { parts, reads, held, .. } = outcome;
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
        let counted = self.count_records(ApiId::Fetch, &parts, &reads);
        let first = topics.iter().zip(&finish.include).find(|(_, included)| **included);
        self.trace(|traced| {
            traced.mark(Stage::Read, shard.timing.read_clock());
            (traced.topic, traced.has_error) = (counted, reads.iter().any(|read| read.error.is_error()));
            if let Some(((topic, partition), _)) = first {
                timing::name_if_slow(shard, traced, &topic.as_ref(), *partition);
            }
        });
        self.answer(finish.session_id, topics, reads, held, &finish.include, &shard.image());
        Ok(())
    }

    /// Returns the topic that the request is counted for, which is nil if it has no records.
    fn count_records(&self, api: ApiId, parts: &[PartitionFetch], reads: &[PartitionRead]) -> Uuid {
        let mut with_records = parts.iter().filter(|part| reads[part.index].bytes > 0);
        let count = with_records.clone().fold(0, |count, part| {
            let PartitionRead { records, end_offset, .. } = &reads[part.index];
            uses::on_read(&self.shard, &self.conn, (api, part.key), part.params.fetch_offset, *end_offset);
            usage::on_fetched(&self.shard, &self.conn, (api as u8, part.key), records, self.crosses_racks);
            count + 1
        });
        with_records.nth(self.conn.account.turn(count)).map_or(Uuid::nil(), |part| part.key.topic)
    }
}

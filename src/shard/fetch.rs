//! Fetch: a request's partitions are read in the plan's order on whatever shards they are, within one budget of
//! bytes for the whole response; too little waits for the next append.

mod answer;
mod read;

use crate::clock::monotonic_ms;
use crate::machine::budget::Class;
use crate::machine::config::BrokerConfig;
use crate::machine::connection::RequestId;
use crate::machine::error::ErrorCode;
use crate::machine::fetch_session::{
    FetchParams, FetchPartition, FetchRequest as SessionRequest, INITIAL_EPOCH, NO_SESSION, PartitionResult,
    Plan, owner_shard, session_id_candidate,
};
use crate::machine::latency::Stage;
use crate::shard::Shard;
use crate::shard::connection::Conn;
use crate::shard::memory::Held;
use crate::shard::timeouts::Timed;
use crate::shard::timing::Traced;
use crate::shard::watch::{Signal, Watcher};
use read::{Found, ReadPart};
use ringlog_net::fetch::FetchRequest;
use ringlog_net::frame::RequestHead;
use ringlog_net::{TopicRef, guard};
use ringlog_storage::PartitionKey;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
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

    fn as_ref(&self) -> TopicRef<'_> {
        match self {
            TopicKey::Name(name) => TopicRef::Name(name),
            TopicKey::Id(id) => TopicRef::Id(*id),
        }
    }
}

/// Who reads: a consumer that says its rack may be sent to a nearer replica (KIP-392).
#[derive(Clone, Default)]
struct Reader {
    /// The shard and number of its request, which may be planned more than once.
    request: (usize, u64),
    /// Followers answer it, too: a leader may have sent it, whatever this broker's own `replica.selector.class` says.
    reads_followers: bool,
    /// Its rack, where this broker sends consumers away.
    rack: Option<Arc<str>>,
}

impl Reader {
    /// By the rack that a request names; it is empty for none, and in versions that know nothing of followers.
    fn of(request: (usize, u64), asked: &FetchRequest<'_>, sends_away: bool) -> Reader {
        let has_rack = !asked.rack_id.is_empty();
        let rack = (has_rack && sends_away).then(|| Arc::from(asked.rack_id));
        Reader { request, reads_followers: has_rack || asked.replica_id == COMPARES_REPLICAS, rack }
    }
}

/// A fetch request under way.
struct Fetch {
    conn: Rc<Conn>,
    id: RequestId,
    version: i16,
    correlation_id: i32,
    session: SessionRequest<TopicKey>,
    max_wait_ms: u64,
    min_bytes: usize,
    max_bytes: usize,
    read_committed: bool,
    reader: Reader,
    /// Partitions keep their places in its client's requests, or in the session, until they return records or an error.
    keeps_places: bool,
    /// None once it is answered.
    traced: Cell<Option<Traced>>,
}

impl Fetch {
    /// Marks what was done for it.
    fn mark(&self, stage: Stage, now_ns: u64) {
        if let Some(mut traced) = self.traced.take() {
            traced.mark(stage, now_ns);
            self.traced.set(Some(traced));
        }
    }
}

impl Shard {
    /// Takes a fetch request; it is answered later.
    pub fn fetch(
        self: &Rc<Self>,
        conn: &Rc<Conn>,
        id: RequestId,
        traced: Traced,
        head: &RequestHead<'_>,
        request: &FetchRequest<'_>,
        memory: Held,
    ) {
        self.counters.fetch_requests.increment();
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
        let sessions = head.api_version >= SESSIONS_SINCE;
        let natural = |n: i32| usize::try_from(n).unwrap_or(0);
        let max_bytes = natural(request.max_bytes).min(answer_bytes_max(&self.config.borrow()));
        let number = (self.id, self.next_number());
        let fetch = Fetch {
            conn: Rc::clone(conn),
            id,
            version: head.api_version,
            correlation_id: head.correlation_id,
            session: SessionRequest {
                session_id: if sessions { request.session_id } else { NO_SESSION },
                session_epoch: if sessions { request.session_epoch } else { -1 },
                uses_topic_ids: head.api_version >= TOPIC_IDS_SINCE,
                partitions: partitions.collect(),
                forgotten: forgotten.collect(),
            },
            max_wait_ms: u64::try_from(request.max_wait_ms).unwrap_or(0),
            // Nobody waits for more than may be sent.
            min_bytes: natural(request.min_bytes).min(max_bytes),
            max_bytes,
            read_committed: request.isolation_level == 1,
            reader: Reader::of(number, request, self.config.borrow().reads_from_nearest),
            keeps_places: request.session_epoch >= INITIAL_EPOCH,
            traced: Cell::new(Some(traced)),
        };
        let replica = request.replica_id >= 0;
        let shard = Rc::clone(self);
        glommio::spawn_local(async move {
            shard.run_fetch(fetch, replica, memory).await;
            shard.pump();
        })
        .detach();
    }

    /// Carries a fetch out. `memory` is what its request is charged with, until it is the connection's next.
    async fn run_fetch(self: &Rc<Self>, mut fetch: Fetch, replica: bool, memory: Held) {
        if replica {
            // Only a peer connection proves who asks.
            return self.fail_fetch(&fetch, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        }
        // A client may send many at once, and read none of the answers: what is read for one that is not the next
        // to be answered would hold memory that others need, behind a long poll of the client's own or beside an answer
        // that it does not take.
        fetch.conn.turn(fetch.id).await;
        drop(memory);
        fetch.mark(Stage::Queue, self.read_clock());
        let session = std::mem::replace(
            &mut fetch.session,
            SessionRequest {
                session_id: NO_SESSION,
                session_epoch: -1,
                uses_topic_ids: false,
                partitions: Vec::new(),
                forgotten: Vec::new(),
            },
        );
        // An incremental request belongs to the session's shard, which its id names; a full one makes a session
        // here, and closes the one it names where that lives.
        let owner = owner_shard(session.session_id, self.node.shards);
        let home = if session.session_epoch > INITIAL_EPOCH { owner } else { self.id };
        if home != owner && session.session_id != NO_SESSION {
            let id = session.session_id;
            self.run_on(owner, move |shard| shard.sessions.borrow_mut().close(id));
        }
        let now = monotonic_ms();
        let planned = self.call(home, move |shard| shard.sessions.borrow_mut().begin(now, session)).await;
        let plan = match planned {
            Ok(plan) => plan,
            Err(error) => return self.fail_fetch(&fetch, error),
        };
        let (parts, found, held) = self.read_until_enough(&fetch, &plan).await;
        let results: Vec<PartitionResult> = found.iter().map(Found::for_session).collect();
        let (shards, me) = (self.node.shards, home);
        let candidates: Vec<i32> =
            (0..ID_CANDIDATES).map(|_| session_id_candidate(me, shards, self.random())).collect();
        let now = monotonic_ms();
        let topics: Vec<(TopicKey, i32)> =
            plan.partitions.iter().map(|p| (p.topic.clone(), p.partition)).collect();
        let finish = self
            .call(home, move |shard| {
                let mut sessions = shard.sessions.borrow_mut();
                let finish = sessions.finish(now, plan, &results, &candidates);
                shard.counters.fetch_sessions.set(sessions.len() as u64);
                finish
            })
            .await;
        if finish.error.is_error() {
            return self.fail_fetch(&fetch, finish.error);
        }
        self.count_fetched(&parts, &found);
        fetch.mark(Stage::Read, self.read_clock());
        let told = topics.iter().zip(&finish.include).find(|(_, is_told)| **is_told);
        if let Some(((topic, index), _)) = told {
            let mut traced = fetch.traced.take().expect("it is not answered yet");
            self.name_if_slow(&mut traced, &topic.as_ref(), *index);
            fetch.traced.set(Some(traced));
        }
        fetch.answer(finish.session_id, topics, found, held, &finish.include, &self.image());
    }

    /// Responds with an error for the whole request.
    fn fail_fetch(&self, fetch: &Fetch, error: ErrorCode) {
        self.errors.count(guard::FETCH, error);
        fetch.answer_error(error);
    }

    /// Counts the bytes and the errors of a response. `found` is in the order of the plan.
    fn count_fetched(&self, parts: &[ReadPart], found: &[Found]) {
        found.iter().for_each(|found| self.errors.count(guard::FETCH, found.error));
        let partitions = self.partitions.borrow();
        for part in parts.iter().filter(|part| found[part.place].bytes > 0) {
            let bytes = found[part.place].bytes as u64;
            self.counters.fetch_bytes.add(bytes);
            if let Some(topic) = partitions.topic(&TopicRef::Id(part.key.topic)) {
                topic.counters.fetched(bytes);
            }
        }
    }

    /// Reads the plan's partitions, again and again as records come in, until there are enough bytes, more than may be
    /// sent, an error, or no time left.
    /// Comes with the memory that they hold.
    async fn read_until_enough(
        self: &Rc<Self>,
        fetch: &Fetch,
        plan: &Plan<TopicKey>,
    ) -> (Vec<ReadPart>, Vec<Found>, Option<Held>) {
        let deadline = monotonic_ms() + fetch.max_wait_ms;
        // Whether this broker knows who leads; the controller is asked once something rests on that.
        let mut knows_leaders = None;
        loop {
            let (parts, found) = self.read_plan(fetch, plan, fetch.max_bytes).await;
            if knows_leaders.is_none() && found.iter().any(|f| f.is_in_doubt) {
                // Nobody is charged for it meanwhile.
                drop(found);
                knows_leaders = Some(self.knows_leaders().await);
                continue;
            }
            let bytes: usize = found.iter().map(|f| f.bytes).sum();
            let has_more = found.iter().any(|f| f.has_more);
            let told = found.iter().any(Found::tells_something);
            let is_over = fetch.conn.is_closed() || monotonic_ms() >= deadline || self.gives_way(&fetch.conn);
            if bytes >= fetch.min_bytes || has_more || told || is_over || parts.is_empty() {
                let mut read = self.with_memory(fetch, plan, found, bytes).await;
                if knows_leaders != Some(true) {
                    let in_doubt = read.0.iter_mut().filter(|f| f.is_in_doubt);
                    in_doubt.for_each(|f| f.error = ErrorCode::NOT_LEADER_OR_FOLLOWER);
                }
                self.note_left_out(fetch, &parts, &read.0);
                return (parts, read.0, read.1);
            }
            fetch.mark(Stage::Read, self.read_clock());
            let seen = found.iter().map(|f| (f.place, f.high_watermark)).collect();
            // Nobody is charged for it while the client waits.
            drop(found);
            self.wait_for_more(fetch, &parts, &seen, deadline).await;
            fetch.mark(Stage::Wait, self.read_clock());
        }
    }

    /// Whether a fetch of a connection waits for records no longer: others wait for memory, and requests behind it may hold
    /// some. Nobody but the client says for how long it would wait.
    pub(super) fn gives_way(&self, conn: &Conn) -> bool {
        self.budget.borrow().waiting(Class::Requests) > 0 && conn.machine.borrow().in_flight() > 1
    }

    /// Charges what was found, or is to be read, to the budget, and reads it. Where the budget is spent, what was
    /// found is let go, and planned again when there is room. Nobody needs all of it where the client has gone.
    async fn with_memory(
        self: &Rc<Self>,
        fetch: &Fetch,
        plan: &Plan<TopicKey>,
        mut found: Vec<Found>,
        mut bytes: usize,
    ) -> (Vec<Found>, Option<Held>) {
        let memory = |found: &[Found]| found.iter().map(|f| f.memory).sum::<usize>();
        let mut needed = memory(&found);
        loop {
            let asked = (needed > 0).then(|| self.response_memory(needed));
            let mut held = match asked {
                None => None,
                Some(Ok(held)) => Some(held),
                Some(Err(told)) => {
                    drop(std::mem::take(&mut found));
                    let held = self.awaited_memory(told).await;
                    found = self.read_plan(fetch, plan, fetch.max_bytes.min(bytes)).await.1;
                    Some(held)
                }
            };
            let room = held.as_ref().map_or(0, Held::bytes);
            if memory(&found) <= room {
                self.read_cold(&fetch.conn, &mut found).await;
            }
            needed = memory(&found);
            if needed <= room || fetch.conn.is_closed() {
                held.iter_mut().for_each(|held| held.shrink(needed));
                return (found, held);
            }
            // The first batch is larger than anybody could know, or more has come: charged as it is, and again.
            drop(held);
            bytes = bytes.max(found.iter().map(|f| f.bytes).sum());
            drop(std::mem::take(&mut found));
            found = self.read_plan(fetch, plan, fetch.max_bytes.min(bytes)).await.1;
            needed = needed.max(memory(&found));
        }
    }

    /// Waits until a partition has more than was `seen`, the high watermarks by place, or the time is up.
    async fn wait_for_more(
        self: &Rc<Self>,
        fetch: &Fetch,
        parts: &[ReadPart],
        seen: &BTreeMap<usize, i64>,
        deadline_ms: u64,
    ) {
        let signal = Rc::new(Signal::default());
        fetch.conn.alarm(&signal);
        let number = self.next_number();
        self.fetches.borrow_mut().insert(number, Rc::clone(&signal));
        let reads_followers = fetch.reader.reads_followers;
        let groups = self.by_shard(parts);
        for (shard, group) in &groups {
            let wanted: Vec<(PartitionKey, i64)> =
                group.iter().map(|part| (part.key, seen.get(&part.place).copied().unwrap_or(-1))).collect();
            if *shard == self.id {
                for (key, seen) in wanted {
                    self.watch(&key, seen, reads_followers, Watcher::Here(Rc::downgrade(&signal)));
                }
            } else {
                let from = self.id;
                self.run_on(*shard, move |shard| {
                    for (key, seen) in wanted {
                        let watcher = Watcher::Shard { shard: from, fetch: number };
                        shard.watch(&key, seen, reads_followers, watcher);
                    }
                });
            }
        }
        self.time_until(deadline_ms, Timed::Wait(Rc::downgrade(&signal)));
        signal.wait().await;
        self.fetches.borrow_mut().remove(&number);
        for (shard, group) in groups.into_iter().filter(|(shard, _)| *shard != self.id) {
            let (keys, from): (Vec<PartitionKey>, usize) =
                (group.iter().map(|part| part.key).collect(), self.id);
            self.run_on(shard, move |shard| shard.unwatch(&keys, from, number));
        }
    }
}

/// Most bytes of an answer, but for its first batch. It takes half of the memory for answers at most: where it waits for that,
/// there is room for smaller ones to go past it.
fn answer_bytes_max(config: &BrokerConfig) -> usize {
    u64::from(config.fetch_max_bytes).min(config.budget_response_bytes / 2) as usize
}

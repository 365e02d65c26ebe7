//! Consumer groups as a [`StateMachine`] in `__consumer_offsets`.

use super::{Environment, Output, StateMachine};
use crate::config::BrokerConfig;
use crate::error::ErrorCode;
use crate::group::{
    Action, AppendId, CommitRequest, CommittedOffset, Coordinator, FetchRequest, GroupSettings, NO_TOPIC_ID,
    Now, Reply, Request, StateRecord,
};
use crate::metadata::{Delta, Image, OFFSETS_TOPIC};
use crate::replica::{InTransaction, Time};
use crate::transaction::{Outcome, Producer};
use ringlog_storage::transactions::mutant::{self, Mutant};
use std::collections::BTreeMap;

/// Within this time every shard has applied an image. A commit may come from a shard that knows its topic earlier.
const IMAGE_LAG_MS_MAX: i64 = 60_000;

/// A request to a group coordinator.
pub enum GroupRequest {
    /// One that has nothing to do with transactions.
    Plain(Request),
    /// TxnOffsetCommit. Its reply is that of a commit.
    CommitInTransaction(CommitRequest, Producer, InTransaction),
    /// OffsetFetch from a client that has set `require_stable`. Its reply marks the offsets of undecided transactions.
    StableFetch(FetchRequest),
}

impl From<Request> for GroupRequest {
    fn from(request: Request) -> GroupRequest {
        GroupRequest::Plain(request)
    }
}

fn clocks(now: Time) -> Now {
    Now { monotonic_ms: now.ms(), wall_ms: now.wall_ms }
}

/// Whether an offset belongs to a topic that was deleted, even if its name was used again.
fn is_of_deleted_topic(image: &Image, topic: &str, offset: &CommittedOffset) -> bool {
    !image.topic_id(topic).is_some_and(|id| [NO_TOPIC_ID, id.into_bytes()].contains(&offset.topic_id))
}

impl StateMachine for Coordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Request = GroupRequest;
    type Reply = Reply;

    fn new(config: &BrokerConfig) -> Coordinator {
        let int = |ms: u64| i32::try_from(ms).unwrap_or(i32::MAX);
        Coordinator::new(GroupSettings {
            min_session_timeout_ms: int(config.group_min_session_timeout_ms),
            max_session_timeout_ms: int(config.group_max_session_timeout_ms),
            max_size: config.group_max_size as usize,
            offsets_commit_timeout_ms: config.offsets_commit_timeout_ms,
            initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
            offset_metadata_max: config.offset_metadata_max_bytes as usize,
            offsets_retention_ms: i64::try_from(config.offsets_retention_ms).unwrap_or(i64::MAX),
            offsets_retention_check_interval_ms: config.offsets_retention_check_interval_ms,
            ..GroupSettings::default()
        })
    }

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp_ms: i64,
        producer_id: Option<i64>,
    ) -> Result<(), String> {
        let result = match value.zip(producer_id) {
            Some((value, producer_id)) => self.load_pending(key, value, producer_id),
            None => self.load(key, value, timestamp_ms),
        };
        result.map_err(|error| error.to_string())
    }

    fn activate(&mut self, now: Time, env: &Environment) {
        self.set_member_bytes_max(env.memory.member_bytes);
        self.loaded(clocks(now));
        // Topics may have been deleted while the partition had no active coordinator.
        self.topics_deleted(clocks(now), &|topic, offset| is_of_deleted_topic(&env.image, topic, offset));
    }

    fn handle(&mut self, now: Time, env: &Environment, id: u64, mut request: GroupRequest) {
        if env.is_under_min_isr
            && let GroupRequest::Plain(Request::Fetch(fetch)) | GroupRequest::StableFetch(fetch) =
                &mut request
        {
            // Return the committed offsets instead of waiting for commits that cannot complete.
            fetch.require_stable = false;
        }
        match request {
            GroupRequest::Plain(request) => Coordinator::handle(self, clocks(now), id, request),
            GroupRequest::CommitInTransaction(commit, producer, _) => {
                self.handle_for(clocks(now), id, Request::Commit(commit), Some(producer))
            }
            GroupRequest::StableFetch(fetch) if mutant::on(Mutant::PendingOffsetsIgnored) => {
                Coordinator::handle(self, clocks(now), id, Request::Fetch(fetch))
            }
            GroupRequest::StableFetch(fetch) => self.fetch_stable(clocks(now), id, fetch),
        }
    }

    fn transaction_of(request: &GroupRequest) -> Option<(Producer, InTransaction)> {
        let GroupRequest::CommitInTransaction(_, producer, transaction) = request else { return None };
        Some((*producer, transaction.clone()))
    }

    fn on_marker(&mut self, now: Time, producer_id: i64, outcome: Outcome) {
        self.end_transaction(clocks(now), producer_id, outcome);
    }

    fn on_appended(&mut self, now: Time, _: &Environment, id: u64, result: Result<(), ErrorCode>) {
        self.appended(clocks(now), AppendId(id), result);
    }

    fn on_image(&mut self, now: Time, _: &Environment, delta: &Delta) {
        if delta.deleted.is_empty() {
            return;
        }
        let deleted: BTreeMap<&str, [u8; 16]> =
            delta.deleted.iter().map(|topic| (&*topic.name, topic.id.into_bytes())).collect();
        let is_deleted = |topic: &str, offset: &CommittedOffset| {
            deleted.get(topic).is_some_and(|id| [NO_TOPIC_ID, *id].contains(&offset.topic_id))
        };
        self.topics_deleted(clocks(now), &is_deleted);
    }

    fn tick(&mut self, now: Time, env: &Environment) {
        let is_deleted = |topic: &str, offset: &CommittedOffset| {
            offset.commit_ms < now.wall_ms - IMAGE_LAG_MS_MAX
                && is_of_deleted_topic(&env.image, topic, offset)
        };
        Coordinator::tick(self, clocks(now), &is_deleted);
    }

    fn next_deadline(&self) -> Option<u64> {
        self.next_deadline_ms()
    }

    fn poll(&mut self) -> Option<Output<Reply>> {
        if let Some((limit, group)) = self.take_reached_limit() {
            return Some(Output::LimitReached(limit, group));
        }
        Some(match self.next_action()? {
            Action::Append { id, records } => match self.producer_of(id) {
                Some(producer) => Output::AppendInTransaction(id.0, records, producer),
                None => Output::Append(id.0, records),
            },
            Action::Reply { token, reply } => Output::Reply(token, reply),
        })
    }

    fn snapshot(&self, now: Time) -> Option<Vec<StateRecord>> {
        self.live_state(clocks(now))
    }

    fn resign(&mut self, error: ErrorCode) {
        Coordinator::resign(self, error);
    }

    fn reject(request: &GroupRequest, error: ErrorCode) -> Reply {
        match request {
            GroupRequest::Plain(request) => request.refuse(error),
            GroupRequest::CommitInTransaction(commit, ..) => Request::Commit(commit.clone()).refuse(error),
            GroupRequest::StableFetch(fetch) => Request::Fetch(fetch.clone()).refuse(error),
        }
    }

    /// A member without heartbeat responses would consider its session lost.
    fn bypasses_snapshot(request: &GroupRequest) -> bool {
        matches!(request, GroupRequest::Plain(Request::Heartbeat(_)))
    }

    fn check(&self) {
        Coordinator::check(self);
    }
}

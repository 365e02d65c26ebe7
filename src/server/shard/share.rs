//! ShareFetch and ShareAcknowledge. They take the steps in the contract of `ShareManager`, with one message per shard.

mod acquire;
mod effects;
mod session;
#[cfg(test)]
mod tests;

pub(super) use effects::carry_out;
pub(super) use session::close_connection;

use super::access::{self, TopicGate};
use super::connection::{Conn, Response};
use super::handlers::Call;
use super::host::{RequestToken, ShardHost};
use super::memory::Held;
use super::{Shard, quotas, usage, uses};
use crate::runtime::join::all;
use futures_lite::future::zip;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
};
use ringlog_api::access::Authorized;
use ringlog_api::leaders::Leaders;
use ringlog_api::share_acknowledge::{self, AckResults, Acks};
use ringlog_api::share_fetch::{self, Partitions};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::config::groups::GroupConfig;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::coordinators::share::{
    CLOSE_EPOCH, Delivery, Member, PartitionAcks, PartitionId, ShareManager,
};
use ringlog_machine::data_plane::replica::{Place, ReplicaManager};
use ringlog_storage::PartitionKey;
use ringlog_wire::TopicRef;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The longest delay of a response to a request that exceeds the session limit. Clients retry without a backoff.
const REFUSAL_DELAY_MS_MAX: u64 = 500;

/// What a shard's shell keeps for share groups.
#[derive(Default)]
pub(super) struct ShareState {
    /// This shard's connections that may have opened a session.
    connections: RefCell<BTreeSet<u64>>,
    /// The memory of the machine's read buffers.
    buffers: RefCell<BTreeMap<PartitionId, Held>>,
    /// The dead-letter topics whose creation is in flight.
    creating: RefCell<BTreeSet<String>>,
}

/// The partitions of a ShareFetch response, and the memory of their records.
pub(super) struct Fetched(Partitions, Option<Held>);

impl Fetched {
    pub fn encode(self, call: &Call, response: &ShareFetchResponse) -> Response {
        let image = call.shard.image();
        let leaders = Leaders::new(&image, &call.session.listener);
        Response::Parts(share_fetch::encode(call.correlation_id, response, self.0, leaders), self.1)
    }
}

// Both handlers box their futures, because every API's task is as large as the largest handler.

pub(super) async fn fetch(call: &Call, request: Authorized<ShareFetchRequest>) -> ShareFetchResponse {
    Box::pin(try_fetch(call, request.into_inner())).await.unwrap_or_else(|error| share_fetch::refuse(&error))
}

pub(super) async fn acknowledge(
    call: &Call,
    request: Authorized<ShareAcknowledgeRequest>,
) -> ShareAcknowledgeResponse {
    Box::pin(try_acknowledge(call, &request)).await.unwrap_or_else(|error| share_acknowledge::refuse(&error))
}

async fn try_fetch(call: &Call, request: ShareFetchRequest) -> Result<ShareFetchResponse, ApiError> {
    let (shard, client) = (&call.shard, Client::of(call)?);
    let (mut plan, limits) = share_fetch::plan(&request)?;
    drop(request);
    let session = session::begin(&client, &mut plan).await;
    if session.as_ref().is_err_and(|error| error.code == ErrorCode::SHARE_SESSION_LIMIT_REACHED) {
        shard.timers.sleep(limits.max_wait_ms.min(REFUSAL_DELAY_MS_MAX)).await;
    }
    let session = session?;
    // The acknowledgements start first, so the records that they unblock can be acquired while they commit.
    let acks = client.acknowledge(&session.member, plan.acks, plan.epoch);
    let (acks, (deliveries, held)) = zip(acks, acquire::run(&client, &session, limits)).await;

    for delivery in deliveries.iter().filter(|delivery| !delivery.records.is_empty()) {
        usage::on_fetched(shard, &client.conn, (call.api as u8, delivery.key), &delivery.records, false);
        call.topic.set(delivery.key.topic);
        for offsets in delivery.acquired.iter().map(|acquired| &acquired.offsets) {
            uses::on_read(shard, &client.conn, (call.api, delivery.key), offsets.start, offsets.end);
        }
    }
    quotas::charge_fetch(shard, &client.conn, deliveries.iter().map(Delivery::bytes).sum());
    let partitions = Partitions::new(&session.entered, acks, deliveries);
    partitions.error_codes().for_each(|code| call.count_error(code));
    call.fetched.set(Some(Box::new(Fetched(partitions, held))));
    Ok(share_fetch::reply(lock_timeout_ms(shard, &session.member)))
}

async fn try_acknowledge(
    call: &Call,
    request: &ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ApiError> {
    let (shard, client) = (&call.shard, Client::of(call)?);
    let mut plan = share_acknowledge::plan(request)?;
    let member = session::begin(&client, &mut plan).await?.member;
    let results = client.acknowledge(&member, plan.acks, plan.epoch).await;
    let image = shard.image();
    let leaders = Leaders::new(&image, &call.session.listener);
    Ok(share_acknowledge::reply(results, lock_timeout_ms(shard, &member), leaders))
}

fn lock_timeout_ms(shard: &Shard, member: &Member) -> i32 {
    let replicas = shard.replicas();
    let config = GroupConfig::of(replicas.image(), replicas.config(), &member.group);
    i32::try_from(config.delivery.lock_duration_ms).unwrap_or(i32::MAX)
}

/// Gives the shard's share manager an input.
fn input<T>(
    shard: &Shard,
    input: impl FnOnce(&mut ShareManager<ShardHost>, Time, &mut ReplicaManager<ShardHost>) -> T,
) -> T {
    let now = shard.timing.read_time();
    shard.input().with_shares(|shares, replicas| input(shares, now, replicas))
}

/// Items by shard, in the order of each shard's first item.
type ByShard<T> = Vec<(usize, Vec<T>)>;

fn add_to_shard<T>(shards: &mut ByShard<T>, owner: usize, item: T) {
    match shards.iter_mut().find(|(other, _)| *other == owner) {
        Some((_, items)) => items.push(item),
        None => shards.push((owner, vec![item])),
    }
}

/// A request and its connection.
struct Client<'a> {
    call: &'a Call,
    conn: Rc<Conn>,
}

impl Client<'_> {
    /// Fails if the connection has ended: nothing would close a session that it opened now.
    fn of(call: &Call) -> Result<Client<'_>, ApiError> {
        let conn = call.conn.upgrade().filter(|conn| !conn.is_closed());
        let closed = || ApiError::new(ErrorCode::SHARE_SESSION_NOT_FOUND, "The connection is closed.");
        Ok(Client { call, conn: conn.ok_or_else(closed)? })
    }

    /// Authorizes a partition, and returns its shard.
    fn locate(&self, key: &PartitionKey) -> Result<usize, ErrorCode> {
        let (shard, named) = (&self.call.shard, TopicRef::Id(key.topic));
        let topic = shard.topic(&named).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        if !access::is_off(shard) {
            TopicGate { shard, conn: &self.conn, context: &self.call.context() }
                .check(&named, Some(&topic))?;
        }
        match topic.place(key.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)? {
            Place::Local(_) => Ok(shard.id),
            Place::Shard(owner) => Ok(owner),
            Place::OtherBrokers | Place::Arriving => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Place::Offline => Err(ErrorCode::KAFKA_STORAGE_ERROR),
        }
    }

    /// The partitions that the client may read on this broker, and the errors of the others.
    fn locate_all(&self, keys: impl Iterator<Item = PartitionKey>) -> (ByShard<PartitionKey>, Vec<Delivery>) {
        let (mut shards, mut errors) = (Vec::new(), Vec::new());
        for key in keys {
            match self.locate(&key) {
                Ok(owner) => add_to_shard(&mut shards, owner, key),
                Err(error) => errors.push(Delivery::new(key, error)),
            }
        }
        (shards, errors)
    }

    /// Waits until the acknowledgements are committed. A request that closes its session then releases all other records.
    async fn acknowledge(&self, member: &Member, acks: Acks, epoch: i32) -> AckResults {
        let (shard, mut results, mut shards) = (&self.call.shard, AckResults::new(), Vec::new());
        for (key, acks) in acks {
            match (self.locate(&key), acks) {
                (Ok(owner), Some(acks)) => add_to_shard(&mut shards, owner, (key, acks)),
                (located, _) => _ = results.insert(key, located.err().unwrap_or(ErrorCode::INVALID_REQUEST)),
            }
        }
        let keys: Vec<PartitionKey> = shards.iter().flat_map(|(_, acks)| acks).map(|(key, _)| *key).collect();
        let send = |(owner, acks): (usize, Vec<PartitionAcks>)| {
            let member = member.clone();
            shard.call(owner, move |owner, sender| {
                let token = RequestToken::Share(sender);
                input(owner, |shares, now, replicas| {
                    shares.acknowledge(now, replicas, &member, &acks, token)
                });
            })
        };
        let codes = all(shards.into_iter().map(send).collect()).await;
        results.extend(keys.into_iter().zip(codes.into_iter().flatten()));
        if epoch == CLOSE_EPOCH {
            session::release(shard, member);
        }
        results
    }
}

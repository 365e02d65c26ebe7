//! The long poll of a ShareFetch request. Shards acquire one after the other, because an acquisition cannot be taken back
//! to fit the response. Under load the first shard fills it.

use super::{ByShard, Client, input};
use crate::clock::monotonic_ms;
use crate::runtime::task;
use crate::shard::fetch::{LongPoll, response_bytes_max};
use crate::shard::memory::Held;
use crate::shard::{Shard, access, quotas};
use ringlog_api::share_fetch::Limits;
use ringlog_machine::base::budget::Class;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::share::{Acquisition, Delivery, Member, Poll, Quota, SessionPlan};
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// The most bytes of a response, unless its first batch is larger. Each attempt reserves this much in advance.
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// How long a request waits for a file read or a state check, even if MaxWaitMs is lower or another partition has an error.
const PENDING_WAIT_MS: u64 = 1_000;
/// How often a request checks whether MinBytes are available.
const MIN_BYTES_CHECK_MS: u64 = 20;

/// Returns the partitions with records or an error, and the memory of the records.
pub(super) async fn run(
    client: &Client<'_>,
    session: &SessionPlan,
    limits: Limits,
) -> (Vec<Delivery>, Option<Held>) {
    let (shard, conn, member) = (&client.call.shard, &client.conn, &session.member);
    let began_ms = monotonic_ms();
    let deadline_ms = began_ms + limits.max_wait_ms;
    let may_wait = |until_ms| {
        let now_ms = monotonic_ms();
        now_ms < until_ms && !shard.memory.is_held_up_by(conn) && !conn.is_session_expired(now_ms)
    };
    // A change of the ACLs wakes the poll. The client's next request gets the group's error.
    let is_allowed =
        || access::of(client.call, shard.replicas().image()).shows(ResourceType::Group, &member.group);
    while limits.max_records > 0 && !conn.is_closed() && is_allowed() {
        let poll = LongPoll::new(shard);
        conn.alarm(poll.signal());
        let (shards, mut deliveries) = client.locate_all(session.partitions());
        let is_idle = shards.is_empty();
        let may_gather = limits.min_bytes > 1 && deliveries.is_empty() && !is_idle && may_wait(deadline_ms);
        let until_ms = if may_gather && !has_bytes(shard, member, &shards, limits.min_bytes).await {
            deadline_ms.min(monotonic_ms() + MIN_BYTES_CHECK_MS)
        } else {
            let (found, held) = attempt(client, member, shards, limits, poll.number).await;
            deliveries.extend(found.deliveries);
            let records_ms = if deliveries.is_empty() { deadline_ms } else { 0 };
            let until_ms = records_ms.max(if found.is_pending { began_ms + PENDING_WAIT_MS } else { 0 });
            if is_idle || held.is_some() || found.quota.is_full() || !may_wait(until_ms) {
                return (deliveries, held);
            }
            until_ms
        };
        shard.timers.set_at(until_ms, poll.signal());
        poll.signal().wait().await;
        task::yield_if_needed().await;
    }
    (Vec::new(), None)
}

async fn has_bytes(
    shard: &Rc<Shard>,
    member: &Member,
    shards: &ByShard<PartitionKey>,
    mut missing: u64,
) -> bool {
    for (owner, keys) in shards.iter().cloned() {
        let group = Arc::clone(&member.group);
        let estimate = move |owner: &Rc<Shard>| {
            let machine = owner.driver.machine();
            machine.shares().available_bytes(machine.replicas.view(), &group, &keys)
        };
        match shard.compute(owner, estimate).await {
            Some(bytes) if bytes < missing => missing -= bytes,
            _ => return true,
        }
    }
    false
}

async fn attempt(
    client: &Client<'_>,
    member: &Member,
    shards: ByShard<PartitionKey>,
    limits: Limits,
    number: u64,
) -> (Acquisition, Option<Held>) {
    let (shard, poll) = (&client.call.shard, Poll { shard: client.call.shard.id, number });
    let reserved = limits.max_bytes.min(response_bytes_max(&shard.config())).clamp(1, RESPONSE_BYTES_MAX);
    let mut held = shard.memory.wait_for(Class::Responses, reserved).await;
    let max_bytes = reserved.min(quotas::fetch_bytes_max(shard, &client.conn));
    let quota = Quota::new(limits.max_records, max_bytes, limits.is_strict);
    let mut total = Acquisition { deliveries: Vec::new(), quota, is_pending: false };
    for (owner, keys) in shards {
        if total.quota.is_full() || client.conn.is_closed() {
            break;
        }
        let (member, quota) = (member.clone(), total.quota);
        let acquire = move |owner: &Rc<Shard>| {
            input(owner, |shares, now, replicas| shares.acquire(now, replicas, &member, &keys, quota, poll))
        };
        let found = shard.compute(owner, acquire).await;
        total.deliveries.extend(found.deliveries);
        (total.quota, total.is_pending) = (found.quota, total.is_pending || found.is_pending);
    }
    let bytes: usize = total.deliveries.iter().map(Delivery::bytes).sum();
    if bytes == 0 {
        return (total, None);
    }
    if bytes > reserved {
        // One oversized batch. Waiting with a reservation could deadlock.
        drop(held);
        held = shard.memory.wait_for(Class::Responses, bytes).await;
    }
    held.shrink(bytes);
    (total, Some(held))
}

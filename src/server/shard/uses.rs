//! Collects the uses of audited topics, and the commits from outside a group, for the audit log. It takes no lock but once a
//! second.

use super::connection::Conn;
use super::handlers::Call;
use super::{Shard, access, audit};
use crate::security::audit::{Client, HOUR_MS, Use, clip};
use foldhash::fast::RandomState;
use ringlog_api::table::ApiId;
use ringlog_machine::coordinators::group::{CommitReply, CommitRequest};
use ringlog_storage::PartitionKey;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use uuid::Uuid;

/// The address of a client, an API and a topic. The value keeps the client alive, so that no other gets its address.
type Key = (*const Client, u8, Uuid);

#[derive(Default)]
pub(super) struct Uses {
    topics: RefCell<hashbrown::HashMap<Key, (Rc<Client>, Use), RandomState>>,
    commits: RefCell<Vec<Use>>,
    /// That of the last flush, counted from 1970.
    hour: Cell<i64>,
}

/// The sender of a request, which stays known after its connection has closed.
pub(super) fn client(conn: &Conn) -> Rc<Client> {
    let make =
        || Rc::new(audit::client(&conn.session, conn.peer.ip(), Some(&conn.account.client_id.borrow())));
    Rc::clone(conn.account.audited_as.borrow_mut().get_or_insert_with(make))
}

#[inline]
pub(super) fn is_audited(shard: &Shard, topic: &str) -> bool {
    shard.security().config.audit.covers(topic)
}

/// Records the use of a topic that [`is_audited`]. `offsets` are the first and the last, if they are known.
pub(super) fn record(
    shard: &Shard,
    client: &Rc<Client>,
    (api, key): (ApiId, PartitionKey),
    offsets: Option<(i64, i64)>,
) {
    let mut topics = shard.requests.uses.topics.borrow_mut();
    let (_, entry) = topics.entry((Rc::as_ptr(client), api as u8, key.topic)).or_insert_with(|| {
        // The topic can have been deleted while the request waited.
        let name =
            shard.replicas().table().topic(key.topic).map_or(key.topic.to_string(), |it| it.name.to_string());
        (Rc::clone(client), Use::new(shard.timing.time().wall_ms, Client::clone(client), api, name, None))
    });
    offsets.into_iter().for_each(|offsets| entry.add(key.partition, offsets));
}

/// Records that a client gets, or has searched, the offsets from `start` to before `end`, if their topic is audited.
#[inline]
pub(super) fn on_read(shard: &Shard, conn: &Conn, (api, key): (ApiId, PartitionKey), start: i64, end: i64) {
    if !shard.security().config.audit.topics.is_empty()
        && shard.replicas().table().topic(key.topic).is_none_or(|topic| is_audited(shard, &topic.name))
    {
        record(shard, &client(conn), (api, key), (start < end).then(|| (start, end - 1)));
    }
}

/// A copy of a commit that the audit log records: one from outside a group, such as a reset.
pub(super) fn audited_commit(shard: &Shard, commit: &CommitRequest) -> Option<Box<CommitRequest>> {
    let is_audited = commit.generation < 0 && shard.security().audit.is_enabled(|| !access::is_off(shard));
    is_audited.then(|| Box::new(commit.clone()))
}

/// Records the offsets of an [`audited_commit`] that the coordinator has accepted.
pub(super) fn on_commit(call: &Call, commit: &CommitRequest, reply: &CommitReply) {
    let client = audit::client(&call.session, call.client_address, call.client_id.as_deref());
    for (topic, results) in commit.topics.iter().zip(&reply.topics) {
        let partitions = topic.partitions.iter().zip(&results.partitions);
        let mut accepted = partitions.filter(|(_, (_, error))| !error.is_error()).peekable();
        if accepted.peek().is_some() {
            let (time_ms, group) = (call.shard.timing.time().wall_ms, Some(clip(&commit.group)));
            let mut entry = Use::new(time_ms, client.clone(), call.api, topic.name.clone(), group);
            accepted.for_each(|(it, _)| entry.add(it.partition, (it.offset, it.offset)));
            call.shard.requests.uses.commits.borrow_mut().push(entry);
        }
    }
}

/// Passes what was collected to the audit log. The first call of an hour also makes it end the previous one.
pub(super) fn flush(shard: &Shard) {
    let (state, hour) = (&shard.requests.uses, shard.timing.time().wall_ms / HOUR_MS);
    let mut uses = state.commits.take();
    uses.extend(state.topics.take().into_values().map(|(_, entry)| entry));
    // Only a shard that has had uses wakes the log for the hour.
    let has_ended = ![0, hour].contains(&state.hour.get());
    if has_ended || !uses.is_empty() {
        state.hour.set(if uses.is_empty() { 0 } else { hour });
        shard.security().audit.uses(uses);
    }
}

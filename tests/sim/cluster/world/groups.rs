//! One group in each partition of the offsets topic commits ever higher offsets. No coordinator may lose one.

use super::{Request, ShardId, World};
use crate::cluster::history::Batch;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::coordinators::group::{
    self, CommitPartition, CommitRequest, CommitTopic, FetchGroup, FetchRequest, Reply,
};
use ringlog_machine::coordinators::membership::GroupReply;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;

const GROUP: &str = "group";

/// What a group's only member knows.
#[derive(Default)]
pub(super) struct Group {
    /// The last offset that it tried to commit.
    sent: i64,
    /// The highest offset that was acknowledged or read back, by partition.
    committed: BTreeMap<i32, i64>,
}

impl Group {
    /// The operator has accepted the loss of its partition's records.
    pub(super) fn forget_commits(&mut self) {
        self.committed.clear();
    }
}

/// An OffsetCommit request.
#[derive(Debug)]
pub struct Commit {
    key: PartitionKey,
    offset: i64,
    /// The batch with the commit, if the coordinator appended it right away.
    batch: Option<Batch>,
}

/// Each partition gets half as many commits as the one before, so that some offsets live only in a snapshot.
fn partition_of(offset: i64) -> i32 {
    offset.trailing_zeros().cast_signed()
}

impl World {
    pub(super) fn is_offsets(&self, key: &PartitionKey) -> bool {
        self.image.topic_id(OFFSETS_TOPIC) == Some(key.topic)
    }

    pub(super) fn group_request(&mut self, id: ShardId, key: PartitionKey) {
        if self.rng.percent(30) {
            self.fetch_offsets(id, key);
        } else {
            self.commit_offset(id, key);
        }
    }

    pub(super) fn commit_offset(&mut self, id: ShardId, key: PartitionKey) {
        let group = self.groups.entry(key).or_default();
        group.sent += 1;
        let offset = group.sent;
        let partitions = vec![CommitPartition {
            partition: partition_of(offset),
            offset,
            leader_epoch: -1,
            metadata: None,
        }];
        // A coordinator drops the offsets of deleted topics, so the group consumes the one topic that stays.
        let topic =
            CommitTopic { name: OFFSETS_TOPIC.to_owned(), topic_id: key.topic.into_bytes(), partitions };
        let request = group::Request::Commit(CommitRequest {
            group: GROUP.to_owned(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            retention_ms: -1,
            supports_group_id_not_found: true,
            topics: vec![topic],
        });
        let (now, token, end) = (self.time(id.at), self.next_id(), self.shard(id).observed[&key].end);
        let shard = self.shard_mut(id);
        shard.machine.handle_group_request(now, key.partition, token, request);
        let batch = shard.replica(&key).and_then(|replica| replica.log_from(end).pop());
        shard.requests.insert(token, Request::CommitOffset(Commit { key, offset, batch }));
        self.pump(id);
    }

    pub(super) fn fetch_offsets(&mut self, id: ShardId, key: PartitionKey) {
        let groups = vec![FetchGroup { group: GROUP.to_owned(), topics: None }];
        let request = group::Request::Fetch(FetchRequest { groups, require_stable: false });
        let (now, token) = (self.time(id.at), self.begin(id, Request::FetchOffsets(key)));
        self.shard_mut(id).machine.handle_group_request(now, key.partition, token, request);
        self.pump(id);
    }

    pub(super) fn on_group_reply(&mut self, id: ShardId, token: u64, reply: GroupReply) {
        match (self.end(id, token), reply) {
            (Request::Group(caller), reply) => self.on_coordinator_reply(token, *caller, reply),
            (request, GroupReply::Plain(reply)) => self.on_offsets_reply(id, request, &reply),
            (request, reply) => unreachable!("{request:?} gets {reply:?}"),
        }
    }

    fn on_offsets_reply(&mut self, id: ShardId, request: Request, reply: &Reply) {
        match (request, reply) {
            (Request::CommitOffset(Commit { key, offset, batch }), Reply::Commit(reply)) => {
                if reply.topics[0].partitions[0].1 == ErrorCode::NONE {
                    batch.into_iter().for_each(|batch| self.on_acknowledged(id, key, batch));
                    let committed = self
                        .groups
                        .entry(key)
                        .or_default()
                        .committed
                        .entry(partition_of(offset))
                        .or_default();
                    *committed = offset.max(*committed);
                    self.counts.note("offsets committed");
                }
            }
            (Request::FetchOffsets(key), Reply::Fetch(reply)) => match reply.groups[0].error {
                ErrorCode::NONE => {
                    let partitions = reply.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
                    self.on_offsets(id, key, partitions.map(|it| (it.partition, it.offset)).collect());
                }
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {
                    self.counts.note("requests to groups that were being loaded")
                }
                _ => {}
            },
            (Request::Transfer(part), _) => self.on_transfer_group_reply(id, part, reply),
            (Request::Worker(ticket), _) => self.on_worker_group_reply(id, ticket, reply),
            (request, reply) => unreachable!("{request:?} gets {reply:?}"),
        }
    }

    fn on_offsets(&mut self, id: ShardId, key: PartitionKey, found: BTreeMap<i32, i64>) {
        // A former leader may not know of later commits.
        if self.shard(id).replica(&key).and_then(|it| it.led_epoch()) != Some(self.record(&key).leader_epoch)
        {
            return;
        }
        let Group { sent, committed } = self.groups.entry(key).or_default();
        for partition in committed.keys().chain(found.keys()) {
            let [was, is] = [&*committed, &found].map(|offsets| offsets.get(partition).copied().unwrap_or(0));
            assert!(
                (was..=*sent).contains(&is),
                "{key}: offset {is} is committed where {was} was, of {sent}"
            );
        }
        *committed = found;
        self.counts.note("committed offsets read");
    }

    /// After the last fault every coordinator serves, and has all committed offsets.
    pub(super) fn check_commits_are_kept(&mut self) {
        for key in self.keys.iter().copied().filter(|key| self.is_offsets(key)).collect::<Vec<_>>() {
            let (before, deadline_us) = (self.counts.get("committed offsets read"), self.now_us + 5_000_000);
            while self.counts.get("committed offsets read") == before {
                assert!(self.now_us < deadline_us, "{key}: its coordinator does not serve");
                self.leader(&key).into_iter().for_each(|id| self.fetch_offsets(id, key));
                self.until(20_000, |_| false);
            }
        }
    }
}

//! Members commit offsets, also late and in transactions. A former owner must be fenced, and a current one must not
//! (KIP-1251).

use super::member::{Client, Protocol};
use super::network::Caller;
use super::{GROUPS, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::group::{
    CommitPartition, CommitRequest, CommitTopic, FetchGroup, FetchRequest, Reply, Request,
};
use ringlog_machine::coordinators::membership::{GroupReply, GroupRequest, GroupType};
use ringlog_machine::data_plane::replica::InTransaction;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;

/// A transaction's commit can take effect after later plain ones. With this offset it never looks like a lost commit.
const OFFSET_IN_TRANSACTION: i64 = 1 << 40;

/// A partition, and the member's epoch when it revoked that partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct OldCommit {
    pub key: PartitionKey,
    pub epoch: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Committer {
    /// It uses its latest epoch.
    Member,
    /// It uses an earlier epoch, and has owned the partition ever since.
    Owner,
    /// It uses an earlier epoch, and another member has the partition now.
    FormerOwner,
}

/// An OffsetCommit or TxnOffsetCommit request.
#[derive(Debug)]
pub struct Commit {
    client: u64,
    group: usize,
    key: PartitionKey,
    epoch: i32,
    offset: i64,
    committer: Committer,
}

impl World {
    /// Adds a member's commit to a worker's transaction, which includes this partition of the offsets topic.
    pub(in crate::cluster::world) fn commit_with_worker(
        &mut self,
        key: PartitionKey,
        transaction: (Producer, InTransaction),
    ) {
        let clients = self.members.clients.iter().filter(|(_, it)| self.offsets_key(it.member.group) == key);
        let numbers: Vec<u64> = clients.map(|(number, _)| *number).collect();
        if !numbers.is_empty() && self.rng.percent(20) {
            let number = self.rng.pick(&numbers);
            self.commit_as_member(number, Some(transaction));
        }
    }

    fn choose_commit(&mut self, number: u64) -> Option<(PartitionKey, i32, Committer)> {
        let Client { member, protocol, .. } = &self.members.clients[&number];
        let has_moved = |key: &PartitionKey| {
            let mut members = self.members.with_lease(member.group, self.now_us);
            !member.owned.contains_key(key) && members.any(|other| other.owned.contains_key(key))
        };
        if let Some(OldCommit { key, epoch }) = member.old_commit
            && epoch < member.epoch
            && has_moved(&key)
            && self.rng.percent(30)
        {
            return Some((key, epoch, Committer::FormerOwner));
        }
        let (key, since) = member.owned.iter().nth(self.rng.index(member.owned.len().max(1)))?;
        let is_late =
            matches!(protocol, Protocol::Heartbeats(_)) && *since < member.epoch && self.rng.percent(50);
        Some(if is_late { (*key, *since, Committer::Owner) } else { (*key, member.epoch, Committer::Member) })
    }

    pub(super) fn commit_as_member(&mut self, client: u64, transaction: Option<(Producer, InTransaction)>) {
        let group = self.members.clients[&client].member.group;
        if GROUPS[group].1 == GroupType::Share {
            return;
        }
        let Some(id) = self.current_leader(&self.offsets_key(group)) else { return };
        let chosen = self.choose_commit(client).filter(|(key, ..)| self.keys.contains(key));
        let Some((key, epoch, committer)) = chosen else { return };
        let offset = if transaction.is_some() { OFFSET_IN_TRANSACTION } else { self.next_id().cast_signed() };
        let member = &self.members.clients[&client].member;
        let partitions =
            vec![CommitPartition { partition: key.partition, offset, leader_epoch: -1, metadata: None }];
        let commit = CommitRequest {
            group: GROUPS[group].0.to_owned(),
            generation: epoch,
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            retention_ms: -1,
            supports_group_id_not_found: true,
            topics: vec![CommitTopic {
                name: self.topic_name(&key),
                topic_id: key.topic.into_bytes(),
                partitions,
            }],
        };
        let request = match transaction {
            Some((producer, transaction)) => GroupRequest::CommitInTransaction(commit, producer, transaction),
            None => Request::Commit(commit).into(),
        };
        self.send_to_group(
            id,
            group,
            Caller::Commit(Commit { client, group, key, epoch, offset, committer }),
            request,
        );
    }

    pub(super) fn on_commit_reply(&mut self, commit: &Commit, reply: &GroupReply) {
        let GroupReply::Plain(Reply::Commit(reply)) = reply else {
            unreachable!("{commit:?} gets {reply:?}")
        };
        match (reply.topics[0].partitions[0].1, commit.committer) {
            (ErrorCode::NONE, Committer::FormerOwner) => {
                panic!("a former owner commits an offset: {commit:?}")
            }
            (ErrorCode::NONE, _) if commit.offset == OFFSET_IN_TRANSACTION => {
                self.counts.note("commits of members in transactions");
            }
            (ErrorCode::NONE, committer) => {
                self.counts.add("commits with an earlier epoch", u64::from(committer == Committer::Owner));
                let committed = self.members.groups[commit.group].committed.entry(commit.key).or_default();
                *committed = commit.offset.max(*committed);
            }
            (ErrorCode::STALE_MEMBER_EPOCH, Committer::FormerOwner) => {
                self.counts.note("stale commits refused")
            }
            (ErrorCode::STALE_MEMBER_EPOCH, Committer::Owner) if self.keys.contains(&commit.key) => {
                let client = self.members.clients.get(&commit.client);
                let since = client.and_then(|client| client.member.owned.get(&commit.key));
                assert_ne!(since, Some(&commit.epoch), "an owner cannot commit: {commit:?} of {client:?}");
            }
            _ => {}
        }
    }

    /// A group keeps its offsets through every change of its type.
    pub(super) fn check_member_commits(&mut self, group: usize) {
        let groups = vec![FetchGroup { group: GROUPS[group].0.to_owned(), topics: None }];
        let reply = self.query(group, Request::Fetch(FetchRequest { groups, require_stable: false }).into());
        let GroupReply::Plain(Reply::Fetch(reply)) = reply else { unreachable!("a fetch gets {reply:?}") };
        let committed = self.members.groups[group].committed.iter();
        for (key, offset) in committed.filter(|(key, _)| self.keys.contains(key)) {
            let topics = reply.groups[0].topics.iter().filter(|topic| topic.name == self.topic_name(key));
            let found = topics.flat_map(|topic| &topic.partitions).find(|it| it.partition == key.partition);
            assert!(
                found.is_some_and(|it| it.offset >= *offset),
                "{key}: offset {offset} is lost: {reply:?}"
            );
        }
    }
}

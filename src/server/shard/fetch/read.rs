//! Reads the partitions of a fetch. Reads are planned on the partitions' shards, then charged to the memory budget, and
//! only then are files read.
//!
//! All shards plan at once, so none knows how much of the response the others fill. The fetch's shard then fits their
//! reads into the response, one shard after the other.

use super::poll::Carried;
use super::subscriber::Changes;
use super::{Fetch, TopicKey};
use crate::runtime::join::all;
use crate::runtime::signal::Signal;
use crate::shard::access::{self, TopicGate};
use crate::shard::file_reads;
use crate::shard::{Shard, watch};
use futures_lite::FutureExt;
use ringlog_api::context::RequestContext;
use ringlog_api::table::ApiId;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::fetch::Fetch as FetchMachine;
use ringlog_machine::data_plane::fetch_session::FetchPartition;
use ringlog_machine::data_plane::replica::{
    Consumer, FetchBudget, PartitionFetch, PartitionRead, Place, TopicView,
};
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// A shard and its partitions of a fetch.
pub(super) type ShardParts = (usize, Vec<PartitionFetch>);

/// The planned reads of a fetch.
pub(super) struct Round {
    /// The partitions that are on this broker, and not known to be idle.
    pub parts: Vec<PartitionFetch>,
    /// The same by shard, in the order in which they fill the response.
    pub shards: Vec<ShardParts>,
    /// A result for every partition, in the order of the plan.
    pub reads: Vec<PartitionRead>,
}

fn replace(all: &mut [PartitionRead], reads: impl IntoIterator<Item = PartitionRead>) {
    for read in reads {
        let index = read.index;
        all[index] = read;
    }
}

/// Plans a consumer's reads on the shard that owns the partitions.
#[derive(Clone)]
pub(super) struct Planner {
    pub consumer: Consumer,
    /// Set if the reads leave watchers.
    pub watching: Option<Weak<Changes>>,
}

impl Planner {
    pub fn plan(&self, shard: &Shard, part: &PartitionFetch, budget: FetchBudget) -> PartitionRead {
        let consumer = &self.consumer;
        shard.counters().fetch_partition_reads.increment();
        let mut read = shard.replicas().view().read(part, consumer, budget);
        if read.is_loading() {
            shard.input().replicas.read_archive(shard.timing.read_time(), part, consumer, budget, &mut read);
        }
        if let Some(changes) = self.watching.as_ref().filter(|_| !read.is_urgent()) {
            let params = read.idle_params(part.params, consumer).unwrap_or(part.params);
            watch::subscribe(
                shard,
                PartitionFetch { params, ..*part },
                read.high_watermark,
                consumer.reads_followers,
                changes,
            );
        }
        read
    }

    fn plan_all(
        &self,
        shard: &Shard,
        parts: &[PartitionFetch],
        mut budget: FetchBudget,
    ) -> impl Iterator<Item = PartitionRead> {
        parts.iter().map(move |part| {
            let read = self.plan(shard, part, budget);
            budget = budget.after(&read);
            read
        })
    }

    /// The same as work for another shard.
    fn job(
        &self,
        parts: &[PartitionFetch],
        budget: FetchBudget,
    ) -> impl FnOnce(&Rc<Shard>) -> Vec<PartitionRead> + use<> {
        let (planner, parts) = (self.clone(), parts.to_vec());
        move |owner| planner.plan_all(owner, &parts, budget).collect()
    }
}

impl Fetch {
    /// Plans a response of at most `max_bytes`.
    pub(super) async fn plan_reads(
        &self,
        machine: &FetchMachine,
        plan: &[FetchPartition<TopicKey>],
        max_bytes: usize,
        carried: Option<Carried>,
    ) -> Round {
        let mut round = self.locate(machine, plan);
        let watching = self.subscriber.borrow().changes.as_ref().map(Arc::downgrade);
        let planner = Planner { consumer: self.consumer.clone(), watching };
        match (&round.parts[..], carried) {
            ([], _) => {}
            ([part], Some((expected, read)))
                if (part.key, part.params) == (expected.key, expected.params) =>
            {
                round.reads[part.index] = PartitionRead { index: part.index, ..read };
            }
            _ => self.plan_on_shards(&planner, &mut round, max_bytes).await,
        }
        if planner.watching.is_some() {
            let subscription = &mut self.subscriber.borrow_mut().subscription;
            for part in &round.parts {
                subscription.on_read(&plan[part.index].topic, part, &self.consumer, &round.reads[part.index]);
            }
        }
        round
    }

    async fn plan_on_shards(&self, planner: &Planner, round: &mut Round, max_bytes: usize) {
        let (home, mut budget) = (self.shard.id, FetchBudget::new(max_bytes));
        if let Some((_, parts)) = round.shards.iter().find(|(owner, _)| *owner == home) {
            replace(&mut round.reads, planner.plan_all(&self.shard, parts, budget));
            if round.shards.len() == 1 {
                return;
            }
        }
        if round.shards[0].0 == home {
            budget = round.reads.iter().fold(budget, FetchBudget::after);
        }
        let others = round.shards.iter().filter(|(owner, _)| *owner != home);
        let planned =
            self.shard.compute_all(others.map(|(owner, parts)| (*owner, planner.job(parts, budget)))).await;
        replace(&mut round.reads, planned.into_iter().flatten());
        self.fit(planner, round, max_bytes).await;
    }

    /// Makes the reads of all shards fit into `max_bytes` together. The shard of the first read that does not fit plans
    /// again with what is left. That fills the response, so later reads that do not fit are left out.
    async fn fit(&self, planner: &Planner, Round { shards, reads, .. }: &mut Round, max_bytes: usize) {
        let (mut budget, mut may_plan) = (FetchBudget::new(max_bytes), true);
        for (owner, parts) in &*shards {
            for (at, part) in parts.iter().enumerate() {
                if may_plan && !budget.admits(part, &reads[part.index]) {
                    may_plan = false;
                    let planned = self.shard.compute(*owner, planner.job(&parts[at..], budget)).await;
                    replace(reads, planned);
                }
                budget = budget.fit(part, &mut reads[part.index]);
            }
        }
    }

    /// Groups the plan's partitions by shard. Those that are denied or not on this broker get their errors.
    fn locate(&self, machine: &FetchMachine, plan: &[FetchPartition<TopicKey>]) -> Round {
        let count = plan.len();
        let (mut parts, mut reads) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut shards: Vec<ShardParts> = Vec::new();
        let checks_acls = !access::is_off(&self.shard);
        let (subscriber, mut topic) = (self.subscriber.borrow(), None);
        for (index, wanted) in plan.iter().enumerate() {
            if index == 0 || plan[index - 1].topic != wanted.topic {
                topic = self.shard.topic(&wanted.topic.as_ref());
            }
            if checks_acls && let Err(error) = self.authorize(&wanted.topic, topic.as_deref()) {
                reads.push(PartitionRead::error(index, error));
                continue;
            }
            let located = match topic.as_ref().map(|topic| (topic.id, topic.place(wanted.partition))) {
                Some((topic, Some(Place::Local(_)))) => Ok((topic, self.shard.id)),
                Some((topic, Some(Place::Shard(owner)))) => Ok((topic, owner)),
                Some((_, Some(Place::OtherBrokers | Place::Arriving))) => {
                    Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
                }
                Some((_, Some(Place::Offline))) => Err(ErrorCode::KAFKA_STORAGE_ERROR),
                None if matches!(wanted.topic, TopicKey::Id(_)) => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                None | Some((_, None)) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            };
            reads.push(PartitionRead::error(index, located.err().unwrap_or(ErrorCode::NONE)));
            let Ok((topic, owner)) = located else { continue };
            let key = PartitionKey { topic, partition: wanted.partition };
            let part = machine.adjust(PartitionFetch { index, key, params: wanted.params });
            if let Some(read) = subscriber.subscription.empty_read(&part) {
                reads[index] = read;
                continue;
            }
            parts.push(part);
            match shards.iter_mut().find(|(other, _)| *other == owner) {
                Some((_, group)) => group.push(part),
                None => shards.push((owner, vec![part])),
            }
        }
        if let Some(starved) = self.conn.left_out.get() {
            shards.sort_by_key(|(owner, _)| *owner != starved);
        }
        Round { parts, shards, reads }
    }

    /// Every partition of the plan is checked, not only those in the request: a session outlives permissions.
    fn authorize(&self, named: &TopicKey, topic: Option<&TopicView>) -> Result<(), ErrorCode> {
        let client_id = self.conn.account.client_id.borrow();
        let context = RequestContext {
            api: if self.consumer.exports { ApiId::Export } else { ApiId::Fetch },
            version: self.version,
            correlation_id: self.correlation_id,
            client_id: Some(&client_id),
            client_address: self.conn.peer.ip(),
            session: &self.conn.session,
        };
        TopicGate { shard: &self.shard, conn: &self.conn, context: &context }.check(&named.as_ref(), topic)
    }

    /// The shard of the first partition whose records did not fit is read first next time. Otherwise idle partitions, which
    /// stay at the front, would keep their shards ahead of it for ever.
    #[inline]
    pub(super) fn remember_starved_shard(&self, shards: &[ShardParts], reads: &[PartitionRead]) {
        let parts = shards.iter().flat_map(|(owner, parts)| parts.iter().map(|part| (part.index, *owner)));
        let first = parts.filter(|(index, _)| reads[*index].bytes == 0 && reads[*index].has_more).min();
        self.conn.left_out.set(first.filter(|_| self.keeps_order).map(|(_, owner)| owner));
    }

    /// Reads the records that are in files, several files at a time. Reads that miss the deadline keep their files.
    pub(super) async fn read_files(&self, reads: &mut [PartitionRead], deadline_ms: Option<u64>) {
        let files = reads.iter_mut().filter(|read| read.from_file.is_some());
        let files =
            files.map(|read| file_reads::fill(&self.shard, &self.consumer, read, || !self.conn.is_closed()));
        let deadline = Rc::new(Signal::default());
        deadline_ms.into_iter().for_each(|at_ms| self.shard.timers.set_at(at_ms, &deadline));
        async { drop(all(files.collect()).await) }.or(deadline.wait()).await;
    }

    /// Reads the files of aborted ranges that the records need. Records are never returned without their ranges.
    /// Returns false if a log has moved to another directory, so that the reads must be planned again.
    pub(super) async fn load_aborted(&self, parts: &[PartitionFetch], reads: &mut [PartitionRead]) -> bool {
        for read in reads.iter_mut().filter(|read| read.lacks_aborted()) {
            let at = parts
                .binary_search_by_key(&read.index, |part| part.index)
                .expect("only local partitions are read");
            if !file_reads::load_aborted(&self.shard, parts[at].key, parts[at].params.fetch_offset, read)
                .await
            {
                return false;
            }
        }
        true
    }
}

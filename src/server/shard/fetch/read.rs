//! Reads the partitions of a fetch. Reads are planned on the partitions' shards, then charged to the memory budget, and
//! only then are files read.
//!
//! All shards plan at once, so none knows how much of the response the others fill. The fetch's shard then fits their
//! reads into the response, one shard after the other.

use super::poll::{self, LongPoll};
use super::{Fetch, TopicKey};
use crate::runtime::join::all;
use crate::shard::access::{self, TopicGate};
use crate::shard::file_reads;
use crate::shard::{Shard, watch};
use ringlog_api::context::RequestContext;
use ringlog_api::table::ApiId;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::fetch_session::FetchPartition;
use ringlog_machine::replica::{Consumer, FetchBudget, PartitionFetch, PartitionRead, Place, TopicView};
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A shard and its partitions of a fetch.
type ShardParts = (usize, Vec<PartitionFetch>);

/// The planned reads of a fetch.
pub(super) struct Round {
    /// The partitions that are on this broker.
    pub parts: Vec<PartitionFetch>,
    /// The same by shard, in the order in which they fill the response.
    pub shards: Vec<ShardParts>,
    /// A result for every partition, in the order of the plan.
    pub reads: Vec<PartitionRead>,
    /// Set if other shards may have left watchers.
    pub poll: Option<LongPoll>,
}

impl Round {
    /// Replaces the results of some partitions.
    pub fn replace(&mut self, reads: impl IntoIterator<Item = PartitionRead>) {
        replace(&mut self.reads, reads);
    }
}

fn replace(all: &mut [PartitionRead], reads: impl IntoIterator<Item = PartitionRead>) {
    for read in reads {
        let index = read.index;
        all[index] = read;
    }
}

/// What a fetch asks of another shard.
pub struct ShardFetch {
    home: usize,
    parts: Vec<PartitionFetch>,
    consumer: Consumer,
    max_bytes: usize,
    min_bytes: usize,
    /// The number of the fetch's long poll on its `home` shard, if it may wait.
    poll: Option<u64>,
    /// The wake-up is sent once, however many watchers fire.
    is_woken: AtomicBool,
}

impl ShardFetch {
    pub(in crate::shard) fn reads_followers(&self) -> bool {
        self.consumer.reads_followers
    }

    /// On the partitions' shard: plans the reads, and leaves watchers if the fetch may go on to wait.
    fn plan(self: &Arc<Self>, shard: &Shard, budget: FetchBudget) -> Vec<PartitionRead> {
        let reads = plan_parts(shard, &self.parts, &self.consumer, budget);
        if self.poll.is_some() && !PartitionRead::satisfies(&reads, self.min_bytes) {
            for (part, read) in self.parts.iter().zip(&reads) {
                watch::watch_remote(shard, &part.key, read.high_watermark, self);
            }
        }
        reads
    }

    /// On the partitions' shard: a watcher has fired.
    pub(in crate::shard) fn wake(&self, shard: &Shard) {
        if let Some(number) = self.poll
            && !self.is_woken.swap(true, Ordering::Relaxed)
        {
            let reads = plan_parts(shard, &self.parts, &self.consumer, FetchBudget::new(self.max_bytes));
            shard.send(self.home, move |home| poll::wake(home, number, reads));
        }
    }
}

/// Plans the reads of partitions that `shard` owns.
fn plan_parts(
    shard: &Shard,
    parts: &[PartitionFetch],
    consumer: &Consumer,
    mut budget: FetchBudget,
) -> Vec<PartitionRead> {
    let plan_one = |part: &PartitionFetch| {
        let mut read =
            shard.replicas().read(part, consumer, budget, || file_reads::is_partition_busy(shard, &part.key));
        if read.is_loading() {
            shard.input().replicas.read_archive(shard.timing.read_time(), part, consumer, budget, &mut read);
        }
        budget = budget.after(&read);
        read
    };
    parts.iter().map(plan_one).collect()
}

impl Fetch {
    /// Plans a response of at most `max_bytes`. If the fetch `may_wait`, other shards that have too little leave watchers.
    pub(super) async fn plan_reads(
        &self,
        plan: &[FetchPartition<TopicKey>],
        max_bytes: usize,
        may_wait: bool,
    ) -> Round {
        let (home, mut round) = (self.shard.id, self.locate(plan));
        self.plan_local_reads(&mut round, max_bytes);
        if round.shards.iter().all(|(owner, _)| *owner == home) {
            return round;
        }
        // Even without a minimum, a fetch waits if another shard loads archived records.
        let may_wait = may_wait && !PartitionRead::satisfies(&round.reads, self.min_bytes.max(1));
        let mut poll = may_wait.then(|| LongPoll::new(&self.shard));
        let mut budget = FetchBudget::new(max_bytes);
        if round.shards[0].0 == home {
            budget = round.reads.iter().fold(budget, FetchBudget::after);
        }
        let request = |(owner, parts): &ShardParts| {
            let fetch = Arc::new(ShardFetch {
                home,
                parts: parts.clone(),
                consumer: self.consumer.clone(),
                max_bytes,
                min_bytes: self.min_bytes,
                poll: poll.as_ref().map(|poll| poll.number),
                is_woken: AtomicBool::new(false),
            });
            poll.iter_mut().for_each(|poll| poll.watched.push(Arc::clone(&fetch)));
            (*owner, move |owner: &Rc<Shard>| fetch.plan(owner, budget))
        };
        let requests = round.shards.iter().filter(|(owner, _)| *owner != home).map(request);
        let planned = self.shard.compute_all(requests).await;
        round.replace(planned.into_iter().flatten());
        round.poll = poll;
        self.fit(&mut round, max_bytes).await;
        round
    }

    /// Plans the reads of this shard's partitions, as if they were alone in the response.
    pub(super) fn plan_local_reads(&self, round: &mut Round, max_bytes: usize) {
        if let Some((_, parts)) = round.shards.iter().find(|(owner, _)| *owner == self.shard.id) {
            round.replace(plan_parts(&self.shard, parts, &self.consumer, FetchBudget::new(max_bytes)));
        }
    }

    /// Makes the reads of all shards fit into `max_bytes` together. The shard of the first read that does not fit plans
    /// again with what is left. That fills the response, so later reads that do not fit are left out.
    pub(super) async fn fit(&self, Round { shards, reads, .. }: &mut Round, max_bytes: usize) {
        let (mut budget, mut may_plan) = (FetchBudget::new(max_bytes), true);
        for (owner, parts) in &*shards {
            for (at, part) in parts.iter().enumerate() {
                if may_plan && !budget.admits(part, &reads[part.index]) {
                    may_plan = false;
                    let (rest, consumer) = (parts[at..].to_vec(), self.consumer.clone());
                    let plan = move |owner: &Rc<Shard>| plan_parts(owner, &rest, &consumer, budget);
                    let planned = self.shard.compute(*owner, plan).await;
                    replace(reads, planned);
                }
                budget = budget.fit(part, &mut reads[part.index]);
            }
        }
    }

    /// Groups the plan's partitions by shard. Those that are denied or not on this broker get their errors.
    fn locate(&self, plan: &[FetchPartition<TopicKey>]) -> Round {
        let count = plan.len();
        let (mut parts, mut reads) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut shards: Vec<ShardParts> = Vec::new();
        let checks_acls = !access::is_off(&self.shard);
        for (index, wanted) in plan.iter().enumerate() {
            let topic = self.shard.topic(&wanted.topic.as_ref());
            if checks_acls && let Err(error) = self.authorize(&wanted.topic, topic.as_deref()) {
                reads.push(PartitionRead::error(index, error));
                continue;
            }
            let located = match topic.map(|topic| (topic.id, topic.place(wanted.partition))) {
                Some((topic, Some(Place::Local(_)))) => Ok((topic, self.shard.id)),
                Some((topic, Some(Place::Shard(owner)))) => Ok((topic, owner)),
                Some((_, Some(Place::OtherBrokers))) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                Some((_, Some(Place::Offline))) => Err(ErrorCode::KAFKA_STORAGE_ERROR),
                None if matches!(wanted.topic, TopicKey::Id(_)) => Err(ErrorCode::UNKNOWN_TOPIC_ID),
                None | Some((_, None)) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            };
            reads.push(PartitionRead::error(index, located.err().unwrap_or(ErrorCode::NONE)));
            let Ok((topic, owner)) = located else { continue };
            let key = PartitionKey { topic, partition: wanted.partition };
            let part = self.resumed.borrow().adjust(PartitionFetch { index, key, params: wanted.params });
            parts.push(part);
            match shards.iter_mut().find(|(other, _)| *other == owner) {
                Some((_, group)) => group.push(part),
                None => shards.push((owner, vec![part])),
            }
        }
        if let Some(starved) = self.conn.left_out.get() {
            shards.sort_by_key(|(owner, _)| *owner != starved);
        }
        Round { parts, shards, reads, poll: None }
    }

    /// Every partition of the plan is checked, not only those in the request: a session outlives permissions.
    fn authorize(&self, named: &TopicKey, topic: Option<&TopicView>) -> Result<(), ErrorCode> {
        let client_id = self.conn.client_id.borrow();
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

    /// Reads the records that are in files, several files at a time.
    pub(super) async fn read_files(&self, reads: &mut [PartitionRead]) {
        let files = reads.iter_mut().filter_map(|read| {
            let file = read.from_file.take()?;
            Some(file_reads::fill(&self.shard, file, &self.consumer, read, || !self.conn.is_closed()))
        });
        all(files.collect()).await;
    }

    /// Reads the files of aborted ranges that the records need. Records are never returned without their ranges.
    /// Returns false if a log has moved to another directory, so that the reads must be planned again.
    pub(super) async fn load_aborted(&self, parts: &[PartitionFetch], reads: &mut [PartitionRead]) -> bool {
        for read in reads.iter_mut().filter(|read| read.aborted.iter().any(|lookup| lookup.files().len() > 0))
        {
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

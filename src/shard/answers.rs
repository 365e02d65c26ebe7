//! Answers to questions about this shard's partitions, and the way to ask about partitions wherever they are.

use crate::api::describe_log_dirs::OnDisk;
use crate::machine::error::ErrorCode;
use crate::runtime::join::all;
use crate::runtime::task::spawn_detached;
use crate::shard::Shard;
use crate::shard::ask::{Ask, Question, Told};
use crate::shard::opened::Target;
use crate::shard::partitions::Partition;
use crate::shard::produce::Waiter;
use crate::shard::watch::{Signal, Watcher};
use futures_channel::oneshot;
use ringlog_storage::reader::Found;
use ringlog_storage::store::Unsearched;
use ringlog_storage::wal::Lsn;
use std::pin::Pin;
use std::rc::Rc;

type LocalBoxed<T> = Pin<Box<dyn Future<Output = T>>>;

/// ListOffsets' special timestamps.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

impl Shard {
    /// Asks about partitions, on whatever shards they are. The answers are in the order asked.
    pub async fn ask(self: &Rc<Self>, asks: Vec<Ask>) -> Vec<Told> {
        let mut told: Vec<Option<Told>> = asks.iter().map(|_| None).collect();
        let mut groups: Vec<Vec<(usize, Ask)>> = (0..self.node.shards).map(|_| Vec::new()).collect();
        for (place, ask) in asks.into_iter().enumerate() {
            let shard = self.node.shard_of(&ask.key);
            groups[shard].push((place, ask));
        }
        let ask = |(shard, group): (usize, Vec<(usize, Ask)>)| -> LocalBoxed<Vec<(usize, Told)>> {
            let me = Rc::clone(self);
            if shard == self.id {
                // In a task of its own: who asks may not wait for the answer, what was begun takes effect all the same.
                return Box::pin(spawn_detached(async move { me.answer_asks(group).await }));
            }
            let there = move |shard: Rc<Shard>| async move { shard.answer_asks(group).await };
            Box::pin(async move { me.call_async(shard, there).await })
        };
        let asked = groups.into_iter().enumerate().filter(|(_, group)| !group.is_empty()).map(ask).collect();
        for (place, answer) in all(asked).await.into_iter().flatten() {
            told[place] = Some(answer);
        }
        told.into_iter().map(|t| t.expect("every question is answered")).collect()
    }

    async fn answer_asks(self: &Rc<Self>, asks: Vec<(usize, Ask)>) -> Vec<(usize, Told)> {
        let answer = |(place, ask): (usize, Ask)| async move {
            (place, self.answer_ask(&ask).await.unwrap_or_else(Told::Error))
        };
        all(asks.into_iter().map(answer).collect()).await
    }

    async fn answer_ask(self: &Rc<Self>, ask: &Ask) -> Result<Told, ErrorCode> {
        let led = || self.led(&ask.key, ask.leader_epoch);
        // Every replica has a size and knows producers.
        let here = || self.partitions.borrow().find(&ask.key);
        match ask.question {
            Question::Offset { timestamp } => self.offset_at(&led()?, timestamp).await,
            Question::DeleteBefore { offset, timeout_ms } => {
                self.delete_before(&led()?, offset, timeout_ms).await
            }
            Question::EpochEnd { epoch } => {
                let mut partition = led()?;
                // Another broker may lead by now, in that epoch.
                if epoch > partition.leader_epoch.get() && partition.is_replicated.get() {
                    if !self.knows_leaders().await {
                        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
                    }
                    partition = led()?;
                }
                let (epoch, end_offset) = self.epoch_end(&partition, epoch).unwrap_or((-1, -1));
                Ok(Told::EpochEnd { epoch, end_offset })
            }
            Question::Size => {
                let partition = here()?;
                let bytes = self.store.borrow().bytes(partition.ix);
                Ok(Told::Size(OnDisk { bytes, lacks: self.lacks(&partition) }))
            }
            Question::Producers => {
                let partition = here()?;
                let producers = self.store.borrow().producers(partition.ix).active().collect();
                Ok(Told::Producers(producers))
            }
        }
    }

    /// The last epoch up to this one that wrote something, and where it ends. An epoch in which nothing was written is not
    /// in the log of a partition with one replica. Clients were told of it all the same: it ends where the log does, or they
    /// would believe that records are gone.
    fn epoch_end(&self, partition: &Partition, asked: i32) -> Option<(i32, i64)> {
        let store = self.store.borrow();
        let (epochs, end) = (store.epochs(partition.ix), store.end_offset(partition.ix));
        epochs.end_offset_for(asked, end).or_else(|| {
            let wrote = epochs.latest().map_or(asked, |latest| latest.epoch);
            (0..=partition.leader_epoch.get()).contains(&asked).then_some((wrote, end))
        })
    }

    async fn offset_at(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        timestamp: i64,
    ) -> Result<Told, ErrorCode> {
        let (start, limit) = (self.store.borrow().start_offset(partition.ix), self.high_watermark(partition));
        let leader_epoch = partition.leader_epoch.get();
        let at = |offset: i64, leader_epoch: i32| Told::Offset { offset, timestamp: -1, leader_epoch };
        let is_fixed =
            matches!(timestamp, EARLIEST | EARLIEST_LOCAL | LATEST_TIERED | EARLIEST_PENDING_UPLOAD);
        if !is_fixed && !self.is_settled(partition) {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        match timestamp {
            LATEST => Ok(at(limit, leader_epoch)),
            EARLIEST | EARLIEST_LOCAL => {
                let epoch = self.store.borrow().epochs(partition.ix).epoch_at(start);
                Ok(at(start, epoch.unwrap_or(leader_epoch)))
            }
            // Nothing is tiered: no offset.
            LATEST_TIERED | EARLIEST_PENDING_UPLOAD => Ok(at(-1, -1)),
            MAX_TIMESTAMP => self.find_time(partition, Target::MaxTimestamp, limit).await,
            timestamp if timestamp >= 0 => {
                self.find_time(partition, Target::AtOrAfter(timestamp), limit).await
            }
            _ => Err(ErrorCode::UNSUPPORTED_VERSION),
        }
    }

    /// Searches the records below `limit` by timestamp.
    async fn find_time(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        target: Target,
        limit: i64,
    ) -> Result<Told, ErrorCode> {
        // Of those that hold memory to open batches in, or wait for it, there are few.
        let permit = self.searches.acquire_permit(1).await;
        let _permit = permit.expect("the semaphore lives as long as its shard");
        let found = loop {
            partition.check_led()?;
            let start = self.store.borrow().start_offset(partition.ix);
            let found = self.search(partition, target, limit).await;
            let moved = partition.deleted.get() || self.store.borrow().start_offset(partition.ix) != start;
            // Files that the plan named may have been deleted since.
            if found.is_ok() || !moved {
                break found;
            }
        };
        match found {
            Ok(Some(Found { offset, timestamp, leader_epoch })) => {
                Ok(Told::Offset { offset, timestamp, leader_epoch })
            }
            Ok(None) => Ok(Told::Offset { offset: -1, timestamp: -1, leader_epoch: -1 }),
            Err(Unsearched { error, read: Some(read) }) => {
                let from = read.base.max(self.store.borrow().start_offset(partition.ix));
                Err(self.note_unread(partition.key, from, *read, &error).await)
            }
            Err(Unsearched { error, read: None }) => {
                let (topic, partition) = (&partition.topic, partition.key.partition);
                tracing::error!(%topic, partition, %error, "offset lookup failed");
                Err(ErrorCode::KAFKA_STORAGE_ERROR)
            }
        }
    }

    async fn delete_before(
        self: &Rc<Self>,
        partition: &Rc<Partition>,
        offset: i64,
        timeout_ms: i32,
    ) -> Result<Told, ErrorCode> {
        self.appended_before(partition).await;
        partition.check_led()?;
        let limit = self.high_watermark(partition);
        let to = if offset == -1 { limit } else { offset };
        let start = self.store.borrow().start_offset(partition.ix);
        if to < 0 || to > limit {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        // Another request may have moved it there just now.
        let last = self.store.borrow().wal().next_lsn() - 1;
        let lsn = if to > start { self.advance_start(partition, to) } else { last };
        self.pump();
        self.durable(lsn).await;
        self.within(timeout_ms, self.deleted_everywhere(partition, to)).await?;
        partition.check_led()?;
        Ok(Told::LogStart(self.low_watermark(partition)))
    }

    /// Waits until no replica in sync shows records below an offset, or this broker does not lead any more.
    async fn deleted_everywhere(&self, partition: &Partition, before: i64) {
        while partition.check_led().is_ok() && self.low_watermark(partition) < before {
            let signal = Rc::new(Signal::default());
            partition.watchers.borrow_mut().push(Watcher::Here(Rc::downgrade(&signal)));
            signal.wait().await;
        }
    }

    /// Waits until what was sent to a partition before is appended and durable: then it can be deleted.
    async fn appended_before(self: &Rc<Self>, partition: &Rc<Partition>) {
        let (tell, told) = oneshot::channel();
        // An append of nothing is refused in its turn, behind all that waits for something off the shard.
        let turn = Waiter::Internal(Box::new(move |_, _, _| {
            let _ = tell.send(());
        }));
        self.submit(partition, &[], None, true, -1, turn);
        let _ = told.await;
        let last = self.store.borrow().wal().next_lsn() - 1;
        self.pump();
        self.durable(last).await;
    }

    /// Waits until a frame of the log is durable.
    pub async fn durable(self: &Rc<Self>, lsn: Lsn) {
        while self.store.borrow().wal().durable() < lsn {
            let signal = Rc::new(Signal::default());
            self.durability.borrow_mut().push(Rc::clone(&signal));
            signal.wait().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::Lab;
    use crate::shard::tests::leadership::lead;
    use kafka_protocol::messages::DescribeProducersRequest;
    use kafka_protocol::messages::describe_producers_request::TopicRequest;
    use ringlog_tests::requests::{batch, topic};

    #[test]
    fn a_replica_that_does_not_lead_says_which_producers_it_knows() {
        let lab = Lab::start(1, &[], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("t", 1, &[]);
        assert_eq!(client.produce("t", 0, batch(&[b"value"], 1, Some((7, 0, 0)))), (0, 0));
        lead(&lab, "t", 0, None);
        let asked = TopicRequest::default().with_name(topic("t")).with_partition_indexes(vec![0]);
        let request = DescribeProducersRequest::default().with_topics(vec![asked]);
        let response = client.call(&request, 0);
        let found = &response.topics[0].partitions[0];
        let known: Vec<i64> = found.active_producers.iter().map(|producer| producer.producer_id.0).collect();
        assert_eq!((found.error_code, known), (0, vec![7]));
    }
}

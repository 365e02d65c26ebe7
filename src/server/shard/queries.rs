//! Requests about partitions other than Produce and Fetch: sends each to its partition's shard, and collects the results.

use super::host::WaitToken;
use super::storage_io::hold_unless_hung;
use super::watch;
use super::{Shard, decompress, file_reads};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::join::all;
use crate::runtime::signal::Signal;
use crate::runtime::task;
use ringlog_api::list_offsets::Found;
use ringlog_api::offset_for_leader_epoch::EpochEnd;
use ringlog_api::partitions::About;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::replica::archive::{ArchiveSearch, SearchStep};
use ringlog_machine::data_plane::replica::{OffsetLookup, TimestampTarget};
use ringlog_storage::PartitionKey;
use ringlog_storage::reader;
use ringlog_storage::store::{PartitionIx, SearchError};
use std::rc::Rc;
use std::task::Poll;

/// After this wait for the store, OffsetForLeaderEpoch responds from the local log.
const EPOCH_LOOKUP_MS_MAX: u64 = 5_000;

/// Runs each query on the shard of its partition. Returns the results in the order of the queries.
pub(super) async fn spread<Q: Send + 'static, R: Send + 'static>(
    shard: &Rc<Shard>,
    queries: Vec<Q>,
    key: impl Fn(&Q) -> PartitionKey,
    run: impl AsyncFn(&Rc<Shard>, Q) -> R + Copy + Send + 'static,
) -> Vec<R> {
    let mut by_shard: Vec<Vec<(usize, Q)>> = (0..shard.shared.shards).map(|_| Vec::new()).collect();
    for (index, query) in queries.into_iter().enumerate() {
        by_shard[shard.replicas().view().shard_of(&key(&query))].push((index, query));
    }
    let call = |(owner, queries): (usize, Vec<(usize, Q)>)| {
        shard.call(owner, move |owner, results| {
            let owner = Rc::clone(owner);
            // In a task of its own, so that a deletion goes on if the caller stops waiting.
            task::spawn(async move {
                let run_one = async |(index, query): (usize, Q)| (index, run(&owner, query).await);
                let _ = results.send(all(queries.into_iter().map(&run_one).collect()).await);
                owner.pulse().beat();
            });
        })
    };
    let calls = by_shard.into_iter().enumerate().filter(|(_, queries)| !queries.is_empty()).map(call);
    let mut results: Vec<(usize, R)> = all(calls.collect()).await.into_iter().flatten().collect();
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// DeleteRecords for a partition of this shard. Returns the new log start offset once it is durable on the ISR.
pub(super) async fn delete_records(
    shard: &Rc<Shard>,
    query: About<i64>,
    timeout_ms: u64,
) -> Result<i64, ErrorCode> {
    let (now, About { key, leader_epoch, question: offset }) = (shard.timing.read_time(), query);
    let delete =
        |token| shard.input().replicas.delete_records(now, (&key, leader_epoch), offset, timeout_ms, token);
    WaitToken::wait(delete).await
}

/// OffsetForLeaderEpoch for a partition of this shard.
pub(super) async fn epoch_end(shard: &Rc<Shard>, query: About<i32>) -> Result<EpochEnd, ErrorCode> {
    let About { ref key, leader_epoch, question: epoch } = query;
    // Another broker may lead in an epoch that this one does not know yet.
    let needs_confirmation = shard
        .replicas()
        .table()
        .find_leader(key, leader_epoch)
        .map(|partition| partition.is_replicated && epoch > partition.leader_epoch)?;
    if needs_confirmation {
        confirm_leadership(shard).await?;
    }
    let archived = archived_epoch_end(shard, key, epoch).await;
    let replicas = shard.replicas();
    let partition = replicas.table().find_leader(key, leader_epoch)?;
    let (epoch, end_offset) =
        archived.or_else(|| replicas.view().epoch_end(partition, epoch)).unwrap_or((-1, -1));
    Ok(EpochEnd { epoch, end_offset })
}

/// ListOffsets for a partition of this shard.
pub(super) async fn list_offset(
    shard: &Rc<Shard>,
    query: About<i64>,
    read_committed: bool,
) -> Result<Found, ErrorCode> {
    list_offset_within(shard, query, read_committed, None).await
}

/// The same with the client's timeout for the object store (KIP-1075).
pub(super) async fn list_offset_within(
    shard: &Rc<Shard>,
    query: About<i64>,
    read_committed: bool,
    timeout_ms: Option<u64>,
) -> Result<Found, ErrorCode> {
    let (ix, lookup) = {
        let replicas = shard.replicas();
        let partition = replicas.table().find_leader(&query.key, query.leader_epoch)?;
        (partition.ix, replicas.view().list_offset(partition, query.question, read_committed)?)
    };
    match lookup {
        OffsetLookup::Found { offset, leader_epoch } => Ok(Found { offset, timestamp: -1, leader_epoch }),
        OffsetLookup::Search { target, limit } => {
            let deadline_ms =
                monotonic_ms() + timeout_ms.unwrap_or(shard.config().remote.list_offsets_timeout_ms);
            let found = search(shard, (query.key, ix), target, limit, deadline_ms).await.map_err(|code| {
                // The handle also ends when the replica moves to another shard.
                match shard.replicas().table().find(&query.key) {
                    Ok(partition) if partition.ix == ix => code,
                    other => other.err().unwrap_or(ErrorCode::NOT_LEADER_OR_FOLLOWER),
                }
            });
            Ok(match found? {
                Some(reader::Found { offset, timestamp, leader_epoch }) => {
                    Found { offset, timestamp, leader_epoch }
                }
                None => Found { offset: -1, timestamp: -1, leader_epoch: -1 },
            })
        }
    }
}

/// Waits until every shard's image is at least as new as this call.
///
/// # Errors
/// NOT_LEADER_OR_FOLLOWER: the controller cannot be reached.
pub(super) async fn confirm_leadership(shard: &Shard) -> Result<(), ErrorCode> {
    WaitToken::wait(|token| shard.input().replicas.confirm_leadership(shard.timing.read_time(), token))
        .await
        .map(drop)
}

/// Searches the records below `limit` by timestamp.
async fn search(
    shard: &Rc<Shard>,
    (key, ix): (PartitionKey, PartitionIx),
    target: TimestampTarget,
    limit: i64,
    deadline_ms: u64,
) -> Result<Option<reader::Found>, ErrorCode> {
    let mut archived = ArchiveSearch::new(ix, target, limit);
    let start_offset = || {
        let replicas = shard.replicas();
        replicas.table().get(ix).map(|_| replicas.store().start_offset(ix))
    };
    loop {
        if let Some(found) = search_archive(shard, &key, &mut archived, deadline_ms).await? {
            return Ok(Some(found));
        }
        let start = start_offset();
        let permit = shard.file_reads.search_permit().await;
        let topic = Rc::clone(&shard.replicas().table().leader(ix)?.topic);
        let volume = shard.store().volume_of(ix);
        match hold_unless_hung(shard, volume, permit, decompress::search(shard, ix, target, limit)).await {
            // Neither search has seen the records that have left the disk meanwhile.
            Ok(_) if start_offset() != start && shard.image().archives().pointer(&key).is_some() => {}
            Ok(found) => return Ok(archived.result(found)),
            // The files of the search may have been deleted in the meantime.
            Err(_) if start_offset() != start => {}
            Err(SearchError { error, read: Some(segment) }) => {
                let offset = segment.base.max(start.unwrap_or(0));
                if let Some(code) = file_reads::report_error(shard, key, offset, *segment, &error).await {
                    return Err(code);
                }
            }
            Err(SearchError { error, read: None }) => {
                logging::error!(%topic, partition = key.partition, %error, "offset lookup failed");
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
        }
    }
}

/// Searches up to the local log, and returns the result if it is final. While it waits for the store, it holds no permit
/// or memory that local searches need.
async fn search_archive(
    shard: &Rc<Shard>,
    key: &PartitionKey,
    search: &mut ArchiveSearch,
    deadline_ms: u64,
) -> Result<Option<reader::Found>, ErrorCode> {
    loop {
        let step = shard.input().replicas.search_archive(shard.timing.read_time(), search)?;
        match step {
            SearchStep::Found(found) => return Ok(Some(found)),
            SearchStep::Local => return Ok(None),
            SearchStep::Wait if monotonic_ms() >= deadline_ms => return Err(ErrorCode::REQUEST_TIMED_OUT),
            SearchStep::Wait => await_store(shard, key, deadline_ms).await,
            SearchStep::Block(block) => {
                let _permit = shard.file_reads.search_permit().await;
                let found = decompress::search_block(shard, &block).await.map_err(|error| {
                    logging::error!(topic_id = %key.topic, partition = key.partition, %error, "offset lookup failed");
                    ErrorCode::KAFKA_STORAGE_ERROR
                })?;
                search.on_block(block, found);
            }
        }
    }
}

async fn archived_epoch_end(shard: &Rc<Shard>, key: &PartitionKey, epoch: i32) -> Option<(i32, i64)> {
    let deadline_ms = monotonic_ms() + EPOCH_LOOKUP_MS_MAX;
    while monotonic_ms() < deadline_ms {
        let ix = shard.replicas().table().find(key).ok()?.ix;
        let lookup = shard.input().replicas.archived_epoch_end(shard.timing.read_time(), ix, epoch);
        match lookup {
            Poll::Ready(found) => return found,
            Poll::Pending => await_store(shard, key, deadline_ms).await,
        }
    }
    None
}

/// Waits until a job wakes the partition's readers.
async fn await_store(shard: &Rc<Shard>, key: &PartitionKey, deadline_ms: u64) {
    let signal = Rc::new(Signal::default());
    watch::watch(shard, key, i64::MAX, false, Rc::downgrade(&signal));
    shard.timers.set_at(deadline_ms, &signal);
    signal.wait().await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::{Lab, wait};
    use crate::shard::tests::leadership::{lead, publish_batch};
    use futures_lite::future::poll_once;
    use kafka_protocol::messages::DescribeProducersRequest;
    use kafka_protocol::messages::describe_producers_request::TopicRequest;
    use ringlog_machine::cluster::metadata::{Partition, Record};
    use ringlog_tests::requests::{batch, topic};

    #[test]
    fn a_search_whose_replica_has_moved_redirects_the_client() {
        let lab = Lab::start(2, &[], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("t", 1, &[]);
        assert_eq!(client.produce("t", 0, batch(&[b"value"], 1, None)), (0, 0));
        let key =
            lab.on(0, |shard| PartitionKey { topic: shard.image().topic_id("t").unwrap(), partition: 0 });
        let ((report, reports), (resume, resumed)) =
            (std::sync::mpsc::channel(), crate::runtime::oneshot::channel());
        let source = lab.on(0, move |shard| shard.replicas().view().shard_of(&key));
        lab.on(source, move |shard| {
            let shard = Rc::clone(shard);
            task::spawn(async move {
                let permits =
                    all((0..file_reads::SEARCHES_MAX).map(|_| shard.file_reads.search_permit()).collect())
                        .await;
                let mut search =
                    Box::pin(list_offset(&shard, About { key, leader_epoch: -1, question: 0 }, false));
                assert!(poll_once(&mut search).await.is_none());
                report.send(None).unwrap();
                resumed.await.unwrap();
                drop(permits);
                report.send(search.await.err()).unwrap();
            });
        });
        assert_eq!(reports.recv(), Ok(None));
        publish_batch(&lab, move |image| {
            let before = Partition::clone(image.partition(key.topic, 0).unwrap());
            let (leader_epoch, partition_epoch) = (before.leader_epoch + 1, before.partition_epoch + 1);
            let partition = Partition { leader_epoch, partition_epoch, ..before };
            vec![
                Record::ShardKeyChanged(key, if source == 0 { u16::MAX } else { 0 }),
                Record::Partition { topic: key.topic, index: 0, partition },
            ]
        });
        wait("the replica is gone", || {
            lab.on(source, move |shard| shard.replicas().table().find(&key).is_err())
        });
        resume.send(()).unwrap();
        assert_eq!(reports.recv(), Ok(Some(ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    }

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

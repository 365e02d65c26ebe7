//! A shard's side of [comparing logs after a crash](crate::cluster::metadata::durability), and of
//! [unclean elections](crate::cluster::metadata::leaderless).

use super::PartitionTable;
use super::logs::Logs;
use super::metadata::Metadata;
use super::schedule::Schedule;
use crate::cluster::metadata::durability::{Finding, LogEnd, LogReport};
use crate::cluster::metadata::durability_mutant::{self as mutant, Mutant};
use crate::cluster::metadata::{Command, leaderless};
use crate::data_plane::partition::Log;
use ringlog_storage::store::Store;
use ringlog_storage::wal::writer::CommitBuffer;

/// The most partitions in one command.
const REPORTS_MAX: usize = 2_000;

/// The reports that the controller needs from this shard, if any.
pub(super) fn next_command<B: CommitBuffer>(
    metadata: &Metadata,
    table: &PartitionTable,
    Logs { store, .. }: &Logs<B>,
    schedule: &mut Schedule,
) -> Option<Command> {
    let (image, broker) = (&metadata.image, metadata.identity.node_id);
    // A replica that has not given up its role yet can still append.
    if image.leaderless_count() == 0 || !metadata.work.jobs.is_empty() || !metadata.is_registered(image) {
        return None;
    }
    let reports = image.health().awaiting_comparison().filter_map(|(key, node, end)| {
        let (ix, record) = (table.find(&key).ok()?.ix, image.partition(key.topic, key.partition)?);
        let log = Log::of(store, ix);
        // A report must stay true after another crash.
        let is_stable = !store.is_truncating(ix) && store.durable_offset(ix) == log.end;
        let is_complete = record.isr.contains(&broker)
            || (record.elr.contains(&broker) && !image.health().is_unverified(broker, &key));
        let finding = match end {
            _ if !is_stable || is_complete => return None,
            None if node == broker => Finding::End(end_of(log)),
            Some(end) if node != broker && image.health().is_witness(broker, &key) => {
                Finding::Compared { node, extends: extends(log, end) }
            }
            _ => return None,
        };
        Some(LogReport { topic: key.topic, index: key.partition, leader_epoch: record.leader_epoch, finding })
    });
    let mut reports: Vec<LogReport> = reports.take(REPORTS_MAX).collect();
    reports.dedup_by_key(|report| (report.topic, report.index));
    if reports.is_empty() && schedule.ends_reported != image.offset() {
        reports = candidate_reports(metadata, table, store);
        schedule.ends_reported = image.offset().filter(|_| reports.is_empty());
    }
    let epoch = metadata.broker_epoch(image)?;
    (!reports.is_empty()).then_some(Command::CompareLogs { broker, epoch, reports })
}

/// The ends that the image lacks. It visits all partitions.
fn candidate_reports<B: CommitBuffer>(
    metadata: &Metadata,
    table: &PartitionTable,
    store: &Store<B>,
) -> Vec<LogReport> {
    let (image, broker) = (&metadata.image, metadata.identity.node_id);
    let unled = table
        .partitions()
        .filter(|it| !it.is_leader && leaderless::reporters(image, it.key).contains(&broker));
    let reports = unled.filter_map(|partition| {
        let (key, log) = (partition.key, Log::of(store, partition.ix));
        // A log whose records have all expired still knows how far it has come.
        let last_epoch =
            log.epochs.epoch_at(log.start.max(log.end - 1)).filter(|_| log.end > 0).unwrap_or(-1);
        let end = LogEnd { offset: log.end, last_epoch };
        let leader_epoch = image.partition(key.topic, key.partition)?.leader_epoch;
        let report = LogReport {
            topic: key.topic,
            index: key.partition,
            leader_epoch,
            finding: Finding::Candidate(end),
        };
        (leaderless::reported_end(image, key, broker) != Some(end)).then_some(report)
    });
    reports.take(REPORTS_MAX).collect()
}

fn end_of(log: Log<'_>) -> LogEnd {
    let last_epoch = log.epochs.epoch_at(log.end - 1).filter(|_| log.start < log.end);
    LogEnd { offset: log.end, last_epoch: last_epoch.unwrap_or(-1) }
}

/// Whether a log continues one with this end. Neither its length nor its last epoch shows that: a former leader may have a
/// long tail that was never committed. Deleted records need no comparison.
fn extends(log: Log<'_>, end: LogEnd) -> bool {
    let is_deleted = end.last_epoch < 0 || end.offset <= log.start;
    log.end > end.offset
        && (is_deleted
            || log.epochs.epoch_at(end.offset - 1) == Some(end.last_epoch)
            || mutant::on(Mutant::LongestLogWins))
}

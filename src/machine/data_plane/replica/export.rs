//! A leader's side of a backup. Records are read like a consumer's: see [`Consumer::exports`](super::Consumer::exports).

use super::cleaner::leases::Bounds;
use super::{Host, Partition, ReplicaManager, ReplicaView};
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::data_plane::export::{Action, LEASE_MS_MAX, LogState, Position};
use crate::data_plane::fetch_session::FetchParams;
use std::ops::Range;

/// Serves an action that reads no records, for a partition of this shard.
pub fn serve<H: Host>(
    replicas: &mut ReplicaManager<H>,
    now: Time,
    action: Action,
    position: &Position,
) -> Result<LogState, ErrorCode> {
    let partition = replicas.table.find_leader(&position.key(), position.leader_epoch)?;
    let log = log_state(replicas.view(), partition, &position.params(0));
    if let Action::Lease { id, duration_ms } = action {
        let uncopied = if log.is_diverged { 0 } else { position.offset.max(0) };
        let bounds = Bounds { uncopied, stable: log.last_stable_offset };
        replicas.cleaner.leases.set(now.ms(), partition, id, duration_ms.min(LEASE_MS_MAX), bounds);
    } else if !replicas.logs.is_high_watermark_current(partition) {
        return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
    }
    Ok(log)
}

pub(super) fn log_state<H: Host>(
    replicas: ReplicaView<'_, H>,
    partition: &Partition,
    copy: &FetchParams,
) -> LogState {
    let (store, ix) = (replicas.store(), partition.ix);
    let (offset, last_epoch) = (copy.fetch_offset, copy.last_fetched_epoch);
    let (log_start, compaction) = (replicas.log_start(partition), store.compaction_state(ix));
    let local_start = store.start_offset(ix).max(log_start);
    let archived_bytes = |from: i64| {
        let pointer = replicas.image().archives().pointer(&partition.key);
        pointer.map_or(0, |it| bytes_in(it.bytes, it.log_start..it.end, from..local_start))
    };
    let local = offset.max(local_start)..i64::MAX;
    let local_bytes: u64 =
        store.segments(ix).iter().map(|it| bytes_in(it.bytes, it.base..it.end, local.clone())).sum();
    let has_epoch = last_epoch < 0
        || replicas
            .epoch_end(partition, last_epoch)
            .is_some_and(|(epoch, end)| epoch == last_epoch && offset <= end);
    LogState {
        log_start,
        local_start,
        high_watermark: replicas.high_watermark(partition),
        last_stable_offset: replicas.last_stable_offset(partition),
        purge_offset: compaction.purge_offset,
        compacted_end: compaction.clean_offset.max(replicas.cleaner.pass_end(partition)),
        is_diverged: !has_epoch || offset > store.end_offset(ix),
        bytes: archived_bytes(log_start) + store.bytes(ix),
        remaining_bytes: archived_bytes(offset) + local_bytes,
    }
}

/// The share of `wanted` in the `bytes` of `all`, if records have equal sizes.
fn bytes_in(bytes: u64, all: Range<i64>, wanted: Range<i64>) -> u64 {
    let share =
        (all.end.min(wanted.end) - all.start.max(wanted.start)) as f64 / (all.end - all.start).max(1) as f64;
    (bytes as f64 * share.clamp(0.0, 1.0)).ceil() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::{Command, ConfigResource};
    use crate::data_plane::replica::fixture::{A, B, Broker};
    use ringlog_storage::PartitionKey;
    use ringlog_storage::batch::BatchBuilder;
    use ringlog_storage::compression::Codec;
    use ringlog_storage::store::VolumeIx;

    const LEASE: Action = Action::Lease { id: 1, duration_ms: u64::MAX };
    const COMPACT: [(&str, &str); 3] =
        [("cleanup.policy", "compact"), ("delete.retention.ms", "0"), ("min.cleanable.dirty.ratio", "0")];

    /// A leader whose log has one tombstone in each segment.
    struct Lab(Broker, PartitionKey);

    impl Lab {
        fn new(settings: &[(&str, &str)]) -> Lab {
            let mut broker = Broker::new();
            let key = broker.create("t", &[1]);
            let settings = settings.iter().map(|(name, value)| (name.to_string(), Some(value.to_string())));
            let resources = vec![(ConfigResource::Topic("t".into()), settings.collect())];
            broker.cluster.run(&Command::AlterConfigs { resources, validate_only: false });
            broker.settle();
            let mut lab = Lab(broker, key);
            lab.produce(4);
            lab
        }

        fn produce(&mut self, count: usize) {
            let Lab(broker, key) = self;
            for _ in 0..count {
                let (mut builder, ix) = (BatchBuilder::new(Codec::None), broker.ix(*key));
                builder.push(1, Some(&broker.offsets(*key).end.to_be_bytes()), None, &[]);
                broker.produce(*key, &builder.build(0, 0));
                broker.manager.store_mut().roll(ix);
            }
            broker.settle();
            broker.results.clear();
        }

        fn at(&self, offset: i64) -> Position {
            let leader_epoch = self.0.manager.table.find(&self.1).unwrap().leader_epoch;
            Position { topic: self.1.topic, partition: 0, leader_epoch, offset, last_epoch: -1 }
        }

        fn serve(&mut self, action: Action, position: Position) -> Result<LogState, ErrorCode> {
            serve(&mut self.0.manager, self.0.now, action, &position)
        }

        fn call(&mut self, action: Action, offset: i64) -> LogState {
            self.serve(action, self.at(offset)).unwrap()
        }
    }

    #[test]
    fn compaction_stays_below_a_lease_until_it_expires() {
        let mut lab = Lab::new(&COMPACT);
        lab.call(LEASE, 0);
        lab.produce(2);
        lab.call(LEASE, 2);
        for expected in [(4, 2), (6, 6)] {
            lab.0.run_for(LEASE_MS_MAX - 1_000);
            let log = lab.call(Action::Cut, 0);
            assert_eq!((log.compacted_end, log.purge_offset), expected);
        }
    }

    #[test]
    fn a_pass_counts_before_it_moves_the_clean_offset() {
        let mut lab = Lab::new(&COMPACT);
        lab.0.run_for(5_000);
        lab.0.now.monotonic_ns += 20_000_000_000;
        lab.0.manager.tick(lab.0.now);
        while lab.0.manager.poll(lab.0.now).is_some() {}
        assert_eq!(lab.0.manager.store().compaction_state(lab.0.ix(lab.1)).clean_offset, 0);
        assert_eq!(lab.call(Action::Cut, 0).compacted_end, 4);
    }

    #[test]
    fn retention_keeps_uncopied_records_unless_the_disk_is_low() {
        let mut lab = Lab::new(&[("retention.bytes", "0")]);
        lab.call(LEASE, 1);
        for (full, start) in [(None, 1), (Some(VolumeIx::FIRST), 4)] {
            lab.0.manager.host().full.set(full);
            lab.0.manager.apply_retention(lab.0.now);
            assert_eq!(lab.0.offsets(lab.1), start..4);
        }
    }

    #[test]
    fn a_deletion_waits_for_the_copy_but_does_not_time_out() {
        let mut lab = Lab::new(&[]);
        lab.call(LEASE, 1);
        for offset in [1, 2, -1] {
            lab.0.manager.delete_records(lab.0.now, (&lab.1, -1), offset, 1_000, ());
        }
        lab.0.run_for(100);
        assert_eq!(lab.0.results, [Ok(1)]);
        lab.produce(1);
        lab.call(LEASE, 3);
        lab.0.run_for(100);
        assert_eq!(lab.0.results, [Ok(2)]);
        lab.0.run_for(400);
        assert_eq!(lab.0.results, [Ok(2), Ok(4)], "later records stay");
    }

    #[test]
    fn a_restart_fences_the_backup_and_shows_where_its_copy_diverges() {
        let mut lab = Lab::new(&[]);
        let before = lab.at(4);
        lab.0.restart(&[A, B]);
        lab.0.settle();
        lab.produce(2);
        assert_eq!(lab.serve(Action::Cut, before), Err(ErrorCode::FENCED_LEADER_EPOCH));
        let (old, new) = (before.leader_epoch, lab.at(0).leader_epoch);
        let copies = [(4, old), (6, new), (i64::MIN, -1), (5, old), (i64::MAX, -1), (6, new + 1)];
        let diverged = copies.map(|(offset, last_epoch)| {
            lab.serve(Action::Cut, Position { last_epoch, ..lab.at(offset) }).unwrap().is_diverged
        });
        assert_eq!(diverged, [false, false, false, true, true, true]);
        let log = lab.call(Action::Cut, 3);
        assert_eq!(2 * log.remaining_bytes, log.bytes);
    }
}

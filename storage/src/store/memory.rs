//! The memory of a shard's tails: accounting, eviction, and the loan from the backlog cache.

use super::PartitionIx;
use super::cache::{BacklogCache, LogId};
use super::logs::Logs;
use crate::background::Debt;
use crate::partition::{CHUNK_BYTES_MIN, ChunkSizes, PartitionLog};
use crate::wal::Lsn;
use std::collections::VecDeque;

/// How many partitions in a row are looked at in vain for something to evict.
const EVICTION_TRIES: usize = 8;
/// The memory that lets an active partition gather a write of about 64 KiB. If the configured memory gives each less, the
/// tails borrow the difference from the backlog cache.
const TAIL_BYTES_WANTED: usize = 96 << 10;
/// Lagging writes and the allocator can make the tails use this many times their limit.
const TAIL_COPIES: usize = 2;

pub(super) struct TailMemory {
    /// [`StoreSettings::memory_bytes`](super::StoreSettings::memory_bytes).
    pub configured: usize,
    /// Bytes that the tails may use beyond that, out of the backlog cache's limit.
    borrowed: usize,
    used: usize,
    /// The logs that have a tail, in the order in which they give up a chunk.
    eviction: VecDeque<PartitionIx>,
    /// The number of volumes that share the memory.
    pub volumes: usize,
    pub sizes: ChunkSizes,
    pub cache: BacklogCache,
}

impl TailMemory {
    pub fn new(configured: usize) -> TailMemory {
        TailMemory {
            configured,
            borrowed: 0,
            used: 0,
            eviction: VecDeque::new(),
            volumes: 1,
            sizes: ChunkSizes::new(),
            cache: BacklogCache::default(),
        }
    }

    pub fn used(&self) -> usize {
        self.used
    }

    fn limit(&self) -> usize {
        self.configured.saturating_add(self.borrowed)
    }

    pub fn is_over_limit(&self) -> bool {
        self.used > self.limit()
    }

    /// Full once durable records use half as much again as the limit. `wal_backlog_bytes` are not durable yet.
    ///
    /// One of several volumes has debt only if its own `unwritten_bytes` approach its share, so that a slow disk does not hold
    /// the commits of the others.
    #[inline]
    pub fn flush_debt(&self, wal_backlog_bytes: u64, unwritten_bytes: u64) -> Debt {
        // Each partition has up to two chunks that no write frees.
        let limit = self.limit().max(self.eviction.len() * 2 * CHUNK_BYTES_MIN);
        let durable = self.used.saturating_sub(wal_backlog_bytes as usize);
        let debt =
            |excess: usize| Debt::between(durable as u64, limit as u64, limit.saturating_add(excess) as u64);
        if self.volumes == 1 {
            return debt(limit / 2);
        }
        // Half of the excess is reserved for the shares, so the total does not depend on the number of volumes.
        let share = (limit / 4 / self.volumes) as u64;
        debt(limit / 4).min(Debt::between(
            unwritten_bytes.saturating_sub(wal_backlog_bytes),
            share / 2,
            share,
        ))
    }

    /// A log's tail has grown by `bytes`.
    pub fn charge(&mut self, ix: PartitionIx, log: &mut PartitionLog, bytes: usize) {
        self.used += bytes;
        if !std::mem::replace(&mut log.queues.eviction, true) {
            self.eviction.push_back(ix);
        }
        let (configured, partitions) = (self.configured, self.eviction.len());
        let wanted = (partitions * TAIL_BYTES_WANTED).saturating_sub(configured);
        self.borrowed = self.cache.lend(wanted * TAIL_COPIES) / TAIL_COPIES;
        self.sizes.share(configured, self.borrowed, partitions);
    }

    /// A tail has shrunk by `bytes`.
    pub fn release(&mut self, bytes: usize) {
        self.used -= bytes;
    }

    /// Evicts written chunks until the memory is within its limit: each log's oldest in turn, until several in a row have
    /// none, and then those of the log that has just `changed`. When all logs are busy, only that one has any.
    pub fn evict(&mut self, logs: &mut Logs, changed: PartitionIx) {
        let (limit, mut tries) = (self.limit(), EVICTION_TRIES);
        while self.used > limit && tries > 0 {
            let Some(ix) = self.eviction.pop_front() else { break };
            tries = if self.evict_oldest(logs, ix) { EVICTION_TRIES } else { tries - 1 };
            let Some(log) = logs.get_mut(ix) else { continue };
            log.queues.eviction = log.tail.memory() > 0;
            if log.queues.eviction {
                self.eviction.push_back(ix);
            }
        }
        while self.used > limit && self.evict_oldest(logs, changed) {}
    }

    /// Evicts a log's oldest chunk if it is fully written. Returns whether it was.
    fn evict_oldest(&mut self, logs: &mut Logs, ix: PartitionIx) -> bool {
        let Some(log) = logs.get_mut(ix) else { return false };
        let Some((segment, end)) = log.tail.oldest(log.active.base) else { return false };
        let open = log.rolled.iter().chain([&log.active]).find(|s| s.base == segment);
        if open.is_some_and(|s| s.written < end) {
            return false;
        }
        let (id, end_offset) = (LogId { ix, truncations: log.cuts }, log.end());
        let evicted = log.tail.evict_oldest(end_offset).expect("looked at just above");
        self.used -= evicted.memory;
        self.cache.insert(id, evicted);
        true
    }

    /// Frees the tails of the logs whose last frame is still the given one: small tails always, others if memory is short.
    /// Eviction never frees an active segment's last chunk.
    pub fn release_quiet(&mut self, logs: &mut Logs, quiet: impl Iterator<Item = (PartitionIx, Lsn)>) {
        let limit = self.limit();
        for (ix, lsn) in quiet {
            let Some(log) = logs.get_mut(ix) else { continue };
            let gives = log.tail.memory() <= CHUNK_BYTES_MIN || self.used > limit;
            let written = log.rolled.is_empty()
                && log.active.written == log.active.bytes
                && !log.flushing
                && log.truncation.is_none();
            if log.coverage.last_lsn == lsn && gives && written && log.deleted.is_none() {
                self.used -= log.tail.clear();
            }
        }
    }

    pub fn check(&self, logs: &Logs) {
        let used: usize = logs.iter().map(|log| log.tail.memory()).sum();
        assert_eq!(used, self.used, "memory is accounted for");
        self.cache.check();
    }
}

#[cfg(test)]
mod tests {
    use crate::job::Output;
    use crate::partition::CHUNK_BYTES_MIN;
    use crate::store::fixture::{batch, commit_all, open, store, take_jobs};
    use crate::store::{LogSettings, VolumeIx};

    #[test]
    fn volumes_that_lag_one_after_another_stay_within_the_total() {
        const LIMIT: usize = 64 << 20;
        for volumes in [1, 2, 4, 16] {
            let mut memory = super::TailMemory { volumes, ..super::TailMemory::new(LIMIT) };
            for _ in 0..volumes {
                let before = memory.used;
                while memory.flush_debt(0, (memory.used - before) as u64) < super::Debt::FULL {
                    memory.used += 64 << 10;
                }
                assert!(memory.used > before, "each volume has a share");
            }
            assert!(memory.used <= LIMIT + LIMIT / 2, "{volumes} volumes use {} bytes", memory.used);
        }
    }

    #[test]
    fn partitions_do_not_keep_a_large_last_batch_beyond_the_limit() {
        let mut store = store();
        store.shard.memory.configured = 512 << 10;
        for partition in 0..5 {
            let ix = open(&mut store, partition, LogSettings::default());
            store.append(ix, &batch(1, 150 << 10), 0, 1);
        }
        loop {
            commit_all(&mut store);
            let jobs = take_jobs(&mut store);
            if jobs.is_empty() {
                break;
            }
            jobs.into_iter().for_each(|(id, _)| store.job_done(id, Output::Done));
        }
        store.check();
        assert!(store.memory() <= 512 << 10, "{} bytes", store.memory());
    }

    #[test]
    fn many_partitions_borrow_from_the_backlog_cache_to_gather_larger_writes() {
        const PARTITIONS: usize = 40;
        const CONFIGURED: usize = PARTITIONS * 2 * CHUNK_BYTES_MIN;
        // The cache's limit, and the KiB that a partition has after which its first write begins.
        for (cache_bytes, first_write_kib) in [(0, 20), (CONFIGURED * 2, 35), (1 << 30, 65)] {
            let mut store = store();
            store.shard.memory.configured = CONFIGURED;
            store.backlog_cache_mut().set_limit(cache_bytes);
            let parts: Vec<_> =
                (0..PARTITIONS).map(|at| open(&mut store, at as i32, LogSettings::default())).collect();
            parts.iter().for_each(|ix| _ = store.append(*ix, &batch(1, 5 << 10), 0, 1));
            commit_all(&mut store);
            while !store.volumes[0].flushes.has_waiting() {
                store.append(parts[0], &batch(1, 5 << 10), 0, 1);
                commit_all(&mut store);
            }
            assert_eq!(store.bytes(parts[0]) >> 10, first_write_kib);
            assert!(store.shard.memory.limit() <= CONFIGURED + cache_bytes / 2);
        }
    }

    #[test]
    fn the_positions_of_small_batches_count_as_memory() {
        let mut store = store();
        let ix = open(&mut store, 0, LogSettings::default());
        // They fill the first chunk and start the second, which is twice as large.
        let mut batches = 0;
        while store.memory() <= CHUNK_BYTES_MIN {
            store.append(ix, &batch(1, 10), 0, 1);
            batches += 1;
        }
        store.check();
        assert_eq!(store.memory(), 3 * CHUNK_BYTES_MIN + (batches - 1) * 40);
    }

    #[test]
    fn commits_wait_only_while_lagging_segments_are_being_written() {
        let mut store = store();
        store.shard.memory.configured = 256 << 10;
        let ix = open(&mut store, 0, LogSettings::default());
        for _ in 0..40 {
            store.append(ix, &batch(1, 20 << 10), 0, 1);
        }
        commit_all(&mut store);
        assert!(
            !store.volume(VolumeIx::FIRST).segments_lag(),
            "no write is in progress that would end the wait"
        );
        let mut jobs = take_jobs(&mut store);
        assert!(store.volume(VolumeIx::FIRST).segments_lag());
        while !jobs.is_empty() {
            jobs.into_iter().for_each(|(id, _)| store.job_done(id, Output::Done));
            commit_all(&mut store);
            jobs = take_jobs(&mut store);
        }
        assert!(
            !store.volume(VolumeIx::FIRST).segments_lag() && store.memory() <= 384 << 10,
            "{} bytes",
            store.memory()
        );
    }

    #[test]
    fn one_busy_partition_among_many_quiet_ones_keeps_to_the_limit_of_memory() {
        const PARTITIONS: usize = 300;
        let mut store = store();
        store.shard.memory.configured = (PARTITIONS + 30) * CHUNK_BYTES_MIN;
        let partitions: Vec<_> =
            (0..PARTITIONS).map(|at| open(&mut store, at as i32, LogSettings::default())).collect();
        for ix in &partitions {
            store.append(*ix, &batch(1, 10), 0, 1);
        }
        for _ in 0..60 {
            store.append(partitions[0], &batch(1, 20 << 10), 0, 1);
            loop {
                commit_all(&mut store);
                let jobs = take_jobs(&mut store);
                if jobs.is_empty() {
                    break;
                }
                jobs.into_iter().for_each(|(id, _)| store.job_done(id, Output::Done));
            }
            store.check();
            assert!(store.memory() <= store.shard.memory.configured, "{} bytes", store.memory());
        }
    }
}

//! When this broker begins to lead a coordinator's partition, its state is read from the log.

use super::{Led, Old, is_gone, now, settings};
use crate::clock::monotonic_us;
use crate::machine::error::ErrorCode;
use crate::machine::group::Coordinator;
use crate::machine::metadata::OFFSETS_TOPIC;
use crate::machine::partition::is_whole_at;
use crate::runtime::blocking::blocking;
use crate::runtime::perturb::{Step, pause};
use crate::shard::Shard;
use crate::shard::opened::DECOMPRESSED_BYTES_MAX;
use crate::shard::partitions::Partition;
use crate::shard::watch::{Signal, Watcher};
use ringlog_storage::batch::{self, BatchInfo, records_of};
use ringlog_storage::disk::is_damage;
use ringlog_storage::store::ReadPlan;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// Bytes read at a time while loading: all partitions of a shard may have so many out at once.
const LOAD_BYTES: usize = 512 << 10;
/// After so long a partition is read again that could not be read.
const LOAD_AGAIN: Duration = Duration::from_secs(1);

/// Something in a coordinator's partition is not what it must be.
fn damaged(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

impl Shard {
    /// Replays a coordinator's partition; again and again, where what keeps it from being read is no damage.
    pub(super) async fn load_led(self: &Rc<Self>, led: &Led) {
        let index = led.index();
        let mut is_told = false;
        while let Err(error) = self.load_coordinator(led).await {
            let is_lost = is_damage(&error);
            if is_lost || !is_told {
                tracing::error!(topic = %OFFSETS_TOPIC, partition = index, %error, "cannot load consumer groups");
                is_told = true;
            }
            if is_lost {
                if let Some(host) = self.groups.borrow_mut().host_of(led) {
                    host.coordinator.resign(ErrorCode::COORDINATOR_NOT_AVAILABLE);
                }
                return;
            }
            self.sleep(LOAD_AGAIN).await;
            let mut groups = self.groups.borrow_mut();
            let Some(host) = groups.host_of(led).filter(|_| !self.stopping.get()) else { return };
            // Without what it has read so far.
            host.coordinator = Coordinator::new(settings(&self.config.borrow()));
        }
        self.carry_out(index);
    }

    /// Replays a coordinator's partition once.
    pub(super) async fn load_coordinator(self: &Rc<Self>, led: &Led) -> io::Result<()> {
        let (partition, began_us) = (&led.partition, monotonic_us());
        let start = self.store.borrow().start_offset(partition.ix);
        let end = self.store.borrow().end_offset(partition.ix);
        let (mut at, mut loaded) = (start, 0);
        while at < end {
            let read = self.read_for_load(partition, at, end).await;
            if self.groups.borrow_mut().host_of(led).is_none() {
                // The leadership is gone, or the partition.
                return Ok(());
            }
            let bytes = read?;
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                // What is read from memory waits for nothing, and there may be much of it.
                glommio::yield_if_needed().await;
                let taken = self.load_batch(led, rest, at);
                if taken.is_err() && !is_whole_at(rest, at, None) {
                    // A file is read by the headers of its batches. Another replica may have this one whole.
                    self.note_lost(partition, at);
                }
                let Some(info) = taken? else { return Ok(()) };
                (at, loaded) = (info.last_offset() + 1, loaded + info.size as u64);
                rest = rest.get(info.size..).ok_or_else(|| damaged("truncated record batch"))?;
            }
        }
        self.committed(led, end).await;
        if let Some(host) = self.groups.borrow_mut().host_of(led) {
            // What was left by those before counts as growth in a while, or a partition would grow with every start.
            (host.grown, host.old) = (Some(0), Some(Old::new(start, loaded)));
            host.coordinator.loaded(now());
            // All that was committed is for topics that were there when the leadership came.
            let image = self.image();
            host.coordinator.topics_deleted(now(), &|topic, offset| is_gone(&image, topic, offset));
            self.counters.group_load_seconds.record(monotonic_us().saturating_sub(began_us));
        }
        Ok(())
    }

    /// Takes in the first of these batches, from offset `at` on, and gives what its header says; none where the leadership
    /// is gone.
    fn load_batch(&self, led: &Led, batches: &[u8], at: i64) -> io::Result<Option<BatchInfo>> {
        let info = batch::peek(batches).map_err(damaged)?;
        if !(info.base_offset..=info.last_offset()).contains(&at) {
            // No checksum covers where a batch is. Its records would be taken for others, or be skipped.
            return Err(damaged(format!("record batch does not contain the expected offset {at}")));
        }
        let records = records_of(batches, DECOMPRESSED_BYTES_MAX).map_err(damaged)?;
        let mut groups = self.groups.borrow_mut();
        let Some(host) = groups.host_of(led) else { return Ok(None) };
        for record in records.iter() {
            let record = record.map_err(damaged)?;
            let time = info.timestamp_of(record.timestamp_delta);
            if info.base_offset + i64::from(record.offset_delta) < at {
                continue;
            }
            if let Some(key) = record.key
                && let Err(error) = host.coordinator.load(key, record.value, time)
            {
                let partition = led.index();
                tracing::warn!(topic = %OFFSETS_TOPIC, partition, %error, "skipping invalid group record");
            }
        }
        Ok(Some(info))
    }

    /// Waits until consumers may read all below `end`: what is not committed yet may be taken back by another leader.
    async fn committed(&self, led: &Led, end: i64) {
        let partition = &led.partition;
        while *led == (Led { partition: Rc::clone(partition), epoch: partition.leader_epoch.get() })
            && partition.is_led.get()
            && !partition.deleted.get()
        {
            let seen = self.high_watermark(partition);
            if seen >= end {
                return;
            }
            let signal = Rc::new(Signal::default());
            self.watch(&partition.key, seen, false, Watcher::Here(Rc::downgrade(&signal)));
            signal.wait().await;
        }
    }

    async fn read_for_load(self: &Rc<Self>, partition: &Partition, at: i64, end: i64) -> io::Result<Vec<u8>> {
        let plan = self.store.borrow().read(partition.ix, at, end, LOAD_BYTES);
        match plan {
            ReadPlan::Tail(read) => {
                let slices: Vec<&[u8]> = read.slices.iter().map(|slice| slice.as_bytes()).collect();
                Ok(slices.concat())
            }
            ReadPlan::Cold(cold) => {
                let (disk, segments) = (self.node.disk.clone(), self.node.segments.clone());
                let planned = cold.clone();
                let read = move || segments.read_copy(&*disk, &cold, at, end, LOAD_BYTES);
                let permit = self.cold_reads.acquire_permit(1).await;
                let _permit = permit.expect("the semaphore lives as long as its shard");
                let read = blocking(read).await;
                pause(Step::Read).await;
                if let Some(error) = read.as_ref().err().filter(|error| is_damage(error)) {
                    // Where other replicas have it, one of them leads then, and loads the groups.
                    self.note_unread(partition.key, at, planned, error).await;
                }
                read
            }
            ReadPlan::Empty | ReadPlan::OutOfRange => {
                Err(io::Error::other(format!("offset {at} is out of range")))
            }
        }
    }
}

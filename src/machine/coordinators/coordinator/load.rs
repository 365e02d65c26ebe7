//! Replays a partition into its state machine, one batch per step.

use super::hosted::Context;
use super::{CoordinatorEffect, StateMachine};
use crate::data_plane::partition::is_whole_at;
use crate::data_plane::replica::{Host, SegmentRead};
use bytes::{Buf, Bytes};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchInfo, records_of};
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::transactions::Outcome;
use ringlog_storage::wal::writer::CommitBuffer;
use std::io;

/// The size of one read. All partitions of a shard may hold one at the same time.
const READ_BYTES: usize = 512 << 10;

/// Identifies one attempt to load a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadId {
    pub(super) ix: PartitionIx,
    pub(super) leader_epoch: i32,
    pub(super) began_ns: u64,
}

/// What the host does next for a load.
pub enum LoadStep {
    /// Take another step.
    Continue,
    /// Read these batches, report `on_load_read`, and take another step.
    Read(SegmentRead),
    /// Nothing: the load has finished, has failed, or is obsolete.
    Done,
}

pub(super) enum Progress {
    Replayed,
    NeedsRead(SegmentRead),
    AtEnd,
}

#[derive(Clone)]
pub(super) struct Loader {
    pub id: LoadId,
    key: PartitionKey,
    pub start_offset: i64,
    pub end_offset: i64,
    next_offset: i64,
    /// The size of the batches replayed so far.
    pub bytes: u64,
    /// Batches that are read but not replayed.
    buffer: Bytes,
}

fn corrupt(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}

impl Loader {
    pub fn new<B: CommitBuffer>(id: LoadId, key: PartitionKey, store: &Store<B>) -> Loader {
        let (start_offset, end_offset) = (store.start_offset(id.ix), store.end_offset(id.ix));
        Loader {
            id,
            key,
            start_offset,
            end_offset,
            next_offset: start_offset,
            bytes: 0,
            buffer: Bytes::new(),
        }
    }

    pub fn fill(&mut self, batches: Vec<u8>) {
        self.buffer = batches.into();
    }

    /// Replays the next batch, if it is in memory.
    pub fn step<M: StateMachine, H: Host>(
        &mut self,
        cx: &mut Context<'_, M, H>,
        machine: &mut M,
    ) -> io::Result<Progress> {
        let (offset, limit) = (self.next_offset, self.end_offset);
        if offset < limit {
            if self.buffer.is_empty() {
                match cx.replicas.store().plan_read(self.id.ix, offset, limit, READ_BYTES) {
                    ReadPlan::Tail(tail) => {
                        self.fill(tail.slices.iter().map(ChunkSlice::as_bytes).collect::<Vec<_>>().concat())
                    }
                    ReadPlan::Cold(segment) => {
                        let (key, max_bytes) = (self.key, READ_BYTES);
                        let read = SegmentRead {
                            key,
                            segment,
                            offset,
                            limit,
                            max_bytes,
                            allows_oversized: true,
                            is_compacted: false,
                        };
                        return Ok(Progress::NeedsRead(read));
                    }
                    ReadPlan::Empty | ReadPlan::OutOfRange => {
                        return Err(io::Error::other(format!("offset {offset} is out of range")));
                    }
                }
            }
            let replayed = self.replay_batch(cx, machine);
            if replayed.is_err() && !is_whole_at(&self.buffer, offset, None) {
                // Batches from memory are not verified. Another replica may have this batch intact.
                cx.replicas.damage().on_corrupt_records(self.id.ix, offset);
            }
            let info = replayed?;
            self.buffer.advance(info.size);
            (self.next_offset, self.bytes) = (info.last_offset() + 1, self.bytes + info.size as u64);
        }
        if self.next_offset < limit {
            return Ok(Progress::Replayed);
        }
        self.buffer = Bytes::new();
        Ok(Progress::AtEnd)
    }

    fn replay_batch<M: StateMachine, H: Host>(
        &self,
        cx: &mut Context<'_, M, H>,
        machine: &mut M,
    ) -> io::Result<BatchInfo> {
        let info = batch::peek(&self.buffer).map_err(corrupt)?;
        if !info.contains(self.next_offset) {
            // No checksum covers the base offset. A wrong one would skip or repeat records.
            return Err(corrupt(format!(
                "record batch does not contain the expected offset {}",
                self.next_offset
            )));
        }
        if info.size > self.buffer.len() {
            return Err(corrupt("truncated record batch"));
        }
        let records = records_of(&self.buffer, DecodeLimits::MAX.window_bytes).map_err(corrupt)?;
        if info.is_control() {
            machine.on_marker(
                cx.now,
                info.producer_id,
                Outcome::of_marker(&self.buffer).ok_or_else(|| corrupt("unknown control record"))?,
            );
            return Ok(info);
        }
        let producer_id = info.is_transactional().then_some(info.producer_id);
        for record in &records {
            let record = record.map_err(corrupt)?;
            if info.base_offset + i64::from(record.offset_delta) >= self.next_offset
                && let Some(key) = record.key
                && let Err(error) =
                    machine.replay(key, record.value, info.timestamp_of(record.timestamp_delta), producer_id)
            {
                cx.effects
                    .push_back(CoordinatorEffect::InvalidRecord { partition: self.key.partition, error });
            }
        }
        Ok(info)
    }
}

//! Builds one batch of dead letters.

use crate::coordinators::share::partition::{Cause, Failed};
use crate::data_plane::replica::RecordHandle;
use bytes::Bytes;
use ringlog_storage::batch::{BatchBuilder, HEADER_BYTES, RecordStream, peek};
use ringlog_storage::compression::{Codec, DecodeLimits};
use std::sync::Arc;

/// A record that lies beyond these limits in its batch is not copied.
const DECODE_LIMITS: DecodeLimits = DecodeLimits::new(16 << 20, 16 << 20);
/// An upper bound for the lengths and deltas in a dead letter.
const FRAMING_BYTES: usize = 40;

/// The records that need dead letters.
#[derive(Clone, Debug)]
pub struct DeadLetterJob {
    pub(super) group: Arc<str>,
    pub(super) topic: String,
    pub(super) partition: i32,
    /// Ascending.
    pub(super) failed: Vec<Failed>,
    pub(super) timestamp: i64,
    pub(super) max_bytes: usize,
}

/// The dead letters for the first records of a job.
#[derive(Clone, Debug)]
pub struct DeadLetterBatch {
    pub(super) bytes: Bytes,
    /// The offset after the last of those records.
    pub(super) end: i64,
    pub(super) count: u64,
}

impl DeadLetterJob {
    /// The most memory that [`run`](Self::run) needs to decompress.
    pub const MEMORY_BYTES: usize = DECODE_LIMITS.window_bytes + DECODE_LIMITS.output_bytes;

    /// Copies the keys and values from the batches of a read. A record that is too large, undecodable or removed by
    /// compaction gets only the headers. Returns `None` if the read has no batches.
    #[must_use]
    pub fn run(&self, records: &[RecordHandle]) -> Option<DeadLetterBatch> {
        self.copy(&records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat())
    }

    fn copy(&self, mut batches: &[u8]) -> Option<DeadLetterBatch> {
        let (mut letters, mut buffer) = (Letters::new(self), Vec::new());
        while let Ok(info) = peek(batches)
            && let Some((batch, rest)) = batches.split_at_checked(info.size)
        {
            let is_needed =
                |letters: &Letters<'_>| letters.next().is_some_and(|next| next.offset <= info.last_offset());
            if is_needed(&letters)
                && let Ok((_, mut stream)) = RecordStream::of_batch(batch, DECODE_LIMITS)
            {
                while is_needed(&letters)
                    && let Some(Ok(record)) = stream.next_record(&mut buffer)
                {
                    let offset = info.base_offset + i64::from(record.offset_delta);
                    letters.push_empty_below(offset);
                    if let Some(next) = letters.next().filter(|next| next.offset == offset) {
                        letters.push(next, record.key, record.value);
                    }
                }
            }
            letters.push_empty_below(info.last_offset() + 1);
            batches = rest;
        }
        letters.finish()
    }

    pub(super) fn without_records(&self) -> Option<DeadLetterBatch> {
        let mut letters = Letters::new(self);
        letters.push_empty_below(i64::MAX);
        letters.finish()
    }
}

struct Letters<'a> {
    job: &'a DeadLetterJob,
    builder: BatchBuilder,
    /// An upper bound for the size of the batch.
    bytes: usize,
    is_full: bool,
}

impl Letters<'_> {
    fn new(job: &DeadLetterJob) -> Letters<'_> {
        Letters { job, builder: BatchBuilder::new(Codec::None), bytes: HEADER_BYTES, is_full: false }
    }

    fn next(&self) -> Option<Failed> {
        self.job.failed.get(self.builder.count()).copied().filter(|_| !self.is_full)
    }

    fn push_empty_below(&mut self, end: i64) {
        while let Some(next) = self.next().filter(|next| next.offset < end) {
            self.push(next, None, None);
        }
    }

    fn push(&mut self, failed: Failed, key: Option<&[u8]>, value: Option<&[u8]>) {
        let job = self.job;
        // Applications compare these values, so they are Kafka's.
        let message = match failed.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let [partition, offset, count] = [job.partition.into(), failed.offset, failed.delivery_count.into()]
            .map(|number: i64| number.to_string());
        let headers: [(&str, &str); 6] = [
            ("__dlq.errors.topic", job.topic.as_str()),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", &*job.group),
            ("__dlq.errors.delivery.count", count.as_str()),
            ("__dlq.errors.message", message),
        ];
        let empty_bytes =
            FRAMING_BYTES + headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let copy_bytes = empty_bytes + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let (key, value, bytes) = if HEADER_BYTES + copy_bytes <= job.max_bytes {
            (key, value, copy_bytes)
        } else {
            (None, None, empty_bytes)
        };
        self.bytes += bytes;
        self.is_full = self.bytes > job.max_bytes && !self.builder.is_empty();
        if !self.is_full {
            self.builder.push(
                job.timestamp,
                key,
                value,
                &headers.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))),
            );
        }
    }

    fn finish(self) -> Option<DeadLetterBatch> {
        let count = self.builder.count();
        let end = self.job.failed[..count].last()?.offset + 1;
        Some(DeadLetterBatch { bytes: self.builder.build(0, -1).into(), end, count: count as u64 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::batch::records_of;

    /// The end offset and the value sizes of the dead letters for a batch at offset 10 with values of these sizes.
    fn copy(offsets: &[i64], sizes: &[usize]) -> (i64, Vec<Option<usize>>) {
        let failed = offsets
            .iter()
            .map(|&offset| Failed { offset, delivery_count: 1, cause: Cause::Rejected })
            .collect();
        let job = DeadLetterJob {
            group: "g".into(),
            topic: "t".into(),
            partition: 0,
            failed,
            timestamp: 1,
            max_bytes: 2_000,
        };
        let mut builder = BatchBuilder::new(Codec::Lz4);
        sizes.iter().for_each(|size| builder.push(1, None, Some(&vec![7; *size]), &[]));
        let batch = job.copy(&builder.build(10, 0)).unwrap();
        assert!(batch.bytes.len() <= job.max_bytes);
        let letters = records_of(&batch.bytes, 1 << 20).unwrap();
        assert!(letters.iter().all(|letter| letter.unwrap().headers.len() == 6));
        (batch.end, letters.iter().map(|letter| letter.unwrap().value.map(<[u8]>::len)).collect())
    }

    #[test]
    fn removed_and_oversized_records_get_only_headers() {
        assert_eq!(copy(&[9, 11, 12], &[1, 5_000, 3]), (13, vec![None, None, Some(3)]));
    }

    #[test]
    fn a_batch_ends_with_the_read_or_at_the_size_limit() {
        assert_eq!(copy(&[10, 12], &[1, 2]), (11, vec![Some(1)]));
        assert_eq!(copy(&[10, 11, 12], &[1_000, 1_000, 1]), (11, vec![Some(1_000)]));
    }
}

//! Decides whether a batch is validated on its shard or on a worker thread.
//!
//! A small compressed batch takes less time to decompress than to hand to another thread. A large one would stall the
//! shard, and so would a request with many small ones. How far a batch expands is known only afterwards, so the shard tries
//! within a limit, and leaves the batch to a worker if that is too low.

use ringlog_storage::batch::{self, Checked, Refusal, RefusalKind, Rules};
use ringlog_storage::compression::Codec;

/// The most bytes that a shard decompresses for one batch. The slowest codec needs about 0.3 ms for them.
pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;
/// The same for all batches between two polls of the machine, in multiples of that limit.
const BATCHES_PER_POLL: usize = 8;
/// A batch is tried only if it may expand by this factor.
const EXPECTED_RATIO: usize = 4;

#[derive(Default)]
pub(super) struct InlineValidation {
    /// Since the last poll.
    spent_bytes: usize,
}

impl InlineValidation {
    pub fn on_poll(&mut self) {
        self.spent_bytes = 0;
    }

    /// `None` if a worker must validate the batch.
    #[inline]
    pub fn check<'a>(
        &mut self,
        records: &'a [u8],
        rules: &Rules,
        wall_ms: i64,
        bytes_max: usize,
    ) -> Option<Result<Checked<'a>, Refusal>> {
        match batch::peek(records) {
            Ok(info) if batch::needs_recompression(&info, rules) => None,
            Ok(info) if info.compression() != Codec::None => {
                self.check_compressed(records, rules, wall_ms, bytes_max)
            }
            _ => Some(batch::check(records, rules, wall_ms)),
        }
    }

    fn check_compressed<'a>(
        &mut self,
        records: &'a [u8],
        rules: &Rules,
        wall_ms: i64,
        bytes_max: usize,
    ) -> Option<Result<Checked<'a>, Refusal>> {
        if records.len() > bytes_max / EXPECTED_RATIO || self.spent_bytes >= BATCHES_PER_POLL * bytes_max {
            return None;
        }
        let decompressed_max_bytes = bytes_max.min(rules.decompressed_max_bytes);
        let result = batch::check(records, &Rules { decompressed_max_bytes, ..rules.clone() }, wall_ms);
        self.spent_bytes +=
            result.as_ref().map_or(bytes_max, |batch| batch.decompressed_bytes.max(records.len()));
        match result {
            Err(refusal) if refusal.kind == RefusalKind::OpensTooLarge => None,
            result => Some(result),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::batch::{BatchBuilder, Compression, TimestampType};

    const LIMIT: usize = 4_000;

    fn is_inline(validation: &mut InlineValidation, codec: Codec, value: &[u8], to: Compression) -> bool {
        let rules = Rules {
            max_message_bytes: 1 << 20,
            timestamp_type: TimestampType::CreateTime,
            before_max_ms: i64::MAX,
            after_max_ms: i64::MAX,
            compression: to,
            keys_required: false,
            decompressed_max_bytes: 1 << 20,
            zstd_allowed: true,
            from_coordinator: false,
        };
        let mut builder = BatchBuilder::new(codec);
        builder.push(1, None, Some(value), &[]);
        validation.check(&builder.build(0, -1), &rules, 1, LIMIT).map(Result::unwrap).is_some()
    }

    #[test]
    fn a_worker_gets_what_is_large_expands_far_or_changes_its_codec() {
        let random: Vec<u8> = (0..400u32).flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_le_bytes()).collect();
        let check = |codec, value: &[u8], to| is_inline(&mut InlineValidation::default(), codec, value, to);
        assert!(check(Codec::None, &[0; 10 * LIMIT], Compression::Producer));
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            assert!(check(codec, &[0; LIMIT - 100], Compression::Producer));
            assert!(!check(codec, &[0; LIMIT], Compression::Producer));
            assert!(!check(codec, &random, Compression::Producer));
            assert!(!check(codec, b"small", Compression::Codec(Codec::None, 0)));
        }
    }

    #[test]
    fn many_small_batches_share_a_limit_until_the_next_poll() {
        let mut validation = InlineValidation::default();
        for _ in 0..2 {
            let mut check = |codec| is_inline(&mut validation, codec, &[0; LIMIT / 2], Compression::Producer);
            assert_eq!((0..100).filter(|_| check(Codec::Lz4)).count(), 2 * BATCHES_PER_POLL);
            assert!(check(Codec::None));
            validation.on_poll();
        }
    }
}

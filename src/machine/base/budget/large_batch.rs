//! Whether a broker can take a large batch.
//!
//! A budget admits a request above its limit alone, and the WAL creates a file for a commit above its file size. So only
//! the host bounds a batch, and one that exceeds its memory or disk is refused before it is appended.

use crate::base::error::ErrorCode;
use crate::base::limits::ORDINARY_BATCH_BYTES_MAX;

/// Batches up to this size always fit the smallest budgets and the disk's reserve.
pub(crate) const SMALL_BYTES_MAX: u64 = 2 << 20;
/// A batch is in memory three times (request, partition tail, WAL commit); a fourth is left for everything else.
const MEMORY_TIMES: u64 = 4;
/// A batch takes disk space three times: in the WAL, in its segment, and in the reserve for recovery.
const DISK_TIMES: u64 = 3;

/// What bounds a batch on one shard.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The memory total of the broker.
    pub memory_bytes: u64,
    pub shards: u64,
    /// Bytes that can be written before the volume is down to its reserve.
    pub disk_free_bytes: u64,
    /// Appended bytes that are not in the WAL yet, and so not counted in the free space.
    pub backlog_bytes: u64,
}

impl Capacity {
    /// Checks a batch of `bytes` bytes. Returns the disk space that it will take.
    ///
    /// # Errors
    /// The error code and the message for the producer.
    pub fn admit(&self, bytes: u64) -> Result<u64, (ErrorCode, String)> {
        let ordinary_max = ORDINARY_BATCH_BYTES_MAX.unsigned_abs();
        // Every shard may hold one at the same time. Ordinary sizes do not depend on the number of shards.
        let alone = self.memory_bytes / MEMORY_TIMES;
        let memory_max = (alone / self.shards).max(alone.min(ordinary_max));
        if bytes > memory_max {
            let message = format!(
                "The record batch has {bytes} bytes, and this broker has memory for at most {memory_max}. Send smaller \
                 batches, or give the broker {} bytes of memory (ringlog.memory.total.bytes) or fewer shards.",
                bytes * MEMORY_TIMES * if bytes > ordinary_max { self.shards } else { 1 }
            );
            return Err((ErrorCode::MESSAGE_TOO_LARGE, message));
        }
        let needed = (bytes + self.backlog_bytes) * DISK_TIMES;
        if needed > self.disk_free_bytes {
            let message = format!(
                "The record batch of {bytes} bytes needs {needed} bytes of disk space, and {} are available. Free disk \
                 space, or send smaller batches.",
                self.disk_free_bytes
            );
            return Err((ErrorCode::KAFKA_STORAGE_ERROR, message));
        }
        Ok(bytes * DISK_TIMES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const AMPLE: Capacity =
        Capacity { memory_bytes: u64::MAX, shards: 1, disk_free_bytes: u64::MAX, backlog_bytes: 0 };

    #[test]
    fn each_limit_holds_to_the_byte() {
        let (too_large, no_space) = (ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::KAFKA_STORAGE_ERROR);
        let cases = [
            (Capacity { memory_bytes: 512 * MIB, shards: 2, ..AMPLE }, 64 * MIB, too_large),
            (Capacity { memory_bytes: 2048 * MIB, shards: 32, ..AMPLE }, 32 * MIB, too_large),
            (Capacity { memory_bytes: 120 * MIB, ..AMPLE }, 30 * MIB, too_large),
            (Capacity { disk_free_bytes: 150 * MIB, backlog_bytes: 10 * MIB, ..AMPLE }, 40 * MIB, no_space),
        ];
        for (capacity, largest, code) in cases {
            assert_eq!(capacity.admit(largest), Ok(largest * DISK_TIMES), "{capacity:?}");
            assert_eq!(capacity.admit(largest + 1).unwrap_err().0, code, "{capacity:?}");
        }
    }
}

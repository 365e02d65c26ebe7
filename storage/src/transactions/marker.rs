//! Transaction markers: control batches with one record, as in Kafka.
//!
//! ```text
//! big-endian   key: version i16 = 0 | type i16 (0 abort, 1 commit)      value: version i16 = 0 | coordinator epoch i32
//! ```

use crate::batch::{BatchBuilder, BatchInfo, HEADER_BYTES, NO_SEQUENCE, RecordIter};
use crate::compression::Codec;

/// A producer id with an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

impl Producer {
    /// The producer of a batch.
    #[must_use]
    pub fn of(info: &BatchInfo) -> Producer {
        Producer { id: info.producer_id, epoch: info.producer_epoch }
    }
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// `read_committed` consumers skip its records.
    Abort = 0,
    /// They see all of them.
    Commit = 1,
}

impl Outcome {
    /// The outcome in a control batch, if that is a marker.
    #[must_use]
    pub fn of_marker(batch: &[u8]) -> Option<Outcome> {
        match RecordIter::new(batch.get(HEADER_BYTES..)?, 1).next()?.ok()?.key? {
            [_, _, 0, 0] => Some(Outcome::Abort),
            [_, _, 0, 1] => Some(Outcome::Commit),
            _ => None,
        }
    }
}

/// The epoch of the coordinator that has written a marker.
pub(crate) fn coordinator_epoch_of(marker: &[u8]) -> Option<i32> {
    let value = RecordIter::new(marker.get(HEADER_BYTES..)?, 1).next()?.ok()?.value?;
    Some(i32::from_be_bytes(*value.get(2..)?.first_chunk()?))
}

/// A marker that is ready to be appended.
#[must_use]
pub fn marker_batch(producer: Producer, outcome: Outcome, coordinator_epoch: i32, wall_ms: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(producer.id, producer.epoch, NO_SEQUENCE)
        .transactional(true, true);
    let value = [&[0, 0][..], &coordinator_epoch.to_be_bytes()].concat();
    builder.push(wall_ms, Some(&[0, 0, 0, outcome as u8]), Some(&value), &[]);
    builder.build(0, 0)
}

//! Legacy: the released view of WAL frames.

pub use crate::wal::frames::FRAME_HEAD;

use crate::PartitionKey;
use crate::wal::frames::take_frame;
use crate::wal::writer::{CommitBuffer, WalWriter};
use crate::wal::{self, Lsn};

/// A change to one partition's log. Legacy: it has only the kinds of data directory format 6.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// A record batch was appended at `position` of the segment with base offset `segment`.
    Append {
        /// Base offset of the segment.
        segment: i64,
        /// Byte position in the segment.
        position: u64,
        /// The batch as stored, in two parts: its head and what follows.
        batch: (&'a [u8], &'a [u8]),
    },
    /// The log start offset moved.
    LogStart {
        /// The new log start offset.
        start: i64,
    },
    /// The partition was deleted with its topic.
    Delete,
    /// The bytes of a segment's partly filled last block, logged before that block is written again.
    BlockImage {
        /// Base offset of the segment.
        segment: i64,
        /// Byte position of the block in the segment.
        position: u64,
        /// Its bytes, less than a block.
        bytes: &'a [u8],
    },
    /// A new segment begins at the log's end, before anything is appended to it: the old one may be removed.
    Roll {
        /// Base offset of the new segment.
        segment: i64,
    },
    /// The log was cut: it ends at `end` now, at byte `position` of `segment`, which is appended to from here on. All
    /// segments above it are gone, its own bytes from `position` on too.
    Truncate {
        /// Base offset of the segment; all of it is gone where `position` is 0.
        segment: i64,
        /// Byte position in the segment.
        position: u64,
        /// Offset after the last record that is left.
        end: i64,
        /// Largest record timestamp of what is left of the segment, -1 where nothing is.
        max_timestamp: i64,
        /// The idempotent producers as they were at `end`, as
        /// [`Producers::snapshot`](crate::producer::Producers::snapshot) writes them; empty where none of their
        /// batches was cut.
        producers: &'a [u8],
    },
    /// Everything is gone: the log starts, and goes on, at `start`.
    Restart {
        /// The new log start offset and log end offset.
        start: i64,
    },
    /// A leader epoch begins before it has a record.
    EpochStart {
        /// The leader epoch.
        epoch: i32,
        /// Offset of the first record that it will append.
        start: i64,
    },
    /// The high watermark, as of this frame.
    HighWatermark {
        /// The high watermark.
        offset: i64,
    },
    /// A record batch was appended by writing it to its segment directly: the segment has its bytes.
    Reference {
        /// Base offset of the segment.
        segment: i64,
        /// Byte position in the segment.
        position: u64,
        /// CRC-32 of all of the batch's bytes, its header included.
        crc: u32,
        /// The batch's header: offsets, length, producer.
        header: &'a [u8],
    },
    /// From here on records may be acknowledged before they are durable, or not any more.
    InMemory {
        /// Whether they may.
        counts: bool,
    },
}

impl Frame<'_> {
    /// Bytes of the whole frame.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        wal::Frame::from(*self).encoded_len()
    }

    /// Writes the frame to the start of `out` and returns its length.
    pub fn encode(&self, key: &PartitionKey, out: &mut [u8]) -> usize {
        wal::Frame::from(*self).encode(key, out)
    }
}

impl<'a> From<Frame<'a>> for wal::Frame<'a> {
    fn from(frame: Frame<'a>) -> Self {
        match frame {
            Frame::Append { segment, position, batch } => Self::Append { segment, position, batch },
            Frame::LogStart { start } => Self::LogStart { start },
            Frame::Delete => Self::Delete,
            Frame::BlockImage { segment, position, bytes } => Self::BlockImage { segment, position, bytes },
            Frame::Roll { segment } => Self::Roll { segment },
            Frame::Truncate { segment, position, end, max_timestamp, producers } => {
                Self::Truncate { segment, position, end, max_timestamp, producers }
            }
            Frame::Restart { start } => Self::Restart { start },
            Frame::EpochStart { epoch, start } => Self::EpochStart { epoch, start },
            Frame::HighWatermark { offset } => Self::HighWatermark { offset },
            Frame::Reference { segment, position, crc, header } => {
                Self::Reference { segment, position, crc, header }
            }
            Frame::InMemory { counts } => Self::InMemory { counts },
        }
    }
}

/// Reads the frames of a commit's body, in order. Stops with `None` at what cannot be a frame: the caller knows
/// how many there are, and a commit with a right checksum and a wrong frame is a bug, not damage.
///
/// Legacy: a direct frame of format 7 is returned as a [`Frame::Reference`] with a `crc` of 0, which is not a checksum.
/// A purge offset of format 8 is returned as a [`Frame::HighWatermark`] of 0, which changes nothing.
pub struct Frames<'a> {
    body: &'a [u8],
}

impl<'a> Frames<'a> {
    /// The frames of `body`.
    #[must_use]
    pub fn of(body: &'a [u8]) -> Frames<'a> {
        Frames { body }
    }
}

impl<'a> Iterator for Frames<'a> {
    type Item = (PartitionKey, Frame<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        take_frame(&mut self.body).map(|(key, frame)| (key, view(frame)))
    }
}

/// The released frame with the same effect on the log's records.
fn view(frame: wal::Frame<'_>) -> Frame<'_> {
    match frame {
        wal::Frame::Append { segment, position, batch } => Frame::Append { segment, position, batch },
        wal::Frame::LogStart { start } => Frame::LogStart { start },
        wal::Frame::Delete => Frame::Delete,
        wal::Frame::BlockImage { segment, position, bytes } => Frame::BlockImage { segment, position, bytes },
        wal::Frame::Roll { segment } => Frame::Roll { segment },
        wal::Frame::Truncate { segment, position, end, max_timestamp, producers } => {
            Frame::Truncate { segment, position, end, max_timestamp, producers }
        }
        wal::Frame::Restart { start } | wal::Frame::Seed { start, .. } => Frame::Restart { start },
        wal::Frame::EpochStart { epoch, start } => Frame::EpochStart { epoch, start },
        wal::Frame::HighWatermark { offset } => Frame::HighWatermark { offset },
        wal::Frame::Reference { segment, position, crc, header } => {
            Frame::Reference { segment, position, crc, header }
        }
        wal::Frame::InMemory { counts } => Frame::InMemory { counts },
        wal::Frame::QuorumDurability => Frame::InMemory { counts: true },
        // A released frame has room for only the first batch of a run.
        wal::Frame::Direct { segment, position, headers, .. } => {
            Frame::Reference { segment, position, crc: 0, header: &headers[..crate::batch::HEADER_BYTES] }
        }
        wal::Frame::PurgeOffset { .. } => Frame::HighWatermark { offset: 0 },
    }
}

impl<B: CommitBuffer> WalWriter<B> {
    /// Appends a legacy frame and returns its LSN.
    pub fn append(&mut self, key: &PartitionKey, frame: &Frame<'_>) -> Lsn {
        self.append_frame(key, &(*frame).into(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::HEADER_BYTES;

    const KEY: PartitionKey = PartitionKey { topic: uuid::Uuid::from_u128(77), partition: 4 };

    #[test]
    fn every_released_kind_round_trips() {
        let frames = [
            Frame::Append { segment: 1, position: 2, batch: (b"whole", b"") },
            Frame::LogStart { start: 99 },
            Frame::Delete,
            Frame::BlockImage { segment: 4, position: 4096, bytes: b"image" },
            Frame::Roll { segment: 8 },
            Frame::Truncate { segment: 8, position: 3, end: 17, max_timestamp: -1, producers: b"them" },
            Frame::Restart { start: 1000 },
            Frame::EpochStart { epoch: 7, start: 1000 },
            Frame::HighWatermark { offset: 1001 },
            Frame::Reference { segment: 8, position: 5, crc: 77, header: &[3; HEADER_BYTES] },
            Frame::InMemory { counts: true },
        ];

        for (frame, kind) in frames.into_iter().zip(1..) {
            let mut body = vec![0; frame.encoded_len()];
            assert_eq!(frame.encode(&KEY, &mut body), body.len());
            assert_eq!(body[4], kind);
            assert_eq!(Frames::of(&body).collect::<Vec<_>>(), [(KEY, frame)]);
        }
    }

    #[test]
    fn the_kinds_of_formats_7_and_8_read_as_released_kinds() {
        let (segment, position, header) = (8, 5, &[3; HEADER_BYTES]);
        for (frame, expected) in [
            (
                wal::Frame::Direct { segment, position, headers: header, last_block: b"end" },
                Frame::Reference { segment, position, crc: 0, header },
            ),
            (wal::Frame::PurgeOffset { offset: 9 }, Frame::HighWatermark { offset: 0 }),
        ] {
            let mut body = vec![0; frame.encoded_len()];
            frame.encode(&KEY, &mut body);
            assert_eq!(Frames::of(&body).collect::<Vec<_>>(), [(KEY, expected)]);
        }
    }
}

//! Positions in the WALs of a shard. Each volume numbers its frames itself, so an LSN means nothing without its volume.

use super::directory_mutant::{self as mutant, Mutant};
use ringlog_storage::store::{Appended, PartitionIx, Store, VolumeIx};
use ringlog_storage::wal::Lsn;
use ringlog_storage::wal::writer::CommitBuffer;

/// A WAL frame. It stays valid after its log has moved to another volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WalPosition {
    pub volume: VolumeIx,
    pub lsn: Lsn,
}

impl WalPosition {
    /// A frame in the volume that a log is in now.
    pub fn of<B: CommitBuffer>(ix: PartitionIx, lsn: Lsn, store: &Store<B>) -> WalPosition {
        WalPosition { volume: store.volume_of(ix), lsn }
    }

    /// The last frame in that volume.
    pub fn last<B: CommitBuffer>(ix: PartitionIx, store: &Store<B>) -> WalPosition {
        WalPosition::of(ix, store.wal_of(ix).next_lsn() - 1, store)
    }

    pub fn is_durable<B: CommitBuffer>(self, store: &Store<B>) -> bool {
        let volume = if mutant::on(Mutant::LsnOfWrongVolume) { VolumeIx::FIRST } else { self.volume };
        self.lsn <= store.volume(volume).wal().durable()
    }
}

/// What shows that an append is durable.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AppendPosition {
    Frame(WalPosition),
    /// A gathered batch has no frame yet, so the end of its log stands for it.
    Gathered(PartitionIx, i64),
}

impl AppendPosition {
    /// The last append of a log, which has got this LSN.
    #[inline]
    pub fn of<B: CommitBuffer>(ix: PartitionIx, lsn: Lsn, store: &Store<B>) -> AppendPosition {
        match lsn {
            Appended::GATHERED => AppendPosition::Gathered(ix, store.end_offset(ix)),
            lsn => AppendPosition::Frame(WalPosition::of(ix, lsn, store)),
        }
    }

    /// At or after the last append of a log.
    #[inline]
    pub fn last<B: CommitBuffer>(ix: PartitionIx, store: &Store<B>) -> AppendPosition {
        let is_gathered = store.gathered_bytes(ix) > 0;
        AppendPosition::of(
            ix,
            if is_gathered { Appended::GATHERED } else { WalPosition::last(ix, store).lsn },
            store,
        )
    }

    #[inline]
    pub fn is_durable<B: CommitBuffer>(self, store: &Store<B>) -> bool {
        match self {
            AppendPosition::Frame(frame) => frame.is_durable(store),
            AppendPosition::Gathered(ix, end) => !store.has_unsynced_below(ix, end),
        }
    }
}

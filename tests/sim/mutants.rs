//! Deliberate bugs in storage, each with the check that the simulator catches it by.

use crate::seeds::must_be_caught;
use crate::world::World;
use ringlog_storage::disk::mutant as bulk;
use ringlog_storage::mutant::{self, Mutant};

macro_rules! bugs {
    ($($name:ident: $bug:ident, $check:literal $(, from $seed:literal)?;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<World, Mutant>(Mutant::$bug, mutant::set, $check, 1_u64 $(.max($seed))?);
            }
        )*
    };
}

#[test]
fn bulk_sync_left_out() {
    for bug in [bulk::Mutant::CheckpointWithoutBulkSync, bulk::Mutant::ReplayWithoutBulkSync] {
        must_be_caught::<World, _>(bug, bulk::set, "bytes were synced", 1);
    }
}

#[test]
fn stale_page_taken_for_damage() {
    must_be_caught::<World, _>(bulk::Mutant::StalePageIsDamage, bulk::set, "no record batch", 8);
}

bugs! {
    no_generation: SameGeneration, "acknowledged WAL frames (LSN", from 8;
    no_use_id: SameUseId, "acknowledged WAL frames (LSN", from 150;
    acknowledged_out_of_order: DurableOutOfOrder, "acknowledged before durable";
    cut_below_the_durable_lsn: CutBelowDurable, "was taken for a torn tail", from 26;
    recycled_early: RecycleEarly, "acknowledged WAL frames (LSN", from 71;
    segment_before_wal: SegmentBeforeWal, "written before frame";
    reply_before_durable: AcknowledgeAtAppend, "acknowledged before durable";
    no_block_image: NoBlockImage, "writing starts on a block", from 4;
    checkpoint_before_sync: CheckpointBeforeSync, "bytes were synced", from 3;
    rename_without_folder_sync: NoDirSync, "a checkpoint file is missing", from 2;
    removed_before_durable: RemoveEarly, "bytes were synced", from 20;
    segment_folder_not_synced: NoSegmentDirSync, "bytes were synced", from 4;
    wal_head_not_synced: UnsyncedHead, "a commit lies within its file, whose zeros are synced";
    sealed_segment_not_synced: UnsyncedSeal, "bytes were synced", from 2;
    old_generation_removed_early: OldGenerationRemovedEarly, "survey: checkpoint/", from 10;
    replayed_segments_not_synced: UnsyncedReplay, "bytes were synced", from 2;
    roll_not_logged: UnloggedRoll, "found damage on a disk that has none", from 575;
    dropped_segments_forgotten: DroppedForgotten, "a survey does not know it", from 4;
    durable_lsn_never_stated: NeverStatesDurable, "an idle log states how far it is durable";
    truncated_before_durable: TruncateEarly, "a truncation is done before it is durable";
    sealed_segment_truncated_in_place: TruncateInPlace, "a sealed file with a reader is never cut", from 22;
    files_of_what_was_cut_kept: CutFilesKept, ".log was cut";
    truncation_not_replayed: TruncationForgotten, "what a survey says is what recovery finds", from 2;
    producers_not_cut: ProducersNotCut, "producer state", from 4;
    no_producer_snapshots: NoSnapshot, "producer state", from 6;
    displaced_batches_forgotten: DisplacedForgotten, "producer state", from 6;
    near_producers_only: NearProducersOnly, "producer state", from 9;
    epochs_not_cut: EpochsNotCut, "what is said of the log";
    high_watermark_not_lowered: WatermarkNotLowered, "what is said of the log", from 7;
    high_watermark_not_in_the_checkpoint: WatermarkNotInCheckpoint, ", asked for Facts", from 4;
    epoch_start_not_logged: UnloggedEpochStart, ", asked for Facts", from 9;
    stale_index_after_a_truncation: StaleIndex, "a sealed file with a reader is never ", from 1148;
    truncated_while_in_flight: TruncateUnsettled, "bytes that nobody appended";
}

mod skipping {
    use crate::seeds::must_be_caught;
    use crate::world::World;
    use ringlog_storage::wal::mutant::{self, Mutant};

    bugs! {
        durable_files: SkipsDurableFiles, "acknowledged WAL frames (LSN", from 3;
        by_the_file_header: SkipsByFileHeader, "acknowledged WAL frames (LSN", from 2;
    }
}

mod direct {
    use crate::seeds::must_be_caught;
    use crate::world::World;
    use ringlog_storage::wal::mutant::{self, Mutant};

    bugs! {
        not_synced: DirectWriteNotSynced, ", asked for Facts", from 20;
        commit_first: CommitBeforeDirectWrite, ", asked for Facts", from 90;
        unchecked: DirectBatchesUnchecked, "reading", from 111;
        beside_a_background_write: DirectBesideBackgroundWrite, "reading", from 567;
        background_write_beside_it: BackgroundBesideDirectWrite, ", asked for Facts", from 263;
        before_the_block_image: DirectBeforeImage, "its checksum does not match", from 1698;
        after_a_truncation: DirectAfterTruncation, "its checksum does not match", from 702;
        into_an_unsynced_file: DirectIntoUnsyncedFile, ", asked for Facts", from 1570;
        beyond_the_allocation: DirectBeyondAllocation, "a direct write needs no space", from 90;
        replay_pads_early: ReplayPadsEarly, "reading", from 5;
        no_room_in_the_wal: NoRoomForDirectFrames, "the WAL goes on", from 1173;
    }
}

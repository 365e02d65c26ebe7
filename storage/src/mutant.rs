//! Deliberate bugs that the simulators must catch. They exist in test builds: those in which this crate has debug
//! assertions or the feature `mutants`. In other builds `on` is a constant `false`, and the compiler drops them.

use std::sync::OnceLock;

/// Whether this is a test build. It applies to the deliberate bugs of all crates, whatever their own profiles are.
pub const ENABLED: bool = cfg!(any(debug_assertions, feature = "mutants"));

/// Defines `set` and `on` for the enum `Mutant` of the calling module.
#[macro_export]
macro_rules! mutant_switch {
    () => {
        mod active {
            use super::Mutant;
            use std::cell::Cell;

            thread_local! {
                static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
            }

            /// Turns a deliberate bug on for this thread, or all off.
            ///
            /// # Panics
            /// A bug is turned on in a build that has none.
            #[inline]
            pub fn set(mutant: Option<Mutant>) {
                if mutant.is_some() {
                    $crate::mutant::assert_enabled();
                }
                ACTIVE.set(mutant);
            }

            /// Whether a deliberate bug is on.
            #[inline(always)]
            #[must_use]
            pub fn on(mutant: Mutant) -> bool {
                $crate::mutant::ENABLED && is_active(mutant)
            }

            #[inline]
            fn is_active(mutant: Mutant) -> bool {
                ACTIVE.get() == Some(mutant)
                    || $crate::mutant::of_process().is_some_and(|name| name == format!("{mutant:?}"))
            }
        }

        pub use active::{on, set};
    };
}

static OF_PROCESS: OnceLock<String> = OnceLock::new();

/// Turns on the deliberate bugs with this name, of any enum and on all threads. Only the first call has an effect.
pub fn set_for_process(name: String) {
    assert_enabled();
    OF_PROCESS.get_or_init(|| name);
}

/// The name that was passed to [`set_for_process`].
#[inline(always)]
#[must_use]
pub fn of_process() -> Option<&'static str> {
    if ENABLED { OF_PROCESS.get().map(String::as_str) } else { None }
}

/// Panics unless this build has deliberate bugs. Otherwise a test would search for a bug that is not there.
pub fn assert_enabled() {
    if !ENABLED {
        panic!("this build has no deliberate bugs: add `--features mutants`");
    }
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Recovery goes on in the old WAL generation instead of beginning a new one.
    SameGeneration,
    /// All uses of WAL files have the same use id.
    SameUseId,
    /// The durable LSN moves with any commit that completes.
    DurableOutOfOrder,
    /// A hole below the durable LSN is taken for a torn tail.
    CutBelowDurable,
    /// WAL files are used again before the checkpoint that covers them is durable.
    RecycleEarly,
    /// Segments are written before the WAL is durable.
    SegmentBeforeWal,
    /// Appends are acknowledged at once.
    AcknowledgeAtAppend,
    /// The last block is written again without its former bytes in the WAL.
    NoBlockImage,
    /// The checkpoint is written before what it names is synced.
    CheckpointBeforeSync,
    /// Files are put in place without syncing their folder.
    NoDirSync,
    /// Segments and partitions are removed before the frame that says so is durable.
    RemoveEarly,
    /// New segment files' folders are not synced.
    NoSegmentDirSync,
    /// A WAL file is used before its head is synced.
    UnsyncedHead,
    /// A sealed segment is not synced.
    UnsyncedSeal,
    /// The old generation is removed before the new one is current.
    OldGenerationRemovedEarly,
    /// Recovery does not sync the segments that it wrote.
    UnsyncedReplay,
    /// Rolls are not logged.
    UnloggedRoll,
    /// Checkpoints forget segments as soon as they are dropped.
    DroppedForgotten,
    /// Commits never state the durable LSN.
    NeverStatesDurable,
    /// Files are cut before the frame that says so is durable.
    TruncateEarly,
    /// A sealed segment's own file is cut.
    TruncateInPlace,
    /// Files are not cut at all: those of segments that are gone stay.
    CutFilesKept,
    /// Recovery does not replay truncations.
    TruncationForgotten,
    /// Batches that were cut stay remembered of their producers.
    ProducersNotCut,
    /// A shard with many producers also forgets those that have just written.
    RecentProducersEvicted,
    /// Snapshots lack the times at which producers last wrote.
    ProducerTimesNotStored,
    /// Segments have no producer snapshots.
    NoSnapshot,
    /// What cut batches had displaced does not come back.
    DisplacedForgotten,
    /// It is looked for only just before the place of the cut.
    NearProducersOnly,
    /// Leader epochs of what was cut stay.
    EpochsNotCut,
    /// The high watermark stays above the end of a log that was cut.
    WatermarkNotLowered,
    /// Checkpoints forget the high watermark.
    WatermarkNotInCheckpoint,
    /// The start of an epoch is not logged.
    UnloggedEpochStart,
    /// Reads go by what was known of a segment's file before it was cut.
    StaleIndex,
    /// A truncation does not wait for what is in flight.
    TruncateUnsettled,
}

mutant_switch!();

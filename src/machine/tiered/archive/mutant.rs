//! Deliberate bugs that the simulator must catch. Outside test builds, `on` is a constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Uploads go up to the durable offset, beyond the last stable offset.
    UploadsUnstable,
    /// A footer omits the aborted ranges whose markers come after its object.
    OmitsLaterAborts,
    /// A round commits an object whose upload has failed.
    CommitsFailedPut,
    /// The collector deletes objects of the current version, which a commit may still introduce.
    CollectsUncommitted,
    /// Local retention deletes beyond the archive end.
    DropsUnarchived,
    /// Local retention deletes from a log that does not match the archive.
    DropsUnmatched,
    /// Records count as archived without a check of the store.
    TrustsThePointer,
    /// A cluster uploads and deletes although another copy of it owns the archives.
    IgnoresTheOwner,
    /// Size retention counts the bytes that are in both tiers twice.
    CountsBothTiers,
    /// A failed read of the store returns OFFSET_OUT_OF_RANGE.
    FailedReadIsOutOfRange,
}

ringlog_storage::mutant_switch!();

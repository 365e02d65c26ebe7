//! Deliberate bugs in the key index, for the simulator to catch.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutant {
    /// A truncation leaves the files that it overlaps.
    TruncatedFilesKept,
    /// A build is accepted although the log was truncated meanwhile.
    StaleBuildKept,
    /// A start trusts the list of any earlier stop.
    StaleListTrusted,
    /// A file covers offsets that the scan has skipped.
    SkippedOffsetsCovered,
    /// A lookup excludes the blocks whose keys are unknown.
    OpaqueBlocksExcluded,
    /// The checksums of pages are not verified.
    PagesNotVerified,
}

ringlog_storage::mutant_switch!();

//! Deliberate bugs with several data directories, which the simulator must catch. Outside test builds, `on` is a
//! constant `false`.

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A replica in an offline directory is opened in the first volume.
    OpensOfflineEmpty,
    /// A paused log resumes in its source when the controller's decision is late.
    ResumesOnTimeout,
    /// The other copies of a replica are discarded although its assigned directory is offline.
    DiscardsWhileOffline,
    /// Of two copies the one in the assigned directory is discarded.
    DiscardsAssignedCopy,
    /// Every LSN is compared with the first volume's WAL.
    LsnOfWrongVolume,
}

ringlog_storage::mutant_switch!();

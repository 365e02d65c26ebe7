//! The index of a data directory.

/// A job id has its volume in the bits above these.
const JOB_BITS: u32 = 48;

/// An online data directory's index in this process. It is never stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VolumeIx(pub u16);

impl VolumeIx {
    /// The volume that every store has.
    pub const FIRST: VolumeIx = VolumeIx(0);

    /// Its position in a list of all volumes.
    #[inline]
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The volume on whose disk the job with this [id](crate::job::JobId) runs.
    #[inline]
    #[must_use]
    pub const fn of_job(id: u64) -> VolumeIx {
        VolumeIx((id >> JOB_BITS) as u16)
    }

    pub(crate) fn first_job(self) -> u64 {
        u64::from(self.0) << JOB_BITS
    }
}

//! A drive with one data directory, and what its mount point shows while the drive is away.

use crate::disk::SimDisk;
use crate::rng::Rng;
use ringlog_machine::control_plane::files::directories::Location;
use std::cell::Cell;
use std::rc::Rc;
use uuid::Uuid;

/// The mount points of a host.
pub const PATHS: [&str; 3] = ["/d0", "/d1", "/d2"];

/// Why a drive is not at its mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// The mount point is an empty directory.
    Unmounted,
    /// Every operation fails.
    Unreadable,
    /// The mount point holds a backup of the drive.
    OldCopy,
}

/// Clones share the disk.
#[derive(Clone)]
pub struct Drive {
    pub path: &'static str,
    /// Nil until it is formatted.
    pub directory: Uuid,
    pub disk: SimDisk,
    /// It is down to its reserve.
    pub is_low: Rc<Cell<bool>>,
    /// What the mount point shows instead of `disk`.
    pub substitute: Option<(Absence, SimDisk)>,
    /// A copy, and its start count.
    pub backup: Option<(SimDisk, u64)>,
}

impl Drive {
    pub fn new(index: usize, directory: Uuid, rng: &mut Rng) -> Drive {
        let disk = SimDisk::new(rng.fork());
        Drive { path: PATHS[index], directory, disk, is_low: Rc::default(), substitute: None, backup: None }
    }

    pub fn absence(&self) -> Option<Absence> {
        self.substitute.as_ref().map(|(absence, _)| *absence)
    }

    pub fn location(&self) -> Location<'_> {
        let disk = self.substitute.as_ref().map_or(&self.disk, |(_, disk)| disk);
        Location { path: self.path, disk }
    }
}

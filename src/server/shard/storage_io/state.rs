//! The I/O that a shard has in progress in each data directory.

use super::turns::Turns;
use crate::node::DataDirs;
use crate::runtime::file::DirectFile;
use crate::runtime::signal::Signal;
use ringlog_machine::base::io::WriteWatch;
use ringlog_storage::background::{Class, Debt};
use ringlog_storage::store::VolumeIx;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Index;
use std::rc::Rc;
use std::sync::Arc;

pub(in crate::shard) struct StorageIo {
    shard: usize,
    volumes: Box<[VolumeIo]>,
    /// Commits that wait for lagging segment writes. Every finished job wakes them, because the volumes share memory.
    pub(super) held_commits: RefCell<Vec<Rc<Signal>>>,
    /// The unused bytes in the buffers of the commits in flight.
    pub(super) slack_bytes: Cell<usize>,
    pub jobs_in_flight: Cell<usize>,
}

#[derive(Default)]
pub(in crate::shard) struct VolumeIo {
    /// The WAL's open files by number.
    pub(super) files: RefCell<BTreeMap<u32, DirectFile>>,
    pub commits_in_flight: Cell<usize>,
    /// Those among them that are being resubmitted.
    pub(super) resubmissions: Cell<usize>,
    /// Those among them that wait for segment writes.
    pub(super) held_commits: Cell<usize>,
    pub watch: RefCell<WriteWatch>,
    pub(super) turns: Turns,
    debts: [Cell<Debt>; Class::ALL.len()],
}

impl StorageIo {
    pub fn new(shard: usize, volumes: usize) -> StorageIo {
        StorageIo {
            shard,
            volumes: (0..volumes).map(|_| VolumeIo::default()).collect(),
            held_commits: RefCell::default(),
            slack_bytes: Cell::new(0),
            jobs_in_flight: Cell::new(0),
        }
    }

    pub fn volumes(&self) -> impl ExactSizeIterator<Item = VolumeIx> + use<> {
        (0..self.volumes.len() as u16).map(VolumeIx)
    }

    pub fn has_one_volume(&self) -> bool {
        self.volumes.len() == 1
    }

    pub fn commits_in_flight(&self) -> usize {
        self.volumes.iter().map(|io| io.commits_in_flight.get()).sum()
    }

    /// Sets a volume's debt. Its device gets the highest debt of the volumes that are on it.
    pub fn set_debt(&self, dirs: &DataDirs, volume: VolumeIx, class: Class, debt: Debt) {
        if self[volume].debts[class as usize].replace(debt) != debt {
            let device = &dirs[volume].device;
            let on_device = dirs.iter().filter(|(_, dir)| Arc::ptr_eq(&dir.device, device));
            let debts = on_device.map(|(other, _)| self[other].debts[class as usize].get());
            device.set_debt(class, self.shard, debts.fold(debt, Debt::max));
        }
    }
}

impl Index<VolumeIx> for StorageIo {
    type Output = VolumeIo;

    fn index(&self, volume: VolumeIx) -> &VolumeIo {
        &self.volumes[volume.index()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_has_the_highest_debt_of_its_directories() {
        let paths = [(); 2].map(|()| tempfile::tempdir().unwrap());
        // A path without a file system counts as another drive.
        let dirs = DataDirs::of_paths(&[paths[0].path(), paths[1].path(), &paths[1].path().join("absent")]);
        let io = StorageIo::new(0, 3);
        let set = |volume, debt| {
            io.set_debt(&dirs, VolumeIx(volume), Class::Flush, Debt(debt));
            [0, 1, 2].map(|volume| dirs[VolumeIx(volume)].device.stats(Class::Flush).debt.0)
        };
        assert_eq!(set(0, 9), [9, 9, 0]);
        assert_eq!(set(1, 4), [9, 9, 0]);
        assert_eq!(set(2, 7), [9, 9, 7]);
        assert_eq!(set(0, 0), [4, 4, 7]);
    }
}

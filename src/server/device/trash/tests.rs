//! The trash on a real file system, one step at a time.

use super::*;
use crate::device::{ScheduledDisk, with_class};
use ringlog_storage::disk::{Entry, RealDisk, remove_tree};
use ringlog_storage::layout::CHECKPOINT;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::small_disk::{DISK_BYTES, with_small_disk};
use std::path::Path;

const MIB: u64 = 1 << 20;
const BYTES: u64 = 3 * MIB;
const SEGMENT: &str = "topics/t/0/0.log";

/// Records the directories that are synced.
struct Recorder(RealDisk, Mutex<Vec<String>>);

impl Disk for Recorder {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        self.0.open(path, how)
    }
    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        self.0.list(dir)
    }
    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        self.0.make_dirs(dir)
    }
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.0.sync_dir(dir).inspect(|()| lock(&self.1).push(dir.to_owned()))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        self.0.remove_dir(dir)
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.0.free_bytes()
    }
    fn is_exclusive(&self, path: &str) -> io::Result<bool> {
        self.0.is_exclusive(path)
    }
}

/// A trash on a busy device.
struct Fixture {
    recorder: Arc<Recorder>,
    device: Arc<Device>,
    trash: Arc<Trash>,
    disk: ScheduledDisk,
}

impl Fixture {
    fn start(root: &Path) -> Fixture {
        let recorder = Arc::new(Recorder(RealDisk::new(root), Mutex::default()));
        let (device, trash) =
            (Arc::new(Device::new(1)), Arc::new(Trash::new(root.to_owned(), recorder.clone())));
        trash.resume().unwrap();
        device.begin_foreground(0);
        let disk = ScheduledDisk::new(recorder.clone(), Arc::clone(&device), Arc::clone(&trash));
        Fixture { recorder, device, trash, disk }
    }

    fn with_segment(root: &Path) -> Fixture {
        fs::create_dir_all(root.join(parent(SEGMENT))).unwrap();
        fs::write(root.join(SEGMENT), vec![7; BYTES as usize]).unwrap();
        let file = RealDisk::new(root).open(SEGMENT, Open::Read).unwrap();
        file.sync().unwrap();
        file.drop_cache();
        Fixture::start(root)
    }

    /// The lengths of the files in the trash.
    fn lengths(&self) -> Vec<u64> {
        let entries = fs::read_dir(self.trash.root.join(TRASH)).into_iter().flatten();
        entries.map(|entry| entry.unwrap().metadata().unwrap().len()).collect()
    }

    fn step(&self) -> Step {
        let task = self.trash.wait_for_task().unwrap();
        self.trash.run_in_turn(&self.device, &task).unwrap();
        task.step
    }

    /// Empties the trash, and returns the number of truncations.
    fn drain(&self) -> u64 {
        let mut truncations = 0;
        while !self.lengths().is_empty() {
            truncations += u64::from(self.step() == Step::Truncate);
        }
        assert_eq!(self.trash.bytes(), 0);
        truncations
    }
}

fn is_intact(bytes: &[u8]) -> bool {
    bytes == vec![7; BYTES as usize]
}

#[test]
fn the_rename_is_durable_before_the_first_truncation_also_after_a_restart() {
    for (removed, synced) in [(None, "topics/t/0"), (Some("topics/t"), "topics")] {
        let root = folder();
        let killed = Fixture::with_segment(root.path());
        killed.disk.remove_file(SEGMENT).unwrap();
        removed.into_iter().for_each(|directory| remove_tree(&killed.disk, directory).unwrap());
        let fixture = Fixture::start(root.path());
        assert!(fixture.trash.bytes() >= BYTES && fixture.disk.list(CHECKPOINT).unwrap().is_empty());
        while fixture.lengths() == [BYTES] {
            fixture.step();
        }
        assert_eq!(*lock(&fixture.recorder.1), [synced, TRASH]);
        assert!(fixture.lengths()[0] >= BYTES - MIB && fixture.drain() >= 2);
        assert!(fixture.device.stats(Class::Deletion).bytes >= BYTES);
    }
}

#[test]
fn no_truncation_ends_inside_a_cached_folio() {
    let root = folder();
    let fixture = Fixture::with_segment(root.path());
    assert!(is_intact(&fs::read(root.path().join(SEGMENT)).unwrap()));
    fixture.disk.remove_file(SEGMENT).unwrap();
    while let [len] = fixture.lengths()[..] {
        assert!([BYTES, 2 * MIB, 0].contains(&len), "{len}");
        fixture.step();
    }
}

#[test]
fn a_file_is_truncated_only_after_its_last_reader() {
    let root = folder();
    let fixture = Fixture::with_segment(root.path());
    let reader = fixture.disk.open(SEGMENT, Open::Read).unwrap();
    fixture.disk.remove_file(SEGMENT).unwrap();
    assert_eq!([(); 4].map(|()| fixture.step())[2..], [Step::Check; 2]);
    assert_eq!(fixture.lengths(), [BYTES]);
    drop(reader);
    assert!(fixture.drain() >= 3);
}

#[test]
fn a_full_disk_truncates_no_file_that_has_a_reader() {
    let root = folder();
    let fixture = Fixture::with_segment(root.path());
    let reader = fixture.disk.open(SEGMENT, Open::Read).unwrap();
    fixture.disk.remove_file(SEGMENT).unwrap();
    fixture.trash.on_headroom(0).unwrap();
    assert!(fixture.lengths().is_empty());
    assert_eq!((fixture.trash.bytes(), reader.size().unwrap()), (0, BYTES));
}

#[test]
fn a_file_with_another_hard_link_is_only_unlinked() {
    for is_linked_first in [true, false] {
        let root = folder();
        let (fixture, backup) = (Fixture::with_segment(root.path()), root.path().join("backup"));
        if is_linked_first {
            fs::hard_link(root.path().join(SEGMENT), &backup).unwrap();
            fixture.disk.remove_file(SEGMENT).unwrap();
        } else {
            fixture.disk.remove_file(SEGMENT).unwrap();
            fs::hard_link(root.path().join(trash_path(parent(SEGMENT), 0)), &backup).unwrap();
            fixture.trash.on_headroom(0).unwrap();
        }
        assert!(fixture.lengths().is_empty() && is_intact(&fs::read(backup).unwrap()));
    }
}

#[test]
fn a_replaced_file_is_freed_in_steps_unless_the_rename_did_not_happen() {
    let root = folder();
    let (fixture, segment) = (Fixture::with_segment(root.path()), root.path().join(SEGMENT));
    for is_restarted in [true, false] {
        fixture.disk.rename("new", SEGMENT).unwrap_err();
        assert_eq!(fixture.lengths(), [BYTES]);
        assert_eq!(if is_restarted { Fixture::start(root.path()).drain() } else { fixture.drain() }, 0);
        assert!(is_intact(&fs::read(&segment).unwrap()));
    }
    fs::write(root.path().join("new"), "new").unwrap();
    fixture.disk.open(SEGMENT, Open::Read).unwrap().drop_cache();
    fixture.disk.rename("new", SEGMENT).unwrap();
    assert!(fixture.drain() >= 3);
    assert_eq!(fs::read(segment).unwrap(), b"new");
}

#[test]
fn a_small_file_is_unlinked_in_a_turn() {
    for has_class in [true, false] {
        let root = folder();
        let fixture = Fixture::with_segment(root.path());
        fs::write(root.path().join(SEGMENT), "small").unwrap();
        let remove = || fixture.disk.remove_file(SEGMENT).unwrap();
        if has_class {
            with_class(Class::Deletion, remove)
        } else {
            remove()
        }
        assert_eq!((fixture.lengths().is_empty(), fixture.drain()), (has_class, 0));
        assert!(fixture.device.classes_since(0).iter().eq([Class::Deletion]));
    }
}

#[test]
fn the_trash_counts_as_free_space_and_is_freed_when_that_is_needed() {
    with_small_disk(|small| {
        let fixture = Fixture::with_segment(&small.mount_point());
        let (disk, bytes) = (&fixture.disk, DISK_BYTES / 8 * 5);
        // The volume has space for one such file.
        for _ in 0..3 {
            with_class(Class::Flush, || disk.open(SEGMENT, Open::Direct)?.allocate(0, bytes)).unwrap();
            disk.remove_file(SEGMENT).unwrap();
            assert!(fixture.recorder.free_bytes().unwrap() < bytes && disk.free_bytes().unwrap() > bytes);
        }
        fixture.trash.on_headroom(1 << 40).unwrap();
        assert_eq!((fixture.lengths().len(), fixture.trash.debt()), (1, Debt::NONE));
        fixture.trash.on_headroom(bytes).unwrap();
        eventually("the space is free", || fixture.recorder.free_bytes().unwrap() > bytes);
        assert!(is_full(&disk.open(SEGMENT, Open::Direct).unwrap().allocate(0, DISK_BYTES).unwrap_err()));
    });
}

#[test]
fn the_trash_may_be_emptied_by_hand() {
    let root = folder();
    let fixture = Fixture::with_segment(root.path());
    fixture.disk.remove_file(SEGMENT).unwrap();
    while fixture.step() != Step::Truncate {}
    fs::remove_dir_all(root.path().join(TRASH)).unwrap();
    assert_eq!([(); 2].map(|()| fixture.step()), [Step::Truncate, Step::Unlink]);
    assert_eq!(fixture.trash.bytes(), 0);
}

//! Tests of starts that are interrupted, and of folders of which a part is gone.

mod several_directories;

use super::*;
use crate::broker::resolve;
use crate::broker::tests::options;
use crate::control::start::{begin, open_log};
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::metadata::{self, Batch, BrokerState, Record};
use ringlog_machine::control_plane::consensus::Peer;
use ringlog_machine::control_plane::files::directories::{self, Location, Locations};
use ringlog_storage::disk::{Entry, File, RealDisk};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A disk that does so many changes and then fails for ever.
struct Interrupted {
    disk: RealDisk,
    left: Arc<AtomicU64>,
}

struct InterruptedFile {
    file: Arc<dyn File>,
    left: Arc<AtomicU64>,
}

fn change(left: &AtomicU64) -> io::Result<()> {
    let less = |left: u64| left.checked_sub(1);
    let taken = left.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    taken.map(drop).map_err(|_| io::Error::other("interrupted"))
}

impl File for InterruptedFile {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(position, buffer)
    }
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        change(&self.left)?;
        self.file.write_at(position, bytes)
    }
    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        change(&self.left)?;
        self.file.allocate(from, to)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        change(&self.left)?;
        self.file.set_len(len)
    }
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }
    fn sync(&self) -> io::Result<()> {
        change(&self.left)?;
        self.file.sync()
    }
}

impl Disk for Interrupted {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        if matches!(how, Open::Direct | Open::Replace) {
            change(&self.left)?;
        }
        let file = self.disk.open(path, how)?;
        Ok(Arc::new(InterruptedFile { file, left: Arc::clone(&self.left) }))
    }
    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        self.disk.list(dir)
    }
    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        change(&self.left)?;
        self.disk.make_dirs(dir)
    }
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        change(&self.left)?;
        self.disk.sync_dir(dir)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        change(&self.left)?;
        self.disk.rename(from, to)
    }
    fn remove_file(&self, path: &str) -> io::Result<()> {
        change(&self.left)?;
        self.disk.remove_file(path)
    }
    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        change(&self.left)?;
        self.disk.remove_dir(dir)
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

fn registered_broker(id: i32, directory: Uuid) -> Record {
    Record::Broker(metadata::Broker {
        id,
        directory,
        incarnation: Uuid::from_u128(3),
        start: 1,
        epoch: 1,
        endpoints: Vec::new(),
        rack: None,
        features: supported_features(),
        capacity: Capacity::default(),
        state: BrokerState::Unfenced,
        lost: [].into(),
    })
}

fn recover(
    disk: &dyn Disk,
    options: &Options,
    version: &VersionFile,
    image: &Image,
) -> Result<Recovered, String> {
    let locations = Locations { data: vec![Location { path: "data", disk }], metadata: None };
    let plan = directories::Plan::decide(&directories::inspect(1, &locations)?, image, &mut Uuid::nil)?;
    let recovery = Recovery { config: &resolve(options), shards: 1, directories: 1, image };
    recovery.run(disk, &options.data_dir, version, plan.online[0].expects_data)
}

/// What a start knows of the cluster before it registers.
fn start(dir: &Path, changes: u64) -> Result<VersionFile, String> {
    let options = Options { data_dir: dir.to_owned(), ..options() };
    let left = Arc::new(AtomicU64::new(changes));
    let disk: Arc<dyn Disk> = Arc::new(Interrupted { disk: RealDisk::new(dir), left });
    let folder = look(&*disk, &options, None)?;
    let me = Peer { node: 1, directory: folder.version.directory_id };
    let mut stored = begin(&folder, me)?;
    stored.count_up();
    open_log(&disk, folder, &stored)?;
    let image = control::read_image(&*disk).expect("it was just written");
    let version = version_file::read(&*disk, 1)?.expect("it was just written");
    recover(&*disk, &options, &version, &image)?;
    assert_eq!(version.cluster_id, image.cluster_id());
    Ok(version)
}

#[test]
fn a_first_start_may_be_interrupted_anywhere_and_repeated() {
    for changes in 0.. {
        let dir = tempfile::tempdir().unwrap();
        if start(dir.path(), changes).is_ok() {
            assert!(changes > 20, "only {changes} changes were made");
            break;
        }
        // The second is interrupted as well, a little later.
        let _ = start(dir.path(), changes + 3);
        let version = start(dir.path(), u64::MAX).unwrap_or_else(|e| panic!("after {changes} changes: {e}"));
        assert!(version.cluster_id.is_some());
    }
}

#[test]
fn a_start_that_is_interrupted_leaves_the_folder_as_clean_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(dir.path());
    let are_clean = || [(); 2].map(|()| start(dir.path(), u64::MAX).unwrap().clean);
    assert_eq!(are_clean(), [true; 2], "nothing was ever appended");
    version_file::note_registered(&disk).unwrap();
    assert_eq!(are_clean(), [false; 2], "a broker was registered, and did not end in order");
    version_file::mark_clean(&disk).unwrap();
    assert_eq!(are_clean(), [true; 2], "it did");
}

#[test]
fn a_folder_whose_repair_was_interrupted_is_refused_until_one_ends() {
    let dir = tempfile::tempdir().unwrap();
    let unfinished = dir.path().join(UNFINISHED_REPAIR);
    std::fs::create_dir_all(unfinished.parent().unwrap()).unwrap();
    std::fs::write(&unfinished, "").unwrap();
    start(dir.path(), u64::MAX).expect("a broker was registered since: it is void");
    version_file::note_lost(&RealDisk::new(dir.path()), [(Uuid::from_u128(7), 0)]).unwrap();
    let refused = start(dir.path(), 0).expect_err("the repair has something to do");
    assert!(refused.contains("`ringlog check --data-dir"), "{refused}");
    std::fs::remove_file(unfinished).unwrap();
    start(dir.path(), u64::MAX).expect("the repair has ended");
}

/// Broker 1 is alone in sync with what it has left: whether others have more is not told by that.
#[test]
fn what_a_repair_gave_up_is_told_where_there_are_other_replicas() {
    let topic = Uuid::from_u128(7);
    let mut records = vec![Record::Topic { id: topic, name: "t".to_owned() }];
    for (index, replicas) in (0..).zip([vec![1, 2], vec![1]]) {
        let partition = metadata::Partition { replicas, isr: vec![1], ..metadata::Partition::default() };
        records.push(Record::Partition { topic, index, partition });
    }
    let mut image = Image::default();
    image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records });
    let unknown = Uuid::from_u128(8);
    assert_eq!(shared(&[(topic, 0), (topic, 1), (unknown, 0)], 1, &image), [(topic, 0)]);
}

#[test]
fn where_the_end_of_a_log_cannot_be_read_records_of_any_partition_may_be_missing() {
    let topic = Uuid::from_u128(7);
    let mut records = vec![Record::Topic { id: topic, name: "t".to_owned() }];
    for (index, replicas) in (0..).zip([vec![1, 2], vec![2, 3], vec![3, 1]]) {
        let partition = metadata::Partition { replicas, ..metadata::Partition::default() };
        records.push(Record::Partition { topic, index, partition });
    }
    let mut image = Image::default();
    image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records });
    for (is_at_end, expected) in [(false, vec![]), (true, vec![(topic, 0), (topic, 2)])] {
        let file = Unreadable { path: "wal/1/0/00000000.wal".to_owned(), blocks: vec![4096], is_at_end };
        let report = recovery::Report { unreadable: vec![file], ..recovery::Report::default() };
        // Nothing is left of them here.
        let recovered = Recovered { shards: Vec::new(), generation: 2, report };
        assert_eq!(unsynced(&recovered, 1, &image), expected);
    }
}

#[test]
fn a_generation_is_missed_only_in_a_folder_that_was_registered() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { data_dir: dir.path().to_owned(), ..options() };
    let disk = RealDisk::new(dir.path());
    let (this, other) = (Uuid::from_u128(1), Uuid::from_u128(2));
    let registered = |directory| {
        let broker = registered_broker(options.node_id, directory);
        let topic = Record::Topic { id: Uuid::from_u128(7), name: "t".to_owned() };
        let mut image = Image::default();
        image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records: vec![broker, topic] });
        image
    };
    let version = VersionFile {
        format: BASE_FORMAT,
        several_directories: false,
        cluster_id: None,
        founder_level: None,
        node_id: options.node_id,
        directory_id: this,
        metadata_log_dir: None,
        clean: false,
        lost: Vec::new(),
    };
    version_file::write(&disk, &version).unwrap();
    let start = |image: &Image| recover(&disk, &options, &version, image).map(drop);
    let missed = start(&registered(this)).expect_err("it had a generation");
    assert!(missed.contains("wal/CURRENT: the file is missing"), "{missed}");
    start(&registered(other)).expect("the disk was replaced: its node is registered on the one before");
}

#[test]
fn data_without_metadata_are_refused_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), u64::MAX).unwrap().cluster_id;
    let aside = dir.path().join("aside");
    std::fs::rename(dir.path().join("metadata"), &aside).unwrap();
    let refused = || start(dir.path(), 0).expect_err("data without metadata");
    assert!(refused().contains("data but no metadata"), "{}", refused());
    let topic = dir.path().join("topics/5c1d2d5e-97c4-4f4e-8f5b-d41a5a3f9a77");
    std::fs::create_dir_all(&topic).unwrap();
    let current = dir.path().join("wal/CURRENT");
    std::fs::rename(&current, dir.path().join("CURRENT")).unwrap();
    assert!(refused().contains("data but no metadata"), "{}", refused());
    assert!(topic.exists());
    std::fs::remove_dir(&topic).unwrap();
    assert!(refused().contains("belongs to a cluster but has no metadata"), "{}", refused());
    std::fs::rename(dir.path().join("CURRENT"), current).unwrap();
    std::fs::rename(aside, dir.path().join("metadata")).unwrap();
    assert_eq!(start(dir.path(), u64::MAX).unwrap().cluster_id, cluster);
}

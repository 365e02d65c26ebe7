//! Jobs on a disk that others use too, and on one that fails.

use super::*;
use crate::checkpoint::Kind;
use crate::disk::faulty::{Broken, Fault, FaultyDisk};
use crate::disk::{Entry, RealDisk};
use crate::wal::format::FileUse;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A disk on which somebody else removes files and folders between two steps of a job.
struct Shared {
    disk: RealDisk,
    /// So many times a topic's folder goes while one is made below it.
    folder_goes: AtomicUsize,
    /// Removed as soon as it was listed.
    goes: Option<&'static str>,
}

impl Disk for Shared {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        self.disk.open(path, how)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        let entries = self.disk.list(dir);
        if let Some(path) = self.goes.filter(|path| parent(path) == dir) {
            self.disk.remove_file(path)?;
        }
        entries
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        let left = self.folder_goes.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1));
        if left.is_ok() { Err(io::ErrorKind::NotFound.into()) } else { self.disk.make_dirs(dir) }
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

fn write(make_dir: bool) -> Work {
    let path = "topics/t/0/0.log".to_owned();
    let write = SegmentWrite { path, make_dir, first: None, pieces: Vec::new(), reserved: 0, allocate: 0 };
    Work::Writes(vec![write])
}

#[test]
fn a_folder_that_others_remove_is_made_again() {
    for (make_dir, goes) in [(true, 0), (true, 1), (true, 3), (false, 0), (false, 2)] {
        let folder = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(folder.path());
        let disk = Shared { disk, folder_goes: AtomicUsize::new(goes), goes: None };
        let done = run(&disk, &Files::new(4), Job(write(make_dir)));
        assert!(done.is_ok(), "{make_dir} {goes}: {done:?}");
        assert!(folder.path().join("topics/t/0/0.log").is_file());
    }
}

#[test]
fn a_partition_goes_while_retention_removes_its_segments() {
    let folder = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(folder.path());
    let disk = Shared { disk, folder_goes: AtomicUsize::new(0), goes: Some("topics/t/0/0.log") };
    let files = Files::new(4);
    run(&disk, &files, Job(write(true))).unwrap();
    run(&disk, &files, Job(Work::RemoveFolder { dir: "topics/t/0".to_owned() })).unwrap();
    assert!(!folder.path().join("topics/t").exists());
    // And retention, when it comes last.
    let last = [
        Work::ListFolder { dir: "topics/t/0".to_owned() },
        Work::RemoveFile { path: "topics/t/0/0.log".to_owned() },
        Work::SyncGone { dirs: vec!["topics/t/0".to_owned()] },
    ];
    for step in last {
        run(&disk, &files, Job(step)).unwrap();
    }
}

/// What a job that puts files in place says when `fault` finds no room.
fn without_room(fault: Fault, work: Work) -> io::Result<Output> {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    disk.make_dirs("wal/1/0").unwrap();
    disk.make_dirs("checkpoint/1/0").unwrap();
    disk.broken(&[Broken::full(fault, "")]);
    run(&disk, &Files::new(4), Job(work))
}

#[test]
fn no_room_is_full_at_a_write_and_fatal_at_a_sync() {
    let usage = FileUse { generation: 1, use_id: 1, sequence: 1, file_bytes: 8192, first_lsn: 1, shard: 0 };
    let prepare = |fresh: bool| Work::PrepareWal {
        path: "wal/1/0/00000000.wal".to_owned(),
        request: FileRequest { file: 0, usage, zeros: fresh.then_some((0, usage.file_bytes)) },
    };
    let checkpoint = || Work::Checkpoint {
        path: "checkpoint/1/0/1.ckpt".to_owned(),
        checkpoint: Checkpoint {
            kind: Kind::Base,
            generation: 1,
            shard: 0,
            sequence: 1,
            covered: 0,
            durable: 0,
            entries: Vec::new(),
        },
        remove: Vec::new(),
    };
    let first = || {
        let first = First { path: "topics/t/0/0.snapshot".to_owned(), bytes: vec![7; 100] };
        let Work::Writes(mut writes) = write(true) else { unreachable!() };
        writes[0].first = Some(first);
        Work::Writes(writes)
    };
    let seal = || Work::Seal {
        log: "wal/1/0/sealed".to_owned(),
        idx: "wal/1/0/sealed.idx".to_owned(),
        bytes: 0,
        index: Some(SegmentIndex::new(0)),
    };
    let jobs: [&dyn Fn() -> Work; 5] = [&|| prepare(true), &|| prepare(false), &checkpoint, &first, &seal];
    for job in jobs {
        let name = Job(job()).name();
        let full = if matches!(job(), Work::Writes(_)) { Output::FullFor(vec![0]) } else { Output::Full };
        assert_eq!(without_room(Fault::Write, job()).unwrap(), full, "{name}");
        let error = without_room(Fault::Sync, job()).expect_err(name);
        assert!(error.to_string().contains("sync"), "{error}");
    }
    for job in &jobs[..4] {
        let syncs_no_folder = matches!(job(), Work::PrepareWal { request, .. } if request.zeros.is_none());
        let outcome = without_room(Fault::SyncDir, job());
        assert_eq!(outcome.is_err(), !syncs_no_folder, "{}: {outcome:?}", Job(job()).name());
    }
}

#[test]
fn a_new_wal_file_that_finds_no_room_gives_back_what_it_took() {
    const FILE_BYTES: u64 = 1 << 20;
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    let (path, files) = ("wal/1/0/00000000.wal", Files::new(4));
    let usage =
        FileUse { generation: 1, use_id: 1, sequence: 1, file_bytes: FILE_BYTES, first_lsn: 1, shard: 0 };
    let prepare = |zeros| {
        let request = FileRequest { file: 0, usage, zeros };
        let output = run(&disk, &files, Job(Work::PrepareWal { path: path.to_owned(), request })).unwrap();
        (output, folder.path().join(path).exists())
    };
    let parts = [(0, FILE_BYTES / 2), (FILE_BYTES / 2, FILE_BYTES)];
    let full = [Broken::full(Fault::Write, path)];
    disk.broken(&full);
    assert_eq!(prepare(Some(parts[0])), (Output::Full, false));
    disk.broken(&[]);
    assert_eq!(prepare(Some(parts[0])), (Output::Done, true));
    disk.broken(&full);
    assert_eq!(prepare(Some(parts[1])), (Output::Full, false));
    disk.broken(&[]);
    assert_eq!(prepare(Some((0, FILE_BYTES))), (Output::Done, true));
    disk.broken(&full);
    assert_eq!(prepare(None), (Output::Full, true), "it was used before");
}

#[test]
fn only_what_the_disk_says_of_a_file_is_damage_of_it() {
    let folder = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(folder.path());
    std::fs::write(folder.path().join("0.log"), vec![7; 2 * BLOCK]).unwrap();
    let read =
        || run(&disk, &Files::new(4), Job(Work::ReadBlock { path: "0.log".into(), position: 0, len: 9 }));
    assert!(matches!(read(), Ok(Output::Bytes(bytes)) if bytes == [7; 9]));
    let errors = [
        (libc::EIO, true),
        (libc::EUCLEAN, true),
        (libc::EILSEQ, true),
        (libc::EREMOTEIO, true),
        (libc::EMFILE, false),
        (libc::ENOMEM, false),
    ];
    for (error, is_damage) in errors {
        disk.broken(&[Broken { error, ..Broken::sector("0.log", 0..BLOCK as u64) }]);
        match read() {
            Ok(Output::Damaged(_)) => assert!(is_damage, "{error}"),
            Err(_) => assert!(!is_damage, "{error}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn sealing_does_not_touch_the_block_where_a_segment_ends() {
    // The last but one was sealed by an earlier version, which cut inside the block.
    for (file_bytes, left) in [(3 * BLOCK, 2 * BLOCK), (2 * BLOCK, 2 * BLOCK), (5000, 5000), (4999, 4999)] {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let path = folder.path().join("0.log");
        std::fs::write(&path, vec![7; file_bytes]).unwrap();
        disk.broken(&[Broken::sector("0.log", 4096..8192)]);
        let seal = Work::Seal { log: "0.log".to_owned(), idx: "0.idx".to_owned(), bytes: 5000, index: None };
        let output = run(&disk, &Files::new(4), Job(seal)).unwrap();
        assert_eq!(matches!(output, Output::Damaged(_)), file_bytes < 5000, "{output:?}");
        assert_eq!(std::fs::metadata(&path).unwrap().len(), left as u64);
    }
}

#[test]
fn a_scan_gives_no_index_of_batches_with_wrong_offsets() {
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;
    let batch = |base_offset: i64| {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(1, None, Some(b"value"), &[]);
        builder.build(base_offset, 0)
    };
    // Bytes of the second batch's base offset, of which no checksum knows: too high, too low, right.
    for (at, to) in [(3, 1), (7, 2), (7, 4)] {
        let mut bytes = [batch(3), batch(4)].concat();
        let (whole, second) = (bytes.len() as u64, bytes.len() / 2);
        bytes[second + at] = to;
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("3.log"), &bytes).unwrap();
        let scan =
            Work::ScanIndex { log: "3.log".to_owned(), idx: "3.idx".to_owned(), base: 3, bytes: whole };
        let output = run(&RealDisk::new(folder.path()), &Files::new(4), Job(scan)).unwrap();
        assert_eq!(matches!(output, Output::Index(_)), to == 4, "{at}: {output:?}");
    }
}

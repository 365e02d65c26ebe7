//! Tests of the start-up rules for several directories, over real files.

use super::*;
use ringlog_machine::cluster::metadata::directories::{Directory, DirectoryRecord, DirectoryState};
use ringlog_machine::control_plane::files::directories::{Home, inspect, mark_failed};
use tempfile::TempDir;

/// A broker whose directories are named by letters, with a minimal controller. `a` is the original.
struct Lab {
    root: TempDir,
    table: Vec<Directory>,
    identity: Uuid,
    /// The metadata come from a quorum recovery.
    is_recovered: bool,
}

impl Lab {
    fn new() -> Lab {
        let root = tempfile::tempdir().expect("it can be created");
        for name in ["a", "b", "c", "d"] {
            std::fs::create_dir(root.path().join(name)).expect("it can be created");
        }
        let stored = look(&RealDisk::new(&root.path().join("a")), &options(), None).expect("it is empty");
        Lab { root, table: Vec::new(), identity: stored.version.directory_id, is_recovered: false }
    }

    fn disk(&self, name: &str) -> RealDisk {
        RealDisk::new(&self.root.path().join(name))
    }

    fn version(&self, name: &str) -> Option<VersionFile> {
        version_file::read_any(&self.disk(name)).expect("it is intact")
    }

    fn entry(&mut self, name: &str) -> &mut Directory {
        self.table.iter_mut().find(|it| it.path == name).expect("it is registered")
    }

    /// Runs `action` on these directories, which all fail after so many changes.
    fn with<T>(&self, names: &str, changes: u64, action: impl FnOnce(&Locations<'_>) -> T) -> T {
        let left = Arc::new(AtomicU64::new(changes));
        let disks: Vec<_> = names
            .split(' ')
            .map(|name| (name, Interrupted { disk: self.disk(name), left: Arc::clone(&left) }))
            .collect();
        action(&Locations {
            data: disks.iter().map(|(path, disk)| Location { path, disk }).collect(),
            metadata: None,
        })
    }

    fn prepare(&self, names: &str, changes: u64) -> Result<directories::Plan, String> {
        let mut records = vec![
            Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX },
            registered_broker(1, self.identity),
        ];
        if let Some(Record::Broker(broker)) = records.last_mut().filter(|_| self.is_recovered) {
            broker.start = 0;
        }
        let table = |first: &Directory| {
            DirectoryRecord::Table { original: first.id, directories: self.table.clone() }.of(1)
        };
        records.extend(self.table.first().map(table));
        let mut image = Image::default();
        image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records });
        self.with(names, changes, |locations| {
            let mut plan = directories::Plan::decide(&inspect(1, locations)?, &image, &mut Uuid::new_v4)?;
            plan.prepare(locations).map(|()| plan)
        })
    }

    /// Starts and registers, and returns the online directories.
    fn start(&mut self, names: &str) -> String {
        let mut plan = self.prepare(names, u64::MAX).expect("it starts");
        self.table = Vec::from_iter(plan.reports(&|_| 0).into_iter().map(|it| Directory {
            id: it.id,
            path: it.path,
            state: it.state,
            start: it.start,
            total_bytes: 0,
            is_draining: false,
            is_full: false,
            is_retry_requested: false,
        }));
        self.with(names, u64::MAX, |locations| plan.note_registered(locations)).expect("the disks work");
        plan.online.iter().map(|it| it.path.as_str()).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn one_directory_is_neither_written_nor_reported() {
    let plan = Lab::new().prepare("a", 0).unwrap();
    assert_eq!((plan.online.len(), plan.reports(&|_| 0)), (1, Vec::new()));
}

#[test]
fn adding_a_directory_may_be_interrupted_anywhere() {
    for changes in 0.. {
        let mut lab = Lab::new();
        let is_done = lab.prepare("b a", changes).is_ok_and(|plan| plan.online.len() == 2);
        assert!(lab.version("b").is_none() || lab.version("a").unwrap().has_siblings());
        assert_eq!(lab.start("a b"), "a b", "after {changes} changes");
        assert!(["a", "b"].iter().all(|name| lab.version(name).unwrap().has_siblings()));
        if is_done {
            assert!(changes >= 20, "only {changes} changes were made");
            break;
        }
    }
}

#[test]
fn an_interrupted_start_remembers_a_directory_that_recovered_metadata_lack() {
    let mut lab = Lab::new();
    lab.start("a b");
    let old = lab.table.clone();
    lab.start("a b c");
    (lab.table, lab.is_recovered) = (old, true);
    lab.prepare("a b c", u64::MAX).unwrap();
    let plan = lab.prepare("a b", u64::MAX).unwrap();
    assert_eq!(Vec::from_iter(plan.offline.iter().map(|it| it.path.as_str())), ["c"]);
}

#[test]
fn an_offline_directory_keeps_clean_and_lost() {
    let mut lab = Lab::new();
    lab.start("a b");
    version_file::mark_clean(&lab.disk("b")).unwrap();
    version_file::note_lost(&lab.disk("b"), [(Uuid::max(), 0)]).unwrap();
    let before = lab.version("b");
    mark_failed(&[&lab.disk("a")], lab.entry("b").id);
    assert_eq!(lab.start("a b"), "a");
    lab.entry("b").is_retry_requested = true;
    assert_eq!(lab.prepare("a b", u64::MAX).unwrap().online.len(), 2);
    assert_eq!(lab.version("b"), before);
    lab.start("a b");
    assert!(lab.version("b").is_some_and(|it| !it.clean && it.lost.is_empty()));
}

#[test]
fn an_open_file_limit_fails_the_start_and_no_directory() {
    let mut lab = Lab::new();
    lab.start("a b");
    let (id, mut plan) = (lab.entry("b").id, lab.prepare("a b", u64::MAX).unwrap());
    for (code, is_offline) in [(libc::EMFILE, false), (libc::ENFILE, false), (libc::EIO, true)] {
        let reason = format!("recovery failed: {}", std::io::Error::from_raw_os_error(code));
        let result = lab.with("a b", u64::MAX, |locations| plan.fail(locations, id, reason));
        assert_eq!((result.is_ok(), !plan.offline.is_empty()), (is_offline, is_offline), "{code}");
    }
}

#[test]
fn a_retry_voids_the_marks_in_missing_directories() {
    let mut lab = Lab::new();
    lab.start("a b c");
    mark_failed(&[&lab.disk("c")], lab.entry("b").id);
    assert_eq!(lab.start("a b c"), "a c");
    assert_eq!(lab.start("a c"), "a c");
    assert_eq!(lab.start("a b c"), "a c", "unmounting is no retry");
    lab.entry("b").is_retry_requested = true;
    assert_eq!(lab.start("a b"), "a b");
    assert_eq!(lab.start("a b c"), "a b c");
}

#[test]
fn no_mark_excludes_the_home_or_the_last_directory() {
    let mut lab = Lab::new();
    lab.start("a b");
    mark_failed(&[&lab.disk("b")], lab.identity);
    assert_eq!(lab.start("a b"), "a b");
    lab.entry("a").state = DirectoryState::Dropped;
    mark_failed(&[&lab.disk("a")], lab.entry("b").id);
    assert_eq!(lab.start("a b"), "b");
}

#[test]
fn the_metadata_show_an_old_copy_that_no_sibling_does() {
    let mut lab = Lab::new();
    lab.start("a b");
    lab.entry("b").start += 1;
    assert!(lab.prepare("a b", 0).unwrap_err().starts_with("b is an old copy"));
}

#[test]
fn a_replaced_home_never_becomes_the_home_again() {
    let mut lab = Lab::new();
    lab.start("a b");
    for changes in 0.. {
        if lab.with("b", changes, |it| inspect(1, it).unwrap().home()).is_ok() {
            break;
        }
        let _ = lab.with("b", changes, |it| inspect(1, it).unwrap().replace_home(it, Uuid::nil()));
    }
    assert_eq!(lab.start("b"), "b");
    lab.identity = lab.entry("b").id;
    assert!(lab.prepare("a", 0).unwrap_err().contains("has been replaced"));
    assert_eq!(lab.with("a b", 0, |it| inspect(1, it).unwrap().home()), Ok(Home::Data(1)));
    assert_eq!(lab.start("a b"), "a b");
    let alone = lab.with("a", 0, |it| inspect(1, it).unwrap());
    assert!(alone.home().is_err() && alone.replacement().is_err());
}

#[test]
fn a_fresh_home_holds_no_replicas_while_the_known_directories_are_missing() {
    let mut lab = Lab::new();
    lab.start("a b");
    look(&lab.disk("c"), &options(), None).unwrap();
    assert!(lab.prepare("c d", 0).unwrap_err().contains("ringlog disk drop 1 a"));
    lab.table.iter_mut().for_each(|it| it.state = DirectoryState::Dropped);
    assert_eq!(lab.start("c d"), "c d");
}

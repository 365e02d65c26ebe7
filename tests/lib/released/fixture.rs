//! Archives of data directories that the released binary left behind when it was killed.
//!
//! `NAME.tar.gz` holds a directory for each broker, named by its node id. From 0.3.0 on it also holds each broker's
//! second data directory as `ID.1`, and the object store as `store`. `NAME.txt` lists what the released binary served
//! just before the kill.

use super::contents::{Contents, Lines};
use super::gathered::{self, Drives};
use super::state::State;
use super::{Release, V0_1, V0_5, features};
use crate::broker::folder;
use crate::cluster::Cluster;
use crate::requests::batch;
use crate::small_disk::run;
use bytes::Bytes;
use ringlog_machine::base::levels::LEVEL_FLOOR;
use ringlog_storage::layout::CURRENT;
use std::fs::File;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The format of the data directories that release 0.1.0 writes, and the newest that it opens.
pub const FORMAT: u32 = V0_1.format;
/// The rounds of [`Contents::write`] that a fixture holds.
pub const ROUNDS: i32 = 2;
/// The name of the object store in an archive.
const STORE: &str = "store";

/// A recorded cluster.
#[derive(Clone, Copy)]
pub struct Fixture {
    /// The release that wrote it.
    pub release: Release,
    name: &'static str,
    brokers: i32,
}

/// A broker that never had a peer port.
pub const SINGLE: Fixture = Fixture { release: V0_1, name: "single", brokers: 1 };
/// Three voters, with three replicas of every partition.
pub const CLUSTER: Fixture = Fixture { release: V0_1, name: "cluster", brokers: 3 };

/// The brokers of a fixture, which are not started yet.
pub struct Opened {
    /// The brokers.
    pub cluster: Cluster,
    /// Their first data directories, by node id from 1.
    pub directories: Vec<PathBuf>,
    /// Writes and checks what they store.
    pub state: State,
    // Declared last, so that it is released after the brokers have ended.
    _addresses: File,
}

/// The `format` in a data directory's `VERSION`.
///
/// # Panics
/// When there is none.
#[must_use]
pub fn format_of(directory: &Path) -> u32 {
    let version = std::fs::read_to_string(directory.join("VERSION")).expect("VERSION is readable");
    let format = version.lines().find_map(|line| line.strip_prefix("format = ")?.parse().ok());
    format.expect("VERSION has a format")
}

/// The only batch of the topic `idempotent`, at offset 0.
#[must_use]
pub fn idempotent_batch(producer_id: i64) -> Bytes {
    batch(&[b"once"], 1_700_000_000_000, Some((producer_id, 0, 0)))
}

pub(super) fn utf8(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

/// A directory to record in. Brokers store the paths of their directories, so it lies outside the checkout.
fn neutral_directory(name: &str) -> TempDir {
    TempDir::with_prefix_in(format!("ringlog-{name}-"), "/var/tmp").expect("/var/tmp can be written")
}

impl Fixture {
    /// The same brokers, as another release wrote them.
    #[must_use]
    pub fn of(self, release: Release) -> Fixture {
        Fixture { release, ..self }
    }

    /// The node ids.
    #[must_use]
    pub fn ids(self) -> Vec<i32> {
        (1..=self.brokers).collect()
    }

    fn archive(self) -> PathBuf {
        self.release.recorded(&format!("{}.tar.gz", self.name))
    }

    fn listing(self) -> PathBuf {
        self.release.recorded(&format!("{}.txt", self.name))
    }

    /// The names of a broker's data directories in the archive.
    fn names(self, id: i32) -> Vec<String> {
        let further = (1..self.release.directories).map(|index| format!("{id}.{index}"));
        std::iter::once(id.to_string()).chain(further).collect()
    }

    /// `directory` returns the directory for a name in the archive.
    ///
    /// The metadata contain the brokers' addresses, so these are fixed: loopback addresses that no other test uses. A
    /// lock keeps concurrent test runs apart.
    fn over(self, directory: impl Fn(&str) -> TempDir) -> Opened {
        let path = std::env::temp_dir().join(format!("ringlog-fixture-{}.lock", self.name));
        let lock = File::open(&path).or_else(|_| File::create(&path)).expect("the lock file can be created");
        lock.lock().expect("the file can be locked");
        let directories: Vec<TempDir> = self.ids().iter().map(|id| directory(&id.to_string())).collect();
        let paths = directories.iter().map(|directory| directory.path().to_owned()).collect();
        let hosts = (1..).map(|id| format!("127.30.{}.{id}", self.brokers));
        let places = directories.into_iter().zip(hosts).map(|(directory, host)| {
            (directory, format!("{host}:1092"), (self.brokers > 1).then(|| format!("{host}:1093")))
        });
        let mut cluster = Cluster::stopped(places, &[]);
        for id in self.ids() {
            for name in &self.names(id)[1..] {
                cluster.adopt_data_dir(id, directory(name));
            }
        }
        let state = State::new(self.release, || directory(STORE));
        state.configure(&mut cluster, &[]);
        Opened { cluster, directories: paths, state, _addresses: lock }
    }

    fn unpack(self, name: &str) -> TempDir {
        let (directory, archive) = (folder(), self.archive());
        let into = utf8(directory.path());
        run("tar", &["-xzf", utf8(&archive), "--no-same-owner", "--strip-components=1", "-C", into, name])
            .expect("the archive can be extracted");
        // The tests upgrade a broker in place. With the recorded time, it would recognize a copy and upload nothing.
        run("touch", &["--no-create", utf8(&directory.path().join(CURRENT))]).expect("its time can be set");
        directory
    }

    /// Extracts the first data directory of one broker, which has its metadata log.
    ///
    /// # Panics
    /// When `tar` fails.
    #[must_use]
    pub fn extract(self, id: i32) -> TempDir {
        self.unpack(&id.to_string())
    }

    /// Extracts all data directories of one broker.
    pub(super) fn extract_all(self, id: i32) -> Vec<TempDir> {
        self.names(id).iter().map(|name| self.unpack(name)).collect()
    }

    /// Extracts all data directories, and the object store. The brokers have `--upgrade` if the release needs it.
    #[must_use]
    pub fn open(self) -> Opened {
        let mut opened = self.over(|name| self.unpack(name));
        opened.cluster.use_upgrade(self.release.level < LEVEL_FLOOR);
        opened
    }

    /// What the released binary served, but with the features of a cluster at the floor.
    ///
    /// # Panics
    /// When the listing is missing.
    #[must_use]
    pub fn expected(self) -> Lines {
        let listing = std::fs::read_to_string(self.listing()).expect("the listing is readable");
        let floor = std::fs::read_to_string(self.of(V0_5).listing()).expect("the listing is readable");
        let is_feature = |line: &&str| line.starts_with("feature ");
        let lines = listing.lines().filter(|line| !is_feature(line));
        lines.chain(floor.lines().filter(is_feature)).map(str::to_owned).collect()
    }

    /// Writes the archive and the listing. The first round ends with a clean stop, which puts it into segments and
    /// checkpoints. The second ends with SIGKILL, which leaves it in the WAL.
    ///
    /// # Panics
    /// When a broker or `tar` fails.
    pub fn record(self) {
        let ids = self.ids();
        let mut opened = self.over(neutral_directory);
        let Opened { cluster, state, .. } = &mut opened;
        let drives = (self.release.format >= gathered::FORMAT).then(|| Drives::mount(cluster, &ids));
        cluster.start_again(&ids);
        let address = cluster.broker(1).address.clone();
        let contents = Contents(&address);
        contents.wait_in_sync(ids.len());
        state.create(cluster);
        state.write(cluster, 0);
        ids.iter().for_each(|id| cluster.take(*id).stop());
        if let Some(drives) = &drives {
            state.configure(cluster, gathered::SETTINGS);
            drives.slow_down();
        }
        cluster.start_again(&ids);
        contents.wait_in_sync(ids.len());
        state.write(cluster, 1);
        if self.release.has_features {
            features::write_directly(cluster);
        }
        let (producer_id, _) = cluster.client(1).producer_id();
        contents.produce("idempotent", 0, &idempotent_batch(producer_id));
        if let Some(store) = &state.store {
            store.back_up(cluster);
        }
        state.verify(cluster);
        drives.iter().for_each(|drives| drives.saturate(cluster));
        let listing: Vec<String> = contents.read().into_iter().collect();
        ids.iter().for_each(|id| cluster.take(*id).kill());
        if let Some(drives) = drives {
            drives.unmount();
            assert!(ids.iter().all(|id| gathered::has_run(&cluster.data_dirs(*id))), "a WAL has no run");
        }
        std::fs::write(self.listing(), listing.join("\n") + "\n").expect("the listing can be written");
        self.pack(&opened);
    }

    fn pack(self, opened: &Opened) {
        let staging = neutral_directory("staging");
        let of_broker = |id| self.names(id).into_iter().zip(opened.cluster.data_dirs(id));
        let store = opened.state.store.iter().map(|store| (STORE.to_owned(), store.0.path().to_owned()));
        let members: Vec<_> = self.ids().into_iter().flat_map(of_broker).chain(store).collect();
        for (name, directory) in &members {
            std::fs::rename(directory, staging.path().join(name)).expect("both are on one file system");
        }
        let archive = self.archive();
        let mut args = vec!["-I", "gzip -9", "-cf", utf8(&archive), "-C", utf8(staging.path())];
        args.extend(["--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
        args.extend(members.iter().map(|(name, _)| name.as_str()));
        run("tar", &args).expect("the archive can be written");
    }
}

//! What the configured paths hold, whether they belong together, and which of them is the home.

use super::counters::{CounterFile, Counters};
use super::membership::Membership;
use crate::cluster::metadata::directories::mutant::{self, Mutant};
use crate::control_plane::files::version_file::{self, VersionFile};
use ringlog_storage::disk::{Disk, Open};
use ringlog_storage::layout;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The setting with which the operator gives up a home. Its value is the lost identity, so it works only once.
pub const REPLACE_HOME: &str = "ringlog.replace.metadata.log";
/// Exists in a `metadata.log.dir` that has a Raft log.
const SEPARATE_LOG: &str = "raft/current";

/// A configured path. It need not exist.
#[derive(Clone, Copy)]
pub struct Location<'a> {
    /// As it is shown and registered.
    pub path: &'a str,
    /// Rooted at the path.
    pub disk: &'a dyn Disk,
}

/// All configured paths of a broker.
pub struct Locations<'a> {
    /// `log.dirs`, in any order. Not empty.
    pub data: Vec<Location<'a>>,
    /// `metadata.log.dir`, unless it is one of those.
    pub metadata: Option<Location<'a>>,
}

/// Where the node's identity is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Home {
    /// In this one of [`Locations::data`]. Until a broker has several, that is so even with `metadata.log.dir`.
    Data(usize),
    /// In [`Locations::metadata`].
    Separate,
}

pub(super) struct Formatted {
    pub path: String,
    pub version: VersionFile,
    pub membership: Option<Membership>,
    pub counters: CounterFile,
}

impl Formatted {
    pub fn id(&self) -> Uuid {
        self.version.directory_id
    }

    pub fn start(&self) -> u64 {
        self.membership.as_ref().map_or(0, |it| it.start)
    }

    pub fn original(&self) -> Uuid {
        self.membership.as_ref().map_or(self.id(), |it| it.original)
    }

    pub fn check_start(&self, expected: u64) -> Result<(), String> {
        if self.start() >= expected {
            return Ok(());
        }
        Err(format!(
            "{} is an old copy: its start count is {}, but the directory has reached {expected}. Put the current \
             directory back, or start without this one",
            self.path,
            self.start()
        ))
    }

    fn check_counter(&self, expected: u64) -> Result<(), String> {
        if self.counters.counter >= expected || mutant::on(Mutant::CountersIgnored) {
            return Ok(());
        }
        Err(format!(
            "{} is an old copy, and may lack acknowledged records: its counter is {}, but the directory has reached \
             {expected}. Put the current directory back, or give it up as docs/operating/disks.md describes",
            self.path, self.counters.counter
        ))
    }
}

pub(super) enum Found {
    /// New, or not mounted.
    Empty,
    Unreadable(String),
    Formatted(Box<Formatted>),
}

impl Found {
    fn read(node_id: i32, Location { path, disk }: Location<'_>) -> Result<Found, String> {
        version_file::check_format(disk).map_err(|why| format!("{path}: {why}"))?;
        let version = match version_file::read_any(disk) {
            Ok(Some(version)) => version,
            Ok(None) if layout::holds_data(disk).is_ok_and(|holds| !holds) => return Ok(Found::Empty),
            Ok(None) => return Ok(Found::Unreadable("it has data but no VERSION file".to_owned())),
            Err(why) => return Ok(Found::Unreadable(why)),
        };
        if version.node_id != node_id {
            return Err(format!(
                "{path} belongs to node {}, not to node {node_id}: correct --node-id, or list only this broker's \
                 directories",
                version.node_id
            ));
        }
        let files = Membership::read(disk).and_then(|membership| Ok((membership, CounterFile::read(disk)?)));
        Ok(files.map_or_else(Found::Unreadable, |(membership, counters)| {
            Found::Formatted(Box::new(Formatted { path: path.to_owned(), version, membership, counters }))
        }))
    }

    pub fn formatted(&self) -> Option<&Formatted> {
        if let Found::Formatted(formatted) = self { Some(formatted) } else { None }
    }
}

/// What [`inspect`] has found.
pub struct Inventory {
    pub(super) node_id: i32,
    /// The index in [`Locations::data`], the path and its contents, sorted by path.
    pub(super) data: Vec<(usize, String, Found)>,
    metadata: Option<Found>,
    /// Also if `metadata.log.dir` is not the home.
    metadata_counters: Option<CounterFile>,
    has_separate_log: bool,
}

/// Reads every path, and changes nothing.
///
/// # Errors
/// One line, if a directory is listed twice, belongs to another broker, is an old copy or has a newer format.
pub fn inspect(node_id: i32, locations: &Locations<'_>) -> Result<Inventory, String> {
    let mut data = Vec::new();
    for (index, location) in locations.data.iter().enumerate() {
        data.push((index, location.path.to_owned(), Found::read(node_id, *location)?));
    }
    data.sort_by(|a, b| a.1.cmp(&b.1));
    let metadata = locations.metadata.map(|location| Found::read(node_id, location)).transpose()?;
    let has_separate_log =
        locations.metadata.is_some_and(|it| it.disk.open(SEPARATE_LOG, Open::Read).is_ok());
    let metadata_counters = locations.metadata.and_then(|it| CounterFile::read(it.disk).ok());
    let inventory = Inventory { node_id, data, metadata, metadata_counters, has_separate_log };
    inventory.check()?;
    Ok(inventory)
}

impl Inventory {
    /// Whether no directory has been used yet, so that any can become the home.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.all().next().is_none()
    }

    /// The node's identity, once it has had several directories.
    #[must_use]
    pub fn identity(&self) -> Option<Uuid> {
        self.newest().map(|membership| membership.identity)
    }

    /// The position of the original directory, unless it is missing, or known to have failed or been dropped.
    #[must_use]
    pub fn original(&self) -> Option<usize> {
        let newest = self.newest()?;
        let (index, original) = self.find(newest.sibling(newest.original)?.id)?;
        (!self.is_marked(original.id(), original.start())).then_some(index)
    }

    /// Finds the home.
    ///
    /// # Errors
    /// One line, if it is lost or an old copy.
    pub fn home(&self) -> Result<Home, String> {
        let Some(newest) = self.newest() else { return self.first_home() };
        let found = match self.separate() {
            Some(separate) => (separate.id() == newest.identity).then_some((Home::Separate, separate)),
            None => {
                let lacks_log = self.metadata.is_some() && !self.has_separate_log;
                self.find(newest.identity)
                    .filter(|(_, it)| !(lacks_log && it.version.metadata_log_dir.is_some()))
                    .map(|(index, it)| (Home::Data(index), it))
            }
        };
        let Some((home, formatted)) = found else {
            return Err(format!(
                "the directory with this broker's metadata log, last seen at {}, is missing or unreadable; nothing was \
                 changed. Mount it and name it in log.dirs or metadata.log.dir. {}",
                newest.home_path,
                Inventory::replacement_hint(newest.identity)
            ));
        };
        let current = self.memberships().filter(|it| it.identity == newest.identity);
        formatted.check_start(current.map(|it| it.home_start).max().unwrap_or(0))?;
        Ok(home)
    }

    /// The sentence that tells the operator how to give up a home.
    #[must_use]
    pub fn replacement_hint(identity: Uuid) -> String {
        format!(
            "If the metadata log is lost and the other voters are running, start with --set {REPLACE_HOME}={identity}"
        )
    }

    /// The refusal to start on a home that has been replaced.
    #[must_use]
    pub fn retired_message(path: &str, identity: Uuid) -> String {
        format!(
            "the metadata log in {path} has been replaced: mount and list the directory that has the new one. {}",
            Inventory::replacement_hint(identity)
        )
    }

    /// Where [`Inventory::replace_home`] puts the new home: in `metadata.log.dir`, else in a surviving data directory.
    ///
    /// # Errors
    /// One line, if there is no such place.
    pub fn replacement(&self) -> Result<Home, String> {
        let retired = self.retired();
        // A data directory's id becomes the identity, so it must never have voted.
        let is_unused = |id| !retired.contains(&id) && Some(id) != self.identity();
        let home = match &self.metadata {
            Some(Found::Empty) if !self.has_separate_log => Some(Home::Separate),
            Some(_) => None,
            None => self
                .formatted()
                .filter(|(_, it)| is_unused(it.id()))
                .max_by_key(|(_, it)| (!self.is_marked(it.id(), it.start()), it.start()))
                .map(|(index, _)| Home::Data(index)),
        };
        home.ok_or_else(|| {
            "the new metadata log needs a directory that has never held one: set metadata.log.dir to an empty directory"
                .to_owned()
        })
    }

    /// Gives the node a new identity and a home without a Raft log, with which it must join its cluster and never found
    /// one. `new_id` is used for a separate home. The other directories change only once the cluster has responded.
    ///
    /// # Errors
    /// One line, if there is no place for the home or it cannot be written.
    pub fn replace_home(&self, locations: &Locations<'_>, new_id: Uuid) -> Result<(), String> {
        let home = self.replacement()?;
        let latest = self.all().max_by_key(|it| it.start());
        let (newest, latest) = self.newest().zip(latest).ok_or("no data directory has survived")?;
        let (location, own) = match home {
            Home::Data(index) => (locations.data[index], self.at(home)),
            Home::Separate => (locations.metadata.expect("it was inspected"), None),
        };
        let version = VersionFile {
            cluster_id: latest.version.cluster_id,
            metadata_log_dir: None,
            ..own.map_or_else(|| new_version(&latest.version, new_id), |own| own.version.clone())
        };
        let membership = Membership {
            identity: version.directory_id,
            retired: self.retired().into_iter().chain([newest.identity]).collect(),
            is_rejoining: true,
            home_path: location.path.to_owned(),
            home_start: 0,
            ..own.and_then(|own| own.membership.as_ref()).unwrap_or(newest).clone()
        };
        write_both(location.disk, &version, &membership, own.is_none())
            .map_err(|why| format!("{}: {why}", location.path))
    }

    /// The home of a broker that has had at most one directory.
    fn first_home(&self) -> Result<Home, String> {
        if let Some((index, _)) = self.formatted().next() {
            return Ok(Home::Data(index));
        }
        for (_, path, found) in &self.data {
            if let Found::Unreadable(why) = found {
                return Err(format!(
                    "{path} may hold the metadata log, but {why}; repair it, or start without it"
                ));
            }
        }
        Ok(Home::Data(self.data[0].0))
    }

    fn check(&self) -> Result<(), String> {
        let Some(reference) = self.all().max_by_key(|it| it.start()) else { return Ok(()) };
        if let Some(other) = self.all().find(|it| it.original() != reference.original()) {
            return Err(format!(
                "{} belongs to another {} than {}: list only this broker's directories, or empty ones",
                other.path,
                if other.version.cluster_id == reference.version.cluster_id { "broker" } else { "cluster" },
                reference.path
            ));
        }
        let reached = self.counters().reached;
        for (index, directory) in self.formatted() {
            if let Some((_, copy)) =
                self.formatted().find(|(at, it)| *at != index && it.id() == directory.id())
            {
                return Err(format!(
                    "{} and {} are the same data directory, or one is a copy of the other: list only the current one",
                    directory.path, copy.path
                ));
            }
            directory.check_start(self.remembered_start(directory.id()))?;
            directory.check_counter(reached.get(&directory.id()).copied().unwrap_or(0))?;
        }
        Ok(())
    }

    /// The counters as the directories that are present have them, with none online yet.
    pub(super) fn counters(&self) -> Counters {
        let (mut latest, mut reached) = (0, BTreeMap::new());
        for file in self.formatted().map(|(_, it)| &it.counters).chain(&self.metadata_counters) {
            // A directory's own counter is not taken as reached: a killed process may not have synced it.
            latest = file.reached.values().copied().fold(latest.max(file.counter), u64::max);
            for (id, counter) in &file.reached {
                let highest: &mut u64 = reached.entry(*id).or_default();
                *highest = (*highest).max(*counter);
            }
        }
        Counters { latest, reached, ..Counters::default() }
    }

    /// The last start that registered a directory, according to the directories that are present.
    pub(super) fn remembered_start(&self, id: Uuid) -> u64 {
        self.memberships().filter_map(|it| it.sibling(id)).map(|sibling| sibling.start).max().unwrap_or(0)
    }

    pub(super) fn formatted(&self) -> impl Iterator<Item = (usize, &Formatted)> {
        self.data.iter().filter_map(|(index, _, found)| Some((*index, found.formatted()?)))
    }

    pub(super) fn find(&self, id: Uuid) -> Option<(usize, &Formatted)> {
        self.formatted().find(|(_, it)| it.id() == id)
    }

    pub(super) fn at(&self, home: Home) -> Option<&Formatted> {
        match home {
            Home::Data(index) => self.formatted().find(|(at, _)| *at == index).map(|(_, it)| it),
            Home::Separate => self.separate(),
        }
    }

    /// `metadata.log.dir`, once it no longer depends on a data directory.
    fn separate(&self) -> Option<&Formatted> {
        self.metadata.as_ref()?.formatted().filter(|it| it.membership.is_some())
    }

    fn all(&self) -> impl Iterator<Item = &Formatted> {
        self.formatted().map(|(_, it)| it).chain(self.separate())
    }

    pub(super) fn memberships(&self) -> impl Iterator<Item = &Membership> {
        self.all().filter_map(|it| it.membership.as_ref())
    }

    pub(super) fn retired(&self) -> BTreeSet<Uuid> {
        self.memberships().flat_map(|it| &it.retired).copied().collect()
    }

    fn newest(&self) -> Option<&Membership> {
        let retired = self.retired();
        self.memberships().max_by_key(|it| (!retired.contains(&it.identity), it.start))
    }

    /// Whether a directory has failed since `start`, the last start that used it.
    pub(super) fn is_marked(&self, id: Uuid, start: u64) -> bool {
        self.memberships().any(|it| it.start >= start && it.sibling(id).is_some_and(|sibling| sibling.failed))
    }
}

/// The `VERSION` of a new directory of the broker that `sibling` belongs to.
pub(super) fn new_version(sibling: &VersionFile, directory_id: Uuid) -> VersionFile {
    VersionFile { directory_id, founder_level: None, clean: true, lost: Vec::new(), ..sibling.clone() }
}

/// Writes both files, and raises the format. After a crash in between, a new directory still counts as empty, and older
/// versions already refuse an existing one.
pub(super) fn write_both(
    disk: &dyn Disk,
    version: &VersionFile,
    membership: &Membership,
    is_new: bool,
) -> Result<(), String> {
    let version = version.clone().with_siblings();
    let written = match is_new {
        true => membership.write(disk).and_then(|()| version_file::write(disk, &version)),
        false => version_file::write(disk, &version).and_then(|()| membership.write(disk)),
    };
    written.map_err(|e| format!("the directory cannot be written: {e}"))
}

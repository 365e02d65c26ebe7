//! Which directories a start uses, given current metadata. The first row that fits decides:
//!
//! | the directory | then |
//! |---|---|
//! | was dropped | not used |
//! | is known, and at none of the paths | offline |
//! | has a lower start count than it has registered | the start is refused |
//! | has failed, is not the home, no retry is requested, and another one is usable | offline |
//! | is new, and a known one is at none of the paths | not used: it may be that one's mount point |
//! | any other | online |

use super::counters::Counters;
use super::inventory::{Formatted, Found, Home, Inventory, Locations, new_version, write_both};
use super::membership::{Membership, Sibling, mark_failed};
use crate::base::escape::CommandLine;
use crate::cluster::metadata::Image;
use crate::cluster::metadata::directories::{DirectoryReport, DirectoryState};
use crate::control_plane::files::version_file::{self, VersionFile};
use uuid::Uuid;

/// Whether a failure is ENFILE or EMFILE, which no directory is to blame for. It takes the message, because an error
/// loses its code when it gains context.
#[must_use]
pub fn is_open_file_limit(reason: &str) -> bool {
    reason.contains("(os error 23)") || reason.contains("(os error 24)")
}

/// A directory that this process uses.
#[derive(Clone, Debug)]
pub struct Online {
    /// Its position in [`Locations::data`].
    pub index: usize,
    /// Its id.
    pub id: Uuid,
    /// Its path.
    pub path: String,
    /// It is empty until [`Plan::prepare`] formats it.
    pub is_new: bool,
    /// It has been registered, so recovery must find a WAL.
    pub expects_data: bool,
    registered_start: u64,
}

/// A directory whose replicas are offline.
#[derive(Clone, Debug)]
pub struct Offline {
    /// Its id.
    pub id: Uuid,
    /// Where it was last seen.
    pub path: String,
    /// `Missing` or `Failed`.
    pub state: DirectoryState,
    /// The cause, for the operator.
    pub reason: String,
    registered_start: u64,
}

/// The directories of one start.
#[derive(Debug)]
pub struct Plan {
    /// Never empty. After recovery, the position is the volume.
    pub online: Vec<Online>,
    /// The known directories that are neither online nor dropped.
    pub offline: Vec<Offline>,
    /// Listed paths that are not used, each with the reason.
    pub unused: Vec<(String, String)>,
    home: Home,
    home_version: VersionFile,
    /// What all directories get, but for the siblings.
    membership: Membership,
    counters: Counters,
    /// The home's counter, if it is a data directory.
    home_counter: u64,
    has_table: bool,
    /// The broker has, or has had, several directories.
    has_several: bool,
}

impl Plan {
    /// Applies the table above, and changes nothing. `new_id` is called once for each new directory.
    ///
    /// # Errors
    /// One line with the reason why the broker must not start.
    pub fn decide(
        inventory: &Inventory,
        image: &Image,
        new_id: &mut dyn FnMut() -> Uuid,
    ) -> Result<Plan, String> {
        let home = inventory.home()?;
        let own = inventory.at(home).ok_or("VERSION has disappeared from the data directory")?;
        let has_table = !image.directories(inventory.node_id).is_empty();
        let mut plan = Plan {
            online: Vec::new(),
            offline: Vec::new(),
            unused: Vec::new(),
            home,
            home_version: VersionFile { cluster_id: image.cluster_id(), ..own.version.clone() },
            membership: next_membership(inventory, own, image)?,
            counters: inventory.counters(),
            home_counter: own.counters.counter,
            has_table,
            has_several: has_table || inventory.identity().is_some(),
        };
        if !plan.has_several && inventory.data.len() > 1 {
            check_replacement(image, own)?;
        }
        plan.add_absent(inventory, image);
        let blocker = plan.offline.first().map(|absent| {
            let path = &absent.path;
            let drop = CommandLine::new("ringlog disk drop").operand(inventory.node_id).operand(path);
            format!(
                "it is not formatted while {path} is missing: mount that directory, or give it up with `{drop}`, \
                 and restart"
            )
        });
        plan.add_formatted(inventory, image, blocker.as_deref())?;
        for (index, path, found) in &inventory.data {
            let (index, path) = (*index, path.clone());
            match (found, &blocker) {
                (Found::Formatted(_), _) => {}
                (Found::Unreadable(why), _) | (Found::Empty, Some(why)) => {
                    plan.unused.push((path, why.clone()))
                }
                (Found::Empty, None) => {
                    let id = new_id();
                    plan.online.push(Online {
                        index,
                        id,
                        path,
                        is_new: true,
                        expects_data: false,
                        registered_start: 0,
                    });
                }
            }
        }
        plan.check_usable()?;
        Ok(plan)
    }

    fn add_absent(&mut self, inventory: &Inventory, image: &Image) {
        let mut add = |id, path: &str, registered_start| {
            if inventory.find(id).is_some() {
                return;
            }
            let state = match has_failed(inventory, image, id, registered_start) {
                true => DirectoryState::Failed,
                false => DirectoryState::Missing,
            };
            let reason = "it is not mounted, not listed or unreadable".to_owned();
            self.offline.push(Offline { id, path: path.to_owned(), state, reason, registered_start });
        };
        for known in
            image.directories(inventory.node_id).iter().filter(|it| it.state != DirectoryState::Dropped)
        {
            add(known.id, &known.path, known.start);
        }
        if !self.has_table {
            // Without a table, every replica is in the original directory.
            let original = self.membership.original;
            let remembered = inventory.memberships().find_map(|it| it.sibling(original));
            add(original, remembered.map_or("unknown", |sibling| &sibling.path), 0);
        }
        // The metadata of a quorum recovery may be older than a directory.
        let is_recovered = image.broker(inventory.node_id).is_some_and(|broker| broker.start == 0);
        let own = inventory.at(self.home).and_then(|home| home.membership.as_ref()).filter(|_| is_recovered);
        for Sibling { id, path, start, .. } in own.iter().flat_map(|it| &it.siblings) {
            if *start > 0
                && *id != self.membership.original
                && image.directory(inventory.node_id, *id).is_none()
            {
                add(*id, path, *start);
            }
        }
    }

    fn add_formatted(
        &mut self,
        inventory: &Inventory,
        image: &Image,
        blocker: Option<&str>,
    ) -> Result<(), String> {
        let mut failed = Vec::new();
        for (index, directory) in inventory.formatted() {
            let (id, path) = (directory.id(), directory.path.clone());
            let is_home = self.home == Home::Data(index);
            let known = image.directories(inventory.node_id).iter().find(|it| it.id == id);
            if known.is_some_and(|it| it.state == DirectoryState::Dropped) {
                let fix = if is_home {
                    "it only holds the metadata log"
                } else {
                    "empty it to use the drive again"
                };
                self.unused.push((path, format!("it was dropped; {fix}")));
                continue;
            }
            // A fresh home has a VERSION before the metadata can show that other directories exist.
            if let Some(why) = blocker.filter(|_| known.is_none() && directory.membership.is_none()) {
                self.unused.push((path, why.to_owned()));
                continue;
            }
            let known_start = known.map_or(0, |it| it.start);
            directory.check_start(known_start)?;
            let expects_data = known_start > 0 || image.relies_on_directory(inventory.node_id, id);
            // If the metadata are older than the directory, only its siblings record that it has been used.
            let registered_start = known.map_or_else(|| inventory.remembered_start(id), |it| it.start);
            let online = Online { index, id, path, is_new: false, expects_data, registered_start };
            match !is_home && has_failed(inventory, image, id, directory.start()) {
                true => failed.push(online),
                false => self.online.push(online),
            }
        }
        if self.online.is_empty() {
            self.online.append(&mut failed);
        }
        failed
            .into_iter()
            .for_each(|directory| self.add_failed(directory, "it failed in an earlier run".to_owned()));
        Ok(())
    }

    fn add_failed(&mut self, Online { id, path, registered_start, .. }: Online, reason: String) {
        self.offline.push(Offline { id, path, state: DirectoryState::Failed, reason, registered_start });
    }

    fn check_usable(&self) -> Result<(), String> {
        if !self.online.is_empty() {
            return Ok(());
        }
        let (path, reason) = self.unused.first().expect("each listed path is unused");
        Err(format!("no data directory is usable; {path}: {reason}"))
    }

    /// Formats the new directories, raises the format of the others, and counts this start in each. A directory that
    /// cannot be written [fails](Plan::fail). A broker that has only ever had one directory writes nothing.
    ///
    /// # Errors
    /// One line, if the home cannot be written or no directory is left.
    pub fn prepare(&mut self, locations: &Locations<'_>) -> Result<(), String> {
        self.has_several |= self.online.len() > 1;
        if !self.has_several {
            return Ok(());
        }
        // The home is first: older versions must refuse the broker before a second directory exists.
        let data_home = if let Home::Data(index) = self.home { Some(locations.data[index]) } else { None };
        if let Some(separate) = locations.metadata {
            separate.path.clone_into(&mut self.membership.home_path);
        }
        for home in data_home.into_iter().chain(locations.metadata) {
            write_both(home.disk, &self.home_version, &self.membership(), false)
                .map_err(|why| format!("{}: {why}", home.path))?;
        }
        let mut failures = Vec::new();
        for at in 0..self.online.len() {
            match self.prepare_one(&self.online[at], locations) {
                Ok(()) => self.online[at].is_new = false,
                Err(why) => failures.push((self.online[at].id, why)),
            }
        }
        failures.into_iter().try_for_each(|(id, why)| self.fail(locations, id, why))
    }

    fn prepare_one(&self, directory: &Online, locations: &Locations<'_>) -> Result<(), String> {
        if self.home == Home::Data(directory.index) {
            return Ok(());
        }
        let disk = locations.data[directory.index].disk;
        // Read again: the caller has locked the directory only after it was inspected.
        let own = match version_file::read_any(disk)? {
            None if directory.is_new => new_version(&self.home_version, directory.id),
            Some(own) if own.directory_id == directory.id => own,
            _ => return Err("its VERSION file changed during the start".to_owned()),
        };
        let VersionFile { cluster_id, metadata_log_dir, .. } = self.home_version.clone();
        write_both(
            disk,
            &VersionFile { cluster_id, metadata_log_dir, ..own },
            &self.membership(),
            directory.is_new,
        )
    }

    /// Takes one of [`Plan::online`] offline, because it cannot be written or recovered.
    ///
    /// # Errors
    /// One line, if it was the last one or the reason is an open file limit.
    pub fn fail(&mut self, locations: &Locations<'_>, id: Uuid, reason: String) -> Result<(), String> {
        if is_open_file_limit(&reason) {
            return Err(reason);
        }
        let directory =
            self.online.remove(self.online.iter().position(|it| it.id == id).expect("it is online"));
        if self.online.is_empty() {
            if !self.has_several {
                return Err(reason);
            }
            // With this mark, the next start tries the directories that failed earlier too.
            self.mark(locations, id);
            return Err(format!("no data directory is usable; {}: {reason}", directory.path));
        }
        match directory.is_new {
            true => self.unused.push((directory.path, reason)),
            false => self.add_failed(directory, reason),
        }
        Ok(())
    }

    fn mark(&self, locations: &Locations<'_>, failed: Uuid) {
        let others = self.online.iter().filter(|it| it.id != failed).map(|it| locations.data[it.index]);
        mark_failed(&others.chain(locations.metadata).map(|it| it.disk).collect::<Vec<_>>(), failed);
    }

    /// The directories to register with, the original first. `total_bytes` is the size of an online one.
    #[must_use]
    pub fn reports(&self, total_bytes: &dyn Fn(&Online) -> u64) -> Vec<DirectoryReport> {
        if !self.has_table && self.online.len() + self.offline.len() == 1 {
            return Vec::new();
        }
        let report = |id, path: &str, state, start, total_bytes| DirectoryReport {
            id,
            path: path.to_owned(),
            state,
            start,
            total_bytes,
            misplaced: Vec::new(),
        };
        let start = self.membership.start;
        let online = self
            .online
            .iter()
            .map(|it| report(it.id, &it.path, DirectoryState::Online, start, total_bytes(it)));
        let offline = self.offline.iter().map(|it| report(it.id, &it.path, it.state, it.registered_start, 0));
        let mut reports: Vec<_> = online.chain(offline).collect();
        reports.sort_by_key(|it| it.id != self.membership.original);
        reports
    }

    /// Records the registration in the online directories. The others keep their `clean` and `lost` until they return.
    /// Returns the counters, which it has advanced once.
    ///
    /// # Errors
    /// One line, if a directory cannot be written. It is then marked as failed, and the process must end.
    pub fn note_registered(&mut self, locations: &Locations<'_>) -> Result<Counters, String> {
        let start = self.membership.start;
        (self.membership.home_start, self.membership.is_rejoining) = (start, false);
        self.online.iter_mut().for_each(|it| it.registered_start = start);
        let membership = self.has_several.then(|| self.membership());
        if let Some((home, membership)) = locations.metadata.zip(membership.as_ref()) {
            membership.write(home.disk).map_err(|e| format!("{} cannot be written: {e}", home.path))?;
        }
        for directory in &self.online {
            let disk = locations.data[directory.index].disk;
            let written = membership.iter().try_for_each(|it| it.write(disk));
            if let Err(e) = written.and_then(|()| version_file::note_registered(disk)) {
                self.mark(locations, directory.id);
                return Err(format!("{} cannot be written: {e}", directory.path));
            }
        }
        let online: Vec<_> = self.online.iter().map(|it| (it.index, it.id)).collect();
        let idle_home = match self.home {
            Home::Data(index) if online.iter().all(|(at, _)| *at != index) => {
                Some((index, self.home_counter))
            }
            _ => None,
        };
        let mut counters = Counters { online, idle_home, ..self.counters.clone() };
        // A full disk must not prevent the start. The next advance tries again.
        let _ = counters.advance(locations);
        Ok(counters)
    }

    fn membership(&self) -> Membership {
        let sibling = |id, path: &str, start, failed| Sibling { id, path: path.to_owned(), start, failed };
        let online = self.online.iter().map(|it| sibling(it.id, &it.path, it.registered_start, false));
        let offline = self.offline.iter();
        let offline = offline
            .map(|it| sibling(it.id, &it.path, it.registered_start, it.state == DirectoryState::Failed));
        Membership { siblings: online.chain(offline).collect(), ..self.membership.clone() }
    }
}

fn has_failed(inventory: &Inventory, image: &Image, id: Uuid, start: u64) -> bool {
    match image.directories(inventory.node_id).iter().find(|it| it.id == id) {
        Some(known) if known.is_retry_requested => false,
        Some(known) if known.state == DirectoryState::Failed => true,
        _ => inventory.is_marked(id, start),
    }
}

/// What this start writes to the directories. Refuses a home that was replaced while it was away.
fn next_membership(inventory: &Inventory, home: &Formatted, image: &Image) -> Result<Membership, String> {
    let table = image.directories(inventory.node_id);
    let before = home.membership.clone().unwrap_or_default();
    let registered =
        image.broker(inventory.node_id).filter(|_| !table.is_empty()).map(|broker| broker.directory);
    let mut retired = inventory.retired();
    let is_replaced = registered.is_some_and(|it| it != home.id() && !retired.contains(&it));
    if is_replaced && home.membership.is_some() && !before.is_rejoining {
        return Err(Inventory::retired_message(&home.path, home.id()));
    }
    retired.extend(inventory.memberships().map(|it| it.identity).chain(registered));
    retired.remove(&home.id());
    let starts = inventory.memberships().map(|it| it.start).chain(table.iter().map(|it| it.start));
    Ok(Membership {
        original: home.original(),
        identity: home.id(),
        retired,
        home_path: home.path.clone(),
        start: starts.max().unwrap_or(0) + 1,
        ..before
    })
}

/// Refuses several new directories in place of one that has sole copies. It may only be unmounted, and could not return.
fn check_replacement(image: &Image, home: &Formatted) -> Result<(), String> {
    let node = home.version.node_id;
    let is_replacing = image.broker(node).is_some_and(|broker| broker.directory != home.id());
    let sole = if is_replacing { image.sole_copies(node) } else { Vec::new() };
    match sole.first() {
        None => Ok(()),
        Some(partition) => Err(format!(
            "the directory that node {node} last ran on has the only complete copy of {partition}, and is missing: empty \
             {0}, then mount and list that directory. If it is lost, start once with only {0}",
            home.path
        )),
    }
}

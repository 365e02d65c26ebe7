//! Carries out the [start-up rules](ringlog_machine::control_plane::files::directories) on the host: creates, checks, locks and recovers
//! the directories.

mod counting;
mod paths;

use super::Options;
use super::data::{self, Recovery};
use super::space::{self, Space};
use crate::control::metadata_dir::{self, MetadataDir};
use crate::control::start::DataFolder;
use crate::control::usable_id;
use crate::host;
use crate::host::drives::file_system_of;
use crate::host::file_system::Medium;
use crate::logging;
use crate::node::{DataDir, IndexList};
use crate::shard::NodeState;
use counting::Counting;
use paths::Paths;
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::cluster::config::BrokerConfig;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::directories::DirectoryState;
use ringlog_machine::control_plane::files::directories::{
    Home, Inventory, Membership, Online, Plan, REPLACE_HOME, inspect,
};
use ringlog_machine::control_plane::files::version_file::{self, VersionFile};
use ringlog_storage::disk::{Disk, RealDisk};
use ringlog_storage::recovery::Recovered;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use uuid::Uuid;

/// A broker's directories. Those in use stay locked as long as the value lives.
pub(super) struct Directories {
    paths: Arc<Paths>,
    medium: Medium,
    home: Home,
    /// By position in `paths.data`.
    locks: BTreeMap<usize, File>,
    metadata_dir: Option<MetadataDir>,
    /// Set once the broker has had several directories.
    identity: Option<Uuid>,
    /// The position of the original directory, unless it is offline.
    original: Option<usize>,
    counting: Option<Counting>,
}

impl Directories {
    /// Finds and locks the home, and touches no other directory. Afterwards `options.data_dir` is the home, and the
    /// setting `log.dirs` lists all data directories.
    pub fn open(options: &mut Options, config: &BrokerConfig, medium: Medium) -> Result<Directories, String> {
        let metadata = config.metadata_log_dir.as_deref();
        let paths = Arc::new(Paths::of(&options.data_dir, &options.settings, metadata.map(Path::new))?);
        let has_several = paths.data.len() > 1
            || paths.data.iter().chain(&paths.metadata).any(|it| it.path.join(Membership::PATH).exists());
        let (home, locks) = (Home::Data(0), BTreeMap::new());
        let mut this = Directories {
            paths,
            medium,
            home,
            locks,
            metadata_dir: None,
            identity: None,
            original: None,
            counting: None,
        };
        let given_up = if has_several { this.find_home(options, config)? } else { None };
        let home = this.home_path().to_owned();
        match this.home {
            Home::Data(index) => {
                create(&home, medium).map_err(|why| this.with_hint(why))?;
                this.locks.insert(index, host::take_directory(&home)?);
            }
            Home::Separate => this.metadata_dir = Some(MetadataDir::open(&home, medium)?),
        }
        if let Some(inventory) = given_up {
            inventory.replace_home(&this.paths.locations(), usable_id())?;
            logging::warn!(directory = %home.display(), "replacing the lost metadata log: rejoining the cluster");
        }
        if this.home != Home::Separate {
            this.metadata_dir = metadata_dir::find(&home, options.node_id, metadata, medium)?;
        }
        if !has_several && this.metadata_dir.is_some() {
            // Refuses an old copy without waiting for a quorum.
            inspect(options.node_id, &this.paths.locations())?;
        }
        let listed: Vec<_> = this.paths.data.iter().map(|it| it.path.display().to_string()).collect();
        options.settings.insert("log.dirs".to_owned(), listed.join(","));
        options.data_dir = home;
        Ok(this)
    }

    /// Sets the home, and changes nothing on disk. Returns the inventory if that home has yet to replace a lost one.
    fn find_home(&mut self, options: &Options, config: &BrokerConfig) -> Result<Option<Inventory>, String> {
        let inventory = inspect(options.node_id, &self.paths.locations())?;
        let is_given_up =
            inventory.identity().is_some_and(|id| id.to_string() == config.replace_metadata_log);
        if is_given_up
            && options.join.is_empty()
            && options.voters.iter().all(|(id, _)| *id == options.node_id)
        {
            return Err(format!(
                "{REPLACE_HOME} copies the metadata from other voters, and none is listed; nothing was changed. Set \
                 --voters or --join. A single broker needs its own metadata log back"
            ));
        }
        self.home = if is_given_up { inventory.replacement()? } else { inventory.home()? };
        if let Some(named) = self.paths.named_home.map(Home::Data).filter(|named| *named != self.home) {
            if !inventory.is_fresh() {
                return Err(format!(
                    "metadata.log.dir names a data directory, but the metadata log belongs in {}: remove the setting",
                    self.home_path().display()
                ));
            }
            self.home = named;
        }
        self.identity = inventory.identity().filter(|_| !is_given_up);
        self.original = inventory.original();
        Ok(is_given_up.then_some(inventory))
    }

    fn home_path(&self) -> &Path {
        match self.home {
            Home::Data(index) => &self.paths.data[index].path,
            Home::Separate => &self.paths.metadata.as_ref().expect("it was inspected").path,
        }
    }

    /// Adds the way out to an error of the home.
    fn with_hint(&self, why: String) -> String {
        match self.identity {
            Some(identity) => format!("{why}. {}", Inventory::replacement_hint(identity)),
            None => why,
        }
    }

    /// Where the audit log goes: to the original directory, or to the home while that is offline.
    pub fn audit_path(&self) -> PathBuf {
        self.original.map_or_else(|| self.home_path().to_owned(), |index| self.paths.data[index].path.clone())
    }

    /// Reads the identity and the Raft log, and returns the disk that has both.
    pub fn read_home(&self, options: &Options) -> Result<(Arc<dyn Disk>, DataFolder), String> {
        let home = self.home_path();
        let disk = self.metadata_dir.as_ref().map_or_else(|| Ok(RealDisk::new(home)), |it| it.disk(home))?;
        if self.home != Home::Separate {
            Space::of(home, options.node_id).give_up_reserve(&disk);
        }
        let stored =
            data::look(&disk, options, self.metadata_dir.as_ref()).map_err(|why| self.with_hint(why))?;
        Ok((Arc::new(disk), stored))
    }

    /// Decides which directories are used, and locks and formats them. `image` is current.
    pub fn prepare(&mut self, node_id: i32, image: &Image) -> Result<Plan, String> {
        let locations = self.paths.locations();
        let mut plan = Plan::decide(&inspect(node_id, &locations)?, image, &mut usable_id)?;
        for Online { index, id, .. } in plan.online.clone() {
            if self.home == Home::Data(index) {
                continue;
            }
            let path = &self.paths.data[index].path;
            match create(path, self.medium).and_then(|()| host::take_directory(path)) {
                Ok(lock) => {
                    self.locks.insert(index, lock);
                    Space::of(path, node_id).give_up_reserve(locations.data[index].disk);
                }
                Err(why) if is_locked(path) => return Err(why),
                Err(why) => plan.fail(&locations, id, why)?,
            }
        }
        plan.prepare(&locations)?;
        Ok(plan)
    }

    /// Recovers the planned directories in parallel, and sets those online that succeed. The result is by volume.
    pub fn recover(
        &mut self,
        plan: &mut Plan,
        node: &NodeState,
        image: &Image,
    ) -> Result<Vec<(VersionFile, Recovered)>, String> {
        let recovery = Recovery {
            config: &node.settings.broker,
            shards: node.shards,
            directories: plan.online.len(),
            image,
        };
        // Directories on one file system take turns: each recovery counts on all the free space.
        let path = |directory: &Online| self.paths.data[directory.index].path.as_path();
        let turns: BTreeMap<_, _> =
            plan.online.iter().map(|it| (file_system_of(path(it)), Mutex::new(()))).collect();
        let run = |directory: &Online| {
            let _turn = turns.get(&file_system_of(path(directory))).map(Mutex::lock);
            recover_one(node, &recovery, directory, path(directory))
        };
        let planned = plan.online.clone();
        let results = std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for directory in &planned[1..] {
                let thread = std::thread::Builder::new().name("recovery".into());
                threads.push((directory, thread.spawn_scoped(scope, move || run(directory))));
            }
            let mut results = vec![run(&planned[0])];
            results.extend(threads.into_iter().map(|(directory, thread)| match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                Err(_) => run(directory),
            }));
            results
        });
        let (mut online, mut volumes) = (Vec::new(), Vec::new());
        for (directory, result) in planned.iter().zip(results) {
            match result {
                Ok((data_dir, version, recovered)) => {
                    online.push(data_dir);
                    volumes.push((version, recovered));
                }
                Err(why) => plan.fail(&self.paths.locations(), directory.id, why)?,
            }
        }
        // An offline directory can be repaired or unmounted while the broker runs.
        let home = self.home;
        self.locks
            .retain(|index, _| home == Home::Data(*index) || plan.online.iter().any(|it| it.index == *index));
        warn_of_unusable(plan, node.node_id);
        node.data_dirs.set_online(online);
        Ok(volumes)
    }

    /// See [`Plan::note_registered`]. The counters advance from now on.
    pub fn note_registered(&mut self, plan: &mut Plan, node: &Arc<NodeState>) -> Result<(), String> {
        let locations = self.paths.locations();
        let counters = plan.note_registered(&locations)?;
        if counters.are_kept(&locations) {
            self.counting = Some(Counting::start(Arc::clone(node), Arc::clone(&self.paths), counters)?);
        }
        Ok(())
    }

    /// Advances the counters for the last time. The shards have ended.
    pub fn note_stopped(&mut self) {
        if let Some(counting) = self.counting.take() {
            counting.stop();
        }
    }
}

/// Creates a data directory and checks its file system.
fn create(path: &Path, medium: Medium) -> Result<(), String> {
    std::fs::create_dir_all(path)
        .map_err(|e| format!("cannot create the data directory {}: {e}", path.display()))?;
    host::check_data_dir(path, medium)
}

/// Whether another process uses the directory, which is a mistake and not a failure of the drive.
fn is_locked(path: &Path) -> bool {
    File::open(path.join("LOCK"))
        .is_ok_and(|file| matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock)))
}

fn recover_one(
    node: &NodeState,
    recovery: &Recovery<'_>,
    directory: &Online,
    path: &Path,
) -> Result<(DataDir, VersionFile, Recovered), String> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(path));
    let version = version_file::read(&*disk, node.node_id)?.ok_or("VERSION has disappeared")?;
    data::check_repaired(&*disk, path, Some(&version))?;
    let mut data_dir = node.data_dirs.open(directory.id, path.to_owned(), disk, recovery.directories);
    data_dir.trash.resume().map_err(|e| format!("cannot list the trash directory: {e}"))?;
    space::make_room_for_recovery(path, &*data_dir.disk)?;
    let recovered = recovery.run(&*data_dir.disk, path, &version, directory.expects_data)?;
    data_dir.index_list = IndexList::load(&*data_dir.disk, recovered.generation);
    Ok((data_dir, version, recovered))
}

fn warn_of_unusable(plan: &Plan, node: i32) {
    for offline in &plan.offline {
        let directory = &offline.path;
        let [retry, drop] = ["ringlog disk retry", "ringlog disk drop"]
            .map(|it| CommandLine::new(it).operand(node).operand(directory));
        let repair = match offline.state {
            DirectoryState::Failed => format!("repair it, run `{retry}`"),
            _ => "mount it".to_owned(),
        };
        let fix = format!("{repair} and restart, or give it up with `{drop}`");
        logging::warn!(%directory, reason = offline.reason, fix, "a data directory is offline");
    }
    for (directory, reason) in &plan.unused {
        logging::warn!(%directory, reason, "a listed data directory is not used");
    }
}

//! Starts a broker through the rules in [`ringlog_machine::control_plane::files::directories`].

use crate::cluster::drive::{Absence, Drive};
use crate::cluster::world::node::random_id;
use crate::cluster::world::{ControlEvent, Event, Node, World};
use crate::disk::{SimDisk, Survives};
use ringlog_machine::base::levels::LEVEL_MAX;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::metadata::directories::DirectoryState;
use ringlog_machine::control_plane::files::directories::{
    Home, Location, Locations, Membership, Plan, inspect, report_misplaced,
};
use ringlog_machine::control_plane::files::version_file::{self, BASE_FORMAT, VersionFile};
use ringlog_storage::disk::{make_dirs_durably, replace_file};
use uuid::Uuid;

const METADATA_PATH: &str = "/metadata";

fn locations(node: &Node) -> Locations<'_> {
    Locations {
        data: node.drives.iter().map(Drive::location).collect(),
        metadata: node.metadata_disk.as_ref().map(|disk| Location { path: METADATA_PATH, disk }),
    }
}

/// Makes a `metadata.log.dir` look as if it held the Raft log, which is in memory.
fn create_raft_log(disk: &SimDisk) {
    make_dirs_durably(disk, "raft")
        .and_then(|()| replace_file(disk, "raft/current", b"log"))
        .expect("the disk works");
}

impl World {
    /// Gives a new node its drives, and perhaps a `metadata.log.dir`.
    pub(super) fn install_drives(&mut self, at: usize, count: usize, has_metadata_disk: bool) {
        let (node, rng) = (&mut self.nodes[at], &mut self.rng);
        for index in 1..count {
            node.drives.push(Drive::new(index, Uuid::nil(), rng));
        }
        node.metadata_disk = has_metadata_disk.then(|| SimDisk::new(rng.fork()));
        node.metadata_disk.iter().for_each(create_raft_log);
        let version = VersionFile {
            format: BASE_FORMAT,
            several_directories: false,
            cluster_id: None,
            founder_level: Some(LEVEL_MAX),
            node_id: at as i32,
            directory_id: node.drives[0].directory,
            metadata_log_dir: node.metadata_disk.as_ref().map(|_| METADATA_PATH.into()),
            clean: false,
            lost: Vec::new(),
        };
        version_file::write(&node.drives[0].disk, &version).expect("the disk works");
    }

    /// Whether the broker cannot start without this drive.
    pub(super) fn is_home(&self, at: usize, drive: usize) -> bool {
        let node = &self.nodes[at];
        let is_separate = node.metadata_disk.is_some() && !self.image.directories(at as i32).is_empty();
        !is_separate && node.drives[drive].directory == node.control.config.me.directory
    }

    /// Chooses, prepares and recovers a broker's directories. It registers some time later.
    pub(in crate::cluster::world) fn recover_directories(&mut self, at: usize, image: &Image) {
        let decided = inspect(at as i32, &locations(&self.nodes[at]))
            .and_then(|inventory| Plan::decide(&inventory, image, &mut || random_id(&mut self.rng)));
        let mut plan = match decided {
            Ok(plan) => plan,
            Err(why) => {
                self.check_refusal(at, &why);
                return self.refuse_start(at, &why);
            }
        };
        self.log(|| format!("broker {at} plans {plan:?}"));
        self.adopt_plan(at, &plan);
        self.arm_crash(at, 40);
        let volumes = plan.prepare(&locations(&self.nodes[at])).and_then(|()| {
            let online = plan.online.iter();
            online
                .map(|it| Ok((it.index, self.recover_drive(at, it.index, image, it.expects_data)?)))
                .collect::<Result<Vec<_>, String>>()
        });
        if self.has_start_crashed(at) {
            return;
        }
        let volumes = volumes.unwrap_or_else(|why| panic!("recovery of broker {at}: {why}"));
        let mut reports = plan.reports(&|_| 64 << 30);
        let online =
            plan.online.iter().zip(&volumes).map(|(directory, (_, recovered))| (directory.id, recovered));
        report_misplaced(&mut reports, online, image, at as i32);
        for report in &reports {
            self.directories.misplaced.extend(report.misplaced.iter().map(|log| (report.id, *log)));
        }
        let mut registration = self.finish_recovery(at, image, volumes);
        registration.directories = reports;
        self.process(at).plan = Some(plan);
        for request in self.directories.delayed.remove(&at).into_iter().flat_map(|it| it.requests) {
            self.send_message(at, request);
        }
        let recovery_us = self.rng.pick(&[0, 20_000, 20_000, 100_000]);
        self.on_control(at, recovery_us, ControlEvent::Recovered(Box::new(registration)));
    }

    /// Checks that a plan uses only real drives, and records the ids of the new ones. Now and then it makes a backup.
    fn adopt_plan(&mut self, at: usize, plan: &Plan) {
        for online in &plan.online {
            let is_dropped = self.directory_state(at, online.index) == Some(DirectoryState::Dropped);
            let drive = &mut self.nodes[at].drives[online.index];
            if let Some((absence, disk)) = drive.substitute.take() {
                assert!(is_dropped && online.is_new, "broker {at} uses {}, which is {absence:?}", drive.path);
                (drive.disk, drive.backup) = (disk, None);
            }
            drive.directory = online.id;
            if drive.backup.is_none() && !online.is_new && self.rng.percent(50) {
                let start = Membership::read(&drive.disk).expect("the disk works").map_or(0, |it| it.start);
                drive.backup = Some((drive.disk.copy(self.rng.fork()), start));
            }
        }
        self.nodes[at].disks().for_each(|disk| disk.set_full(false));
    }

    /// Records the registration in the directories. Returns false if the process has crashed meanwhile.
    pub(in crate::cluster::world) fn note_registered(&mut self, at: usize) -> bool {
        let Some(mut plan) = self.process(at).plan.take() else { return true };
        self.nodes[at].disks().for_each(|disk| disk.set_full(false));
        self.arm_crash(at, 10);
        let result = plan.note_registered(&locations(&self.nodes[at]));
        let is_running = !self.has_start_crashed(at);
        assert!(!is_running || result.is_ok(), "broker {at} cannot record its registration: {result:?}");
        if is_running {
            self.process(at).counters = result.ok();
        }
        is_running
    }

    /// Returns whether the counters of a running broker have advanced in all its directories.
    pub(in crate::cluster::world) fn advance_counters(&mut self, at: usize) -> bool {
        let Some(mut counters) = self.process(at).counters.take() else { return false };
        let locations = locations(&self.nodes[at]);
        let has_advanced = counters.are_kept(&locations) && counters.advance(&locations).is_ok();
        self.process(at).counters = Some(counters);
        has_advanced
    }

    /// Now and then one disk fails within this many operations.
    fn arm_crash(&mut self, at: usize, operations: u64) {
        if !self.is_calm && self.rng.percent(8) {
            let disks: Vec<_> = self.nodes[at].disks().collect();
            self.rng.pick(&disks).crash_in(Some(self.rng.below(operations)));
        }
    }

    /// Restarts the broker if the armed crash has come, and disarms it otherwise.
    fn has_start_crashed(&mut self, at: usize) -> bool {
        self.nodes[at].disks().for_each(|disk| disk.crash_in(None));
        let has_crashed = self.nodes[at].disks().any(SimDisk::has_crashed);
        if has_crashed {
            self.counts.note("crashes during a start");
            self.crash_and_restart(at);
        }
        has_crashed
    }

    /// A start is refused only for an old copy, or if no drive is left.
    fn check_refusal(&mut self, at: usize, why: &str) {
        let drives = &self.nodes[at].drives;
        let is_usable = |drive: usize| {
            drives[drive].absence().is_none()
                && self.directory_state(at, drive).is_some_and(|state| state != DirectoryState::Dropped)
        };
        let is_old =
            why.contains("is an old copy") && drives.iter().any(|it| it.absence() == Some(Absence::OldCopy));
        let has_none = why.contains("no data directory is usable") && !(0..drives.len()).any(is_usable);
        assert!(is_old || has_none, "broker {at} refuses to start: {why}");
        self.counts.add("old copies refused", u64::from(is_old));
    }

    /// The process exits. The operator puts the drives in order, and starts it again.
    pub(in crate::cluster::world) fn refuse_start(&mut self, at: usize, why: &str) {
        self.log(|| format!("broker {at} exits: {why}"));
        self.crash(at, Survives::Written);
        self.mount_all(at);
        self.after(100_000, Event::Start(at));
    }

    /// Whether the running process has recovered a directory that was dropped since.
    pub(in crate::cluster::world) fn uses_dropped_directory(&self, at: usize) -> bool {
        let mut drives = self.nodes[at].process.iter().flat_map(|process| &process.drives);
        drives.any(|drive| self.directory_state(at, *drive) == Some(DirectoryState::Dropped))
    }

    /// Mounts a stopped node's drives. A dropped one is emptied, or comes back with its old data.
    pub(super) fn mount_all(&mut self, at: usize) {
        self.log(|| format!("broker {at} has all its drives"));
        for drive in 0..self.nodes[at].drives.len() {
            self.nodes[at].drives[drive].substitute = None;
            let is_dropped = self.directory_state(at, drive) == Some(DirectoryState::Dropped);
            if is_dropped && !self.is_home(at, drive) && self.rng.percent(60) {
                self.nodes[at].drives[drive] = Drive::new(drive, Uuid::nil(), &mut self.rng);
            }
        }
    }

    /// The drive with a stopped node's Raft log goes away, and the operator gives that log up.
    pub(super) fn replace_home(&mut self, at: usize) {
        let empty = SimDisk::new(self.rng.fork());
        match (0..self.nodes[at].drives.len()).find(|drive| self.is_home(at, *drive)) {
            Some(drive) => self.nodes[at].drives[drive].substitute = Some((Absence::Unmounted, empty)),
            None => self.nodes[at].metadata_disk = Some(empty),
        }
        let (node, new_id) = (&mut self.nodes[at], random_id(&mut self.rng));
        let inventory = inspect(at as i32, &locations(node)).expect("the other drives are intact");
        assert!(inventory.home().is_err(), "broker {at} would start without its metadata log");
        inventory.replace_home(&locations(node), new_id).expect("a drive is left");
        node.metadata_disk.iter().for_each(create_raft_log);
        let identity = match inventory.replacement().expect("a drive is left") {
            Home::Data(drive) => node.drives[drive].directory,
            Home::Separate => new_id,
        };
        node.replace_raft_log(identity);
        self.counts.note("metadata logs replaced");
    }
}

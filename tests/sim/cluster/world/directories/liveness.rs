//! What must happen after the last fault.

use crate::cluster::world::{CALM_US, World};
use ringlog_machine::cluster::metadata::Command;
use ringlog_machine::cluster::metadata::directories::{DirectoryChange, DirectoryState};
use ringlog_machine::control_plane::balance::{Change, DirectoryAction};
use ringlog_storage::{PartitionKey, layout};

const POLL_US: u64 = 100_000;

impl World {
    /// Runs until `problem` finds nothing.
    pub(in crate::cluster::world) fn await_none(
        &mut self,
        failure: &str,
        problem: impl Fn(&World) -> Option<String>,
    ) {
        self.until_every(POLL_US, CALM_US, |world| problem(world).is_none());
        if let Some(problem) = problem(self) {
            panic!("{failure}: {problem}; {}", self.ails());
        }
    }

    /// The operator brings every drive back. Then all moves must end, and leave one copy of each replica.
    pub(super) fn restore_directories(&mut self) {
        let (nodes, deadline_us) = (0..self.nodes.len(), self.now_us + 2 * CALM_US);
        nodes.clone().for_each(|at| self.free_drives(at));
        loop {
            // Longer than the operator's last change can be in flight.
            self.pause(600);
            let is_draining = self.cancel_drains();
            let is_restored = |at| self.is_serving(at) && !self.lacks_drives(at);
            if !is_draining && nodes.clone().all(is_restored) {
                break;
            }
            assert!(self.now_us < deadline_us, "directories stay offline: {}", self.ails());
            let is_next =
                |at: &usize| self.is_registered(*at) && self.lacks_drives(*at) && self.may_restart(*at);
            if let Some(at) = nodes.clone().find(is_next) {
                self.return_drives(at);
            }
        }
        self.await_none("a move does not end", |world| {
            world.image.directory_moves().next().map(|it| format!("{it:?}"))
        });
        self.until_well();
        self.await_none("a second copy remains", World::leftover);
    }

    /// Returns whether there were any.
    fn cancel_drains(&mut self) -> bool {
        let mut changes = Vec::new();
        for node in 0..self.nodes.len() as i32 {
            let draining = self
                .image
                .directories(node)
                .iter()
                .filter(|it| it.is_draining && it.state != DirectoryState::Dropped);
            changes.extend(draining.map(|it| DirectoryChange::Drain {
                node,
                directory: it.id,
                is_draining: false,
            }));
        }
        let any = !changes.is_empty();
        changes.into_iter().for_each(|change| self.alter(change));
        any
    }

    /// A copy of a partition outside the volume in which it is open.
    fn leftover(&self) -> Option<String> {
        for (at, node) in self.nodes.iter().enumerate() {
            let Some(first) = node.shards().first() else { continue };
            for key in &self.keys {
                let open = node.replica(key).map(|replica| replica.store.volume_of(replica.ix));
                for volume in first.manager().store().volumes().filter(|volume| Some(*volume) != open) {
                    let files = first.volumes[volume.index()].disk.files(&layout::partition_dir(key));
                    let is_held =
                        node.shards().iter().any(|it| it.manager().store().volume(volume).holds(key));
                    if is_held || !files.is_empty() {
                        return Some(format!(
                            "{key} on {at} is open in {open:?}; {volume:?} holds it: {is_held}, with {files:?}"
                        ));
                    }
                }
            }
        }
        None
    }

    /// In a converged cluster, one drive stays full, stays failed or is drained.
    pub(super) fn check_lasting_condition(&mut self, seed: u64) {
        let mut drives = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let online = (0..node.drives.len())
                .filter(|drive| self.directory_state(at, *drive) == Some(DirectoryState::Online));
            if online.clone().count() > 1 {
                drives.extend(online.map(|drive| (at, drive)));
            }
        }
        drives.retain(|(at, drive)| {
            !self.assigned_to(*at, self.nodes[*at].drives[*drive].directory).is_empty()
        });
        if drives.is_empty() {
            return;
        }
        let (at, drive) = self.rng.pick(&drives);
        match seed % 5 {
            0 => self.check_drain(at, drive),
            1 if self.directories.has_balancer && self.may_remove(at, drive) => self.check_repair(at, drive),
            2 | 3 => self.check_full_drive(at, drive),
            _ => return,
        }
        self.restore_directories();
        self.until_well();
        self.compare();
    }

    fn check_drain(&mut self, at: usize, drive: usize) {
        let directory = self.nodes[at].drives[drive].directory;
        self.counts.note("directories drained");
        let path = self.nodes[at].drives[drive].path.to_owned();
        self.command(Command::AlterBalance(Change::Directory {
            node: at as i32,
            id: directory,
            path,
            action: DirectoryAction::Drain,
        }));
        self.write_everywhere();
        self.await_none("a drain does not end", |world| {
            world.assigned_to(at, directory).first().map(|key| format!("{key} on {at}"))
        });
    }

    /// The balancer replaces each offline replica whose partition has a leader and a spare broker.
    pub(super) fn check_repair(&mut self, at: usize, drive: usize) {
        let directory = self.nodes[at].drives[drive].directory;
        let mut keys = self.assigned_to(at, directory);
        keys.retain(|key| (2..self.nodes.len()).contains(&self.record(key).replicas.len()));
        self.fail_drive(at, drive);
        self.await_none("an offline replica is not repaired", |world| {
            let left = world.assigned_to(at, directory).into_iter().find(|key| keys.contains(key));
            left.map(|key| format!("{key} on {at}: {:?}", world.record(&key)))
        });
        self.counts.add("offline replicas repaired", keys.len() as u64);
    }

    /// Leaders send a full drive more than a small replication window holds. All other replicas must keep up.
    fn check_full_drive(&mut self, at: usize, drive: usize) {
        self.log(|| format!("drive {drive} of broker {at} stays full"));
        let directory = self.nodes[at].drives[drive].directory;
        self.nodes[at].drives[drive].is_low.set(true);
        self.nodes[at].drives[drive].disk.set_full(self.rng.percent(50));
        let blocked = self.assigned_to(at, directory);
        let mut healthy = self.keys.clone();
        healthy.retain(|key| !blocked.contains(key));
        for _ in 0..40 {
            self.produce_to(&blocked);
            self.pause(10);
        }
        self.produce_to(&healthy);
        self.await_none("a full drive stops a healthy one", |world| {
            let blocked = world.assigned_to(at, directory);
            healthy.iter().filter(|key| !blocked.contains(key)).find_map(|key| world.ail(key))
        });
        let follows =
            |key: &&PartitionKey| self.nodes[at].replica(key).is_some_and(|it| !it.partition.is_leader);
        let followers = healthy.iter().filter(follows).count();
        self.counts.add("followers in sync beside a full drive", followers as u64);
    }

    fn produce_to(&mut self, keys: &[PartitionKey]) {
        for key in keys {
            if let Some(id) = self.leader(key).filter(|_| !self.is_internal(key)) {
                self.produce_once(id, *key);
            }
        }
    }
}

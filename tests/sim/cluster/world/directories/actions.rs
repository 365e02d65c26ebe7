//! What happens to drives, what the operator does about it, and the faults that are aimed at moves.

use super::{Delayed, DirectoryEvent};
use crate::cluster::drive::{Absence, Drive, PATHS};
use crate::cluster::world::ShardId;
use crate::cluster::world::{ControlEvent, Event, Promise, Proposer, World};
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::Command;
use ringlog_machine::cluster::metadata::directories::{DirectoryChange, DirectoryState};
use ringlog_machine::control_plane::files::directories::mark_failed;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::Disk;
use ringlog_storage::store::VolumeIx;
use uuid::Uuid;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Move,
    Fail,
    Unmount,
    RestoreOldCopy,
    /// Retries and mounts a broker's drives, and restarts it.
    Return,
    Fill,
    Free,
    Drain,
    /// Never accepts data loss, so the controller must refuse to drop a last copy.
    Drop,
    Add,
    ReplaceHome,
}

/// Every world has moves and repairs. Each other action is left out of some worlds.
pub(super) fn some(rng: &mut Rng) -> Vec<Action> {
    let optional = [
        (Action::Fail, 2),
        (Action::Unmount, 2),
        (Action::RestoreOldCopy, 2),
        (Action::Fill, 3),
        (Action::Drain, 2),
        (Action::Drop, 8),
        (Action::Add, 1),
        (Action::ReplaceHome, 1),
    ];
    let chosen = optional.into_iter().filter(|_| rng.percent(50));
    let all = chosen.chain([(Action::Move, 90), (Action::Return, 10), (Action::Free, 10)]);
    all.flat_map(|(action, weight)| vec![action; weight]).collect()
}

impl World {
    pub(in crate::cluster::world) fn directory_event(&mut self, event: DirectoryEvent) {
        match event {
            DirectoryEvent::Crash(at) if self.may_crash(at) => self.crash_and_restart(at),
            DirectoryEvent::Crash(at) => drop(self.directories.delayed.remove(&at)),
            _ if self.is_calm => {}
            DirectoryEvent::Disturb(at, key, directories) => self.disturb_move(at, key, directories),
            DirectoryEvent::RestoreSnapshot { at, run, drive, snapshot } => {
                // The snapshot is older than the counters' last advance.
                if self.nodes[at].is_run(run) && self.may_crash(at) && self.advance_counters(at) {
                    self.counts.note("snapshots from the latest run restored");
                    self.crash_and_restart(at);
                    self.nodes[at].drives[drive].substitute = Some((Absence::OldCopy, snapshot));
                }
            }
            DirectoryEvent::Act => {
                let pause_us = self.rng.pick(&[2_000, 20_000, 50_000]);
                self.after(pause_us, Event::Directory(DirectoryEvent::Act));
                let (at, action) =
                    (self.rng.index(self.nodes.len()), self.rng.pick(&self.directories.actions));
                let drive = self.rng.index(self.nodes[at].drives.len());
                self.act(at, drive, action);
            }
        }
    }

    fn act(&mut self, at: usize, drive: usize, action: Action) {
        self.log(|| format!("broker {at}, {}: {action:?}", PATHS[drive]));
        let (node, directory) = (at as i32, self.nodes[at].drives[drive].directory);
        match action {
            Action::Move => {
                // The same replica often moves again, while its previous copy is still being deleted.
                let mut held = self.keys.clone();
                held.retain(|key| {
                    self.record(key).replicas.contains(&node)
                        && self.image.directory_of(node, key) != Some(directory)
                });
                let key = match held[..] {
                    [] => self.rng.pick(&self.keys),
                    [.., last] if self.rng.percent(30) => last,
                    _ => self.rng.pick(&held),
                };
                self.request_move(at, key, directory);
            }
            Action::Fill if self.rng.percent(50) => self.nodes[at].drives[drive].disk.set_full(true),
            Action::Fill => self.nodes[at].drives[drive].is_low.set(true),
            Action::Free => self.free_drives(at),
            Action::Drain => {
                let is_draining = self.directory(at, drive).is_some_and(|it| !it.is_draining);
                self.alter(DirectoryChange::Drain { node, directory, is_draining });
            }
            Action::Drop => {
                let mut table = self.image.directories(node).iter();
                let offline =
                    table.find(|it| matches!(it.state, DirectoryState::Missing | DirectoryState::Failed));
                let directory = offline.map_or(directory, |it| it.id);
                self.alter(DirectoryChange::Drop { node, directory, accept_data_loss: false });
            }
            _ if !self.may_crash(at) => {}
            Action::Fail => self.fail_drive(at, drive),
            Action::Unmount if self.may_remove(at, drive) => {
                self.crash_and_restart(at);
                self.nodes[at].drives[drive].substitute =
                    Some((Absence::Unmounted, SimDisk::new(self.rng.fork())));
            }
            Action::RestoreOldCopy if self.may_snapshot(at, drive) && self.rng.percent(50) => {
                let (run, snapshot) =
                    (self.nodes[at].run, self.nodes[at].drives[drive].disk.copy(self.rng.fork()));
                let event = DirectoryEvent::RestoreSnapshot { at, run, drive, snapshot };
                self.after(100_000, Event::Directory(event));
            }
            Action::RestoreOldCopy if self.may_remove(at, drive) => {
                let registered = self.directory(at, drive).map_or(0, |it| it.start);
                if let Some((copy, _)) =
                    self.nodes[at].drives[drive].backup.take_if(|(_, start)| *start < registered)
                {
                    self.crash_and_restart(at);
                    self.nodes[at].drives[drive].substitute = Some((Absence::OldCopy, copy));
                }
            }
            Action::Return if self.lacks_drives(at) => self.return_drives(at),
            Action::Add if self.directory_state(at, drive) == Some(DirectoryState::Dropped) => {
                self.return_drives(at)
            }
            Action::Add if self.nodes[at].drives.len() < PATHS.len() => {
                self.crash_and_restart(at);
                let drives = &mut self.nodes[at].drives;
                drives.push(Drive::new(drives.len(), Uuid::nil(), &mut self.rng));
            }
            Action::ReplaceHome if self.may_replace_home(at) => {
                self.crash(at, Survives::Percent(50));
                self.replace_home(at);
                self.after(1_500_000, Event::Start(at));
            }
            _ => {}
        }
    }

    /// Sends a change once, through any broker. The image shows the outcome.
    pub(super) fn alter(&mut self, change: DirectoryChange) {
        let brokers: Vec<usize> = (0..self.nodes.len()).filter(|at| self.is_serving(*at)).collect();
        if !brokers.is_empty() {
            let (at, command) = (self.rng.pick(&brokers), Command::AlterDirectories(vec![change]));
            self.on_control(at, 0, ControlEvent::Propose(Proposer::Detached, Box::new(command), 500));
        }
    }

    fn request_move(&mut self, at: usize, key: PartitionKey, target: Uuid) {
        self.alter(DirectoryChange::Move { node: at as i32, topic: key.topic, index: key.partition, target });
    }

    pub(super) fn free_drives(&mut self, at: usize) {
        for drive in &self.nodes[at].drives {
            drive.is_low.set(false);
            drive.disk.set_full(false);
        }
    }

    /// Whether the world's promise covers the loss of this broker's memory.
    pub(super) fn may_restart(&self, at: usize) -> bool {
        self.promise != Promise::Memory || self.are_others_well(at)
    }

    fn may_crash(&self, at: usize) -> bool {
        !self.is_calm && self.may_restart(at)
    }

    /// Whether a drive is mounted, the controller knows it, and the broker can start without it.
    pub(super) fn may_remove(&self, at: usize, drive: usize) -> bool {
        self.directory(at, drive).is_some()
            && !self.is_home(at, drive)
            && self.nodes[at].drives[drive].absence().is_none()
    }

    /// Whether the broker writes to a drive, and its Raft log is on another one.
    fn may_snapshot(&self, at: usize, drive: usize) -> bool {
        let node = &self.nodes[at];
        node.process.as_ref().is_some_and(|it| it.counters.is_some() && it.drives.contains(&drive))
            && (node.metadata_disk.is_some() || !self.is_home(at, drive))
    }

    fn may_replace_home(&self, at: usize) -> bool {
        self.counts.get("metadata logs replaced") == 0
            && self.is_quorum_whole()
            && self.is_serving(at)
            && (0..self.nodes[at].drives.len())
                .all(|drive| self.directory_state(at, drive) == Some(DirectoryState::Online))
    }

    /// A kill or a power loss.
    pub(super) fn crash_and_restart(&mut self, at: usize) {
        let power_loss = Survives::Percent(self.rng.pick(&[0, 10, 50, 100]));
        let survives = self.rng.pick(&[Survives::Written, power_loss]);
        self.crash(at, survives);
        self.after(10_000, Event::Start(at));
    }

    /// A write fails, and the drive loses what it has not synced. The process marks it in the others, and ends.
    pub(super) fn fail_drive(&mut self, at: usize, drive: usize) {
        self.log(|| format!("broker {at}: {} fails", PATHS[drive]));
        let node = &self.nodes[at];
        if let Some(process) = node.process.as_ref().filter(|process| process.drives.contains(&drive)) {
            let others = process.drives.iter().filter(|other| **other != drive);
            let disks = others.map(|other| &node.drives[*other].disk).chain(&node.metadata_disk);
            mark_failed(
                &disks.map(|disk| disk as &dyn Disk).collect::<Vec<_>>(),
                node.drives[drive].directory,
            );
        }
        self.crash_and_restart(at);
        self.nodes[at].drives[drive].disk.power_on(Survives::Percent(50));
        if self.may_remove(at, drive) && self.rng.percent(50) {
            let broken = SimDisk::new(self.rng.fork());
            broken.crash_in(Some(0));
            broken.sync_dir("").expect_err("the first operation breaks it");
            self.nodes[at].drives[drive].substitute = Some((Absence::Unreadable, broken));
        }
    }

    pub(super) fn lacks_drives(&self, at: usize) -> bool {
        // A broker stays fenced after all its directories were dropped.
        let table = self.image.directories(at as i32);
        if !table.is_empty() && table.iter().all(|it| it.state == DirectoryState::Dropped) {
            return true;
        }
        self.nodes[at].drives.iter().enumerate().any(|(index, drive)| {
            drive.absence().is_some()
                || matches!(
                    self.directory_state(at, index),
                    Some(DirectoryState::Missing | DirectoryState::Failed)
                )
        })
    }

    /// The retry may commit before or after the next start has made its plan.
    pub(super) fn return_drives(&mut self, at: usize) {
        self.crash_and_restart(at);
        self.mount_all(at);
        for drive in 0..self.nodes[at].drives.len() {
            if self.directory_state(at, drive) == Some(DirectoryState::Failed) {
                self.alter(DirectoryChange::Retry {
                    node: at as i32,
                    directory: self.nodes[at].drives[drive].directory,
                });
            }
        }
    }

    /// Now and then schedules a fault for a move that has just taken a step.
    pub(super) fn aim_at_move(&mut self, at: usize, key: PartitionKey, directories: [Uuid; 2]) {
        if self.rng.percent(self.directories.disturb_percent) {
            let delay_us = self.rng.pick(&[0, 0, 3_000, 15_000]);
            self.after(delay_us, Event::Directory(DirectoryEvent::Disturb(at, key, directories)));
        }
    }

    fn disturb_move(&mut self, at: usize, key: PartitionKey, [source, target]: [Uuid; 2]) {
        let directory = self.rng.pick(&[source, target]);
        let Some(drive) = self.nodes[at].drives.iter().position(|it| it.directory == directory) else {
            return;
        };
        let exists = self.keys.contains(&key);
        match self.rng.below(12) {
            0..3 => self.request_move(at, key, source),
            3 => self.act(at, drive, Action::Fill),
            4 => self.act(at, drive, Action::Fail),
            5 => self.act(at, drive, Action::Unmount),
            6 if exists && !self.is_internal(&key) => self.administer(key),
            // A new leader may make the replica truncate.
            7 if exists => {
                if let Some(leader) = self.leader(&key).filter(|leader| self.may_crash(leader.at)) {
                    self.crash_and_restart(leader.at);
                }
            }
            _ if self.may_crash(at) => self.crash_and_restart(at),
            _ => {}
        }
    }

    /// Now and then a broker crashes right after sending the commit of a move, and that request is late.
    pub(in crate::cluster::world) fn delay_move_commit(&mut self, at: usize, command: &Command) {
        let Command::AlterDirectories(changes) = command else { return };
        let commits =
            changes.iter().any(|it| matches!(it, DirectoryChange::EndMove { is_complete: true, .. }));
        if commits && self.rng.percent(self.directories.disturb_percent) && self.may_crash(at) {
            let incarnation = self.process(at).incarnation;
            self.directories.delayed.insert(at, Delayed { incarnation, requests: Vec::new() });
            self.after(500, Event::Directory(DirectoryEvent::Crash(at)));
        }
    }

    /// While a broker moves a replica, a job now and then fails after this many disk operations.
    pub(in crate::cluster::world) fn operations_until_failure(&mut self, id: ShardId) -> Option<u64> {
        let is_moving = self.directories.moves.keys().any(|(at, _)| *at == id.at);
        let fails =
            is_moving && self.rng.below(2_000) < self.directories.disturb_percent && self.may_crash(id.at);
        fails.then(|| self.rng.below(6))
    }

    pub(in crate::cluster::world) fn on_job_failed(&mut self, at: usize, volume: VolumeIx) {
        self.counts.note("crashes inside a job during a move");
        let drive = self.process(at).drives[volume.index()];
        if self.rng.percent(30) { self.fail_drive(at, drive) } else { self.crash_and_restart(at) }
    }
}

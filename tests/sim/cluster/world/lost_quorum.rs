//! A majority of the voters is lost for good amid random faults. The operator recovers the survivors and adds new brokers.

use super::node::random_id;
use super::{CALM_US, Event, Fault, Promise, World};
use crate::counts::Counts;
use crate::disk::{SimDisk, Survives};
use ringlog_machine::cluster::metadata::survivors::Survival;
use ringlog_machine::cluster::metadata::{Command, Image};
use ringlog_machine::control_plane::consensus::log::Snapshot;
use ringlog_machine::control_plane::control::Rejection;
use ringlog_machine::control_plane::control::recovery::{self, Recovery};
use ringlog_machine::control_plane::files::log_file::Draw;
use ringlog_machine::control_plane::files::raft_log::{self, RaftLog};
use ringlog_machine::control_plane::files::recovery::{EXPORT, install, is_interrupted};
use ringlog_machine::control_plane::files::version_file::{self, BASE_FORMAT, VersionFile};
use ringlog_machine::control_plane::peer::Identity;
use ringlog_machine::control_plane::peer::admit::judge_answer;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::Disk;
use std::sync::Arc;

/// What a run of the default size meets.
pub const LOST_QUORUM_EXPECTED: &[&str] = &[
    "recoveries from stale metadata",
    "recoveries by a learner",
    "recoveries imported",
    "recoveries repeated",
    "recoveries resumed",
    "partitions recovered whole",
    "partitions recovered in part",
    "partitions without a survivor",
    "partitions given more replicas",
];

pub fn a_lost_quorum(seed: u64, counts: &mut Counts) -> u64 {
    let faults = [Fault::PowerLoss, Fault::Crash, Fault::CutLink, Fault::ChangeController, Fault::Mend];
    let mut world = World::with_only(seed, &faults).promising(Promise::Disks);
    // Moves for balance would go on during the final checks.
    world.settings.insert("ringlog.balance.mode".to_owned(), "repair".to_owned());
    world.form();
    world.create_topic();
    world.create_offsets_topic();
    world.until_well();
    let lost = world.pick_lost_brokers();
    let survivors: Vec<usize> = (0..world.nodes.len()).filter(|at| !lost.contains(at)).collect();
    let identity = |at: &usize| world.nodes[*at].control.process().expect("all brokers run").identity();
    let old_brokers: Vec<Identity> = lost.iter().map(identity).collect();
    world.run_until_disaster(&survivors);

    let last = Arc::clone(&world.image);
    let recovery = world.recover_survivors(&survivors);
    for at in &lost {
        world.nodes[*at].replace_disk(&mut world.rng);
        world.nodes[*at].is_absent = true;
    }
    survivors.iter().for_each(|at| world.start_beside(*at, &old_brokers));
    world.serve_with_survivors(&survivors, &recovery);
    check_nothing_is_reused(&last, &recovery.after, &world.image);

    for at in lost {
        world.nodes[at].is_absent = false;
        world.start(at);
    }
    let has_grown = |world: &World| {
        world.keys.iter().all(|key| {
            let before = recovery.before.partition(key.topic, key.partition);
            before.is_none_or(|it| world.record(key).replicas.len() >= it.replication_factor())
        })
    };
    let is_restored = world.until(2 * CALM_US, |world| has_grown(world) && world.is_well());
    assert!(is_restored, "the replication factors are not restored: {}", world.ails());
    world.compare();
    world.check_shards();
    world.check_commits_are_kept();
    world.consume_everything();
    world.finish(counts)
}

/// `last` is the old cluster's last image, which the survivors may never have seen.
fn check_nothing_is_reused(last: &Image, recovered: &Image, now: &Image) {
    assert!(recovered.next_producer_id() >= last.next_producer_id(), "producer ids are reused");
    let epoch = last.brokers().map(|broker| broker.epoch).max();
    assert!(now.brokers().all(|broker| Some(broker.epoch) > epoch), "broker epochs are reused");
    for (topic, index, old) in last.partitions() {
        let new = recovered.partition(topic.id, index);
        assert!(new.is_none_or(|new| new.leader_epoch >= old.leader_epoch), "leader epochs are reused");
    }
}

impl World {
    /// A majority of the voters, and perhaps more brokers.
    fn pick_lost_brokers(&mut self) -> Vec<usize> {
        loop {
            let lost: Vec<usize> = (0..self.nodes.len()).filter(|_| self.rng.percent(50)).collect();
            let voters = lost.iter().filter(|at| self.voters.contains(at)).count();
            if 2 * voters > self.voters.len() && lost.len() < self.nodes.len() {
                return lost;
            }
        }
    }

    /// Runs clients and faults. In half of the seeds the majority then goes on without the survivors.
    fn run_until_disaster(&mut self, survivors: &[usize]) {
        self.is_calm = false;
        self.after(1_000, Event::Client);
        self.after(200_000, Event::Fault);
        let chaos_us = self.rng.between(300_000, 2_000_000);
        self.until(chaos_us, |_| false);
        if self.rng.percent(50) {
            survivors.iter().for_each(|at| self.nodes[*at].is_cut_off = true);
            self.command(Command::AllocateProducerIds);
            self.until(2_000_000, |_| false);
        }
        self.is_calm = true;
        // The administrator gives up its plans. Pending events need a command to retry.
        self.commands.iter_mut().for_each(|command| *command = Command::AllocateProducerIds);
        self.mend();
    }

    /// Ends all processes, and runs the command on each survivor.
    fn recover_survivors(&mut self, survivors: &[usize]) -> Recovery {
        let mut held = Vec::new();
        for at in 0..self.nodes.len() {
            for replica in self.nodes[at].replicas().filter(|it| !it.store.is_truncating(it.ix)) {
                let mut log = replica.log();
                log.retain(|batch| batch.end <= replica.durable());
                held.push((at as i32, replica.partition.key, log));
            }
            let survives = self.rng.pick(&[0, 50, 100]);
            self.crash(at, Survives::Percent(survives));
        }
        let (voter, cluster) = (self.rng.pick(survivors), random_id(&mut self.rng));
        let (control, ids) = (&self.nodes[voter].control, survivors.iter().map(|at| *at as i32));
        let recovery = recovery::plan(&control.stored, control.config.me, &ids.collect::<Vec<_>>(), cluster)
            .expect("a survivor can be recovered");
        let export = self.install_with_crashes(voter, &recovery.snapshot).contents(EXPORT);
        for at in survivors.iter().copied().filter(|at| *at != voter) {
            let (control, snapshot) = (
                &self.nodes[at].control,
                raft_log::snapshot_of(export.as_ref().expect("the voter has exported")),
            );
            let imported =
                recovery::import(&control.stored, control.config.me, snapshot.expect("the export is intact"))
                    .expect("the survivor is listed");
            self.install_with_crashes(at, &imported.snapshot);
            self.counts.note("recoveries imported");
        }
        self.counts.add("recoveries by a learner", u64::from(!self.voters.contains(&voter)));
        self.counts
            .add("recoveries from stale metadata", u64::from(recovery.before.offset() < self.image.offset()));
        for (key, survival) in &recovery.partitions {
            if self.survives_whole(&recovery, key) {
                self.counts.note("partitions recovered whole");
                continue;
            }
            // A single survivor still has to keep every acknowledged record that reached its disk.
            let replicas = &recovery
                .after
                .partition(key.topic, key.partition)
                .expect("every partition is kept")
                .replicas;
            let own = held.iter().find(|(id, held, _)| held == key && *replicas == [*id]);
            let deleted = self.history.deleted_below(key);
            self.history.gives_up(*key, own.map_or(&[], |(.., log)| log), 0);
            // One survivor may serve deleted records again, which another one rightly lacks.
            if replicas.len() > 1 {
                self.history.moves_start(*key, deleted);
            }
            self.groups.entry(*key).or_default().forget_commits();
            self.counts.note(match survival {
                Survival::Lost => "partitions without a survivor",
                _ => "partitions recovered in part",
            });
        }
        (self.voters, self.image, self.keys) = (voter..voter + 1, Arc::default(), Vec::new());
        self.controllers.clear();
        self.producers.clear();
        self.on_committed(Arc::new(recovery.after.clone()));
        recovery
    }

    /// Whether the operator is told that nothing is lost, from metadata that are current for this partition.
    fn survives_whole(&self, recovery: &Recovery, key: &PartitionKey) -> bool {
        let [known, last] = [&recovery.before, &*self.image].map(|it| it.partition(key.topic, key.partition));
        recovery.partitions[key] == Survival::InSync && known == last
    }

    fn draw(&mut self) -> Draw {
        let mut rng = self.rng.fork();
        Box::new(move || rng.next())
    }

    /// Puts a node's Raft log into files, and writes the recovery to them until no crash interrupts that.
    fn install_with_crashes(&mut self, at: usize, snapshot: &Snapshot) -> SimDisk {
        let sim = SimDisk::new(self.rng.fork());
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        let (me, old) = (
            self.nodes[at].control.config.me,
            self.nodes[at].control.stored.clone().finish().expect("the log is consistent"),
        );
        let version = VersionFile {
            format: BASE_FORMAT,
            several_directories: false,
            cluster_id: self.image.cluster_id().filter(|_| self.voters.contains(&at)),
            founder_level: None,
            node_id: me.node,
            directory_id: me.directory,
            metadata_log_dir: None,
            clean: false,
            lost: Vec::new(),
        };
        version_file::write(&*disk, &version).expect("the disk works");
        RaftLog::open(Arc::clone(&disk), &raft_log::read(&*disk).expect("the disk works"), &old, self.draw())
            .expect("the disk works");
        let mut outcome = None;
        loop {
            let (version, read) = (
                version_file::read_any(&*disk).expect("VERSION is intact").expect("VERSION exists"),
                raft_log::read(&*disk).expect("the log is intact"),
            );
            if version.cluster_id == Some(snapshot.members.cluster) {
                assert_eq!(**read.stored.snapshot().expect("the log has a snapshot"), *snapshot);
                self.nodes[at].control.stored = read.stored;
                return sim;
            }
            assert_ne!(outcome, Some(true), "a completed recovery is not durable");
            if is_interrupted(&version, &read.stored) {
                assert_eq!(recovery::resume(&read.stored).expect("the snapshot decodes").snapshot, *snapshot);
                self.counts.note("recoveries resumed");
            } else {
                assert!(read.stored.snapshot() == old.snapshot() && read.stored.encode() == old.encode());
                self.counts.add("recoveries repeated", u64::from(outcome.is_some()));
            }
            sim.crash_in(self.rng.percent(80).then(|| self.rng.between(1, 50)));
            outcome = Some(install(&disk, &version, &read, snapshot, self.draw()).is_ok());
            sim.power_on(self.rng.pick(&[Survives::Written, Survives::Percent(0), Survives::Percent(50)]));
        }
    }

    /// Starts a survivor whose `--voters` lead to brokers of the old cluster. Each handshake fails, and it must not exit.
    fn start_beside(&mut self, at: usize, old_brokers: &[Identity]) {
        self.start(at);
        let (now_ms, control) = (self.time(at).ms(), &mut self.nodes[at].control);
        let own = control.process().expect("it was just started").identity();
        for by in old_brokers.iter().copied() {
            let refusal = judge_answer(&own, Some(by.node_id), &by).expect_err("an old broker is admitted");
            let rejection = Rejection { by, node: by.node_id, address: ([127, 0, 0, 1], 0).into(), refusal };
            control.node().on_rejected(now_ms, rejection, &[]);
        }
        self.pump_control(at);
    }

    /// The survivors alone serve every partition and every group.
    fn serve_with_survivors(&mut self, survivors: &[usize], recovery: &Recovery) {
        let are_up = |world: &World| survivors.iter().all(|at| world.image.is_unfenced(*at as i32));
        assert!(self.until(CALM_US, are_up), "the survivors do not start: {}", self.ails());
        for (key, _) in recovery.partitions.iter().filter(|(_, it)| **it == Survival::NeedsElection) {
            let partitions = Some(vec![(self.topic_name(key), vec![key.partition])]);
            self.command(Command::ElectLeaders { unclean: true, partitions });
        }
        self.write_everywhere();
        let is_served =
            |world: &World| world.is_all_answered() && world.keys.iter().all(|key| world.ail(key).is_none());
        assert!(self.until(CALM_US, is_served), "the survivors do not serve: {}", self.ails());
        self.compare();
        self.consume_everything();
        self.check_commits_are_kept();
    }
}

//! Moves between a broker's directories, and the repair of offline ones.

use super::*;
use crate::cluster::metadata::Reply;
use crate::cluster::metadata::directories::{DirectoryChange, DirectoryReport, DirectoryState};
use crate::control_plane::balance::directories::History;
use ringlog_storage::PartitionKey;
use uuid::Uuid;

/// The id of a directory of broker 1.
fn id(index: usize) -> Uuid {
    if index == 0 { registration(1).directory } else { Uuid::from_u128(5_000 + index as u128) }
}

fn change(index: usize, action: DirectoryAction) -> Change {
    Change::Directory { node: 1, id: id(index), path: format!("/d{index}"), action }
}

/// A cluster whose broker 1 has all partitions of a topic in its first directory.
struct Drives {
    lab: Lab,
    topic: Uuid,
    history: History,
    now_ms: u64,
    mode: BalanceMode,
    other_files: Vec<LogSample>,
}

impl Drives {
    fn new(log_bytes: &[u64], sizes_gb: &[u64]) -> Drives {
        let mut lab = Lab::new(1, 0);
        let topic = lab.cluster.topic("t", log_bytes.len() as i32, 1);
        lab.loads = (0..).zip(log_bytes).map(|(index, bytes)| ((topic, index), (*bytes, 0))).collect();
        let mut drives = Drives {
            lab,
            topic,
            history: History::default(),
            now_ms: 0,
            mode: BalanceMode::Full,
            other_files: Vec::new(),
        };
        drives.restart(sizes_gb, None);
        drives
    }

    fn restart(&mut self, sizes_gb: &[u64], failed: Option<usize>) {
        let start = self.lab.image().broker(1).unwrap().start + 1;
        let reports = sizes_gb.iter().enumerate().map(|(index, gb)| DirectoryReport {
            id: id(index),
            path: format!("/d{index}"),
            state: if failed == Some(index) { DirectoryState::Failed } else { DirectoryState::Online },
            start,
            total_bytes: gb * GB,
            misplaced: Vec::new(),
        });
        let reply = self.lab.cluster.run(&Command::RegisterBroker(Registration {
            features: BrokerFeatures::from(crate::cluster::metadata::supported_features()),
            start,
            incarnation: Uuid::from_u64_pair(start, 1),
            directories: reports.collect(),
            ..registration(1)
        }));
        assert!(matches!(reply, Reply::Registered(Ok(_))), "{reply:?}");
        self.observe();
    }

    fn observe(&mut self) {
        self.history.on_image(self.now_ms, self.lab.image());
    }

    fn alter(&mut self, change: DirectoryChange) {
        let reply = self.lab.cluster.run(&Command::AlterDirectories(vec![change]));
        assert_eq!(reply, Reply::DirectoriesAltered(vec![Ok(())]));
        self.observe();
    }

    fn move_to(&mut self, topic: Uuid, index: i32, directory: usize) {
        self.alter(DirectoryChange::Move { node: 1, topic, index, target: id(directory) });
    }

    fn plan(&mut self) -> Plan {
        let mut situation = Situation { is_requested: false, ..self.lab.situation() };
        situation.config.mode = self.mode;
        Arc::make_mut(&mut situation.loads).on_report(0, self.lab.image(), 1, &self.other_files, 1);
        self.history.expire(self.now_ms, situation.config.rest_ms);
        situation.directories = self.history.at(self.now_ms, &situation.config);
        plan(&situation)
    }

    fn submit(&mut self, plan: Plan) {
        self.lab.cluster.run(&Command::StartMoves(PlannedMoves {
            directory_steps: plan.directory_steps,
            ..PlannedMoves::default()
        }));
        self.observe();
    }

    /// Starts the next moves, and returns how many are in progress.
    fn start(&mut self) -> usize {
        let plan = self.plan();
        self.submit(plan);
        self.lab.image().directory_moves().count()
    }

    fn end(&mut self, is_complete: bool) {
        let (image, epoch) = (self.lab.image().clone(), self.lab.cluster.epoch(1));
        for (node, PartitionKey { topic, partition: index }, it) in image.directory_moves() {
            self.alter(DirectoryChange::EndMove { node, epoch, topic, index, id: it.id, is_complete });
        }
    }

    /// Runs until nothing moves, without the help of rests. Returns the number of moves.
    fn converge(&mut self) -> usize {
        let mut moves = 0;
        while let started @ 1.. = self.start() {
            moves += started;
            assert!(moves <= 5 * self.lab.loads.len(), "the moves do not end");
            self.end(true);
            self.history.end_rests();
        }
        moves
    }

    fn counts<const N: usize>(&self) -> [u64; N] {
        std::array::from_fn(|index| self.lab.image().directory_replicas(1, id(index)))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn constant_sizes_never_oscillate(
        shifts in prop::collection::vec(20u32..36, 2..30), sizes_gb in prop::collection::vec(200u64..2_000, 2..5),
    ) {
        let log_bytes: Vec<u64> = shifts.iter().map(|shift| 1 << shift).collect();
        let mut drives = Drives::new(&log_bytes, &sizes_gb);
        drives.converge();
        prop_assert!(drives.plan().is_finished());
    }
}

#[test]
fn added_directories_get_their_share_a_few_moves_at_a_time() {
    for (bytes, at_once, counts) in [(0, 8, [8, 8, 8]), (1_000, 8, [8, 8, 8]), (3 * GB, 2, [6, 6, 12])] {
        let mut drives = Drives::new(&[bytes; 24], &[100, 100, 200]);
        assert_eq!([drives.start(), drives.start()], [at_once; 2]);
        assert!(!drives.plan().is_finished());
        assert_eq!((drives.converge(), drives.counts()), (24 - counts[0] as usize, counts));
    }
}

#[test]
fn sizes_outrank_counts_only_where_they_matter() {
    for (unit, fewest) in [(10 * GB, 1), (1_000_000, 3)] {
        let mut drives = Drives::new(&[5, 1, 1, 1, 1, 1].map(|size| size * unit), &[200, 200]);
        drives.converge();
        assert_eq!(drives.counts::<2>().into_iter().min(), Some(fewest));
    }
}

#[test]
fn the_mode_repair_only_relieves_a_directory_over_the_limit() {
    for (mode, size_gb, moves) in
        [(BalanceMode::Off, 100, 0), (BalanceMode::Repair, 200, 0), (BalanceMode::Repair, 100, 1)]
    {
        let mut drives = Drives { mode, ..Drives::new(&[22 * GB; 4], &[size_gb; 2]) };
        assert_eq!(drives.converge(), moves);
    }
}

#[test]
fn an_operators_move_is_neither_overridden_nor_undone_at_once() {
    let mut drives = Drives::new(&[0; 2], &[100; 3]);
    let outdated = drives.plan();
    assert_eq!(outdated.directory_steps.len(), 1);
    let other = if outdated.directory_steps[0].to == id(1) { 2 } else { 1 };
    (0..2).for_each(|index| drives.move_to(drives.topic, index, other));
    drives.submit(outdated);
    drives.end(true);
    assert_eq!((drives.counts::<3>()[other], drives.start()), (2, 0));
    drives.now_ms += drives.lab.situation().config.rest_ms;
    assert_eq!(drives.start(), 1);
}

#[test]
fn a_drain_runs_in_any_mode_and_a_cancel_ends_its_moves() {
    let mut drives = Drives { mode: BalanceMode::Off, ..Drives::new(&[0; 10], &[100; 3]) };
    drives.lab.change(change(0, DirectoryAction::Drain)).unwrap();
    assert_eq!(drives.start(), 8);
    drives.lab.change(change(0, DirectoryAction::CancelDrain)).unwrap();
    assert_eq!(drives.start(), 0);
    drives.history.end_backoff(1);
    drives.lab.change(change(0, DirectoryAction::Drain)).unwrap();
    assert_eq!((drives.converge(), drives.counts()), (10, [0, 5, 5]));
    assert!(drives.lab.refusal(change(7, DirectoryAction::Drain)).contains("no directory /d7"));
}

#[test]
fn a_drain_without_room_is_reported() {
    let mut drives = Drives::new(&[20 * GB, GB], &[100, 10]);
    drives.lab.change(change(0, DirectoryAction::Drain)).unwrap();
    assert_eq!(drives.converge(), 1);
    assert!(drives.plan().blocked.messages()[0].starts_with("/d0 of broker 1 cannot be drained"));
}

#[test]
fn aborted_moves_back_off_and_let_other_replicas_go_first() {
    let mut drives = Drives::new(&[GB; 4], &[100; 2]);
    drives.lab.change(change(0, DirectoryAction::Drain)).unwrap();
    for (pause_ms, partitions) in [(5_000, [0, 1]), (10_000, [2, 3]), (20_000, [0, 1])] {
        drives.start();
        assert!(drives.lab.image().directory_moves().map(|(_, key, _)| key.partition).eq(partitions));
        drives.end(false);
        drives.now_ms += pause_ms - 1;
        assert_eq!(drives.start(), 0);
        assert!(drives.plan().blocked.messages()[0].contains("aborted"));
        drives.now_ms += 1;
    }
}

#[test]
fn only_the_replicas_of_an_offline_directory_are_restored_after_the_timeout() {
    let mut drives = Drives { mode: BalanceMode::Repair, ..Drives::new(&[0], &[100; 2]) };
    (2..=3).for_each(|node| drives.lab.join(node, 0));
    let [healthy, lost] = ["healthy", "lost"].map(|name| drives.lab.cluster.on(name, &[2, 1]));
    for (topic, directory) in [(healthy, 0), (lost, 1), (drives.topic, 1)] {
        drives.move_to(topic, 0, directory);
    }
    drives.end(true);
    drives.restart(&[100; 2], Some(1));
    drives.now_ms += drives.lab.situation().config.dead_timeout_ms - 1;
    assert!(drives.plan().ready.is_empty());
    drives.now_ms += 1;
    let plan = drives.plan();
    let steps: Vec<_> = plan.ready.iter().map(|step| (step.topic_id, step.reason, step.to.clone())).collect();
    assert_eq!((steps, plan.blocked.leaderless), (vec![(lost, Reason::Dead, vec![2, 3])], 1));
    drives.mode = BalanceMode::Off;
    assert!(drives.plan().ready.is_empty());
    assert!(status::offline_directories(drives.lab.image())[0].contains("`ringlog disk retry 1 /d1`"));
}

#[test]
fn no_leadership_is_planned_for_a_full_directory() {
    let mut drives = Drives::new(&[0], &[100; 2]);
    drives.lab.join(2, 0);
    drives.lab.cluster.topic("replicated", 8, 2);
    let epoch = drives.lab.cluster.epoch(1);
    (0..2).for_each(|index| {
        drives.alter(DirectoryChange::SetFull { node: 1, epoch, directory: id(index), is_full: true })
    });
    assert!(plan(&drives.lab.situation()).is_finished());
    drives.lab.change(Change::Maintenance { node: 2, force: true }).unwrap();
    assert!(drives.plan().is_finished());
    assert_eq!(status::brokers(drives.lab.image(), &BTreeSet::new(), &BTreeSet::new())[1].leaders_to_move, 0);
}

#[test]
fn a_large_replica_goes_straight_to_the_largest_directory() {
    let mut drives = Drives::new(&[30 * GB], &[200, 400, 950]);
    assert_eq!((drives.converge(), drives.counts()), (1, [0, 0, 1]));
}

#[test]
fn other_files_count_towards_a_drives_use() {
    let mut drives = Drives::new(&[4 * GB; 12], &[100, 100]);
    drives.other_files = vec![LogSample::of_other_files(id(1), 68 * GB)];
    assert_eq!((drives.converge(), drives.counts()), (0, [12, 0]));
    drives.other_files = vec![LogSample::of_other_files(id(0), 40 * GB)];
    drives.converge();
    assert_eq!(drives.counts(), [1, 11]);
}

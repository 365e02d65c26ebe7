//! Chooses the next moves between the directories of each broker. It plans only the few that may start now.
//!
//! | rank | goal | pursued |
//! |---|---|---|
//! | 1 | no replicas in draining directories | always |
//! | 2 | even used shares | in the mode full; in the mode repair only for a directory over the disk limit |
//! | 3 | even replica counts, as in placement | in the mode full |
//!
//! Goal 2 acts only on a gap above its tolerance, and narrows it. A move for goal 3 makes the shares no less even, or keeps
//! them all within half of that tolerance. So the goals never undo each other.

use crate::cluster::config::BalanceMode;
use crate::cluster::metadata::balancing::BrokerMode;
use crate::cluster::metadata::directories::{self, Directory};
use crate::control_plane::balance::goals::lowest;
use crate::control_plane::balance::model::DISK_USAGE_MAX;
use crate::control_plane::balance::plan::{LARGE_BYTES, Situation};
use crate::control_plane::balance::presence::Presence;
use ringlog_storage::PartitionKey;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The most moves in progress on one broker, and the most large ones among them.
const MOVES_MAX: usize = 8;
const LARGE_MOVES_MAX: usize = 2;
/// Directories are even if they differ by less than this part of their mean.
const TOLERANCE: f64 = 0.1;
/// Used shares that differ by less are even too.
const SHARE_TOLERANCE: f64 = 0.02;
/// A smaller replica is not worth moving for its bytes.
const BYTES_MIN: u64 = 16 << 20;
/// The size of every directory of a broker that cannot report one of them.
const ASSUMED_BYTES: u64 = 1 << 50;

/// A move of one replica between two directories of its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct DirectoryStep {
    pub(crate) node: i32,
    pub(crate) topic: Uuid,
    pub(crate) partition: i32,
    pub(crate) from: Uuid,
    pub(crate) to: Uuid,
}

#[derive(Default)]
pub(in crate::control_plane::balance) struct DirectoryPlan {
    pub steps: Vec<DirectoryStep>,
    /// The steps, and the moves in progress on brokers in service.
    pub moves: u64,
    /// What holds moves back, each with its fix.
    pub blocked: Vec<String>,
}

/// A replica that is not moving between directories.
struct Replica {
    key: PartitionKey,
    bytes: u64,
    /// When its last move ended, if that was recently.
    moved_ms: Option<u64>,
    /// Whether only a drain may move it.
    is_pinned: bool,
}

/// An online directory, once the moves in progress are done.
struct Disk<'a> {
    directory: &'a Directory,
    is_target: bool,
    size: f64,
    /// Of the logs, and of all other files on the drive.
    bytes: u64,
    other_bytes: u64,
    count: u64,
    replicas: Vec<Replica>,
}

impl Disk<'_> {
    /// The used share with `bytes` more.
    fn share(&self, bytes: f64) -> f64 {
        (self.bytes as f64 + self.other_bytes as f64 + bytes) / self.size
    }

    fn can_take(&self, replica: &Replica) -> bool {
        self.is_target && self.share(replica.bytes as f64) <= DISK_USAGE_MAX
    }
}

/// A move, by indexes into [`Layout::disks`] and the source's replicas.
struct Choice {
    from: usize,
    replica: usize,
    to: usize,
}

/// The directories of one broker.
struct Layout<'a> {
    situation: &'a Situation,
    node: i32,
    disks: Vec<Disk<'a>>,
    moves: usize,
    large_moves: usize,
}

pub(in crate::control_plane::balance) fn plan(situation: &Situation) -> DirectoryPlan {
    let (image, mut plan) = (&situation.image, DirectoryPlan::default());
    let nodes = image.brokers().map(|broker| broker.id).filter(|id| !image.directories(*id).is_empty());
    let mut layouts: BTreeMap<i32, Layout<'_>> = nodes.map(|id| (id, Layout::new(situation, id))).collect();
    if layouts.is_empty() {
        return plan;
    }
    for (topic, partition, state) in image.partitions() {
        for node in &state.replicas {
            if let Some(layout) = layouts.get_mut(node) {
                layout.add(PartitionKey { topic: topic.id, partition }, state.is_reassigning());
            }
        }
    }
    layouts.into_values().for_each(|layout| layout.plan(&mut plan));
    plan
}

impl<'a> Layout<'a> {
    fn new(situation: &'a Situation, node: i32) -> Layout<'a> {
        let image = &situation.image;
        let online = image.directories(node).iter().filter(|it| it.is_online());
        let has_sizes = online.clone().all(|it| it.total_bytes > 0);
        let disks = online.map(|directory| Disk {
            directory,
            is_target: image.accepts_replicas(node, directory.id),
            size: (if has_sizes { directory.total_bytes } else { ASSUMED_BYTES }) as f64,
            bytes: 0,
            other_bytes: situation.loads.other_bytes.get(&directory.id).copied().unwrap_or(0),
            count: 0,
            replicas: Vec::new(),
        });
        Layout { situation, node, disks: disks.collect(), moves: 0, large_moves: 0 }
    }

    fn add(&mut self, key: PartitionKey, is_reassigning: bool) {
        let (Situation { image, loads, rests, directories, .. }, id) =
            (self.situation, (key.topic, key.partition));
        let target = image.directory_move(self.node, &key).map(|it| it.target);
        let directory = target.or_else(|| image.directory_of(self.node, &key));
        let Some(at) = self.disks.iter().position(|disk| Some(disk.directory.id) == directory) else {
            return;
        };
        let bytes = loads.of(id).bytes;
        if target.is_some() {
            return self.add_move(at, bytes);
        }
        let moved_ms = directories.resting.get(&(self.node, key)).copied();
        // An operator's reassignment may have named the directory of its new replica.
        let is_manual = || image.manual_partitions(key.topic).is_some_and(|all| all.contains(&key.partition));
        let is_pinned = is_reassigning || moved_ms.is_some() || (rests.contains_key(&id) && is_manual());
        let disk = &mut self.disks[at];
        (disk.bytes, disk.count) = (disk.bytes + bytes, disk.count + 1);
        disk.replicas.push(Replica { key, bytes, moved_ms, is_pinned });
    }

    fn add_move(&mut self, to: usize, bytes: u64) {
        self.disks[to].bytes += bytes;
        self.disks[to].count += 1;
        self.moves += 1;
        self.large_moves += usize::from(bytes > LARGE_BYTES);
    }

    fn plan(mut self, plan: &mut DirectoryPlan) {
        let node = self.node;
        if !self.situation.image.is_unfenced(node) {
            return self.report_drains(plan, "the broker is out of service; start it");
        }
        while self.moves < MOVES_MAX
            && let Some(Choice { from, replica, to }) = self.next()
        {
            if self.situation.directories.backing_off.contains(&node) {
                plan.blocked.push(format!(
                    "moves between the directories of broker {node} pause because one was aborted; see that broker's log"
                ));
                plan.moves += self.moves as u64;
                return;
            }
            let source = &mut self.disks[from];
            if source.replicas[replica].bytes > LARGE_BYTES && self.large_moves >= LARGE_MOVES_MAX {
                break;
            }
            let Replica { key: PartitionKey { topic, partition }, bytes, .. } =
                source.replicas.remove(replica);
            (source.bytes, source.count) = (source.bytes - bytes, source.count - 1);
            self.add_move(to, bytes);
            let [from, to] = [from, to].map(|at| self.disks[at].directory.id);
            plan.steps.push(DirectoryStep { node, topic, partition, from, to });
        }
        plan.moves += self.moves as u64;
        if self.moves == 0 {
            self.report_drains(
                plan,
                "no other directory can take its replicas; free space, or add or uncordon one",
            );
        }
    }

    fn report_drains(&self, plan: &mut DirectoryPlan, cause: &str) {
        for Disk { directory, .. } in &self.disks {
            if directory.is_draining && self.situation.image.directory_replicas(self.node, directory.id) > 0 {
                plan.blocked
                    .push(format!("{} of broker {} cannot be drained: {cause}", directory.path, self.node));
            }
        }
    }

    fn next(&self) -> Option<Choice> {
        let situation = self.situation;
        let is_settled = situation.image.broker_mode(self.node) == BrokerMode::Active
            && situation.brokers[&self.node].presence == Presence::Serving;
        let optimizes = situation.is_requested || (situation.config.mode == BalanceMode::Full && is_settled);
        let limit = situation.config.disk_percent_max as f64 / 100.0;
        let needs_relief =
            |disk: &Disk<'_>| situation.repairs() && (disk.directory.is_full || disk.share(0.0) > limit);
        self.drain()
            .or_else(|| self.even_shares(|disk| optimizes || needs_relief(disk)))
            .or_else(|| optimizes.then(|| self.even_counts())?)
    }

    /// The directories that take part in goals 2 and 3. A cordoned one keeps its replicas.
    fn balanced(&self) -> impl Iterator<Item = (usize, &Disk<'a>)> {
        let disks = self.disks.iter().enumerate();
        disks.filter(|(_, disk)| disk.is_target || (disk.directory.is_full && !disk.directory.is_draining))
    }

    fn share_tolerance(&self) -> f64 {
        let size: f64 = self.balanced().map(|(_, disk)| disk.size).sum();
        let bytes: u64 = self.balanced().map(|(_, disk)| disk.bytes).sum();
        SHARE_TOLERANCE.max(TOLERANCE * bytes as f64 / size.max(1.0))
    }

    /// The sources and targets whose gap is above the tolerance, the widest first.
    fn pairs(&self, tolerance: f64, gap: impl Fn(&Disk<'_>, &Disk<'_>) -> f64) -> Vec<(f64, usize, usize)> {
        let mut pairs = Vec::new();
        for (from, source) in self.balanced() {
            pairs.extend(self.balanced().map(|(to, target)| (gap(source, target), from, to)));
        }
        pairs.retain(|(gap, ..)| *gap > tolerance);
        pairs.sort_by(|a, b| b.0.total_cmp(&a.0));
        pairs
    }

    /// The replicas that goals 2 and 3 may move.
    fn movable(&self, from: usize, to: usize) -> impl Iterator<Item = (usize, &Replica)> {
        let replicas = self.disks[from].replicas.iter().enumerate();
        replicas.filter(move |(_, replica)| !replica.is_pinned && self.disks[to].can_take(replica))
    }

    /// Whether a new replica would go elsewhere. Placement keeps a shard in few directories, so that its commits stay large.
    fn is_misplaced(&self, replica: &Replica, to: usize) -> bool {
        directories::choose(&self.situation.image, self.node, &replica.key)
            != Some(self.disks[to].directory.id)
    }

    fn drain(&self) -> Option<Choice> {
        let draining = self.disks.iter().enumerate().filter(|(_, disk)| disk.directory.is_draining);
        let replicas =
            draining.flat_map(|(from, disk)| disk.replicas.iter().enumerate().map(move |it| (from, it)));
        let fitting = replicas.filter(|(_, (_, it))| self.disks.iter().any(|disk| disk.can_take(it)));
        // A replica whose moves are aborted must not hold up the others.
        let (from, (replica, it)) = lowest(fitting, |(_, (_, it))| (it.moved_ms, Reverse(it.bytes)))?;
        let targets = self.disks.iter().enumerate().filter(|(_, disk)| disk.can_take(it));
        let (to, _) = lowest(targets, |(to, disk)| {
            let level = if it.bytes >= BYTES_MIN { disk.share(it.bytes as f64) } else { disk.count as f64 };
            (level, self.is_misplaced(it, *to))
        })?;
        Some(Choice { from, replica, to })
    }

    fn even_shares(&self, is_source: impl Fn(&Disk<'_>) -> bool) -> Option<Choice> {
        let pairs = self.pairs(self.share_tolerance(), |from, to| from.share(0.0) - to.share(0.0));
        pairs.into_iter().filter(|(_, from, _)| is_source(&self.disks[*from])).find_map(|(gap, from, to)| {
            let gap_after = |it: &Replica| {
                self.disks[from].share(-(it.bytes as f64)) - self.disks[to].share(it.bytes as f64)
            };
            // A move that merely reverses the gap would be undone as the logs grow.
            let useful =
                self.movable(from, to).filter(|(_, it)| it.bytes >= BYTES_MIN && gap_after(it) >= -gap / 2.0);
            let (replica, it) = lowest(useful, |(_, it)| (self.is_misplaced(it, to), gap_after(it).abs()))?;
            // The emptiest directory may be small, and would have to pass the replica on.
            let targets = self.balanced().filter(|(_, disk)| disk.can_take(it));
            let (to, _) = lowest(targets, |(_, disk)| disk.share(it.bytes as f64 / 2.0))?;
            Some(Choice { from, replica, to })
        })
    }

    fn even_counts(&self) -> Option<Choice> {
        let count: u64 = self.balanced().map(|(_, disk)| disk.count).sum();
        let tolerance = TOLERANCE * count as f64 / self.balanced().count().max(1) as f64;
        let pairs = self.pairs(tolerance.max(1.0), |from, to| from.count as f64 - to.count as f64);
        let shares = || self.balanced().map(|(_, disk)| disk.share(0.0));
        let (least, most) = (shares().fold(f64::MAX, f64::min), shares().fold(0.0, f64::max));
        let spread_max = self.share_tolerance() / 2.0;
        pairs.into_iter().find_map(|(gap, from, to)| {
            let harmless = self.movable(from, to).filter(|(_, it)| {
                let (source, target) =
                    (self.disks[from].share(-(it.bytes as f64)), self.disks[to].share(it.bytes as f64));
                it.bytes == 0 || source >= target || most.max(target) - least.min(source) <= spread_max
            });
            // Idle partitions alone would bring an added drive no traffic, so the move also evens out the bytes.
            let ideal_bytes = self.disks[from].bytes.saturating_sub(self.disks[to].bytes) / gap as u64;
            let (replica, _) =
                lowest(harmless, |(_, it)| (self.is_misplaced(it, to), it.bytes.abs_diff(ideal_bytes)))?;
            Some(Choice { from, replica, to })
        })
    }
}

//! The server-side assignors of consumer groups (KIP-848) and share groups (KIP-932).
//!
//! | file | what it does |
//! |---|---|
//! | `mod` | the three assignors |
//! | `pool` | groups the topics that have the same subscribers |
//! | `spread` | spreads items evenly over bins, with few moves |
//! | `sticky` | the task assignor of streams groups (KIP-1071) |

mod pool;
mod spread;
pub(crate) mod sticky;
#[cfg(test)]
mod tests;

use pool::Pool;
use ringlog_storage::PartitionKey;
use spread::Spread;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// Balancing one pool can unbalance another with common members. This bounds the passes over all pools.
const PASSES_MAX: usize = 16;

/// A pure function from subscriptions to a target assignment. Its time is near-linear in the size of both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Each partition has one owner. A partition moves only to a subscriber that has at least two partitions fewer.
    Uniform,
    /// Each topic is divided into contiguous ranges in the order of the members, as in Kafka. So topics with the same
    /// partition count and subscribers are co-partitioned, and a static member keeps its ranges over a restart.
    Range,
    /// For share groups. Each partition has a member, and members share partitions if they outnumber them.
    Simple,
}

/// A member, as far as an assignor needs it.
#[derive(Clone, Debug, Default)]
pub struct MemberSpec {
    /// The subscribed topics, sorted. Equal subscriptions are fastest if they share this allocation.
    pub topics: Arc<[Uuid]>,
    /// The previous target. Partitions that are deleted or no longer subscribed are ignored.
    pub current: Vec<PartitionKey>,
}

impl Assignor {
    /// Kafka's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
            Assignor::Simple => "simple",
        }
    }

    /// The assignor for consumer groups that has this name.
    #[must_use]
    pub fn for_consumers(name: &str) -> Option<Assignor> {
        [Assignor::Uniform, Assignor::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the sorted partitions of each member. `partitions` has the partition count of each topic that exists.
    #[must_use]
    pub fn assign(self, partitions: &BTreeMap<Uuid, i32>, members: &[MemberSpec]) -> Vec<Vec<PartitionKey>> {
        let pools = pool::pools(partitions, members);
        let mut targets = vec![Vec::new(); members.len()];
        match self {
            Assignor::Uniform => uniform(&pools, &mut targets),
            Assignor::Range => pools.iter().for_each(|pool| range(pool, &mut targets)),
            Assignor::Simple => pools.iter().for_each(|pool| simple(pool, &mut targets)),
        }
        targets.iter_mut().for_each(|target| target.sort_unstable());
        targets
    }
}

fn uniform(pools: &[Pool], targets: &mut [Vec<PartitionKey>]) {
    let spread =
        |pool: &Pool| Spread::new(pool.members.len(), pool.partitions.len(), pool.current.iter().copied());
    let mut spreads: Vec<(&Pool, Spread)> = pools.iter().map(|pool| (pool, spread(pool))).collect();
    // Partitions with few possible owners go first, so that the others can fill the gaps.
    spreads.sort_by_key(|(pool, _)| pool.members.len());
    let mut loads = vec![0; targets.len()];
    for (pool, spread) in &spreads {
        spread.pairs().for_each(|(member, _)| loads[pool.members[member]] += 1);
    }
    // No partition moves before all have an owner: the unowned ones may restore the balance.
    for (pool, spread) in &mut spreads {
        pool.with_loads(&mut loads, |loads| spread.fill(loads));
    }
    for _ in 0..PASSES_MAX {
        let moves =
            spreads.iter_mut().map(|(pool, spread)| pool.with_loads(&mut loads, |loads| spread.level(loads)));
        if moves.sum::<usize>() == 0 {
            break;
        }
    }
    spreads.iter().for_each(|(pool, spread)| pool.assign(spread.pairs(), targets));
}

fn range(pool: &Pool, targets: &mut [Vec<PartitionKey>]) {
    for topic in pool.partitions.chunk_by(|left, right| left.topic == right.topic) {
        let (quota, extra) = (topic.len() / pool.members.len(), topic.len() % pool.members.len());
        let mut partitions = topic.iter();
        for (rank, member) in pool.members.iter().enumerate().take(topic.len()) {
            targets[*member].extend(partitions.by_ref().take(quota + usize::from(rank < extra)));
        }
    }
}

/// Spreads the partitions over the members, or the members over the partitions, whichever are more.
fn simple(pool: &Pool, targets: &mut [Vec<PartitionKey>]) {
    let (members, partitions) = (pool.members.len(), pool.partitions.len());
    let orient = |(left, right)| if members <= partitions { (left, right) } else { (right, left) };
    let (bins, items) = orient((members, partitions));
    let mut spread = Spread::new(bins, items, pool.current.iter().copied().map(orient));
    let mut loads = vec![0; bins];
    spread.pairs().for_each(|(bin, _)| loads[bin] += 1);
    spread.fill(&mut loads);
    spread.level(&mut loads);
    pool.assign(spread.pairs().map(orient), targets);
}

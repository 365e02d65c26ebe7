//! Which brokers a new partition's replicas go to.
//!
//! Evenness within the topic comes first: its leaders go to the brokers that lead fewest of it, its followers to those
//! that hold fewest of it, one rack after the other. So both are even within one over brokers wherever racks allow it,
//! and a broker that joined empty does not get every partition of the next topic. What brokers carry besides breaks
//! ties, so that small topics that come one by one fill up what earlier ones left.
//!
//! Each leader's followers vary, in who they are and in their order, so that the leaderships of a failed broker spread
//! over all others.
//!
//! Where brokers differ in capacity, even means in proportion to it: shares are those of Webster's method of giving out
//! seats, one partition at a time, which for equal capacities is the same as the least loaded first.

use std::cmp::Reverse;

use crate::base::capacity::Capacity;

/// A broker that may get replicas, with what it carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Node id.
    pub id: i32,
    /// Its rack; brokers without one are taken as one rack each.
    pub rack: Option<String>,
    /// Replicas it has.
    pub replicas: u64,
    /// Partitions it leads.
    pub leaders: u64,
    /// What its host offers.
    pub capacity: Capacity,
}

/// The weight of the broker that offers most; less of anything makes a broker's weight less in proportion.
const WEIGHT_MAX: u64 = 1 << 10;
/// Makes shares fine enough to tell brokers apart: shares are whole numbers.
const SHARE_SCALE: u64 = 1 << 24;

/// Hosts that offer nearly as much as the largest, this part of it, count as equal: two disks of one model differ by a
/// little once they are formatted, and a topic is to be spread evenly over them.
const EQUAL_PART: u64 = WEIGHT_MAX * 15 / 16;

/// The weight of each candidate, 1 to [`WEIGHT_MAX`]: by what it is shortest of, compared to who has most of it. What
/// is not known of all of them does not count.
pub(crate) fn weights(candidates: &[Candidate]) -> Vec<u64> {
    let offers = |c: &Capacity| [u64::from(c.cores), c.disk_bytes, c.network_bytes_per_s];
    let mut weights = vec![WEIGHT_MAX; candidates.len()];
    for kind in 0..3 {
        let offered: Vec<u64> =
            candidates.iter().map(|candidate| offers(&candidate.capacity)[kind]).collect();
        let most = offered.iter().copied().max().unwrap_or(0);
        if offered.contains(&0) {
            continue;
        }
        for (weight, has) in weights.iter_mut().zip(offered) {
            let share = u128::from(has) * u128::from(WEIGHT_MAX) / u128::from(most);
            let share = u64::try_from(share).expect("a part of the maximum");
            *weight = (*weight).min(if share >= EQUAL_PART { WEIGHT_MAX } else { share }).max(1);
        }
    }
    weights
}

/// How full a broker is that has `count`: who is least full gets the next.
fn share(count: u64, weight: u64) -> u64 {
    (2 * count + 1).saturating_mul(SHARE_SCALE) / weight
}

/// What a broker was given by this placement.
#[derive(Clone, Default)]
struct Given {
    replicas: u64,
    leaders: u64,
    /// For each other broker, how many of this one's partitions it follows, and for how many it is the second replica.
    followers: Vec<(u32, u32)>,
}

/// Places `partitions` partitions of `factor` replicas. The first replica of each is its preferred leader.
///
/// # Panics
/// If there are fewer candidates than replicas: the caller refuses that.
#[must_use]
pub fn place(candidates: Vec<Candidate>, partitions: usize, factor: usize) -> Vec<Vec<i32>> {
    place_led_by(candidates, &[], partitions, factor)
}

/// The same with every first replica on one of `leaders`, unless none of them is a candidate.
pub(crate) fn place_led_by(
    mut candidates: Vec<Candidate>,
    leaders: &[i32],
    partitions: usize,
    factor: usize,
) -> Vec<Vec<i32>> {
    assert!(factor >= 1 && factor <= candidates.len(), "as many brokers as replicas at least");
    candidates.sort_by_key(|candidate| candidate.id);
    let racks = rack_numbers(&candidates);
    let weights = weights(&candidates);
    let mut given = vec![Given::default(); candidates.len()];
    let is_wanted: Vec<bool> = candidates.iter().map(|candidate| leaders.contains(&candidate.id)).collect();
    (0..partitions)
        .map(|_| place_one(&candidates, &racks, &weights, &is_wanted, &mut given, factor))
        .collect()
}

/// A number for each candidate's rack.
pub(crate) fn rack_numbers(candidates: &[Candidate]) -> Vec<usize> {
    let same_rack = |a: &Candidate, b: &Candidate| a.rack.is_some() && a.rack == b.rack;
    candidates
        .iter()
        .enumerate()
        .map(|(at, candidate)| {
            candidates[..at].iter().position(|other| same_rack(other, candidate)).unwrap_or(at)
        })
        .collect()
}

fn place_one(
    candidates: &[Candidate],
    racks: &[usize],
    weights: &[u64],
    is_wanted_leader: &[bool],
    given: &mut [Given],
    factor: usize,
) -> Vec<i32> {
    let replicas = |at: usize| share(given[at].replicas, weights[at]);
    let leaders = |at: usize| share(given[at].leaders, weights[at]);
    let load =
        |at: usize| (share(candidates[at].leaders, weights[at]), share(candidates[at].replicas, weights[at]));
    let leader = (0..candidates.len())
        .min_by_key(|at| (!is_wanted_leader[*at], leaders(*at), replicas(*at), load(*at), *at))
        .expect("there are as many brokers as replicas");
    let followed = |at: usize| given[leader].followers.get(at).copied().unwrap_or_default();
    // Small topics have no pairs of their own to go by, so ties rotate with all that the leader leads.
    let turn = (candidates[leader].leaders + given[leader].leaders) as usize;
    let rotated = |at: usize| (at + turn) % candidates.len();
    // A rack that falls behind could not catch up: it gets at most one replica of each partition.
    let mut rack_replicas = vec![0; candidates.len()];
    racks.iter().zip(&*given).for_each(|(rack, given)| rack_replicas[*rack] += given.replicas);
    let lacks_racks = candidates.iter().any(|candidate| candidate.rack.is_none());
    let mut chosen = vec![leader];
    for _ in 1..factor {
        let in_rack = |at: usize| chosen.iter().filter(|other| racks[**other] == racks[at]).count();
        // A broker without a rack is no better than the best one with a rack, or it would get every partition.
        let with_rack = (0..candidates.len())
            .filter(|at| lacks_racks && candidates[*at].rack.is_some() && !chosen.contains(at));
        let fewest = with_rack.map(in_rack).min().unwrap_or(0);
        // Whoever led more than others follows first, so that who led less stays free to lead the next.
        let order = |&at: &usize| {
            let evenness =
                (in_rack(at).max(fewest), replicas(at), rack_replicas[racks[at]], Reverse(leaders(at)));
            (evenness, followed(at).0, load(at).1, rotated(at))
        };
        let next = (0..candidates.len()).filter(|at| !chosen.contains(at)).min_by_key(order);
        chosen.push(next.expect("fewer are chosen than there are"));
    }
    if factor > 2 {
        chosen[1..].sort_unstable();
        chosen[1..].rotate_left(turn % (factor - 1));
        chosen[1..].sort_by_key(|at| followed(*at).1);
    }
    given[leader].leaders += 1;
    given[leader].followers.resize(candidates.len(), (0, 0));
    for (rank, at) in chosen.iter().enumerate().skip(1) {
        let (follows, is_second) = &mut given[leader].followers[*at];
        (*follows, *is_second) = (*follows + 1, *is_second + u32::from(rank == 1));
    }
    for at in &chosen {
        given[*at].replicas += 1;
    }
    chosen.into_iter().map(|at| candidates[at].id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn brokers(count: i32, rack: impl Fn(i32) -> Option<String>) -> Vec<Candidate> {
        (1..=count).map(|id| Candidate { rack: rack(id), ..candidate(id) }).collect()
    }

    fn candidate(id: i32) -> Candidate {
        Candidate { id, rack: None, replicas: 0, leaders: 0, capacity: Capacity::default() }
    }

    fn spread<'a>(ids: impl Iterator<Item = &'a i32>, count: i32) -> u64 {
        let mut counts: BTreeMap<i32, u64> = (1..=count).map(|id| (id, 0)).collect();
        ids.for_each(|id| *counts.get_mut(id).unwrap() += 1);
        counts.values().max().unwrap() - counts.values().min().unwrap()
    }

    proptest! {
        #[test]
        fn even_within_one_without_racks(
            count in 1i32..12, partitions in 1usize..60, factor in 1usize..5, loads: [u16; 12],
        ) {
            let factor = factor.min(count as usize);
            let mut brokers = brokers(count, |_| None);
            for (broker, load) in brokers.iter_mut().zip(loads) {
                (broker.replicas, broker.leaders) = (load.into(), (load / 2).into());
            }
            let placed = place(brokers, partitions, factor);
            prop_assert_eq!(placed.len(), partitions);
            for replicas in &placed {
                let distinct: std::collections::BTreeSet<_> = replicas.iter().collect();
                prop_assert_eq!(distinct.len(), factor);
            }
            prop_assert!(spread(placed.iter().flatten(), count) <= 1);
            prop_assert!(spread(placed.iter().map(|replicas| &replicas[0]), count) <= 1);
        }

        #[test]
        fn even_within_one_over_racks_of_one_size(
            in_rack in 1i32..5, racks in 1i32..5, partitions in 1usize..60, factor in 1usize..5,
        ) {
            let factor = factor.min(racks as usize);
            let count = in_rack * racks;
            let placed = place(brokers(count, |id| Some((id % racks).to_string())), partitions, factor);
            prop_assert!(spread(placed.iter().flatten(), count) <= 1);
            prop_assert!(spread(placed.iter().map(|replicas| &replicas[0]), count) <= 1);
        }

        /// The bound of Webster's method: with n brokers, one whose part of all capacity is p is off its share by at most
        /// 1/2 + p n/2, which for equal ones is 1.
        #[test]
        fn leaders_are_in_proportion_to_capacity(
            disks in prop::collection::vec(1u64..9, 1..12), partitions in 1usize..200, factor in 1usize..4,
        ) {
            let factor = factor.min(disks.len());
            let mut candidates = brokers(disks.len() as i32, |_| None);
            for (candidate, disk) in candidates.iter_mut().zip(&disks) {
                candidate.capacity.disk_bytes = disk << 40;
            }
            let placed = place(candidates, partitions, factor);
            let all: u64 = disks.iter().sum();
            for (id, disk) in (1..).zip(&disks) {
                let leads = placed.iter().filter(|replicas| replicas[0] == id).count() as f64;
                let part = *disk as f64 / all as f64;
                let off = (leads - part * partitions as f64).abs();
                let bound = 0.5 + part * disks.len() as f64 / 2.0;
                // Weights are rounded down to one part in 1,024.
                prop_assert!(off <= bound + partitions as f64 / 256.0, "{id} leads {leads}: off by {off}");
            }
        }

        #[test]
        fn replicas_span_as_many_racks_as_they_can(
            count in 1i32..12, racks in 1i32..5, partitions in 1usize..40, factor in 1usize..5,
        ) {
            let factor = factor.min(count as usize);
            let rack = |id: i32| id % racks;
            let placed = place(brokers(count, |id| Some(rack(id).to_string())), partitions, factor);
            let present: std::collections::BTreeSet<_> = (1..=count).map(rack).collect();
            for replicas in placed {
                let spanned: std::collections::BTreeSet<_> = replicas.into_iter().map(rack).collect();
                prop_assert_eq!(spanned.len(), factor.min(present.len()));
            }
        }
    }

    #[test]
    fn weights_follow_what_is_scarce_and_known_of_all() {
        let weighted = |offers: &[(u32, u64, u64)]| {
            let candidates = (1..).zip(offers).map(|(id, (cores, disk_bytes, network_bytes_per_s))| {
                let (cores, disk_bytes, network_bytes_per_s) = (*cores, *disk_bytes, *network_bytes_per_s);
                Candidate { capacity: Capacity { cores, disk_bytes, network_bytes_per_s }, ..candidate(id) }
            });
            weights(&candidates.collect::<Vec<_>>())
        };
        assert_eq!(weighted(&[(0, 0, 0), (0, 0, 0)]), [1024, 1024]);
        assert_eq!(weighted(&[(8, 100, 5), (8, 50, 5)]), [1024, 512]);
        assert_eq!(weighted(&[(8, 100, 5), (2, 50, 5)]), [1024, 256], "what is shortest counts");
        assert_eq!(
            weighted(&[(8, 1_000, 5), (8, 940, 5), (8, 930, 5)]),
            [1024, 1024, 952],
            "nearly equal is equal"
        );
        assert_eq!(
            weighted(&[(8, 100, 0), (8, 0, 5)]),
            [1024, 1024],
            "nothing is known of both but the cores"
        );
        assert_eq!(weighted(&[(0, u64::MAX, 0), (0, 1, 0)]), [1024, 1]);
    }

    /// The leaderships that each other broker takes over from broker 1.
    fn heirs(placed: &[Vec<i32>], count: i32) -> Vec<usize> {
        (2..=count).map(|id| placed.iter().filter(|replicas| replicas[..2] == [1, id]).count()).collect()
    }

    #[test]
    fn the_leaderships_of_a_failed_broker_spread_over_the_others() {
        assert_eq!(heirs(&place(brokers(3, |_| None), 60, 3), 3), [10, 10]);
        let six = heirs(&place(brokers(6, |_| None), 120, 3), 6);
        assert!(six.iter().all(|count| (3..=5).contains(count)), "{six:?}");

        let (mut candidates, mut placed) = (brokers(3, |_| None), Vec::new());
        for _ in 0..60 {
            placed.extend(place(candidates.clone(), 1, 3));
            candidates[placed.last().unwrap()[0] as usize - 1].leaders += 1;
        }
        assert_eq!(heirs(&placed, 3), [10, 10], "topics of one partition");
    }

    #[test]
    fn a_broker_without_a_rack_gets_only_its_share() {
        let placed = place(brokers(7, |id| (id < 7).then(|| (id % 2).to_string())), 84, 3);
        assert!(spread(placed.iter().flatten(), 7) <= 2, "{placed:?}");
        for replicas in placed {
            assert!((0..2).all(|rack| replicas.iter().any(|id| *id < 7 && id % 2 == rack)), "{replicas:?}");
        }
    }

    #[test]
    fn a_larger_disk_gets_more() {
        let mut two = brokers(2, |_| None);
        (two[0].capacity.disk_bytes, two[1].capacity.disk_bytes) = (3 << 40, 1 << 40);
        let placed = place(two, 8, 1);
        assert_eq!(placed.iter().filter(|replicas| replicas[0] == 1).count(), 6);
    }

    #[test]
    fn topics_that_come_one_by_one_fill_up_what_others_left() {
        let mut loads = BTreeMap::from([(1, 0), (2, 0), (3, 0)]);
        for _ in 0..7 {
            let candidates =
                loads.iter().map(|(id, n)| Candidate { replicas: *n, leaders: *n, ..candidate(*id) });
            let placed = place(candidates.collect(), 1, 1);
            *loads.get_mut(&placed[0][0]).unwrap() += 1;
        }
        assert_eq!(loads.into_values().collect::<Vec<_>>(), [3, 2, 2]);
    }
}

//! Properties of the assignors: coverage, balance and stickiness.

use super::*;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use std::collections::BTreeSet;

type Counts = BTreeMap<Uuid, i32>;

fn key(topic: u128, partition: i32) -> PartitionKey {
    PartitionKey { topic: Uuid::from_u128(topic), partition }
}

fn counts(counts: &[i32]) -> Counts {
    (0..).map(Uuid::from_u128).zip(counts.iter().copied()).collect()
}

fn subscriber(counts: &Counts) -> MemberSpec {
    MemberSpec { topics: counts.keys().copied().collect(), current: Vec::new() }
}

/// Installs the next target, and returns how many partitions were revoked.
fn rebalance(assignor: Assignor, counts: &Counts, members: &mut [MemberSpec]) -> usize {
    let mut revoked = 0;
    for (target, member) in assignor.assign(counts, members).into_iter().zip(members) {
        assert!(target.is_sorted_by(|left, right| left < right));
        revoked += member.current.iter().filter(|key| target.binary_search(key).is_err()).count();
        member.current = target;
    }
    revoked
}

fn owner_counts(members: &[MemberSpec]) -> BTreeMap<PartitionKey, usize> {
    let mut owners = BTreeMap::new();
    members.iter().flat_map(|member| &member.current).for_each(|key| *owners.entry(*key).or_default() += 1);
    owners
}

fn is_even(loads: impl Iterator<Item = usize> + Clone) -> bool {
    loads.clone().max() <= loads.min().map(|lowest| lowest + 1)
}

/// Any subscriptions, with previous targets that overlap and name missing partitions.
fn any_group() -> impl Strategy<Value = (Counts, Vec<MemberSpec>)> {
    let member = (btree_set(0..5u128, 0..4), vec((0..5u128, -1..12), 0..12)).prop_map(|(topics, current)| {
        MemberSpec {
            topics: topics.into_iter().map(Uuid::from_u128).collect(),
            current: current.into_iter().map(|(topic, partition)| key(topic, partition)).collect(),
        }
    });
    (vec(1..12, 0..5).prop_map(|all| counts(&all)), vec(member, 0..10))
}

proptest! {
    #[test]
    fn subscribers_get_every_partition_and_the_result_is_stable((counts, members) in any_group()) {
        let subscribed = counts.iter().filter(|(topic, _)| members.iter().any(|it| it.topics.contains(topic)));
        let all: Vec<_> = subscribed.flat_map(|(id, count)| (0..*count).map(|it| key(id.as_u128(), it))).collect();
        for assignor in [Assignor::Uniform, Assignor::Range, Assignor::Simple] {
            let mut members = members.clone();
            rebalance(assignor, &counts, &mut members);
            let owners = owner_counts(&members);
            prop_assert!(owners.keys().eq(&all));
            prop_assert!(assignor == Assignor::Simple || owners.values().all(|owners| *owners == 1));
            for MemberSpec { topics, current } in &members {
                prop_assert!(current.iter().all(|key| topics.contains(&key.topic)));
                let is_idle = current.is_empty() && topics.iter().any(|topic| counts.contains_key(topic));
                prop_assert!(assignor != Assignor::Simple || !is_idle);
            }
            prop_assert_eq!(rebalance(assignor, &counts, &mut members), 0);
        }
    }

    #[test]
    fn no_single_move_improves_a_uniform_assignment((counts, mut members) in any_group()) {
        rebalance(Assignor::Uniform, &counts, &mut members);
        for from in &members {
            for to in members.iter().filter(|to| to.current.len() + 1 < from.current.len()) {
                prop_assert!(!from.current.iter().any(|key| to.topics.contains(&key.topic)));
            }
        }
    }

    #[test]
    fn equal_subscribers_stay_even_with_the_fewest_moves(
        partitions in vec(1..10, 1..4),
        leavers in vec(0..30usize, 1..30),
        assignor in prop::sample::select(vec![Assignor::Uniform, Assignor::Simple]),
    ) {
        let (counts, total) = (counts(&partitions), partitions.iter().sum::<i32>() as usize);
        let mut members = Vec::new();
        for leaver in leavers {
            let revoked_max = if leaver < members.len() {
                members.remove(leaver);
                usize::from(assignor == Assignor::Simple && members.len() >= total)
            } else {
                members.push(subscriber(&counts));
                total / members.len()
            };
            prop_assert!(rebalance(assignor, &counts, &mut members) <= revoked_max);
            prop_assert!(is_even(members.iter().map(|member| member.current.len())));
            prop_assert!(is_even(owner_counts(&members).values().copied()));
        }
    }
}

#[test]
fn ranges_are_contiguous_and_co_partitioned() {
    let counts = counts(&[3, 3, 1]);
    let targets = Assignor::Range.assign(&counts, &vec![subscriber(&counts); 2]);
    assert_eq!(targets[0], [key(0, 0), key(0, 1), key(1, 0), key(1, 1), key(2, 0)]);
    assert_eq!(targets[1], [key(0, 2), key(1, 2)]);
}

#[test]
fn a_new_member_gets_partitions_of_different_topics() {
    let counts = counts(&[4; 5]);
    let mut members = vec![subscriber(&counts); 4];
    rebalance(Assignor::Uniform, &counts, &mut members);
    members.push(subscriber(&counts));
    rebalance(Assignor::Uniform, &counts, &mut members);
    assert_eq!(members[4].current.iter().map(|key| key.topic).collect::<BTreeSet<_>>().len(), 4);
}

#[test]
fn a_large_group_with_two_subscriptions_is_balanced() {
    let (all, half) = (counts(&[10; 10_000]), counts(&[10; 5_000]));
    let mut members = vec![subscriber(&all); 5_000];
    rebalance(Assignor::Uniform, &all, &mut members);
    members.resize(10_000, subscriber(&half));
    assert_eq!(rebalance(Assignor::Uniform, &all, &mut members), 50_000);
    assert!(members.iter().all(|member| member.current.len() == 10));
}

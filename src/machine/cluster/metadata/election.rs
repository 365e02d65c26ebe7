//! Who leads a partition, and what happens when a broker stops doing so.
//!
//! Order of election: in-sync replicas (the preferred one first), eligible leader replicas (KIP-966), the last known
//! leader where there is neither, and, where `unclean.leader.election.enable` allows it, any replica. A partition that
//! nobody may lead waits without a leader; it never loses the memory of who could.

use super::mutant::{self, Mutant};
use super::record::Partition;
use crate::base::rows;
use std::collections::BTreeSet;

/// How a broker lost its place in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// A new process that still holds every acknowledged record: it gives up leadership, nothing else.
    Restarted,
    /// Out of service, but what it holds is whole: out of the in-sync replicas, eligible while those are too few.
    Fenced,
    /// It crashed after it had acknowledged records from memory (`async`): neither in sync nor eligible, but if it led and
    /// nobody else is left, it is the last known leader.
    Unsynced,
    /// What it held is gone or damaged: neither in sync, nor eligible, nor last known leader.
    Lost,
}

/// The partition after a broker's departure, still in the same epochs and without an election. The broker does not
/// lead any more.
pub(super) fn depart(partition: &Partition, broker: i32, how: Departure, min_isr: usize) -> Partition {
    let mut after = partition.clone();
    let was_in_sync = after.isr.contains(&broker);
    let led = after.leader == Some(broker);
    if led {
        after.leader = None;
    }
    if how == Departure::Restarted {
        return after;
    }
    after.isr.retain(|id| *id != broker);
    match how {
        Departure::Fenced if was_in_sync && after.isr.len() < min_isr => after.elr.push(broker),
        Departure::Unsynced | Departure::Lost => after.elr.retain(|id| *id != broker),
        Departure::Restarted | Departure::Fenced => {}
    }
    if led && after.isr.is_empty() && how != Departure::Lost {
        after.last_known_leader = Some(broker);
    }
    if how == Departure::Lost && after.last_known_leader == Some(broker) {
        after.last_known_leader = None;
    }
    after
}

/// Gives a partition without a leader one, if one of its replicas may lead. Epochs stay as they are. Of those that may
/// lead with the same right, who is `behind` comes last. `unclean` says who may lead for want of anybody who holds every
/// acknowledged record.
pub(super) fn elect(
    partition: &mut Partition,
    behind: &BTreeSet<i32>,
    usable: impl Fn(i32) -> bool,
    unclean: impl Fn(i32) -> bool,
) {
    assert!(partition.leader.is_none(), "an election replaces nobody");
    let usable = |id: &i32| usable(*id) || mutant::on(Mutant::FencedLeads);
    let mut usable: Vec<i32> = partition.replicas.iter().copied().filter(usable).collect();
    usable.sort_by_key(|id| behind.contains(id));
    let candidates = || usable.iter().copied();
    let in_sync = candidates().find(|id| partition.isr.contains(id));
    let eligible = || candidates().find(|id| partition.elr.contains(id));
    let led_last = |id: &i32| partition.last_known_leader == Some(*id);
    // Who led last may have lost what it acknowledged from memory. Whoever is eligible has it, and is waited for.
    let is_all_gone = partition.isr.is_empty() && partition.elr.is_empty();
    let last_known = || candidates().find(|id| is_all_gone && led_last(id));
    // Who led last is likely to lack least, who is only being added to hold least.
    let any = || {
        candidates()
            .filter(|id| unclean(*id) || mutant::on(Mutant::AnyReplicaLeads))
            .min_by_key(|id| (!led_last(id), partition.adding.contains(id)))
    };
    let row = if let Some(leader) = in_sync {
        partition.leader = Some(leader);
        "in sync"
    } else if let Some(leader) = eligible() {
        // Eligible replicas hold every acknowledged record, but are in sync with nobody.
        partition.isr.push(leader);
        partition.elr.retain(|id| *id != leader);
        partition.leader = Some(leader);
        "eligible"
    } else if let Some(leader) = last_known().or_else(any) {
        let row = if last_known().is_some() { "last known" } else { "any" };
        partition.isr = vec![leader];
        partition.elr.clear();
        partition.leader = Some(leader);
        row
    } else {
        "nobody"
    };
    rows::met(("election", row));
    if partition.leader.is_some() {
        partition.last_known_leader = None;
    }
}

/// Who is eligible holds all that was acknowledged, as long as too few are in sync for more to be. While nobody is, nothing is.
pub(super) fn trim_eligible(partition: &mut Partition, min_isr: usize) {
    let is_enough = !partition.isr.is_empty() && partition.isr.len() >= min_isr;
    if is_enough && !mutant::on(Mutant::EligibleForEver) {
        partition.elr.clear();
    }
}

/// The partition with the epochs that its changes ask for; none if nothing changed. A broker that gave up
/// leadership and got it back leads in a new epoch, and so does one that has lost a replica.
pub(super) fn with_epochs(before: &Partition, mut after: Partition, gave_up: bool) -> Option<Partition> {
    if !gave_up && *before == after {
        return None;
    }
    let is_same = after.leader.is_none() || before.last_known_leader == after.leader;
    // Who is a replica no more deletes its log. Should it become one again, what it told before counts for nothing.
    let is_smaller = before.replicas.iter().any(|id| !after.replicas.contains(id));
    let is_led_anew = gave_up || is_smaller || before.leader != after.leader;
    if is_led_anew && !(is_same && mutant::on(Mutant::SameEpochAgain)) {
        after.leader_epoch += 1;
    }
    after.partition_epoch += 1;
    Some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(isr: &[i32], elr: &[i32], leader: Option<i32>) -> Partition {
        Partition {
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            elr: elr.to_vec(),
            adding: Vec::new(),
            removing: Vec::new(),
            last_known_leader: None,
            leader,
            leader_epoch: 5,
            partition_epoch: 8,
        }
    }

    #[test]
    fn departures() {
        // (how, isr before, elr before) -> (isr, elr, last known leader) after broker 1, the leader, departs; min ISR 2
        type Case = (Departure, &'static [i32], &'static [i32], &'static [i32], &'static [i32], Option<i32>);
        let cases: [Case; 7] = [
            (Departure::Restarted, &[1, 2, 3], &[], &[1, 2, 3], &[], None),
            (Departure::Fenced, &[1, 2, 3], &[], &[2, 3], &[], None),
            (Departure::Fenced, &[1, 2], &[], &[2], &[1], None),
            (Departure::Fenced, &[1], &[2], &[], &[2, 1], Some(1)),
            (Departure::Unsynced, &[1], &[], &[], &[], Some(1)),
            (Departure::Lost, &[1], &[], &[], &[], None),
            (Departure::Lost, &[1, 2], &[3], &[2], &[3], None),
        ];
        for (how, isr, elr, isr_after, elr_after, last_known) in cases {
            let after = depart(&partition(isr, elr, Some(1)), 1, how, 2);
            let found = (&after.isr[..], &after.elr[..], after.last_known_leader, after.leader);
            assert_eq!(found, (isr_after, elr_after, last_known, None), "{how:?} {isr:?} {elr:?}");
        }
        let follower = depart(&partition(&[1, 2, 3], &[], Some(1)), 2, Departure::Fenced, 2);
        assert_eq!(
            (follower.leader, follower.isr),
            (Some(1), vec![1, 3]),
            "a follower leaves the leader alone"
        );
    }

    #[test]
    fn order_of_election() {
        let elected = |mut p: Partition, usable: &[i32], unclean: bool| {
            elect(&mut p, &BTreeSet::new(), |id| usable.contains(&id), |_| unclean);
            (p.leader, p.isr, p.elr, p.last_known_leader)
        };
        let all = &[1, 2, 3];
        assert_eq!(elected(partition(&[2, 1], &[], None), all, false), (Some(1), vec![2, 1], vec![], None));
        assert_eq!(
            elected(partition(&[1], &[2, 3], None), &[3, 2], false),
            (Some(2), vec![1, 2], vec![3], None)
        );
        let mut last = partition(&[], &[], None);
        last.last_known_leader = Some(3);
        assert_eq!(elected(last.clone(), all, false), (Some(3), vec![3], vec![], None));
        assert_eq!(elected(last.clone(), &[1], false), (None, vec![], vec![], Some(3)));
        assert_eq!(elected(last.clone(), &[1], true), (Some(1), vec![1], vec![], None));
        last.elr = vec![2];
        assert_eq!(
            elected(last.clone(), &[1, 3], false),
            (None, vec![], vec![2], Some(3)),
            "2 is waited for"
        );
        assert_eq!(elected(last, &[1, 3], true), (Some(3), vec![3], vec![], None), "it lacks less than 1");
        assert_eq!(elected(partition(&[], &[], None), all, false), (None, vec![], vec![], None));
    }

    /// What an election finds.
    #[derive(Clone, Copy, Debug)]
    struct Facts {
        /// Of the replicas that are in service, one is in sync...
        in_sync: bool,
        /// ... or eligible...
        eligible: bool,
        /// ... or led last, and nobody is in sync or eligible, in service or not.
        last_known: bool,
        /// ... or any is there, and may lead although it may lack records.
        unclean: bool,
    }

    /// Who is elected. Which of several is tested elsewhere.
    type Row = (&'static str, fn(&Facts) -> bool, fn(&Partition, i32) -> bool);
    const ROWS: [Row; 5] = [
        ("in sync", |f| f.in_sync, |before, id| before.isr.contains(&id)),
        ("eligible", |f| !f.in_sync && f.eligible, |before, id| before.elr.contains(&id)),
        (
            "last known",
            |f| !f.in_sync && !f.eligible && f.last_known,
            |before, id| before.last_known_leader == Some(id),
        ),
        (
            "any",
            |f| !f.in_sync && !f.eligible && !f.last_known && f.unclean,
            |before, id| before.replicas.contains(&id),
        ),
        ("nobody", |f| !f.in_sync && !f.eligible && !f.last_known && !f.unclean, |_, _| false),
    ];

    #[test]
    fn every_partition_meets_exactly_one_row_and_gets_such_a_leader() {
        let mut met = [0; ROWS.len()];
        // Of three replicas: three places of each, who is in service, who led last, and whether it may be unclean.
        for (places, rest) in (0..27).flat_map(|places| (0..64).map(move |rest| (places, rest))) {
            let of = |place| {
                let found = (1..=3).zip([places % 3, places / 3 % 3, places / 9]);
                found.filter(|(_, of)| *of == place).map(|(id, _)| id).collect::<Vec<_>>()
            };
            let mut before = partition(&of(0), &of(1), None);
            before.last_known_leader = Some(rest >> 3 & 3).filter(|id| *id > 0 && before.isr.is_empty());
            let (usable, may_lack) = (|id: i32| rest >> (id - 1) & 1 != 0, rest >> 5 != 0);
            let any = |ids: &[i32]| ids.iter().any(|id| usable(*id));
            let facts = Facts {
                in_sync: any(&before.isr),
                eligible: any(&before.elr),
                last_known: before.elr.is_empty() && before.last_known_leader.is_some_and(usable),
                unclean: may_lack && any(&before.replicas),
            };
            let rows: Vec<_> = (0..ROWS.len()).filter(|at| ROWS[*at].1(&facts)).collect();
            assert_eq!(rows.len(), 1, "{facts:?} meets {rows:?}");
            met[rows[0]] += 1;
            let (label, _, is_such) = ROWS[rows[0]];
            let mut after = before.clone();
            elect(&mut after, &BTreeSet::new(), usable, |_| may_lack);
            let is_right = after.leader.map_or(label == "nobody", |id| usable(id) && is_such(&before, id));
            assert!(is_right, "{label}: {before:?} becomes {after:?}");
            assert!(after.leader.is_none_or(|id| after.isr.contains(&id)), "whoever leads is in sync");
        }
        assert!(met.iter().all(|count| *count > 0), "{met:?}");
    }

    #[test]
    fn who_is_behind_leads_for_want_of_others_with_the_same_right() {
        let elected = |mut p: Partition, behind: &[i32]| {
            elect(&mut p, &behind.iter().copied().collect(), |_| true, |_| true);
            p.leader
        };
        assert_eq!(elected(partition(&[1, 2, 3], &[], None), &[1, 3]), Some(2));
        assert_eq!(elected(partition(&[1, 2], &[], None), &[1, 2]), Some(1), "nobody knows more");
        assert_eq!(elected(partition(&[1], &[2, 3], None), &[1, 2]), Some(1), "who is in sync comes first");
        assert_eq!(elected(partition(&[], &[2, 3], None), &[2]), Some(3));
    }

    #[test]
    fn epochs() {
        let before = partition(&[1, 2], &[], Some(1));
        assert_eq!(with_epochs(&before, before.clone(), false), None);
        let again = with_epochs(&before, before.clone(), true).unwrap();
        assert_eq!((again.leader_epoch, again.partition_epoch), (6, 9), "led again, in a new epoch");
        let shrunk = with_epochs(&before, partition(&[1], &[], Some(1)), false).unwrap();
        assert_eq!((shrunk.leader_epoch, shrunk.partition_epoch), (5, 9));
        let smaller = Partition { replicas: vec![1, 2], ..before.clone() };
        let smaller = with_epochs(&before, smaller, false).unwrap();
        assert_eq!((smaller.leader_epoch, smaller.partition_epoch), (6, 9), "replica 3 deletes its log");
    }
}

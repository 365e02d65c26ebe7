//! The task assignor of streams groups.
//!
//! Tasks go first to processes, in proportion to their threads, and then to the threads of each process. Stateful active
//! tasks are placed first, then stateless ones, then standbys. Balance comes before stickiness: the members' numbers of
//! active tasks differ by at most one. A task that must move prefers a process that has its state.

use std::collections::BTreeSet;

/// Bounds the passes that balance the standbys. Few assignments need more than two.
const PASSES_MAX: usize = 16;

/// The members that have a task, by index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holders {
    pub active: Option<usize>,
    /// As input, all other members that have the task's state, the most recent state first.
    pub standbys: Vec<usize>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TaskSpec {
    pub is_stateful: bool,
    pub previous: Holders,
}

/// A process or a thread.
#[derive(Clone, Copy)]
struct Bin {
    threads: usize,
    tasks: usize,
}

impl Bin {
    /// Tasks per thread, as a fixed-point number.
    fn load_with(self, more: usize) -> u64 {
        (((self.tasks + more) as u64) << 32) / self.threads as u64
    }
}

impl Holders {
    fn all(&self) -> impl Iterator<Item = usize> {
        self.active.iter().chain(&self.standbys).copied()
    }

    fn map(&self, to_bin: impl Fn(usize) -> Option<usize>) -> Holders {
        let standbys = self.standbys.iter().copied().filter_map(&to_bin).collect();
        Holders { active: self.active.and_then(to_bin), standbys }
    }
}

/// Returns the holders of each task. `processes` has the members of each process, and neither level is empty.
/// Neighbouring tasks tend to go to the same member.
pub(crate) fn assign(tasks: &[TaskSpec], processes: &[Vec<usize>], standbys: usize) -> Vec<Holders> {
    let mut seats = vec![(0, 0); processes.iter().map(Vec::len).sum()];
    for (process, members) in processes.iter().enumerate() {
        members.iter().enumerate().for_each(|(thread, member)| seats[*member] = (process, thread));
    }
    let [stateful, stateless] = [true, false]
        .map(|wanted| (0..tasks.len()).filter(|task| tasks[*task].is_stateful == wanted).collect::<Vec<_>>());
    let by_process = |task: &usize| tasks[*task].previous.map(|member| Some(seats[member].0));
    let previous: Vec<Holders> = stateful.iter().map(by_process).collect();
    let mut bins: Vec<Bin> = processes.iter().map(|it| Bin { threads: it.len(), tasks: 0 }).collect();
    let owners = place(&previous, &mut bins);
    let stateless_owners = place(&stateless.iter().map(by_process).collect::<Vec<_>>(), &mut bins);
    let copies = place_standbys(&previous, &owners, &mut bins, standbys.min(processes.len() - 1));

    // The stateful, stateless and standby tasks of each process.
    let mut shares = vec![[const { Vec::new() }; 3]; processes.len()];
    stateful.iter().zip(owners).for_each(|(task, process)| shares[process][0].push(*task));
    stateless.iter().zip(stateless_owners).for_each(|(task, process)| shares[process][1].push(*task));
    for (task, copies) in stateful.iter().zip(copies) {
        copies.into_iter().for_each(|process| shares[process][2].push(*task));
    }
    let mut assigned = vec![Holders::default(); tasks.len()];
    for (process, (members, shares)) in processes.iter().zip(shares).enumerate() {
        let mut bins = vec![Bin { threads: 1, tasks: 0 }; members.len()];
        let by_thread = |task: &usize| {
            let seat = tasks[*task].previous.all().map(|member| seats[member]).find(|it| it.0 == process);
            Holders { active: seat.map(|(_, thread)| thread), standbys: Vec::new() }
        };
        for (share, is_active) in shares.iter().zip([true, true, false]) {
            let threads = place(&share.iter().map(by_thread).collect::<Vec<_>>(), &mut bins);
            for (task, thread) in share.iter().zip(threads) {
                match is_active {
                    true => assigned[*task].active = Some(members[thread]),
                    false => assigned[*task].standbys.push(members[thread]),
                }
            }
        }
    }
    assigned
}

/// Adds the tasks to the least loaded bins. Returns how many each bin must gain, or lose if negative.
fn deficits(previous: &[Holders], bins: &mut [Bin]) -> Vec<isize> {
    let (mut deficits, mut promotable) = (vec![0; bins.len()], vec![0; bins.len()]);
    for holders in previous {
        match holders.active {
            Some(bin) => deficits[bin] -= 1,
            None => holders.standbys.iter().for_each(|bin| promotable[*bin] += 1),
        }
    }
    // Among equally loaded bins, one that can keep a task comes first, then one that can promote a standby.
    let rank =
        |at: usize, bin: Bin, deficit: isize| (bin.load_with(0), deficit >= 0, deficit >= promotable[at], at);
    let mut queue = BTreeSet::new();
    queue.extend((0..bins.len()).map(|at| rank(at, bins[at], deficits[at])));
    for _ in previous {
        let (.., at) = queue.pop_first().expect("there is a bin");
        bins[at].tasks += 1;
        deficits[at] += 1;
        queue.insert(rank(at, bins[at], deficits[at]));
    }
    deficits
}

/// Returns one bin for each task.
fn place(previous: &[Holders], bins: &mut [Bin]) -> Vec<usize> {
    let mut deficits = deficits(previous, bins);
    let mut owners: Vec<Option<usize>> = previous.iter().map(|holders| holders.active).collect();
    let mut move_tasks = |choose: &mut dyn FnMut(&Holders, &[isize]) -> Option<usize>| {
        for (owner, holders) in owners.iter_mut().zip(previous) {
            if owner.is_none_or(|bin| deficits[bin] < 0)
                && let Some(to) = choose(holders, &deficits)
            {
                owner.replace(to).into_iter().for_each(|from| deficits[from] += 1);
                deficits[to] -= 1;
            }
        }
    };
    move_tasks(&mut |holders, deficits| holders.standbys.iter().copied().find(|bin| deficits[*bin] > 0));
    let mut next = 0;
    move_tasks(&mut |_, deficits| {
        next = (next..deficits.len()).find(|bin| deficits[*bin] > 0)?;
        Some(next)
    });
    owners.into_iter().map(|owner| owner.expect("the deficits cover all tasks")).collect()
}

/// Returns `count` distinct processes for each task, none of which is its owner.
fn place_standbys(previous: &[Holders], owners: &[usize], bins: &mut [Bin], count: usize) -> Vec<Vec<usize>> {
    let mut copies = vec![Vec::new(); previous.len()];
    for ((copies, holders), owner) in copies.iter_mut().zip(previous).zip(owners) {
        for bin in holders.all() {
            if copies.len() < count && bin != *owner && !copies.contains(&bin) {
                copies.push(bin);
                bins[bin].tasks += 1;
            }
        }
    }
    let mut loads = Loads::new(bins);
    for (copies, owner) in copies.iter_mut().zip(owners) {
        while copies.len() < count {
            let (_, to) = loads.lightest(*owner, copies).expect("processes outnumber standbys");
            loads.change(to, 1);
            copies.push(to);
        }
    }
    for _ in 0..PASSES_MAX {
        let mut has_moved = false;
        for (copies, owner) in copies.iter_mut().zip(owners) {
            for at in 0..count {
                if let Some((load, to)) = loads.lightest(*owner, copies)
                    && load < loads.bins[copies[at]].load_with(0)
                {
                    loads.change(std::mem::replace(&mut copies[at], to), -1);
                    loads.change(to, 1);
                    has_moved = true;
                }
            }
        }
        if !has_moved {
            break;
        }
    }
    copies
}

/// Bins, ordered by their load with one more task.
struct Loads<'a> {
    bins: &'a mut [Bin],
    order: BTreeSet<(u64, usize)>,
}

impl Loads<'_> {
    fn new(bins: &mut [Bin]) -> Loads<'_> {
        let mut order = BTreeSet::new();
        order.extend(bins.iter().map(|bin| bin.load_with(1)).zip(0..));
        Loads { bins, order }
    }

    /// The first bin without a copy of a task.
    fn lightest(&self, owner: usize, copies: &[usize]) -> Option<(u64, usize)> {
        self.order.iter().copied().find(|(_, bin)| *bin != owner && !copies.contains(bin))
    }

    fn change(&mut self, at: usize, tasks: isize) {
        let bin = &mut self.bins[at];
        self.order.remove(&(bin.load_with(1), at));
        bin.tasks = bin.tasks.saturating_add_signed(tasks);
        self.order.insert((bin.load_with(1), at));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn processes(threads: &[usize]) -> Vec<Vec<usize>> {
        let mut members = 0..;
        threads.iter().map(|count| members.by_ref().take(*count).collect()).collect()
    }

    fn reassign(previous: &[Holders], threads: &[usize], standbys: usize) -> Vec<Holders> {
        let tasks = previous.iter().map(|it| TaskSpec { is_stateful: true, previous: it.clone() });
        assign(&tasks.collect::<Vec<_>>(), &processes(threads), standbys)
    }

    #[test]
    fn a_new_process_takes_only_its_share() {
        // In the second case the old process has a thread for every task.
        for (tasks, old, new, share) in [(12, &[1, 2][..], &[1, 2, 1][..], 3), (4, &[4], &[4, 4], 2)] {
            let before = reassign(&vec![Holders::default(); tasks], old, 1);
            let after = reassign(&before, new, 1);
            assert_eq!(before.iter().zip(&after).filter(|(a, b)| a.active != b.active).count(), share);
            let copies = after.iter().flat_map(Holders::all).filter(|member| *member >= old.iter().sum());
            assert_eq!(copies.count(), 2 * share);
        }
    }

    #[test]
    fn a_standby_takes_over() {
        for standby in 0..3 {
            let orphan = Holders { active: None, standbys: vec![standby] };
            assert_eq!(reassign(&[orphan], &[1, 2], 1)[0].active, Some(standby));
        }
    }

    proptest! {
        #[test]
        fn any_history_gives_a_valid_balanced_and_stable_assignment(
            threads in prop::collection::vec(1..4usize, 1..6),
            history in prop::collection::vec((any::<bool>(), 0..15usize, prop::collection::vec(0..15usize, 0..4)), 0..40),
            standbys in 0..3usize,
        ) {
            let (processes, members) = (processes(&threads), threads.iter().sum());
            let tasks = history.into_iter().map(|(is_stateful, active, standbys)| {
                let previous = Holders { active: Some(active), standbys };
                TaskSpec { is_stateful, previous: previous.map(|it| (it < members).then_some(it)) }
            });
            let mut tasks: Vec<TaskSpec> = tasks.collect();
            let assigned = assign(&tasks, &processes, standbys);
            let mut loads = vec![0; members];
            for (task, holders) in tasks.iter_mut().zip(&assigned) {
                loads[holders.active.unwrap()] += 1;
                let copies = if task.is_stateful { threads.len().min(standbys + 1) } else { 1 };
                let used = processes.iter().filter(|it| holders.all().any(|member| it.contains(&member)));
                assert_eq!((holders.all().count(), used.count()), (copies, copies));
                task.previous = holders.clone();
            }
            assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1);
            assert_eq!(assign(&tasks, &processes, standbys), assigned);
        }
    }
}

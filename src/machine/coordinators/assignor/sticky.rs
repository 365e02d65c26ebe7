//! The task assignor of streams groups.
//!
//! Each process gets a quota in proportion to its threads, and divides it among them. Stateful active tasks are placed
//! first, then stateless ones, then standbys. Balance comes before stickiness: the members' numbers of active tasks differ
//! by at most one. A task that must move prefers a process that has its state.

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
    let mut group = Group::new(processes);
    let mut assigned = vec![Holders::default(); tasks.len()];
    let [(stateful, owners), _] = [true, false].map(|wanted| {
        let chosen: Vec<usize> = (0..tasks.len()).filter(|task| tasks[*task].is_stateful == wanted).collect();
        let owners =
            group.place_active(&chosen.iter().map(|it| tasks[*it].previous.clone()).collect::<Vec<_>>());
        chosen.iter().zip(&owners).for_each(|(task, member)| assigned[*task].active = Some(*member));
        (chosen, owners)
    });
    let previous: Vec<Holders> =
        stateful.iter().map(|task| group.by_process(&tasks[*task].previous)).collect();
    let owners: Vec<usize> = owners.into_iter().map(|member| group.seats[member].0).collect();
    let copies = place_standbys(&previous, &owners, &mut group.bins, standbys.min(processes.len() - 1));
    let mut shares = vec![Vec::new(); processes.len()];
    for (task, copies) in stateful.into_iter().zip(copies) {
        copies.into_iter().for_each(|process| shares[process].push(task));
    }
    for (process, share) in shares.into_iter().enumerate() {
        let threads = group.place_within(process, share.iter().map(|task| &tasks[*task].previous));
        share
            .into_iter()
            .zip(threads)
            .for_each(|(task, at)| assigned[task].standbys.push(processes[process][at]));
    }
    assigned
}

/// The members, and the loads so far.
struct Group<'a> {
    processes: &'a [Vec<usize>],
    /// The process of each member, and its position there.
    seats: Vec<(usize, usize)>,
    bins: Vec<Bin>,
    /// By process.
    thread_bins: Vec<Vec<Bin>>,
}

impl Group<'_> {
    fn new(processes: &[Vec<usize>]) -> Group<'_> {
        let mut seats = vec![(0, 0); processes.iter().map(Vec::len).sum()];
        for (process, members) in processes.iter().enumerate() {
            members.iter().enumerate().for_each(|(thread, member)| seats[*member] = (process, thread));
        }
        let bins = processes.iter().map(|it| Bin { threads: it.len(), tasks: 0 }).collect();
        let thread_bins = processes.iter().map(|it| vec![Bin { threads: 1, tasks: 0 }; it.len()]).collect();
        Group { processes, seats, bins, thread_bins }
    }

    fn by_process(&self, holders: &Holders) -> Holders {
        holders.map(|member| Some(self.seats[member].0))
    }

    /// Returns a member for each task.
    fn place_active(&mut self, previous: &[Holders]) -> Vec<usize> {
        let by_process: Vec<Holders> = previous.iter().map(|it| self.by_process(it)).collect();
        let (mut of_processes, mut of_members) =
            (quotas(&by_process, self.bins.len()), quotas(previous, self.seats.len()));
        divide(previous.len(), &mut of_processes, &mut self.bins);
        for ((members, bins), quota) in self.processes.iter().zip(&mut self.thread_bins).zip(of_processes) {
            let mut of_threads: Vec<Quota> = members.iter().map(|member| of_members[*member]).collect();
            divide(quota.granted, &mut of_threads, bins);
            members.iter().zip(of_threads).for_each(|(member, quota)| of_members[*member] = quota);
        }
        fill(previous, of_members, &|member| &self.processes[self.seats[member].0])
    }

    /// Returns the position of a thread for each standby of a process.
    fn place_within<'a>(
        &mut self,
        process: usize,
        previous: impl Iterator<Item = &'a Holders>,
    ) -> Vec<usize> {
        let by_thread = |holders: &Holders| {
            let seat = holders.all().map(|member| self.seats[member]).find(|seat| seat.0 == process);
            Holders { active: seat.map(|(_, thread)| thread), standbys: Vec::new() }
        };
        let previous: Vec<Holders> = previous.map(by_thread).collect();
        let mut quotas = quotas(&previous, self.processes[process].len());
        divide(previous.len(), &mut quotas, &mut self.thread_bins[process]);
        fill(&previous, quotas, &|_| &[])
    }
}

/// A bin's part of the tasks that are being placed.
#[derive(Clone, Copy, Default)]
struct Quota {
    granted: usize,
    held: usize,
    /// The tasks without an owner whose state it has.
    promotable: usize,
}

impl Quota {
    fn has_room(self) -> bool {
        self.held < self.granted
    }
}

fn quotas(previous: &[Holders], bins: usize) -> Vec<Quota> {
    let mut quotas = vec![Quota::default(); bins];
    for holders in previous {
        match holders.active {
            Some(bin) => quotas[bin].held += 1,
            None => holders.standbys.iter().for_each(|bin| quotas[*bin].promotable += 1),
        }
    }
    quotas
}

/// Grants each task to the least loaded bin.
fn divide(tasks: usize, quotas: &mut [Quota], bins: &mut [Bin]) {
    // Among equally loaded bins, one that can keep a task comes first, then one that can promote a standby.
    let rank = |at: usize, bin: Bin, it: Quota| {
        (bin.load_with(0), it.granted >= it.held, it.granted >= it.held + it.promotable, at)
    };
    let mut queue = BTreeSet::new();
    queue.extend((0..bins.len()).map(|at| rank(at, bins[at], quotas[at])));
    for _ in 0..tasks {
        let (.., at) = queue.pop_first().expect("there is a bin");
        bins[at].tasks += 1;
        quotas[at].granted += 1;
        queue.insert(rank(at, bins[at], quotas[at]));
    }
}

/// Returns a thread for each task. Only the tasks that have no owner or exceed its quota move.
fn fill<'a>(
    previous: &[Holders],
    mut quotas: Vec<Quota>,
    siblings: &dyn Fn(usize) -> &'a [usize],
) -> Vec<usize> {
    type Choose<'a> = &'a mut dyn FnMut(&Holders, &[Quota]) -> Option<usize>;
    let mut owners: Vec<Option<usize>> = previous.iter().map(|holders| holders.active).collect();
    let mut move_tasks = |choose: Choose| {
        for (owner, holders) in owners.iter_mut().zip(previous) {
            if owner.is_none_or(|bin| quotas[bin].held > quotas[bin].granted)
                && let Some(to) = choose(holders, &quotas)
            {
                owner.replace(to).into_iter().for_each(|from| quotas[from].held -= 1);
                quotas[to].held += 1;
            }
        }
    };
    move_tasks(&mut |holders, quotas| holders.all().find(|bin| quotas[*bin].has_room()));
    move_tasks(&mut |holders, quotas| {
        holders.all().flat_map(siblings).copied().find(|bin| quotas[*bin].has_room())
    });
    let mut next = 0;
    move_tasks(&mut |_, quotas| {
        next = (next..quotas.len()).find(|bin| quotas[*bin].has_room())?;
        Some(next)
    });
    owners.into_iter().map(|owner| owner.expect("the quotas cover all tasks")).collect()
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

//! Each test of a fault keeps one cluster through all its rounds: work, the fault under work, healing under work, rest, and
//! the checks.

use crate::check::{Partition, complaints, faults, rest};
use crate::clients::Clients;
use crate::clock::Clocks;
use crate::cluster::Cluster;
use crate::measure::{Measured, Watch, another_controller};
use crate::records::Records;
use crate::work::Work;
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::eventually;
use ringlog_tests::rng::Rng;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Changes that must be acknowledged before a fault, under it, and after it is healed.
pub(crate) const CHANGES: u64 = 30;
/// A fault lasts at least so long, and up to so much longer, ms.
const FAULT_MS: u64 = 700;
const FAULT_MORE_MS: usize = 1_500;
/// How long a link is cut, or whole, while packets get lost, ms at the most.
const SPELL_MS: usize = 60;
/// How long a frozen broker stands still at the least, ms.
pub(crate) const FROZEN_MS: u64 = 3_000;

pub(crate) fn rounds() -> usize {
    let given = std::env::var("RINGLOG_CHAOS_ROUNDS").ok();
    given.map_or(1, |text| text.parse().expect("RINGLOG_CHAOS_ROUNDS is a number"))
}

/// A round in which records waited longer than this, ms, shows what the brokers wrote.
fn slow_ms() -> u64 {
    let given = std::env::var("RINGLOG_CHAOS_SLOW_MS").ok();
    given.map_or(u64::MAX, |text| text.parse().expect("RINGLOG_CHAOS_SLOW_MS is a number"))
}

/// One cluster with its clients.
pub(crate) struct Run {
    name: String,
    /// Ends before the cluster does, whose addresses another one may get.
    work: Work,
    records: Records,
    pub cluster: Cluster,
    pub rng: Rng,
    pub measured: Measured,
    /// Partitions whose only replica was on a disk that is gone.
    pub lost: BTreeSet<Partition>,
    /// The least number of rounds, whatever `RINGLOG_CHAOS_ROUNDS` says.
    pub rounds_min: usize,
}

/// A fault that has been made.
pub(crate) struct Made {
    /// Who cannot be reached any more by the others.
    pub gone: Vec<usize>,
    /// How long it lasts at the least, ms.
    pub lasts_ms: u64,
}

impl Run {
    pub(crate) fn begin(name: &str, size: usize, data: &[PathBuf]) -> Run {
        Run::over(name, size, data, None)
    }

    /// The same, with wall clocks of their own.
    pub(crate) fn over(name: &str, size: usize, data: &[PathBuf], clocks: Option<Clocks>) -> Run {
        let name = format!("{name}, {size} nodes");
        let mut rng = Rng::from_env(&name);
        let cluster = Cluster::begin(size, data, clocks);
        let addresses: Vec<String> = cluster.ids().map(|id| cluster.address(id)).collect();
        let work = Work::new(&addresses, &mut rng);
        let records = Records::new(&addresses, &mut work.book());
        Run {
            name,
            cluster,
            work,
            records,
            rng,
            measured: Measured::default(),
            lost: BTreeSet::new(),
            rounds_min: 1,
        }
    }

    /// Real clients write from now on.
    pub(crate) fn with_clients(&self) -> Clients {
        let addresses: Vec<String> = self.cluster.ids().map(|id| self.cluster.address(id)).collect();
        Clients::begin(&addresses, &mut self.work.book())
    }

    /// Another node than these.
    pub(crate) fn other(&mut self, than: &[usize]) -> usize {
        let others: Vec<usize> = self.cluster.ids().filter(|id| !than.contains(id)).collect();
        others[self.rng.below(others.len())]
    }

    /// The controller, and with five nodes another one: never a majority.
    pub(crate) fn victims(&mut self, controller: usize) -> Vec<usize> {
        match self.cluster.ids().count() {
            5 => vec![controller, self.other(&[controller])],
            _ => vec![controller],
        }
    }

    pub(crate) fn spell(&mut self) -> Duration {
        Duration::from_millis(u64::try_from(self.rng.below(SPELL_MS)).expect("it is small"))
    }

    pub(crate) fn others(&self, than: &[usize]) -> Vec<usize> {
        self.cluster.ids().filter(|id| !than.contains(id)).collect()
    }

    pub(crate) fn until_acknowledged(&self, what: &str, count: u64) {
        let from = self.work.book().acknowledged;
        eventually(&format!("{count} changes are acknowledged {what}"), || {
            self.work.book().acknowledged >= from + count
        });
    }

    /// A majority is there, so changes go on.
    fn under_fault(&mut self, made: &Made) {
        let more = u64::try_from(self.rng.below(FAULT_MORE_MS)).expect("it is small");
        std::thread::sleep(Duration::from_millis(made.lasts_ms + more));
        eventually("changes are acknowledged under the fault", || self.work.book().after >= CHANGES);
    }

    /// All rounds of a fault. `make` gets the controller; `heal` what was made.
    pub(crate) fn rounds(
        &mut self,
        explained: &[&str],
        mut make: impl FnMut(&mut Run, usize) -> Made,
        mut heal: impl FnMut(&mut Run, &Made),
    ) {
        for round in 0..rounds().max(self.rounds_min) {
            let began_ms = monotonic_ms();
            let controller = self.cluster.controller();
            let before = self.cluster.said(controller).expect("it was just said").0;
            let leaders = self.records.spread();
            self.work.book().begin();
            self.work.go();
            self.records.go();
            self.until_acknowledged("before the fault", CHANGES);
            let fault_ms = monotonic_ms();
            let made = make(self, controller);
            self.work.book().fault();
            let first = made.gone.first().copied();
            let others = self.others(&made.gone).into_iter().map(|id| self.cluster.address(id));
            let watch = first.map(|first| Watch::start(first, others.collect()));
            self.under_fault(&made);
            let outage_ms = self.work.book().outage_ms();
            if made.gone.contains(&controller) {
                let ms = another_controller(&self.cluster, &made.gone, fault_ms, before);
                self.measured.note("until all others name another controller", ms);
            }
            if let Some(watch) = watch {
                self.measured.note("until none names the broker that is gone", watch.end());
            }
            heal(self, &made);
            self.measured.note("until the first change is acknowledged", outage_ms);
            let gap_ms = self.work.book().gap_ms;
            self.measured.note("longest time without an acknowledged change", Some(gap_ms));
            let gaps_ms = self.finish_round(round, began_ms, explained, &made);
            self.measured.note_roles(&made.gone, &leaders, &gaps_ms);
        }
        self.measured.summary(&self.name);
    }

    /// Returns the longest time without an acknowledged record of each partition, ms.
    fn finish_round(&mut self, round: usize, began_ms: u64, explained: &[&str], made: &Made) -> Vec<u64> {
        self.until_acknowledged("after all is healed", CHANGES);
        self.work.rest();
        let (gaps_ms, records) = self.records.rest();
        let gap_ms = gaps_ms.iter().copied().max().unwrap_or(0);
        self.measured.note("longest time without an acknowledged record", Some(gap_ms));
        let view = rest(&mut self.cluster, &self.lost);
        let book = self.work.book();
        let mut found = faults(&view, &book);
        found.extend(complaints(&self.cluster, began_ms, explained));
        found.extend(self.records.faults());
        println!(
            "{}, round {round}: gone {:?}, {} changes acknowledged, {} refused, {} unknown, {} topics, {records} \
             records, {gap_ms} ms without one, {} ms",
            self.name,
            made.gone,
            book.acknowledged,
            book.refused,
            book.unknown,
            book.topics.len(),
            monotonic_ms() - began_ms
        );
        drop(book);
        if gap_ms > slow_ms() {
            self.cluster.show(began_ms);
        }
        assert!(found.is_empty(), "round {round}:\n{}", found.join("\n"));
        gaps_ms
    }

    /// All are stopped, one after the other: each ends cleanly, also when the majority is gone.
    pub(crate) fn stop_all(&mut self) {
        for id in self.cluster.ids() {
            let began_ms = monotonic_ms();
            self.cluster.stop(id);
            println!("{}: broker {id} stopped in {} ms", self.name, monotonic_ms() - began_ms);
        }
    }
}

pub(crate) fn made(gone: Vec<usize>) -> Made {
    Made { gone, lasts_ms: FAULT_MS }
}

pub(crate) fn restart(run: &mut Run, made: &Made) {
    made.gone.iter().for_each(|id| run.cluster.spawn(*id));
    made.gone.iter().for_each(|id| run.cluster.wait_ready(*id));
}

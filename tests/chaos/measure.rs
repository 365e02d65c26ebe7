//! How long a fault was felt. It is printed and never asserted.

use crate::check::{connect, view};
use crate::cluster::{Cluster, Lead, lead};
use ringlog_platform::clock::monotonic_ms;
use std::collections::BTreeMap;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Between two questions to a broker.
const LOOK: Duration = Duration::from_millis(10);

/// What was measured, in ms, by what it is.
#[derive(Default)]
pub(crate) struct Measured(BTreeMap<&'static str, Vec<u64>>);

impl Measured {
    pub(crate) fn note(&mut self, what: &'static str, ms: Option<u64>) {
        let values = self.0.entry(what).or_default();
        values.extend(ms);
    }

    /// Notes how long partitions with these leaders took no record, by what the broker that went was to them, where one did.
    pub(crate) fn note_roles(&mut self, gone: &[usize], leaders: &[i32], gaps_ms: &[u64]) {
        let [gone] = gone else { return };
        for (what, led) in [("no record where it led", true), ("no record where it followed", false)] {
            let is_it = |(leader, _): &(&i32, &u64)| (usize::try_from(**leader) == Ok(*gone)) == led;
            self.note(what, leaders.iter().zip(gaps_ms).filter(is_it).map(|(_, ms)| *ms).max());
        }
    }

    /// Prints the median and the largest of each.
    pub(crate) fn summary(&self, of: &str) {
        for (what, values) in &self.0 {
            let mut sorted = values.clone();
            sorted.sort_unstable();
            match (sorted.get(sorted.len().saturating_sub(1) / 2), sorted.last()) {
                (Some(median), Some(max)) => {
                    println!("{of}: {what}: p50 {median} ms, max {max} ms, of {}", sorted.len());
                }
                _ => println!("{of}: {what}: never"),
            }
        }
    }
}

/// Asks the others, from the fault on, whether they still name a broker that is gone.
pub(crate) struct Watch {
    is_over: Arc<AtomicBool>,
    watcher: JoinHandle<Option<u64>>,
}

impl Watch {
    /// `gone` is no longer there from now on; the others are at these addresses.
    pub(crate) fn start(gone: usize, others: Vec<String>) -> Watch {
        let is_over = Arc::new(AtomicBool::new(false));
        let until = Arc::clone(&is_over);
        let gone = i32::try_from(gone).expect("nodes are few");
        let watcher = std::thread::spawn(move || watch(gone, &others, &until));
        Watch { is_over, watcher }
    }

    /// How long after the fault a broker named it last as serving or leading, ms; none where they did to the end.
    pub(crate) fn end(self) -> Option<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        self.watcher.join().expect("the watcher does not panic")
    }
}

fn watch(gone: i32, others: &[String], until: &AtomicBool) -> Option<u64> {
    let (began_ms, mut streams) = (monotonic_ms(), BTreeMap::<&String, TcpStream>::new());
    let mut free: BTreeMap<&String, u64> = BTreeMap::new();
    while !until.load(Ordering::Relaxed) {
        for address in others {
            if !streams.contains_key(address) {
                let Ok(stream) = connect(address) else { continue };
                streams.insert(address, stream);
            }
            let stream = streams.get_mut(address).expect("it was connected");
            let Ok(view) = view(stream) else {
                streams.remove(address);
                continue;
            };
            if view.serving.contains(&gone) || view.leaders.values().any(|leader| *leader == gone) {
                free.remove(address);
            } else {
                free.entry(address).or_insert_with(monotonic_ms);
            }
        }
        std::thread::sleep(LOOK);
    }
    let last = free.values().max().filter(|_| free.len() == others.len());
    last.map(|at_ms| at_ms - began_ms)
}

/// How long after a fault the last of the others named another controller than `gone`, ms.
pub(crate) fn another_controller(
    cluster: &Cluster,
    gone: &[usize],
    fault_ms: u64,
    before: Lead,
) -> Option<u64> {
    let mut last = Some(0);
    for id in cluster.ids().filter(|id| !gone.contains(id)) {
        let lines = cluster.lines_since(id, fault_ms);
        let said = lines.iter().find_map(|line| {
            let lead = lead(&line.text)?;
            (lead.term > before.term && !gone.contains(&lead.leader)).then_some(line.at_ms - fault_ms)
        });
        last = last.max(Some(0)).and_then(|last| Some(said?.max(last)));
    }
    last
}

//! Runs a search. The machine runs on the caller's thread, and each of its calls on a thread of its own.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use uuid::Uuid;

use super::calls::Context;
use super::connections::{Connections, InFlight};
use super::filter::Filter;
use crate::failure::Failure;
use crate::kafka::metadata::partitions_of;
use crate::kafka::records::Record;
use crate::kafka::{Client, TopicPartition};
use crate::transfer::now;
use crate::units::Position;
use ringlog_transfer::search::{Call, Event, Fault, Gap, Plan, Reply, Search, Totals};

/// How often progress is reported, and cancellation is noticed.
const PROGRESS_MS: u64 = 25;
/// How long a gap waits for adjacent ones.
const GAP_DELAY_MS: u64 = 5_000;

/// A partition to search.
pub struct Target {
    pub at: TopicPartition,
    pub topic_id: Uuid,
    leader: Option<i32>,
    /// Replaces [`Query::from`].
    pub start: Option<i64>,
    /// Replaces the partition's end offset.
    pub end: Option<i64>,
    /// From the coverage of the search that this one continues.
    pub counted_to: Option<i64>,
}

impl Target {
    /// The partitions `only` of a topic, or all of them.
    pub fn list(client: &mut Client, topic: &str, only: &[i32]) -> Result<Vec<Target>, Failure> {
        let partitions = partitions_of(client, topic, only)?;
        let topic_id = client.topic(topic, false)?.id;
        let target = |at| Target {
            leader: client.leader(&at).ok(),
            at,
            topic_id,
            start: None,
            end: None,
            counted_to: None,
        };
        Ok(partitions.into_iter().map(target).collect())
    }
}

pub struct Query {
    pub targets: Vec<Target>,
    pub from: Position,
    pub filter: Filter,
    pub read_committed: bool,
    /// Whether brokers also search what is only in tiered storage. Fetch always reads that.
    pub remote: bool,
    /// Reads with Fetch, which works while search is disabled. The filter must not need the broker.
    pub uses_fetch: bool,
    pub plan: Plan,
}

/// Receives the results of a search. The search waits for each method.
pub trait Observer {
    fn record(&mut self, at: &TopicPartition, record: &Record) -> Result<(), Failure>;

    fn gap(&mut self, at: &TopicPartition, gap: &Gap);

    /// Returns false to cancel the search.
    fn progress(&mut self, totals: Totals) -> Result<bool, Failure>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Every offset is examined or in a gap.
    Exhausted,
    Count,
    Cancelled,
}

pub struct Summary {
    pub end: End,
    pub totals: Totals,
    /// One for each target.
    pub partitions: Vec<Coverage>,
}

/// The ranges are `None` if no leader has reported the partition's offsets.
pub struct Coverage {
    pub partition: i32,
    pub bounds: Option<Range<i64>>,
    pub remaining: Option<Range<i64>>,
    /// See [`Search::counted_to`].
    pub counted_to: Option<i64>,
}

/// Searches with the credentials of `client`. It fails if the observer does, or if the brokers refuse every scan.
pub fn search(
    client: &Client,
    connections: &Arc<Connections>,
    query: Query,
    observer: &mut dyn Observer,
) -> Result<Summary, Failure> {
    let mut machine = Search::new(query.plan, query.targets.iter().map(|it| it.leader).collect());
    for (index, target) in query.targets.iter().enumerate() {
        machine.set_counted_to(index, target.counted_to);
    }
    let context = Arc::new(Context {
        query,
        template: client.fork().into(),
        connections: Arc::clone(connections),
        in_flight: InFlight::new(),
    });
    let mut driver =
        Driver { machine, context, observer, gaps: BTreeMap::new(), has_scanned: false, refusal: None };
    let end = driver.run();
    driver.context.in_flight.cancel();
    if let Some(cause) = driver.refusal.take().filter(|_| !driver.has_scanned) {
        return Err(Failure::failed(format!("cannot read the records: {cause}")));
    }
    driver.flush_gaps();
    let Driver { machine, context, .. } = driver;
    let partitions = context.query.targets.iter().enumerate().map(|(index, target)| Coverage {
        partition: target.at.partition,
        bounds: machine.bounds(index),
        remaining: machine.remaining(index),
        counted_to: machine.counted_to(index),
    });
    Ok(Summary { end: end?, totals: machine.totals(), partitions: partitions.collect() })
}

struct Driver<'a> {
    machine: Search<Record>,
    context: Arc<Context>,
    observer: &'a mut dyn Observer,
    /// The last gap of each partition, which the next one may extend.
    gaps: BTreeMap<usize, Gap>,
    has_scanned: bool,
    refusal: Option<String>,
}

impl Driver<'_> {
    fn run(&mut self) -> Result<End, Failure> {
        let (sender, replies) = mpsc::channel();
        let (mut progress_ms, mut flush_ms) = (now().ms() + PROGRESS_MS, now().ms() + GAP_DELAY_MS);
        loop {
            while let Some(event) = self.machine.poll_event() {
                match event {
                    Event::Match(index, record) => {
                        self.observer.record(&self.context.query.targets[index].at, &record)?
                    }
                    Event::Gap(index, gap) => self.add_gap(index, gap),
                }
            }
            if self.machine.is_done() {
                return Ok(if self.machine.is_exhausted() { End::Exhausted } else { End::Count });
            }
            let time = now();
            if time.ms() >= flush_ms {
                flush_ms = time.ms() + GAP_DELAY_MS;
                self.flush_gaps();
            }
            if time.ms() >= progress_ms {
                progress_ms = time.ms() + PROGRESS_MS;
                if !self.observer.progress(self.machine.totals())? {
                    return Ok(End::Cancelled);
                }
            }
            while let Some(call) = self.machine.poll_call(time) {
                self.start(call, sender.clone())?;
            }
            let wait_ms =
                self.machine.next_deadline().unwrap_or(u64::MAX).min(progress_ms).saturating_sub(time.ms());
            let Ok(reply) = replies.recv_timeout(Duration::from_millis(wait_ms)) else { continue };
            match &reply {
                Reply::Scan(_, Ok(_)) => self.has_scanned = true,
                Reply::Scan(_, Err(Fault::Final(cause))) => self.refusal = Some(cause.clone()),
                _ => {}
            }
            self.machine.reply(now(), reply);
        }
    }

    /// The thread is never joined, so that a search can end while it waits for a silent broker.
    fn start(&self, call: Call, sender: Sender<Reply<Record>>) -> Result<(), Failure> {
        let context = Arc::clone(&self.context);
        // Sending fails only if the search has ended.
        let work = move || drop(sender.send(context.execute(call)));
        let spawned = thread::Builder::new().name("search-call".into()).spawn(work);
        spawned.map(drop).map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))
    }

    fn add_gap(&mut self, index: usize, gap: Gap) {
        if !self.gaps.get_mut(&index).is_some_and(|last| last.extend(&gap))
            && let Some(last) = self.gaps.insert(index, gap)
        {
            self.observer.gap(&self.context.query.targets[index].at, &last);
        }
    }

    fn flush_gaps(&mut self) {
        for (index, gap) in std::mem::take(&mut self.gaps) {
            self.observer.gap(&self.context.query.targets[index].at, &gap);
        }
    }
}

//! Queues a search's partitions at their leaders, and looks the leaders up again after a failure.

use super::{Call, Fault, Plan};
use crate::contract::RetryTimer;
use ringlog_machine::base::time::Time;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

/// Beyond this many calls in flight, a broker gets only one. Each call uses a thread and the memory of a response.
const CALLS_MAX: usize = 64;

#[derive(Default)]
struct Broker {
    calls: usize,
    needs_bounds: Vec<usize>,
    needs_scan: VecDeque<usize>,
}

pub(super) struct Routing {
    plan: Plan,
    leaders: Vec<Option<i32>>,
    backoffs: Vec<RetryTimer>,
    brokers: BTreeMap<i32, Broker>,
    calls: usize,
    /// The partitions that wait for the next lookup of leaders.
    waiting: Vec<usize>,
    lookup_ms: Option<u64>,
    is_looking_up: bool,
}

impl Routing {
    pub fn new(plan: &Plan, leaders: Vec<Option<i32>>) -> Routing {
        Routing {
            plan: *plan,
            backoffs: vec![RetryTimer::default(); leaders.len()],
            leaders,
            brokers: BTreeMap::new(),
            calls: 0,
            waiting: Vec::new(),
            lookup_ms: None,
            is_looking_up: false,
        }
    }

    pub fn enqueue(&mut self, now: Time, partition: usize, has_bounds: bool) {
        match self.leaders[partition].map(|node| self.brokers.entry(node).or_default()) {
            Some(broker) if has_bounds => broker.needs_scan.push_back(partition),
            Some(broker) => broker.needs_bounds.push(partition),
            None => self.wait(partition, now.ms()),
        }
    }

    /// The next call for leaders or bounds.
    pub fn poll_lookup(&mut self, now: Time) -> Option<Call> {
        if self.next_deadline().is_some_and(|ms| ms <= now.ms()) {
            self.is_looking_up = true;
            return Some(Call::Leaders);
        }
        let (node, broker) = self.start_call(|broker| !broker.needs_bounds.is_empty())?;
        Some(Call::Bounds { node, partitions: take(&mut broker.needs_bounds) })
    }

    /// The broker and the partition of the next scan.
    pub fn poll_scan(&mut self) -> Option<(i32, usize)> {
        let (node, broker) = self.start_call(|broker| !broker.needs_scan.is_empty())?;
        Some((node, broker.needs_scan.pop_front()?))
    }

    fn start_call(&mut self, has_work: fn(&Broker) -> bool) -> Option<(i32, &mut Broker)> {
        let limit = if self.calls < CALLS_MAX { self.plan.calls_per_broker } else { 1 };
        let candidates = self.brokers.iter_mut().filter(|(_, it)| it.calls < limit && has_work(it));
        let (node, broker) = candidates.min_by_key(|(_, it)| it.calls)?;
        broker.calls += 1;
        self.calls += 1;
        Some((*node, broker))
    }

    pub fn end_call(&mut self, node: i32) {
        self.brokers.get_mut(&node).expect("the broker has a call").calls -= 1;
        self.calls -= 1;
    }

    pub fn take_queued(&mut self, node: i32) -> VecDeque<usize> {
        take(&mut self.brokers.entry(node).or_default().needs_scan)
    }

    pub fn succeed(&mut self, partition: usize) {
        self.backoffs[partition].reset();
    }

    /// Schedules another attempt, unless the partition has been failing for too long.
    pub fn retry(&mut self, now: Time, partition: usize) -> bool {
        let Some(due_ms) = self.backoffs[partition].fail(now, self.plan.retry_timeout_ms) else {
            return false;
        };
        self.wait(partition, due_ms);
        true
    }

    fn wait(&mut self, partition: usize, due_ms: u64) {
        self.waiting.push(partition);
        self.lookup_ms = Some(self.lookup_ms.map_or(due_ms, |ms| ms.min(due_ms)));
    }

    /// Returns the partitions that waited, with their results.
    pub fn set_leaders(&mut self, leaders: &[Result<i32, Fault>]) -> Vec<(usize, Result<i32, Fault>)> {
        (self.is_looking_up, self.lookup_ms) = (false, None);
        for (known, found) in self.leaders.iter_mut().zip(leaders) {
            *known = found.as_ref().ok().copied().or(*known);
        }
        self.waiting.drain(..).map(|partition| (partition, leaders[partition].clone())).collect()
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.lookup_ms.filter(|_| !self.is_looking_up)
    }
}

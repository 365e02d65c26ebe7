//! Hosts the commands, and the network between them, the two clusters and the store. All advance in steps of a millisecond.

use super::server::disconnected;
use super::store::{Store, unavailable};
use crate::cluster::world::node::EPOCH_MS;
use crate::cluster::world::{CALM_US, World};
use crate::counts::Counts;
use crate::rng::Rng;
use ringlog_machine::base::time::Time;
use ringlog_transfer::contract::{
    Call, CallId, CallResult, Calls, Cluster, Failure, Machine, Reply, Request,
};
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};

const CALL_TIMEOUT_MS: u64 = 2_500;
const RETRY_TIMEOUT_MS: u64 = 20_000;
/// The longest time by which a call outlives its failure.
const LATE_MS: u64 = 1_000;
/// Stands in for the wait of a long poll.
const EMPTY_FETCH_MS: u64 = 30;

type Outcome = Result<Box<dyn Any>, Failure>;
type Replies = VecDeque<(CallId, CallResult)>;

/// Gives a machine its inputs. Returns its result, once it has one.
fn drive<M: Machine<Output: Any>>(machine: &mut M, now: Time, is_new: bool, io: &mut Io) -> Option<Outcome> {
    if is_new {
        machine.tick(now, &mut io.calls);
        machine.check();
    }
    for _ in 0..10_000 {
        if let Some(result) = machine.result() {
            return Some(result.map(|output| Box::new(output) as Box<dyn Any>));
        }
        if let Some((id, result)) = io.replies.pop_front() {
            if let Some(result) = io.calls.complete(now, id, result) {
                machine.reply(now, id, result, &mut io.calls);
            }
        } else if machine.next_deadline().is_some_and(|due_ms| due_ms <= now.ms()) {
            machine.tick(now, &mut io.calls);
        } else {
            return None;
        }
        machine.check();
    }
    panic!("a command spins: {:?}", machine.progress());
}

struct Io {
    calls: Calls,
    replies: Replies,
}

type Driver = Box<dyn FnMut(Time, &mut Io) -> Option<Outcome>>;

struct Process {
    drive: Driver,
    io: Io,
    paused_until_ms: u64,
}

/// A message, with the ticket of its call.
enum Transit {
    Call(u64, Call),
    Result(u64, CallResult),
}

pub struct Host {
    pub(super) rng: Rng,
    pub(super) source: World,
    pub(super) destination: World,
    pub(super) store: Store,
    pub(super) counts: Counts,
    /// The share of the calls that are slow, and of those that fail before or after they take effect.
    pub(super) unreliable_percent: u64,
    /// The steps so far. Commands and their calls stand still while a history runs only a cluster.
    pub(super) elapsed_ms: u64,
    last_id: u64,
    processes: BTreeMap<u64, Process>,
    outcomes: BTreeMap<u64, Outcome>,
    network: BTreeMap<(u64, u64), Transit>,
    /// The process and the call of each ticket that has no result yet.
    pending: BTreeMap<u64, (u64, CallId)>,
    /// When the last import on each connection arrives, by process, node and lane.
    lanes: BTreeMap<(u64, i32, u8), u64>,
}

impl Host {
    pub(super) fn new(mut rng: Rng, source: World, destination: World) -> Host {
        Host {
            store: Store::new(rng.fork()),
            rng,
            source,
            destination,
            counts: Counts::new(&[]),
            unreliable_percent: 0,
            elapsed_ms: 0,
            last_id: 0,
            processes: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            network: BTreeMap::new(),
            pending: BTreeMap::new(),
            lanes: BTreeMap::new(),
        }
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the id of the new process.
    pub(super) fn start<M: Machine<Output: Any> + 'static>(&mut self, mut machine: M) -> u64 {
        let (id, mut is_new) = (self.next_id(), true);
        self.source.log(|| format!("command {id} starts: {}", std::any::type_name::<M>()));
        let drive =
            Box::new(move |now, io: &mut Io| drive(&mut machine, now, std::mem::take(&mut is_new), io));
        let io = Io { calls: Calls::new(self.rng.next(), RETRY_TIMEOUT_MS), replies: Replies::new() };
        self.processes.insert(id, Process { drive, io, paused_until_ms: 0 });
        id
    }

    pub(super) fn is_running(&self, id: u64) -> bool {
        self.processes.contains_key(&id)
    }

    /// Its calls in transit still arrive.
    pub(super) fn kill(&mut self, id: u64) {
        if self.processes.remove(&id).is_some() {
            self.source.log(|| format!("command {id} is killed"));
            self.counts.note("commands killed");
        }
    }

    pub(super) fn kill_all(&mut self) {
        self.processes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.kill(id));
    }

    /// A pause of 0 resumes the process.
    pub(super) fn pause(&mut self, id: u64, ms: u64) {
        if let Some(process) = self.processes.get_mut(&id) {
            self.source.log(|| format!("command {id} pauses for {ms} ms"));
            self.counts.note("commands paused");
            process.paused_until_ms = self.elapsed_ms + ms;
        }
    }

    /// The result of a process that has ended by itself.
    pub(super) fn take<T: Any>(&mut self, id: u64) -> Option<Result<T, Failure>> {
        Some(
            self.outcomes
                .remove(&id)?
                .map(|output| *output.downcast().expect("the caller knows the command")),
        )
    }

    pub(super) fn join<T: Any>(&mut self, id: u64) -> Result<T, Failure> {
        self.until(|host| !host.is_running(id));
        self.take(id).expect("the process was not killed")
    }

    /// Runs a command that must succeed.
    pub(super) fn run<M: Machine<Output: Any> + 'static>(&mut self, machine: M) -> M::Output {
        let id = self.start(machine);
        self.join(id).unwrap_or_else(|failure| panic!("command {id} fails without faults: {failure}"))
    }

    pub(super) fn wait(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.step());
    }

    pub(super) fn until(&mut self, is_so: impl Fn(&Host) -> bool) {
        let end_ms = self.elapsed_ms + 2 * CALM_US / 1_000;
        while !is_so(self) {
            assert!(self.elapsed_ms < end_ms, "the commands {:?} make no progress", self.processes.keys());
            self.step();
        }
    }

    /// Whether such a call has been sent, and has not arrived.
    pub(super) fn is_in_transit(&self, is_it: impl Fn(&Call) -> bool) -> bool {
        self.network.values().any(|transit| matches!(transit, Transit::Call(_, call) if is_it(call)))
    }

    fn step(&mut self) {
        self.elapsed_ms += 1;
        while let Some(entry) = self.network.first_entry().filter(|entry| entry.key().0 <= self.elapsed_ms) {
            let transit = entry.remove();
            self.deliver(transit);
        }
        let responses = [&mut self.source, &mut self.destination].map(|world| {
            world.pause(1);
            world.take_responses()
        });
        responses.into_iter().flatten().for_each(|(ticket, result)| self.send_result(ticket, result));
        let now_us = self.source.now_us;
        let now = Time { monotonic_ns: now_us * 1_000, wall_ms: EPOCH_MS + (now_us / 1_000) as i64 };
        for (id, mut process) in std::mem::take(&mut self.processes) {
            if process.paused_until_ms <= self.elapsed_ms {
                let outcome = (process.drive)(now, &mut process.io);
                while let Some(notice) = process.io.calls.poll_notice() {
                    self.source.log(|| format!("command {id}: {notice:?}"));
                }
                if let Some(outcome) = outcome {
                    self.source.log(|| format!("command {id} ends: {outcome:?}"));
                    self.outcomes.insert(id, outcome);
                    continue;
                }
                while let Some((call_id, call)) = process.io.calls.poll(now) {
                    self.send_call(id, call_id, call);
                }
            }
            self.processes.insert(id, process);
        }
    }

    fn deliver(&mut self, transit: Transit) {
        match transit {
            Transit::Call(ticket, Call::Cluster(Cluster::Source, request)) => {
                let writes = matches!(
                    request,
                    Request::Import { .. } | Request::AlterImports(_) | Request::CommitOffsets { .. }
                );
                assert!(!writes, "a command writes to its source: {request:?}");
                self.source.receive(ticket, request);
            }
            Transit::Call(ticket, Call::Cluster(Cluster::Destination, request)) => {
                self.destination.receive(ticket, request)
            }
            Transit::Call(ticket, Call::Store(request)) => {
                let result = self.store.execute(self.elapsed_ms, &request, &mut self.source);
                self.send_result(ticket, result);
            }
            Transit::Result(ticket, result) => {
                if let Some((id, call)) = self.pending.remove(&ticket)
                    && let Some(process) = self.processes.get_mut(&id)
                {
                    self.source.log(|| format!("command {id} gets {ticket}: {result:?}"));
                    process.io.replies.push_back((call, result));
                }
            }
        }
    }

    fn after(&mut self, delay_ms: u64, transit: Transit) {
        let number = self.next_id();
        self.network.insert((self.elapsed_ms + delay_ms, number), transit);
    }

    fn latency_ms(&mut self) -> u64 {
        let most_ms = if self.rng.percent(self.unreliable_percent) { 60 } else { 2 };
        self.rng.between(1, most_ms)
    }

    fn send_call(&mut self, process: u64, id: CallId, call: Call) {
        let (ticket, mut delay_ms, mut timeout_ms) = (self.next_id(), self.latency_ms(), CALL_TIMEOUT_MS);
        self.source.log(|| format!("command {process} sends {ticket}: {call:?}"));
        self.source.trace.note("call", "", self.elapsed_ms);
        self.pending.insert(ticket, (process, id));
        let (error, fails) = (
            if matches!(call, Call::Store(_)) { unavailable() } else { disconnected() },
            self.rng.percent(self.unreliable_percent),
        );
        if fails {
            self.counts.note("calls that failed");
            timeout_ms = 1;
            delay_ms += if self.rng.percent(50) { self.rng.below(LATE_MS) } else { 0 };
        } else if let Call::Cluster(_, Request::Import { node, lane, .. }) = call {
            let last_ms = self.lanes.entry((process, node, lane)).or_default();
            *last_ms = (self.elapsed_ms + delay_ms).max(*last_ms);
            delay_ms = *last_ms - self.elapsed_ms;
        }
        // Only the first result of a ticket counts.
        self.after(timeout_ms, Transit::Result(ticket, Err(error)));
        if !fails || self.rng.percent(70) {
            self.after(delay_ms, Transit::Call(ticket, call));
        }
    }

    fn send_result(&mut self, ticket: u64, result: CallResult) {
        let is_empty = matches!(&result, Ok(Reply::Fetch(all)) if all.iter().all(|it| it.as_ref().is_ok_and(|it| it.records.is_empty())));
        let delay_ms = if is_empty { EMPTY_FETCH_MS } else { self.latency_ms() };
        self.after(delay_ms, Transit::Result(ticket, result));
    }

    /// Returns the hash of all that happened.
    pub(super) fn finish(self, counts: &mut Counts) -> u64 {
        counts.merge(&self.counts);
        self.source.finish(counts) ^ self.destination.finish(counts)
    }
}

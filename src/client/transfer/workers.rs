//! Assigns calls to threads. Each broker has its own, so a silent broker delays no other, and connections are reused.
//!
//! Threads start on demand. They are never joined, so that a command can end while one waits for a timeout.

use std::collections::{BTreeMap, VecDeque};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use super::cluster::Session;
use super::{Endpoints, pipeline};
use crate::failure::Failure;
use ringlog_machine::data_plane::export::{self, Action, Export};
use ringlog_transfer::contract::{Call, CallError, CallId, CallResult, Cluster, Reply, Request};

/// The most concurrent calls to the store. Further calls wait.
const STORE_THREADS_MAX: usize = 32;
/// The same for each other route.
const BROKER_THREADS_MAX: usize = 8;

pub(super) type Job = (CallId, Call);

/// The calls that share threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Store,
    /// One pipelined connection.
    Import {
        cluster: Cluster,
        node: i32,
        lane: u8,
    },
    /// Reads of records, which must not delay a backup's cut.
    Read(Cluster, Option<i32>),
    /// Requests to coordinators. Thousands of them must not delay a refresh of the metadata.
    Group(Cluster),
    Control(Cluster, Option<i32>),
}

impl Route {
    fn of(call: &Call) -> Route {
        let Call::Cluster(cluster, ref request) = *call else { return Route::Store };
        match *request {
            Request::Import { node, lane, .. } => Route::Import { cluster, node, lane },
            Request::Fetch { node, .. } => Route::Read(cluster, Some(node)),
            Request::Export {
                node,
                request: export::Request::Export(Export { action: Action::Read { .. }, .. }),
            } => Route::Read(cluster, node),
            Request::Export { node, .. } => Route::Control(cluster, node),
            Request::ListOffsets { node, .. }
            | Request::EpochEnds { node, .. }
            | Request::ListGroups { node } => Route::Control(cluster, Some(node)),
            Request::CountMembers { .. } | Request::FetchOffsets { .. } | Request::CommitOffsets { .. } => {
                Route::Group(cluster)
            }
            _ => Route::Control(cluster, None),
        }
    }

    /// The most threads, and the most unfinished calls of each.
    fn limits(self) -> (usize, usize) {
        match self {
            Route::Store => (STORE_THREADS_MAX, 1),
            Route::Import { .. } => (1, pipeline::REQUESTS_MAX),
            _ => (BROKER_THREADS_MAX, 1),
        }
    }
}

struct Finished {
    route: Route,
    thread: usize,
    id: CallId,
    result: CallResult,
}

/// Returns one thread's results to the main thread.
#[derive(Clone)]
pub(super) struct Results {
    route: Route,
    thread: usize,
    sender: Sender<Finished>,
}

impl Results {
    pub(super) fn send(&self, id: CallId, result: CallResult) {
        // It fails only if the command has ended.
        let _ = self.sender.send(Finished { route: self.route, thread: self.thread, id, result });
    }
}

#[derive(Default)]
struct Pool {
    threads: Vec<Sender<Job>>,
    /// A thread's index for each call that it can accept. The most recently used is last.
    free: Vec<usize>,
    waiting: VecDeque<Job>,
}

impl Pool {
    fn dispatch(&mut self) {
        while let Some(&thread) = self.free.last()
            && let Some(job) = self.waiting.pop_front()
        {
            self.free.pop();
            self.threads[thread].send(job).expect("a thread runs until its sender is dropped");
        }
    }
}

pub(super) struct Workers {
    endpoints: Endpoints,
    pools: BTreeMap<Route, Pool>,
    sender: Sender<Finished>,
    finished: Receiver<Finished>,
}

impl Workers {
    pub(super) fn new(endpoints: Endpoints) -> Workers {
        let (sender, finished) = mpsc::channel();
        Workers { endpoints, pools: BTreeMap::new(), sender, finished }
    }

    /// Starts or queues a call.
    pub(super) fn start(&mut self, id: CallId, call: Call) -> Result<(), Failure> {
        let route = Route::of(&call);
        let (pool, (threads_max, calls_max)) = (self.pools.entry(route).or_default(), route.limits());
        let thread = pool.threads.len();
        if pool.free.is_empty() && thread < threads_max {
            pool.threads
                .push(spawn(&self.endpoints, Results { route, thread, sender: self.sender.clone() })?);
            pool.free.resize(calls_max, thread);
        }
        pool.waiting.push_back((id, call));
        pool.dispatch();
        Ok(())
    }

    /// The next result, if one arrives in time.
    pub(super) fn wait(&mut self, timeout: Duration) -> Option<(CallId, CallResult)> {
        let Finished { route, thread, id, result } = self.finished.recv_timeout(timeout).ok()?;
        let pool = self.pools.get_mut(&route).expect("pools are never removed");
        pool.free.push(thread);
        pool.dispatch();
        Some((id, result))
    }
}

fn spawn(endpoints: &Endpoints, results: Results) -> Result<Sender<Job>, Failure> {
    let (sender, jobs) = mpsc::channel();
    let client = |cluster| {
        let client = if cluster == Cluster::Source { &endpoints.source } else { &endpoints.destination };
        client.as_ref().expect("a command connects to the clusters that it calls").for_worker()
    };
    let work: Box<dyn FnOnce() + Send> = match results.route {
        Route::Store => {
            let store = endpoints.store.clone().expect("a command opens the store that it calls");
            Box::new(move || {
                while let Ok((id, Call::Store(request))) = jobs.recv() {
                    let result = store.execute(&request);
                    // The machine reuses the payload's budget as soon as it has the result.
                    drop(request);
                    results.send(id, result.map(Reply::Store).map_err(CallError::Store));
                }
            })
        }
        Route::Import { cluster, node, .. } => {
            let client = client(cluster);
            Box::new(move || pipeline::run(client, node, &jobs, &results))
        }
        Route::Read(cluster, _) | Route::Group(cluster) | Route::Control(cluster, _) => {
            let mut session = Session::new(client(cluster));
            Box::new(move || {
                while let Ok((id, Call::Cluster(_, request))) = jobs.recv() {
                    results.send(id, session.call(request));
                }
            })
        }
    };
    let spawned = thread::Builder::new().name("transfer".into()).spawn(work);
    spawned.map(|_| sender).map_err(|error| Failure::failed(spawn_error(&error)))
}

pub(super) fn spawn_error(error: &std::io::Error) -> String {
    format!("cannot start a thread: {error} (raise the limit on tasks)")
}

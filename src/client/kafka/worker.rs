//! Further clients of the same cluster: for worker threads, whose caller decides on retries, and for pools.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::thread;

use bytes::Bytes;

use super::Client;
use super::connection::raw::RawRequest;
use super::error::Result;

/// The most brokers that [`Client::on_each`] calls at the same time.
const CONCURRENT_MAX: usize = 64;

impl Client {
    /// Runs `call` for all these brokers at once, so that the waits for frozen ones do not add up. Each call has a thread
    /// and a client of its own, which borrows the connection to its broker. The results are in the order of `nodes`.
    pub fn on_each<T: Send>(
        &mut self,
        nodes: &[i32],
        call: impl Fn(&mut Client, i32) -> T + Sync,
    ) -> Vec<(i32, T)> {
        if let [node] = *nodes {
            return vec![(node, call(self, node))];
        }
        let (call, mut results) = (&call, Vec::new());
        for nodes in nodes.chunks(CONCURRENT_MAX) {
            let mut workers: Vec<Client> = nodes.iter().map(|node| self.fork_for(*node)).collect();
            let returned: Vec<Option<T>> = thread::scope(|scope| {
                let spawn = |(worker, &node)| {
                    thread::Builder::new().spawn_scoped(scope, move || call(worker, node)).ok()
                };
                let threads: Vec<_> = workers.iter_mut().zip(nodes).map(spawn).collect();
                let joined = threads.into_iter().map(|thread| thread.map(|thread| thread.join()));
                joined
                    .map(|it| it.transpose().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                    .collect()
            });
            self.connections.extend(workers.into_iter().flat_map(|worker| worker.connections));
            // A call whose thread could not be started runs here.
            results.extend(
                nodes.iter().zip(returned).map(|(&node, it)| (node, it.unwrap_or_else(|| call(self, node)))),
            );
        }
        results
    }

    /// A fork that takes over the connection to `node`.
    fn fork_for(&mut self, node: i32) -> Client {
        let mut fork = self.fork();
        fork.connections.extend(self.brokers.get(&node).and_then(|peer| self.connections.remove_entry(peer)));
        fork
    }

    /// A client of the same cluster that has its own connections and never retries.
    pub fn for_worker(&self) -> Client {
        Client { retries: false, ..self.fork() }
    }

    /// A client of the same cluster that has its own connections.
    pub fn fork(&self) -> Client {
        Client {
            bootstrap: self.bootstrap.clone(),
            profile: Arc::clone(&self.profile),
            connections: HashMap::new(),
            brokers: self.brokers.clone(),
            coordinators: HashMap::new(),
            topics: BTreeMap::new(),
            pinned: self.pinned.clone(),
            ..*self
        }
    }

    /// Prepares a pooled client for its next use: drops cached metadata, and connections that a broker has closed.
    pub fn reset(&mut self) {
        self.read_committed = false;
        self.pinned.clear();
        self.connections.retain(|_, connection| connection.is_idle());
        self.forget_routes();
    }

    /// Adopts the broker addresses that `other` knows.
    pub fn copy_brokers(&mut self, other: &Client) {
        self.brokers.clone_from(&other.brokers);
    }

    /// The advertised addresses of the known brokers.
    pub fn broker_addresses(&self) -> Vec<String> {
        self.brokers.values().cloned().collect()
    }

    /// Reads the brokers' addresses again, and forgets the coordinators.
    pub fn refresh_routes(&mut self) -> Result<()> {
        self.coordinators.clear();
        self.refresh(Some(&[]), false)
    }

    /// Calls the broker `node`, or any broker, and returns the body of the response.
    pub fn call_raw(&mut self, node: Option<i32>, request: &RawRequest) -> Result<Bytes> {
        let (mut body, silence_ms) = (Bytes::new(), self.silence_ms);
        let mut call = |client: &mut Client, peer: &str| {
            let result = client.connection(peer)?.call_raw(request, silence_ms);
            body = result.inspect_err(|error| client.drop_if_broken(peer, error))?;
            Ok(())
        };
        match node {
            Some(node) => self.peer_of(node).and_then(|peer| call(self, &peer))?,
            None => self.try_peers(&mut call)?,
        }
        Ok(body)
    }
}

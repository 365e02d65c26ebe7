//! Further clients of the same cluster: for worker threads, whose caller decides on retries, and for pools.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use super::Client;
use super::connection::raw::RawRequest;
use super::error::Result;

impl Client {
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
            ..*self
        }
    }

    /// Prepares a pooled client for its next use: drops cached metadata, and connections that a broker has closed.
    pub fn reset(&mut self) {
        self.read_committed = false;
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

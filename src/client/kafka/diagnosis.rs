//! Finds the causes that a client cannot see in an error: a lost metadata quorum, and a listener that requires SASL.
//!
//! Brokers hold requests back while there is no controller, so a client sees only a timeout. DescribeQuorum tells the
//! cases apart: any broker responds to it, but only after a majority of the voters has confirmed the controller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread;

use kafka_protocol::messages::DescribeQuorumRequest;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};

use super::connection::Connection;
use super::error::ClientError;
use super::profile::Profile;
use super::{Client, caps, login, topic_name};
use ringlog_machine::base::error::ErrorCode;

/// Time for a broker to accept a connection and respond to ApiVersions.
const CONNECT_MS: u64 = 1_000;
/// Time for the quorum to confirm its leader. It covers an election.
const CONFIRM_MS: u64 = 2_000;
/// The most addresses that are probed, each by a thread.
const PROBES_MAX: usize = 32;

/// What one broker revealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Probe {
    Unreachable,
    /// The broker is responsive, but cannot get a response from a controller.
    NoController,
    /// The quorum works, or the broker cannot tell.
    Other,
}

impl Client {
    /// Names a lost quorum as the cause of a retriable error that outlasted the timeout. Returns any other error unchanged.
    pub fn diagnose(&self, error: ClientError) -> ClientError {
        if error.is_retriable() { self.check_quorum(error) } else { error }
    }

    /// The same for any error that a lost quorum can cause.
    pub(super) fn check_quorum(&self, error: ClientError) -> ClientError {
        if matches!(error, ClientError::QuorumLost { .. }) || self.profile.is_interactive() {
            return error;
        }
        let mut seen = BTreeSet::new();
        let peers = self.bootstrap.iter().chain(self.brokers.values());
        let peers: Vec<&String> = peers.filter(|peer| seen.insert(*peer)).take(PROBES_MAX).collect();
        let probes = probe_all(&peers, &self.profile);
        let with = |wanted| peers.iter().zip(&probes).filter(move |(_, probe)| **probe == wanted);
        let (Some((witness, _)), None) = (with(Probe::NoController).next(), with(Probe::Other).next()) else {
            return error;
        };
        let is_down = |address: &String| with(Probe::Unreachable).any(|(peer, _)| *peer == address);
        let down = self.brokers.iter().filter(|(_, address)| is_down(address)).map(|(node, _)| *node);
        ClientError::QuorumLost { peer: (*witness).clone(), down: down.collect(), cause: Box::new(error) }
    }

    /// Names a missing login as the cause of a failed first request: a SASL listener just closes the connection.
    pub(super) fn check_login(&self, error: ClientError) -> ClientError {
        let (ClientError::Io { peer, .. }, None) = (&error, &self.profile.login) else { return error };
        let offered = login::offered_mechanisms(std::slice::from_ref(peer), &self.profile, self.timeout_ms);
        let mechanisms = offered.unwrap_or_default().join(", ");
        if mechanisms.is_empty() {
            return error;
        }
        let problem = format!("the listener requires a SASL login with {mechanisms}");
        let fix = match mechanisms.as_str() {
            "GSSAPI" => "run kinit and add --sasl-mechanism GSSAPI, or add --command-config",
            _ => "add --sasl-user, --sasl-token-file or --command-config",
        };
        ClientError::security(peer, problem, fix)
    }
}

/// Probes all peers at once, so that the diagnosis takes at most [`CONNECT_MS`] plus [`CONFIRM_MS`].
fn probe_all(peers: &[&String], profile: &Arc<Profile>) -> Vec<Probe> {
    thread::scope(|scope| {
        let threads: Vec<_> = peers
            .iter()
            .map(|peer| {
                thread::Builder::new().name("probe".into()).spawn_scoped(scope, move || probe(peer, profile))
            })
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.ok().and_then(|thread| thread.join().ok()).unwrap_or(Probe::Other))
            .collect()
    })
}

fn probe(peer: &str, profile: &Arc<Profile>) -> Probe {
    let Ok(mut connection) = Connection::open(peer, profile, CONNECT_MS) else { return Probe::Unreachable };
    let topic = TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    match connection.call(&request, caps::ANY, CONFIRM_MS) {
        Ok(response) if response.error_code == ErrorCode::REQUEST_TIMED_OUT.0 => Probe::NoController,
        Err(ClientError::Timeout { .. }) => Probe::NoController,
        _ => Probe::Other,
    }
}

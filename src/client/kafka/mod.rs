//! A small blocking Kafka client, for the subcommands: it finds leaders, coordinators and the controller, and
//! tries again what a moment's wait may cure. Threads rather than async, because a command has one thing to do.

pub mod acls;
mod admin;
pub mod codec;
pub mod connection;
mod diagnosis;
pub mod error;
#[cfg(test)]
pub mod fake;
pub mod groups;
mod liveness;
pub mod login;
pub mod membership;
pub mod metadata;
mod mismatch;
pub mod offsets;
pub mod profile;
pub mod records;
pub mod share_offsets;
pub mod stream;
pub mod token;
mod worker;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use base64::Engine;
use kafka_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use kafka_protocol::messages::{DescribeClusterRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use uuid::Uuid;

use connection::Connection;
use error::{ClientError, Result};
pub use metadata::{PartitionInfo, TopicInfo, TopicPartition};
use profile::Profile;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;

/// The highest version of each API used here: names instead of topic ids, one group or key a request.
pub mod caps {
    /// Everything that has no later form which changes its meaning.
    pub const ANY: i16 = i16::MAX;
    /// Produce 13 names topics by id.
    pub const PRODUCE: i16 = 12;
    /// Fetch 13 names topics by id.
    pub const FETCH: i16 = 12;
    /// Later versions only add queries for tiered storage.
    pub const LIST_OFFSETS: i16 = 7;
    /// FindCoordinator 4 asks for many keys at once.
    pub const FIND_COORDINATOR: i16 = 3;
    /// OffsetFetch 8 asks for many groups at once.
    pub const OFFSET_FETCH: i16 = 7;
    /// OffsetCommit 10 names topics by id.
    pub const OFFSET_COMMIT: i16 = 9;
    /// DeleteTopics 6 can name topics by id.
    pub const DELETE_TOPICS: i16 = 5;

    /// Fetch 13 if the request has the ids of all its topics.
    pub fn fetch(request: &kafka_protocol::messages::FetchRequest) -> i16 {
        if request.topics.iter().any(|topic| topic.topic_id.is_nil()) { FETCH } else { FETCH + 1 }
    }
}

/// First and longest wait between two tries.
const BACKOFF_MS: (u64, u64) = (50, 1_000);

/// How long an interactive client retries an operation.
const INTERACTIVE_RETRY_MS: u64 = 2_000;

/// Silent brokers that fit into the time of an operation, where one gives way to the next.
const SILENCES: u64 = 4;

/// A client of one cluster.
pub struct Client {
    /// Whether fetches and end offsets stop at the last stable offset.
    pub read_committed: bool,
    bootstrap: Vec<String>,
    profile: Arc<Profile>,
    timeout_ms: u64,
    /// So long a broker may leave a request unanswered.
    silence_ms: u64,
    /// Whether [`Client::retry`] makes more than one attempt.
    retries: bool,
    connections: HashMap<String, Connection>,
    brokers: BTreeMap<i32, String>,
    controller: i32,
    coordinators: HashMap<String, String>,
    topics: BTreeMap<String, TopicInfo>,
    /// See [`Client::pin_topic`].
    pinned: BTreeMap<String, Uuid>,
}

impl Client {
    /// A client that reached one of the bootstrap addresses and knows the cluster's brokers.
    pub fn connect_with(bootstrap: &[String], timeout_ms: u64, profile: Arc<Profile>) -> Result<Client> {
        let mut client = Client {
            read_committed: false,
            bootstrap: bootstrap.to_vec(),
            profile,
            timeout_ms,
            silence_ms: timeout_ms,
            retries: true,
            connections: HashMap::new(),
            brokers: BTreeMap::new(),
            controller: -1,
            coordinators: HashMap::new(),
            topics: BTreeMap::new(),
            pinned: BTreeMap::new(),
        };
        client.refresh(Some(&[]), false).map_err(|error| client.check_login(error))?;
        Ok(client)
    }

    /// The same without TLS and SASL.
    #[cfg(test)]
    pub fn connect(bootstrap: &[String], timeout_ms: u64) -> Result<Client> {
        Client::connect_with(bootstrap, timeout_ms, Arc::default())
    }

    /// The client id, TLS settings and credentials of its connections.
    pub fn profile(&self) -> &Arc<Profile> {
        &self.profile
    }

    /// Gives a silent broker up after a part of the time, so that another one can answer in the rest of it. Not for what
    /// changes or describes a cluster: brokers hold that back while nobody leads the metadata, and then say so.
    pub fn with_short_tries(mut self) -> Client {
        self.silence_ms = self.timeout_ms / SILENCES;
        self
    }

    /// Sets the time for an operation, and for a broker's response.
    pub fn with_timeout(self, timeout_ms: u64) -> Client {
        Client { timeout_ms, silence_ms: timeout_ms, ..self }
    }

    /// Milliseconds that one operation may take, retries included.
    pub fn timeout_ms(&self) -> u64 {
        self.timeout_ms
    }

    /// The same, as the requests carry it.
    pub fn timeout_i32(&self) -> i32 {
        i32::try_from(self.timeout_ms).unwrap_or(i32::MAX)
    }

    /// Milliseconds that a broker may leave a request unanswered.
    pub fn silence_ms(&self) -> u64 {
        self.silence_ms
    }

    /// Calls `attempt` until it succeeds, fails for good, or the time is over. Between two tries it waits
    /// and forgets coordinators and the controller; `attempt` asks for leaders anew.
    pub fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Client) -> Result<T>) -> Result<T> {
        let limit_ms = if self.profile.is_interactive() { INTERACTIVE_RETRY_MS } else { u64::MAX };
        let deadline = monotonic_ms() + self.timeout_ms.min(limit_ms);
        let mut backoff = BACKOFF_MS.0;
        loop {
            match attempt(self) {
                Ok(done) => return Ok(done),
                Err(error) => backoff = self.back_off(error, backoff, deadline)?,
            }
        }
    }

    /// Prepares the next attempt and returns the next backoff, or fails if `error` is final.
    fn back_off(&mut self, error: ClientError, backoff_ms: u64, deadline_ms: u64) -> Result<u64> {
        if !self.retries {
            return Err(error);
        }
        if !error.is_retriable() || monotonic_ms() + backoff_ms >= deadline_ms {
            return Err(self.diagnose(error));
        }
        thread::sleep(Duration::from_millis(backoff_ms));
        self.forget_routes();
        Ok((backoff_ms * 2).min(BACKOFF_MS.1))
    }

    fn forget_routes(&mut self) {
        self.coordinators.clear();
        self.topics.clear();
        self.controller = -1;
    }

    /// Calls the broker `node`.
    pub fn call_node<R: Request>(&mut self, node: i32, request: &R, cap: i16) -> Result<R::Response> {
        let peer = self.peer_of(node)?;
        self.call_peer(&peer, request, cap)
    }

    /// Calls any broker that answers, known ones first.
    pub fn call_any<R: Request>(&mut self, request: &R, cap: i16) -> Result<R::Response> {
        let mut response = None;
        self.try_peers(&mut |client, peer| {
            response = Some(client.call_peer(peer, request, cap)?);
            Ok(())
        })?;
        Ok(response.expect("a call has succeeded"))
    }

    /// Runs `call` for one broker after the other until one responds. It is not generic, so it is compiled once.
    fn try_peers(&mut self, call: &mut dyn FnMut(&mut Client, &str) -> Result<()>) -> Result<()> {
        let mut last = None;
        let mut peers: Vec<String> = self.connections.keys().cloned().collect();
        peers.extend(self.bootstrap.iter().cloned());
        peers.extend(self.brokers.values().cloned());
        peers.dedup();
        let stops_at_refusal = self.profile.is_interactive() && !self.profile.is_login_refused();
        let deadline = monotonic_ms() + self.timeout_ms;
        for (tried, peer) in peers.iter().enumerate() {
            // One that is dead or stands still leaves time for the others.
            let left = deadline.saturating_sub(monotonic_ms());
            if left == 0 && last.is_some() {
                break;
            }
            let share = left / (peers.len() - tried) as u64;
            let opened = self.open(peer, share.min(self.silence_ms)).map(drop);
            match opened.and_then(|()| call(self, peer)) {
                // One wrong password is one failed login, not one for each broker.
                Err(error) if stops_at_refusal && self.profile.is_login_refused() => return Err(error),
                // When no broker is reachable, report an address that the user gave.
                Err(ClientError::Unreachable { node: Some(_), .. }) if last.is_some() => {}
                Err(error) if error.ends_connection() => last = Some(error),
                done => return done,
            }
        }
        Err(last.expect("there is at least one bootstrap address"))
    }

    /// Calls the controller, or any broker where none is known (brokers of KRaft clusters forward).
    pub fn call_controller<R: Request>(&mut self, request: &R, cap: i16) -> Result<R::Response> {
        if !self.brokers.contains_key(&self.controller) {
            self.refresh(Some(&[]), false)?;
        }
        if self.brokers.contains_key(&self.controller) {
            self.call_node(self.controller, request, cap)
        } else {
            self.call_any(request, cap)
        }
    }

    /// Calls the coordinator of `group`.
    pub fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        request: &R,
        cap: i16,
    ) -> Result<R::Response> {
        let peer = self.coordinator(group)?;
        self.call_peer(&peer, request, cap)
    }

    /// Node ids of the brokers in service.
    pub fn nodes(&mut self) -> Result<Vec<i32>> {
        self.refresh(Some(&[]), false)?;
        let mut nodes: Vec<i32> = self.brokers.keys().copied().collect();
        // Metadata still lists a broker that has just been fenced. Kafka before 2.8 has no DescribeCluster.
        match self.call_any(&DescribeClusterRequest::default(), caps::ANY) {
            Ok(cluster) if cluster.error_code == 0 => {
                nodes.retain(|node| cluster.brokers.iter().any(|broker| broker.broker_id.0 == *node));
            }
            Ok(_) | Err(ClientError::Unsupported { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(nodes)
    }

    /// The highest version of an API that the broker which answers first serves and this program speaks.
    pub fn highest<R: Request>(&mut self) -> Result<i16> {
        let mut version = 0;
        self.try_peers(&mut |client, peer| {
            version = client.connection(peer)?.version::<R>(caps::ANY)?;
            Ok(())
        })?;
        Ok(version)
    }

    /// Calls every broker of the cluster and returns the answers.
    pub fn call_all<R: Request<Response: Send> + Sync>(
        &mut self,
        request: &R,
        cap: i16,
    ) -> Result<Vec<R::Response>> {
        let nodes = self.nodes()?;
        let responses = self.on_each(&nodes, |client, node| client.call_node(node, request, cap));
        responses.into_iter().map(|(_, response)| response).collect()
    }

    /// The coordinator's address, asked for once.
    pub fn coordinator(&mut self, group: &str) -> Result<String> {
        if let Some(peer) = self.coordinators.get(group) {
            return Ok(peer.clone());
        }
        let peer = self.find_coordinator((0, "group"), group)?;
        self.coordinators.insert(group.to_owned(), peer.clone());
        Ok(peer)
    }

    /// The address of the coordinator of a key, whose type is given by Kafka's number and by name.
    pub fn find_coordinator(&mut self, (key_type, noun): (i8, &str), key: &str) -> Result<String> {
        let request = FindCoordinatorRequest::default().with_key(wire_text(key)).with_key_type(key_type);
        let found = self.call_any(&request, caps::FIND_COORDINATOR)?;
        check(found.error_code, || format!("coordinator of {noun} `{key}`"), found.error_message.as_ref())?;
        Ok(format!("{}:{}", bracketed(&found.host), found.port))
    }

    /// The connection to a broker's address, made when first used.
    pub fn connection(&mut self, peer: &str) -> Result<&mut Connection> {
        self.open(peer, self.silence_ms)
    }

    /// The same, where it takes at most so long to make it.
    pub fn open(&mut self, peer: &str, timeout_ms: u64) -> Result<&mut Connection> {
        if !self.connections.contains_key(peer) {
            let connection = self.new_connection(peer, timeout_ms)?;
            self.connections.insert(peer.to_owned(), connection);
        }
        Ok(self.connections.get_mut(peer).expect("it is there or was just made"))
    }

    /// Opens a connection for the caller to keep. An error says whether the address is a bootstrap or an advertised one.
    pub fn new_connection(&self, peer: &str, timeout_ms: u64) -> Result<Connection> {
        Connection::open(peer, &self.profile, timeout_ms).map_err(|error| {
            let is_bootstrap = self.bootstrap.iter().any(|address| address == peer);
            let advertised = self.brokers.iter().find(|(_, address)| !is_bootstrap && *address == peer);
            let node = advertised.map(|(node, _)| *node);
            match error.ends_connection() && (is_bootstrap || node.is_some()) {
                true => ClientError::Unreachable { peer: peer.to_owned(), node, cause: Box::new(error) },
                false => error,
            }
        })
    }

    /// Forgets the connection to `peer`, when an error says that it is of no further use.
    pub fn drop_if_broken(&mut self, peer: &str, error: &ClientError) {
        if error.ends_connection() {
            self.connections.remove(peer);
        }
    }

    /// Forgets the connection to `peer`, whose next bytes are an answer that nobody waits for.
    pub fn drop_connection(&mut self, peer: &str) {
        self.connections.remove(peer);
    }

    /// Calls the broker at `peer`.
    pub fn call_peer<R: Request>(&mut self, peer: &str, request: &R, cap: i16) -> Result<R::Response> {
        let silence_ms = self.silence_ms;
        let result = self.connection(peer)?.call(request, cap, silence_ms);
        if let Err(error) = &result {
            self.drop_if_broken(peer, error);
        }
        result
    }

    /// The address of the broker `node`.
    pub fn peer_of(&mut self, node: i32) -> Result<String> {
        if !self.brokers.contains_key(&node) {
            self.refresh(Some(&[]), false)?;
        }
        let missing = || ClientError::kafka(ErrorCode::BROKER_NOT_AVAILABLE.0, format!("broker {node}"));
        self.brokers.get(&node).cloned().ok_or_else(missing)
    }
}

/// An IPv6 host in the brackets that `host:port` needs.
pub fn bracketed(host: &str) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() }
}

/// A topic id as Kafka's tools print it: base64 for URLs, without padding.
pub fn shown_id(id: &Uuid) -> String {
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(id.as_bytes())
}

/// A string as the messages want it.
pub fn wire_text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A topic name as the messages want it.
pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Turns a non-zero error code into an error about `what`.
pub fn check(code: i16, what: impl FnOnce() -> String, message: Option<&StrBytes>) -> Result<()> {
    if code == 0 {
        return Ok(());
    }
    Err(ClientError::Kafka {
        code: ErrorCode(code),
        what: what(),
        message: message.map(|text| text.to_string()),
    })
}

/// The same for what a leader says of a partition. One that does not know it has not heard of it yet, or it is gone: Metadata
/// say which, when they are asked again.
pub fn check_led(code: i16, what: impl FnOnce() -> String, message: Option<&StrBytes>) -> Result<()> {
    let unknown = [
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::UNKNOWN_TOPIC_ID,
        ErrorCode::INCONSISTENT_TOPIC_ID,
    ];
    let is_unknown = unknown.contains(&ErrorCode(code));
    check(if is_unknown { ErrorCode::NOT_LEADER_OR_FOLLOWER.0 } else { code }, what, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_silent_broker_leaves_time_for_another() {
        // The system takes its connections, and nobody answers.
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = fake::broker(|_, _| fake::offset(0, 7));
        let mut client = Client::connect(&[address], 600_000).unwrap().with_short_tries();
        assert!(client.silence_ms < client.timeout_ms);
        // The operation's time is enough for any number of such tries.
        client.silence_ms = 50;
        client.brokers.insert(2, silent.local_addr().unwrap().to_string());
        client.topics.get_mut("t").unwrap().partitions[0].leader = 2;
        let at = TopicPartition::new("t", 0);
        let ends = client.retry(|client| client.latest(std::slice::from_ref(&at))).unwrap();
        assert_eq!(ends[&at], 7);
    }
}

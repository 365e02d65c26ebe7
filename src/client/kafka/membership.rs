//! Membership in a classic consumer group: join, sync, heartbeat, leave, with Kafka's range assignment.
//!
//! Heartbeats come from a thread with a connection of its own, so that a reader who pages through our output
//! does not cost the membership; what the thread learns is read from a flag between two fetches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::join_group_response::JoinGroupResponse;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest, consumer_protocol_assignment,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::connection::Connection;
use super::error::{ClientError, Result};
use super::offsets::Committer;
use super::profile::Profile;
use super::{Client, TopicPartition, caps, check, topic_name};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::check_topic_name;
use ringlog_wire::{Cause, Reader};

const PROTOCOL_TYPE: &str = "consumer";
const ASSIGNOR: &str = "range";
/// Without a heartbeat for so long the coordinator takes the member for dead.
const SESSION_TIMEOUT_MS: u64 = 45_000;
/// So long the others wait for us in a rebalance.
const REBALANCE_TIMEOUT_MS: u64 = 60_000;
const HEARTBEAT_MS: u64 = 3_000;
/// Tries to get into a stable generation before it is given up: each one follows another member's change.
const JOINS_MAX: u32 = 50;

/// A member of a group in one generation.
pub struct Member {
    group: String,
    topics: Vec<String>,
    member_id: String,
    generation: i32,
    assignment: Vec<TopicPartition>,
    /// Where it leads the group: how many partitions of each topic it has dealt out.
    dealt: BTreeMap<String, i32>,
    heart: Option<Heart>,
}

impl Member {
    /// Joins `group` for `topics` and returns in a stable generation.
    pub fn join(client: &mut Client, group: &str, topics: &[String]) -> Result<Member> {
        let mut member = Member {
            group: group.to_owned(),
            topics: topics.to_vec(),
            member_id: String::new(),
            generation: -1,
            assignment: Vec::new(),
            dealt: BTreeMap::new(),
            heart: None,
        };
        member.rejoin(client)?;
        Ok(member)
    }

    /// Whether the heartbeat found that the group is in a rebalance, or we are out of it: commit, then
    /// [`Self::rejoin`].
    pub fn must_rejoin(&self) -> bool {
        self.heart.as_ref().is_none_or(|heart| heart.rejoin.load(Ordering::Acquire))
    }

    /// Whether a topic has other partitions than those that this member has dealt out, as the leader of its group: it has to
    /// [join again](Self::rejoin), for nobody else sees to it that they are read.
    pub fn must_deal_again(&self, client: &mut Client) -> bool {
        self.dealt.iter().any(|(topic, count)| {
            client.forget_topic(topic);
            client.topic(topic, false).is_ok_and(|now| now.partitions.len() as i32 != *count)
        })
    }

    /// What this member is to read.
    pub fn assignment(&self) -> &[TopicPartition] {
        &self.assignment
    }

    /// As whom it commits.
    pub fn committer(&self) -> Committer {
        Committer { generation: self.generation, member_id: self.member_id.clone() }
    }

    /// Joins again, with the same member id where the coordinator still knows it.
    pub fn rejoin(&mut self, client: &mut Client) -> Result<()> {
        self.heart = None;
        // A rebalance may outlast the time for tries: who loses the coordinator in it has not looked for the next one yet.
        let mut may_look_again = true;
        for _ in 0..JOINS_MAX {
            match client.retry(|client| self.join_once(client)) {
                Ok(()) => {
                    self.heart = Some(Heart::start(
                        client.coordinator(&self.group)?,
                        Arc::clone(client.profile()),
                        self,
                    )?);
                    return Ok(());
                }
                Err(error) if may_look_again && error.is_retriable() => may_look_again = false,
                Err(error) => match error.code() {
                    Some(ErrorCode::MEMBER_ID_REQUIRED | ErrorCode::REBALANCE_IN_PROGRESS) => {}
                    Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => {
                        self.member_id.clear();
                    }
                    _ => return Err(error),
                },
            }
        }
        Err(ClientError::Kafka {
            code: ErrorCode::REBALANCE_IN_PROGRESS,
            what: format!("group `{}`", self.group),
            message: Some(format!("the group is still rebalancing after {JOINS_MAX} attempts to join")),
        })
    }

    /// Leaves, so that the others need not wait for the session to end.
    pub fn leave(&mut self, client: &mut Client) -> Result<()> {
        self.heart = None;
        let request = LeaveGroupRequest::default().with_group_id(self.group_id());
        let id = StrBytes::from_string(self.member_id.clone());
        let peer = client.coordinator(&self.group)?;
        // From version 3 on members leave in lists.
        let listed = client.connection(&peer)?.version::<LeaveGroupRequest>(caps::ANY)? >= 3;
        let request = match listed {
            true => request.with_members(vec![MemberIdentity::default().with_member_id(id)]),
            false => request.with_member_id(id),
        };
        let response = client.call_peer(&peer, &request, caps::ANY)?;
        // An earlier try whose answer was lost has done it. From version 3 on this is said of the member alone.
        if response.error_code == ErrorCode::UNKNOWN_MEMBER_ID.0 {
            return Ok(());
        }
        check(response.error_code, || format!("leaving group `{}`", self.group), None)
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.group.clone()))
    }

    fn join_once(&mut self, client: &mut Client) -> Result<()> {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(StrBytes::from_static_str(ASSIGNOR))
            .with_metadata(encode_subscription(&self.topics));
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS as i32)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS as i32)
            .with_member_id(StrBytes::from_string(self.member_id.clone()))
            .with_protocol_type(StrBytes::from_static_str(PROTOCOL_TYPE))
            .with_protocols(vec![protocol]);
        let peer = client.coordinator(&self.group)?;
        // The answer comes when the rebalance ends, which is longer than other calls may take. A coordinator that is silent
        // is found out by a question that needs no time.
        client.call_peer(&peer, &ApiVersionsRequest::default(), 0)?;
        let patience = REBALANCE_TIMEOUT_MS + client.timeout_ms();
        let joined = client.connection(&peer)?.call(&request, caps::ANY, patience);
        let joined = joined.inspect_err(|error| client.drop_if_broken(&peer, error))?;
        if joined.error_code == ErrorCode::MEMBER_ID_REQUIRED.0 {
            self.member_id = joined.member_id.to_string();
        }
        check(joined.error_code, || format!("joining group `{}`", self.group), None)?;
        self.member_id = joined.member_id.to_string();
        self.generation = joined.generation_id;
        let assignments = self.assign_if_leader(client, &joined)?;
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id())
            .with_generation_id(self.generation)
            .with_member_id(joined.member_id.clone())
            .with_protocol_type(Some(StrBytes::from_static_str(PROTOCOL_TYPE)))
            .with_protocol_name(Some(StrBytes::from_static_str(ASSIGNOR)))
            .with_assignments(assignments);
        let synced = client.connection(&peer)?.call(&request, caps::ANY, patience);
        let synced = synced.inspect_err(|error| client.drop_if_broken(&peer, error))?;
        check(synced.error_code, || format!("group `{}`", self.group), None)?;
        let malformed = |what| ClientError::Malformed { peer: peer.clone(), what };
        self.assignment = decode_assignment(&synced.assignment).map_err(malformed)?;
        Ok(())
    }

    fn assign_if_leader(
        &mut self,
        client: &mut Client,
        joined: &JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>> {
        self.dealt.clear();
        if joined.leader != joined.member_id {
            return Ok(Vec::new());
        }
        let mut subscriptions: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &joined.members {
            let topics = decode_subscription(&member.metadata).map_err(|what| ClientError::Malformed {
                peer: format!("member {}", member.member_id.as_str()),
                what,
            })?;
            subscriptions.insert(member.member_id.to_string(), topics);
        }
        let mut partitions = BTreeMap::new();
        // Another member can subscribe to any text, which must not stop this one.
        for topic in subscriptions.values().flatten().filter(|name| check_topic_name(name).is_ok()) {
            if !partitions.contains_key(topic) {
                client.forget_topic(topic);
                let found = match self.topics.contains(topic) {
                    true => Some(client.topic(topic, false)?),
                    false => client.topics_named(&[topic])?.pop(),
                };
                partitions.insert(topic.clone(), found.map_or(0, |it| it.partitions.len() as i32));
            }
        }
        let assigned = range_assign(&subscriptions, &partitions);
        self.dealt = partitions;
        let encoded = assigned.into_iter().map(|(member, list)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(StrBytes::from_string(member))
                .with_assignment(encode_assignment(&list))
        });
        Ok(encoded.collect())
    }
}

/// The thread that keeps a membership alive until it is dropped.
struct Heart {
    rejoin: Arc<AtomicBool>,
    /// Never sent to: its end is the signal.
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Heart {
    fn start(peer: String, profile: Arc<Profile>, member: &Member) -> Result<Heart> {
        let request = HeartbeatRequest::default()
            .with_group_id(member.group_id())
            .with_generation_id(member.generation)
            .with_member_id(StrBytes::from_string(member.member_id.clone()));
        let rejoin = Arc::new(AtomicBool::new(false));
        let flag = rejoin.clone();
        let (stop, stopped) = mpsc::channel();
        let beat = move || {
            let mut connection = None;
            while stopped.recv_timeout(Duration::from_millis(HEARTBEAT_MS)) == Err(RecvTimeoutError::Timeout)
            {
                let was_connected = connection.is_some();
                if must_rejoin_after(beat_once(&mut connection, &peer, &profile, &request), was_connected) {
                    flag.store(true, Ordering::Release);
                    return;
                }
            }
        };
        let thread = thread::Builder::new().name("heartbeat".into()).spawn(beat);
        let thread = thread.map_err(|source| ClientError::Io { peer: "heartbeat thread".into(), source })?;
        Ok(Heart { rejoin, stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Heart {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // It is asleep, or in a call that its timeout bounds. A panic there was already printed.
            let _ = thread.join();
        }
    }
}

fn beat_once(
    connection: &mut Option<Connection>,
    peer: &str,
    profile: &Arc<Profile>,
    request: &HeartbeatRequest,
) -> Result<()> {
    let mut live = match connection.take() {
        Some(live) => live,
        None => Connection::open(peer, profile, HEARTBEAT_MS)?,
    };
    let response = live.call(request, caps::ANY, HEARTBEAT_MS)?;
    *connection = Some(live);
    check(response.error_code, || "heartbeat".to_owned(), None)
}

/// A broken connection is made anew by the next beat. Where that fails too, another broker may be the coordinator by now;
/// any refusal means a new generation or coordinator.
fn must_rejoin_after(beat: Result<()>, was_connected: bool) -> bool {
    beat.is_err_and(|error| match error.code() {
        Some(code) => code != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        None => !was_connected || !error.is_retriable(),
    })
}

/// Kafka's range assignment: for each topic, its subscribers in the order of their ids take consecutive
/// ranges, the first ones one more where it does not divide evenly.
fn range_assign(
    subscriptions: &BTreeMap<String, Vec<String>>,
    partitions: &BTreeMap<String, i32>,
) -> BTreeMap<String, Vec<TopicPartition>> {
    let mut assigned: BTreeMap<String, Vec<TopicPartition>> =
        subscriptions.keys().map(|member| (member.clone(), Vec::new())).collect();
    for (topic, count) in partitions {
        let members: Vec<&String> =
            subscriptions.iter().filter(|(_, topics)| topics.contains(topic)).map(|(id, _)| id).collect();
        let Ok(members_count) = i32::try_from(members.len()) else { continue };
        let mut next = 0;
        for (index, member) in members.into_iter().enumerate() {
            let share = count / members_count + i32::from((index as i32) < count % members_count);
            let list = assigned.get_mut(member).expect("every member has an entry");
            list.extend((next..next + share).map(|partition| TopicPartition::new(topic, partition)));
            next += share;
        }
    }
    assigned
}

fn encode_subscription(topics: &[String]) -> Bytes {
    let names = topics.iter().map(|name| StrBytes::from_string(name.clone())).collect();
    versioned(&ConsumerProtocolSubscription::default().with_topics(names))
}

fn encode_assignment(partitions: &[TopicPartition]) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(&at.topic).or_default().push(at.partition);
    }
    let list = topics
        .into_iter()
        .map(|(name, list)| {
            consumer_protocol_assignment::TopicPartition::default()
                .with_topic(topic_name(name))
                .with_partitions(list)
        })
        .collect();
    versioned(&ConsumerProtocolAssignment::default().with_assigned_partitions(list))
}

/// The consumer protocol's messages start with their version; 0 says all that the range assignor needs.
fn versioned(message: &impl Encodable) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    message.encode(&mut out, 0).expect("version 0 can say this");
    out.freeze()
}

/// The topics of a member's subscription, whatever its version: later ones only add fields behind.
/// Read by hand, because the library reserves memory for as many elements as another member announces.
fn decode_subscription(bytes: &Bytes) -> std::result::Result<Vec<String>, String> {
    read_versioned(bytes, |reader| (0..reader.i32()?).map(|_| read_topic(reader)).collect())
}

/// The partitions of an assignment; empty bytes are none.
pub fn decode_assignment(bytes: &Bytes) -> std::result::Result<Vec<TopicPartition>, String> {
    let mut assigned = Vec::new();
    if bytes.is_empty() {
        return Ok(assigned);
    }
    read_versioned(bytes, |reader| {
        for _ in 0..reader.i32()? {
            let topic = read_topic(reader)?;
            for _ in 0..reader.i32()? {
                assigned.push(TopicPartition::new(&topic, reader.i32()?));
            }
        }
        Ok(assigned)
    })
}

/// Reads a consumer protocol message. `read` gets the fields after the version.
fn read_versioned<T>(
    bytes: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> std::result::Result<T, Cause>,
) -> std::result::Result<T, String> {
    let mut reader = Reader::new(bytes);
    match reader.i16() {
        Ok(version @ ..0) => Err(format!("a consumer protocol message of version {version}")),
        version => version.and_then(|_| read(&mut reader)).map_err(|cause| match cause {
            Cause::Truncated => "a truncated consumer protocol message".to_owned(),
            _ => "a null topic name".to_owned(),
        }),
    }
}

fn read_topic(reader: &mut Reader<'_>) -> std::result::Result<String, Cause> {
    Ok(String::from_utf8_lossy(reader.nullable_string_bytes(false)?.ok_or(Cause::Null)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fake;
    use kafka_protocol::messages::ListOffsetsRequest;
    use proptest::prelude::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn the_first_members_take_the_odd_ones() {
        let subscriptions: BTreeMap<_, _> = [("a", &["t"][..]), ("b", &["t", "u"]), ("c", &["t"])]
            .map(|(id, t)| (id.to_owned(), names(t)))
            .into();
        let partitions = [("t".to_owned(), 5), ("u".to_owned(), 2)].into();
        let assigned = range_assign(&subscriptions, &partitions);
        let text = |id: &str| assigned[id].iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(
            (text("a"), text("b"), text("c")),
            ("t-0 t-1".into(), "t-2 t-3 u-0 u-1".into(), "t-4".into())
        );
    }

    proptest! {
        #[test]
        fn every_partition_has_exactly_one_reader(members in 1usize..9, count in 0i32..40) {
            let subscriptions: BTreeMap<_, _> = (0..members).map(|m| (format!("m{m}"), names(&["t"]))).collect();
            let assigned = range_assign(&subscriptions, &[("t".to_owned(), count)].into());
            let mut all: Vec<i32> = assigned.values().flatten().map(|at| at.partition).collect();
            all.sort_unstable();
            prop_assert_eq!(all, (0..count).collect::<Vec<_>>());
            let sizes: Vec<usize> = assigned.values().map(Vec::len).collect();
            prop_assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1);
        }

        #[test]
        fn assignments_survive_the_way_there_and_back(mut list in proptest::collection::vec(
            ("[a-z]{1,5}", 0i32..9).prop_map(|(t, p)| TopicPartition::new(&t, p)), 0..20)) {
            list.sort();
            prop_assert_eq!(decode_assignment(&encode_assignment(&list)).unwrap(), list);
        }

        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let bytes = Bytes::from(bytes);
            let _ = (decode_assignment(&bytes), decode_subscription(&bytes));
        }
    }

    #[test]
    fn no_assignment_is_an_empty_one() {
        assert_eq!(decode_assignment(&Bytes::new()), Ok(vec![]));
        assert!(decode_assignment(&Bytes::from_static(&[0])).is_err());
        assert!(decode_assignment(&Bytes::from_static(&[0x80, 0, 0, 0])).is_err());
    }

    #[test]
    fn nobody_joins_at_a_coordinator_that_has_fallen_silent() {
        let silent = fake::broker(|_, _| {
            loop {
                thread::park();
            }
        });
        let next = fake::broker(|_, _| fake::joined(0));
        let mut client = Client::connect(&[next], 60_000).unwrap();
        // It is never done with the first question, and so does not come to the next.
        let connection = client.connection(&silent).unwrap();
        connection.send(&ListOffsetsRequest::default(), caps::ANY, 10_000).unwrap();
        client.coordinators.insert("g".to_owned(), silent);
        client.silence_ms = 50;
        Member::join(&mut client, "g", &names(&["t"])).unwrap();
    }

    #[test]
    fn a_coordinator_that_is_lost_in_a_long_rebalance_has_a_successor() {
        let mut codes = [ErrorCode::NOT_COORDINATOR.0].into_iter();
        let address = fake::broker(move |_, _| fake::joined(codes.next().unwrap_or(0)));
        let mut client = Client::connect(&[address], 60_000).unwrap();
        client.coordinator("g").unwrap();
        // However short it is, the rebalance takes all the time for tries.
        client.timeout_ms = 0;
        Member::join(&mut client, "g", &names(&["t"])).unwrap();
    }

    #[test]
    fn a_refusal_or_a_coordinator_that_stays_away_asks_for_another_generation() {
        let broken =
            || Err(ClientError::Io { peer: "p".into(), source: std::io::ErrorKind::BrokenPipe.into() });
        assert!(!must_rejoin_after(broken(), true) && must_rejoin_after(broken(), false));
        assert!(!must_rejoin_after(Ok(()), false));
        let refused = |code: ErrorCode| must_rejoin_after(Err(ClientError::kafka(code.0, "g")), true);
        assert!(refused(ErrorCode::REBALANCE_IN_PROGRESS) && refused(ErrorCode::NOT_COORDINATOR));
        assert!(!refused(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    }
}

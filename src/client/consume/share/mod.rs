//! `ringlog consume --share-group`: fetch, print, and accept what was delivered.
//!
//! Leaders are polled one at a time, so the member holds no records between polls and `--count` is exact.

mod acknowledge;
mod delivery;
mod member;
mod session;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use uuid::Uuid;

use super::printer::Printer;
use super::{ConsumeArgs, LOOK_MS, interrupted};
use crate::failure::Failure;
use crate::kafka::error::{ClientError, Result as ClientResult};
use crate::kafka::metadata::partitions_of;
use crate::kafka::offsets::Offsets;
use crate::kafka::{Client, TopicPartition, check_led, share_offsets};
use crate::output::reader_is_gone;
use crate::stop::Stop;
use member::Member;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;
use session::{Partitions, Session};

/// How long an idle member waits for records in one round over all leaders.
const WAIT_MS: u64 = 500;
/// The pause after an error, and while no assigned partition has a leader.
const PAUSE: Duration = Duration::from_millis(50);

/// Consumes until Ctrl-C, `--count` or `--exit-at-end`, and leaves the group.
pub(super) fn run(
    client: &mut Client,
    args: &ConsumeArgs,
    group: &str,
    stop: &Stop,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let ends = args.exit_at_end.then(|| end_offsets(client, args.topics())).transpose()?;
    let mut consumer = Consumer {
        client,
        printer,
        stop,
        topics: args.topics(),
        member: Member::new(group),
        names: BTreeMap::new(),
        sessions: BTreeMap::new(),
        refresh_due_ms: 0,
    };
    let result = consumer.consume(ends.as_ref());
    let member = consumer.member;
    if result.is_err() {
        // No retries: the cluster may be unreachable.
        let _ = member.leave(client);
        return result;
    }
    Ok(client.retry(|client| member.leave(client))?)
}

/// The offsets that the group must reach. An empty partition needs only some start offset: without one, the next run
/// would start at the end again, and skip the records in between.
fn end_offsets(client: &mut Client, topics: &[String]) -> Result<Offsets, Failure> {
    let mut partitions = Vec::new();
    for topic in topics {
        partitions.extend(partitions_of(client, topic, &[])?);
    }
    let (starts, mut ends) =
        client.retry(|client| Ok((client.earliest(&partitions)?, client.latest(&partitions)?)))?;
    for (at, end) in &mut ends {
        if starts.get(at) == Some(&*end) {
            *end = 0;
        }
    }
    Ok(ends)
}

struct Consumer<'a> {
    client: &'a mut Client,
    printer: &'a mut Printer,
    stop: &'a Stop,
    topics: &'a [String],
    member: Member,
    /// The names of the topics, by id.
    names: BTreeMap<Uuid, String>,
    /// By the leader's address.
    sessions: BTreeMap<String, Session>,
    refresh_due_ms: u64,
}

impl Consumer<'_> {
    fn consume(&mut self, ends: Option<&Offsets>) -> Result<(), Failure> {
        let (mut is_idle, mut failing_since_ms) = (false, None);
        while !self.printer.full() {
            let count = self.printer.count;
            if self.stop.asked() {
                return if ends.is_some() { Err(interrupted(self.printer)) } else { Ok(()) };
            }
            self.heartbeat_if_due()?;
            let error = self.round(if is_idle { WAIT_MS } else { 0 }, ends.is_some())?;
            is_idle = self.printer.count == count;
            match error {
                Some(error) if is_idle => {
                    let now_ms = monotonic_ms();
                    if now_ms - *failing_since_ms.get_or_insert(now_ms) > self.client.timeout_ms() {
                        return Err(self.client.diagnose(error).into());
                    }
                    self.refresh_due_ms = 0;
                    thread::sleep(PAUSE);
                }
                _ => failing_since_ms = None,
            }
            if let Some(ends) = ends
                && self.has_finished(ends)?
            {
                break;
            }
            if reader_is_gone() {
                return Err(Failure::StdoutClosed);
            }
        }
        Ok(())
    }

    fn heartbeat_if_due(&mut self) -> Result<(), Failure> {
        Ok(self.client.retry(|client| self.member.heartbeat_if_due(client, self.topics))?)
    }

    /// Whether the group, including its other members, has finished the records below `ends`.
    fn has_finished(&mut self, ends: &Offsets) -> ClientResult<bool> {
        let offsets = share_offsets::describe(self.client, &self.member.group)?;
        // Kafka's stored start offset can stay below records that are finished.
        Ok(ends
            .iter()
            .all(|(at, end)| offsets.get(at).is_some_and(|it| it.start >= *end || it.lag == Some(0))))
    }

    /// Polls each leader once, and returns the last transient error. With `needs_leaders`, a missing leader is one.
    fn round(&mut self, wait_ms: u64, needs_leaders: bool) -> Result<Option<ClientError>, Failure> {
        let (leaders, leaderless) = match self.leaders() {
            Ok(found) => found,
            Err(error) => return transient(error),
        };
        let leaderless = leaderless.filter(|_| needs_leaders);
        let mut last_error =
            leaderless.map(|at| ClientError::kafka(ErrorCode::LEADER_NOT_AVAILABLE.0, at.to_string()));
        if leaders.is_empty() {
            thread::sleep(PAUSE);
            return Ok(last_error);
        }
        let wait_ms = wait_ms.div_ceil(leaders.len() as u64);
        for (peer, partitions) in leaders {
            // Records acquired after the reader has ended lose a delivery attempt.
            if self.printer.full() || self.stop.asked() || reader_is_gone() {
                break;
            }
            let current = self.sessions.remove(&peer).filter(|session| session.partitions == partitions);
            let mut session = current.unwrap_or_else(|| Session::new(peer.clone(), partitions));
            if let Some(error) = self.poll(&mut session, wait_ms)? {
                last_error = transient(error)?;
            }
            self.sessions.insert(peer, session);
        }
        Ok(last_error)
    }

    /// The assigned partitions by their leader's address, and one that has no leader.
    fn leaders(&mut self) -> ClientResult<(BTreeMap<String, Partitions>, Option<TopicPartition>)> {
        if monotonic_ms() >= self.refresh_due_ms {
            self.refresh_due_ms = monotonic_ms() + LOOK_MS;
            self.topics.iter().for_each(|name| self.client.forget_topic(name));
        }
        self.names.clear();
        for name in self.topics {
            self.names.insert(self.client.topic(name, false)?.id, name.clone());
        }
        let (mut leaders, mut leaderless) = (BTreeMap::<String, Partitions>::new(), None);
        for (id, name) in &self.names {
            for &index in self.member.assignment.get(id).into_iter().flatten() {
                let at = TopicPartition::new(name, index);
                match self.client.leader(&at).and_then(|leader| self.client.peer_of(leader)) {
                    Ok(peer) => leaders.entry(peer).or_default().entry(*id).or_default().push(index),
                    Err(_) => leaderless = Some(at),
                }
            }
        }
        Ok((leaders, leaderless))
    }

    /// Fetches, prints and acknowledges. Returns the broker's last error, which does not affect the other partitions.
    fn poll(&mut self, session: &mut Session, wait_ms: u64) -> Result<Option<ClientError>, Failure> {
        let topics = match session.fetch(self.client, &self.member, wait_ms, self.printer.room()) {
            Ok(topics) => topics,
            Err(error) => return Ok(Some(error)),
        };
        let (mut acquired, mut last_error) = (Vec::new(), None);
        for topic in topics {
            let Some(name) = self.names.get(&topic.topic_id) else { continue };
            for data in topic.partitions {
                let at = TopicPartition::new(name, data.partition_index);
                match check_led(data.error_code, || at.to_string(), data.error_message.as_ref()) {
                    Ok(()) if data.acquired_records.is_empty() => {}
                    Ok(()) => acquired.push((topic.topic_id, at, data)),
                    Err(error) => last_error = Some(error),
                }
            }
        }
        Ok(delivery::run(self, session, &acquired)?.or(last_error))
    }
}

/// Returns the error if new metadata or a new session may cure it, and fails otherwise.
fn transient(error: ClientError) -> Result<Option<ClientError>, Failure> {
    let codes = [
        ErrorCode::SHARE_SESSION_NOT_FOUND,
        ErrorCode::INVALID_SHARE_SESSION_EPOCH,
        ErrorCode::SHARE_SESSION_LIMIT_REACHED,
        ErrorCode::INVALID_RECORD_STATE,
        ErrorCode::FENCED_STATE_EPOCH,
        ErrorCode::UNKNOWN_TOPIC_ID,
    ];
    match error.is_retriable() || error.code().is_some_and(|code| codes.contains(&code)) {
        true => Ok(Some(error)),
        false => Err(error.into()),
    }
}

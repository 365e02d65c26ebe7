//! `ringlog consume --group`: a member of a classic group, which commits only what was delivered.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IsTerminal};

use super::{ConsumeArgs, DRAIN_MS, Idle, Printer, Progress, interrupted, read_round};
use crate::failure::Failure;
use crate::kafka::error::ClientError;
use crate::kafka::membership::Member;
use crate::kafka::offsets::Offsets;
use crate::kafka::{Client, TopicPartition};
use crate::output::reader_is_gone;
use crate::stop::Stop;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::stderr::say;

/// Offsets of a group are committed so often while it reads.
const COMMIT_MS: u64 = 5_000;

/// Joins the group, reads, and leaves it.
pub(super) fn run(
    client: &mut Client,
    args: &ConsumeArgs,
    group: &str,
    stop: &Stop,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let mut member = Member::join(client, group, args.topics())?;
    let read = read(client, args, stop, printer, group, &mut member);
    leave(client, &mut member, read)
}

fn read(
    client: &mut Client,
    args: &ConsumeArgs,
    stop: &Stop,
    printer: &mut Printer,
    group: &str,
    member: &mut Member,
) -> Result<(), Failure> {
    let mut progress = start_assigned(client, args, member)?;
    let mut commits = Commits { committed: progress.next.clone(), undelivered: BTreeMap::new() };
    let mut commit_due = monotonic_ms() + COMMIT_MS;
    let (mut idle, mut is_closed) = (Idle::new(args), false);
    loop {
        let has_looked = progress.look_when_due(client, args)?;
        let is_stopped = stop.asked();
        let has_ended = printer.full() || progress.at_end() || idle.has_expired(printer);
        let must_rejoin = member.must_rejoin() || (has_looked && member.must_deal_again(client));
        let is_drained = (is_stopped || has_ended || must_rejoin) && printer.stdout().drain(DRAIN_MS);
        let is_complete = has_ended && is_drained;
        is_closed |= reader_is_gone();
        let done = is_complete || is_stopped || is_closed;
        let mut rejoin = must_rejoin && !done;
        if done || rejoin || monotonic_ms() >= commit_due {
            // A reader that has ended may have dropped its buffer, as `head` does.
            let fresh = match is_closed && !is_complete && !is_stopped {
                true => commits.committed.clone(),
                false => commits.advance(&progress.next, printer.stdout().delivered()),
            };
            match client.commit(group, &member.committer(), &fresh) {
                // Out of the group already: whoever took over reads these records again.
                Err(error) if !done && (is_out(&error) || (rejoin && error.code().is_some())) => {
                    say(format_args!("ringlog: rejoining the group: {}", Failure::from(error)));
                    rejoin = true;
                }
                result => result?,
            }
            commit_due = monotonic_ms() + COMMIT_MS;
        }
        if is_complete || (is_stopped && !args.exit_at_end) {
            return progress.outcome(printer);
        } else if done {
            return Err(if is_stopped { interrupted(printer) } else { Failure::StdoutClosed });
        }
        if rejoin {
            member.rejoin(client)?;
            let printed = std::mem::replace(&mut progress, start_assigned(client, args, member)?).next;
            commits.reassign(&mut progress.next, &printed);
            idle.since_ms = monotonic_ms();
        } else if !has_ended {
            let on_print = |at: &TopicPartition, offset: i64, printer: &Printer| {
                commits.add(at, offset, printer.bytes, || printer.stdout().delivered());
            };
            match read_round(client, &mut progress, printer, on_print) {
                Err(Failure::StdoutClosed) => is_closed = true,
                result => result?,
            }
        }
    }
}

/// Decides which offsets may be committed.
struct Commits {
    /// The last commit, or else where the member started.
    committed: Offsets,
    /// The printed records that may still be in the pipe: where each ends in the output, and its offset.
    undelivered: BTreeMap<TopicPartition, VecDeque<(u64, i64)>>,
}

impl Commits {
    fn add(&mut self, at: &TopicPartition, offset: i64, end: u64, delivered: impl FnOnce() -> u64) {
        let Some(records) = self.undelivered.get_mut(at) else {
            self.undelivered.insert(at.clone(), VecDeque::from([(end, offset)]));
            return;
        };
        // So the queue grows only as far as the pipe and the buffer before it require.
        if records.len() == records.capacity() {
            remove_delivered(records, delivered());
            records.reserve(records.len());
        }
        records.push_back((end, offset));
    }

    /// The offsets to commit, if the member has printed up to `next`. The first undelivered record is committed even if it
    /// is where the member started: with `--from end`, the next member would start after it.
    fn advance(&mut self, next: &Offsets, delivered: u64) -> Offsets {
        self.undelivered.retain(|_, records| {
            remove_delivered(records, delivered);
            !records.is_empty()
        });
        let offset = |(at, next): (&TopicPartition, &i64)| match self.undelivered.get(at) {
            Some(records) => Some((at.clone(), records[0].1)),
            None => (self.committed.get(at) != Some(next)).then(|| (at.clone(), *next)),
        };
        let fresh: Offsets = next.iter().filter_map(offset).collect();
        self.committed.extend(fresh.clone());
        fresh
    }

    /// Starts a new assignment at the group's offsets `next`. Where no other member has moved those, the member continues
    /// at `printed`, so that the pipe does not get its records twice.
    fn reassign(&mut self, next: &mut Offsets, printed: &Offsets) {
        self.undelivered.retain(|at, _| next.get(at) == self.committed.get(at));
        self.committed = next.clone();
        next.extend(self.undelivered.keys().map(|at| (at.clone(), printed[at])));
    }
}

fn remove_delivered(records: &mut VecDeque<(u64, i64)>, delivered: u64) {
    records.drain(..records.partition_point(|(end, _)| *end <= delivered));
}

/// Takes the member out of its group, also after a failure: the others need not wait for its session to end.
fn leave(client: &mut Client, member: &mut Member, read: Result<(), Failure>) -> Result<(), Failure> {
    if read.is_err() {
        // Once: it may have failed because nobody answers.
        let _ = member.leave(client);
        return read;
    }
    client.retry(|client| member.leave(client)).map_err(Failure::from)
}

/// Whether the group has gone on without this member, which heard nothing of it.
fn is_out(error: &ClientError) -> bool {
    let out = [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::ILLEGAL_GENERATION, ErrorCode::REBALANCE_IN_PROGRESS];
    error.code().is_some_and(|code| out.contains(&code))
}

/// Starts at the committed offsets, where there are some.
fn start_assigned(client: &mut Client, args: &ConsumeArgs, member: &Member) -> Result<Progress, Failure> {
    // The group's leader may have dealt out partitions that were added since this member asked.
    args.topics().iter().for_each(|topic| client.forget_topic(topic));
    let assigned = member.assignment();
    if io::stderr().is_terminal() {
        let list: Vec<String> = assigned.iter().map(ToString::to_string).collect();
        say(format_args!(
            "assigned partitions: {}",
            if list.is_empty() { "none".to_owned() } else { list.join(" ") }
        ));
    }
    Progress::start(client, args, assigned.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::fake;
    use kafka_protocol::messages::{ApiKey, LeaveGroupResponse};

    #[test]
    fn a_group_is_left_at_the_coordinator_that_has_taken_over() {
        // The second one has heard already that the member is gone.
        let mut codes = [ErrorCode::NOT_COORDINATOR, ErrorCode::UNKNOWN_MEMBER_ID].into_iter();
        let address = fake::broker(move |key, _| match key {
            ApiKey::JoinGroup => fake::joined(0),
            _ => {
                let code = codes.next().expect("it leaves twice").0;
                fake::body(key, &LeaveGroupResponse::default().with_error_code(code))
            }
        });
        let mut client = Client::connect(&[address], 60_000).unwrap();
        let mut member = Member::join(&mut client, "g", &["t".to_owned()]).unwrap();
        leave(&mut client, &mut member, Ok(())).unwrap();
    }

    #[test]
    fn a_rebalance_repeats_only_what_another_member_may_have_read() {
        let at = |partition| TopicPartition::new("t", partition);
        let offsets = |list: &[i64]| -> Offsets { (0..).map(at).zip(list.iter().copied()).collect() };
        let mut commits = Commits { committed: offsets(&[0, 0, 0]), undelivered: BTreeMap::new() };
        for (end, (partition, offset)) in (1..).zip([(0, 0), (0, 1), (1, 0), (2, 0)]) {
            commits.add(&at(partition), offset, end * 10, || 0);
        }
        let printed = offsets(&[2, 1, 1]);
        assert_eq!(commits.advance(&printed, 19), offsets(&[1, 0, 0]));
        // Partition 1 was read by another member, and partition 2 is no longer assigned.
        let mut next = offsets(&[1, 7]);
        commits.reassign(&mut next, &printed);
        assert_eq!(next, offsets(&[2, 7]));
        assert_eq!(commits.advance(&next, 40), offsets(&[2]));
    }
}

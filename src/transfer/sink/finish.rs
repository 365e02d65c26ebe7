//! Finishes imports. Every step can be repeated, also by another process.
//!
//! ```text
//! stop -> check the log ends -> seal -> abort open transactions -> write group offsets -> open
//! ```

use super::{Alter, CommitGroups, Committed, Event, Group, Writer, failure};
use crate::contract::kafka::TopicPartition;
use crate::contract::{CallId, CallResult, Calls, Failure};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{Action, Change, Run};
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use uuid::Uuid;

/// An importing topic. It must not be open: its groups may have moved on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinishingTopic {
    /// The name in the destination.
    pub name: String,
    /// The id in the destination.
    pub id: Uuid,
    /// Whether an earlier attempt has sealed it, so that abort markers may follow the source's records.
    pub is_sealed: bool,
    /// The source's end for each partition. `None` accepts whatever was imported.
    pub ends: Vec<Option<i64>>,
    /// The highest leader epoch of the source's partitions.
    pub source_epoch: i32,
}

/// What happens if a group has members in the destination. Its offsets never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActiveGroups {
    /// The topics are opened, and the group is listed in [`Committed::active`].
    Skip,
    /// The topics stay sealed.
    Fail,
}

/// The outcome of [`Finish`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finished {
    /// The groups. None has failed.
    pub groups: Committed,
    /// The abort markers after the source's ends.
    pub abort_markers: u64,
}

#[derive(Debug)]
enum Step {
    Stop(Alter),
    Check(Writer),
    Seal(Alter),
    Abort(Writer),
    Groups(CommitGroups),
    Open(Alter),
    Done,
}

/// Turns importing topics into ordinary ones, all at once.
#[derive(Debug)]
pub struct Finish {
    topics: BTreeMap<Uuid, FinishingTopic>,
    /// In the order of `topics`.
    runs: Vec<Run>,
    groups: Vec<Group>,
    active_groups: ActiveGroups,
    step: Step,
    outcome: Finished,
}

impl Finish {
    /// The offsets of other topics in `groups` are ignored.
    pub fn start(
        topics: Vec<FinishingTopic>,
        groups: Vec<Group>,
        active_groups: ActiveGroups,
        calls: &mut Calls,
    ) -> Finish {
        let topics: BTreeMap<_, _> = topics.into_iter().map(|topic| (topic.id, topic)).collect();
        let ids: Vec<Uuid> = topics.keys().copied().collect();
        let step =
            if ids.is_empty() { Step::Done } else { Step::Stop(Alter::each(&ids, Change::Stop, calls)) };
        Finish { topics, runs: Vec::new(), groups, active_groups, step, outcome: Finished::default() }
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        match &self.step {
            Step::Stop(alter) | Step::Seal(alter) | Step::Open(alter) => alter.owns(id),
            Step::Check(writer) | Step::Abort(writer) => writer.owns(id),
            Step::Groups(commit) => commit.owns(id),
            Step::Done => false,
        }
    }

    /// Handles the result of a call, and ignores those that it does not own.
    ///
    /// # Errors
    /// A step has failed. If a log end was wrong before the seal, the topics stay stopped until a new run begins.
    pub fn reply(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        if !self.owns(id) {
            return Ok(());
        }
        match &mut self.step {
            Step::Stop(alter) | Step::Seal(alter) | Step::Open(alter) => alter.reply(result, calls)?,
            Step::Check(writer) | Step::Abort(writer) => writer.reply(now, id, result, calls),
            Step::Groups(commit) => commit.reply(now, id, result, calls),
            Step::Done => {}
        }
        while self.complete_step(calls)? {
            self.step = self.next_step(calls);
        }
        Ok(())
    }

    /// The outcome, once the topics are open.
    pub fn take(&mut self) -> Option<Finished> {
        matches!(self.step, Step::Done).then(|| std::mem::take(&mut self.outcome))
    }

    /// Checks the results of the current step. Returns whether it has ended.
    fn complete_step(&mut self, calls: &mut Calls) -> Result<bool, Failure> {
        let is_aborting = matches!(self.step, Step::Abort(_));
        match &mut self.step {
            Step::Stop(alter) | Step::Seal(alter) | Step::Open(alter) => {
                let Some(results) = alter.take() else { return Ok(false) };
                let runs = self.topics.values().zip(results).map(|(topic, run)| {
                    run.map_err(|error| failure(&format!("finish topic {}", topic.name), &error))
                });
                self.runs = runs.collect::<Result<_, _>>()?;
                Ok(true)
            }
            Step::Check(writer) | Step::Abort(writer) => {
                while let Some(event) = writer.poll() {
                    let (key, end) = match event {
                        Event::Ready(key, end) | Event::Acknowledged(key, end) => (key, Ok(end)),
                        Event::Failed(key, error) => (key, Err(error)),
                    };
                    let topic = self.topics.get_mut(&key.topic).expect("the writer has only these topics");
                    let markers = check_end(topic, key, end)?;
                    self.outcome.abort_markers += if is_aborting { markers } else { 0 };
                }
                writer.flush(calls);
                Ok(writer.is_idle())
            }
            Step::Groups(commit) => {
                let Some(groups) = commit.take() else { return Ok(false) };
                check_groups(&groups, self.active_groups)?;
                self.outcome.groups = groups;
                Ok(true)
            }
            Step::Done => Ok(false),
        }
    }

    fn next_step(&mut self, calls: &mut Calls) -> Step {
        match self.step {
            Step::Stop(_) => Step::Check(self.writer(&Action::Probe)),
            Step::Check(_) => Step::Seal(Alter::start([Change::Seal(self.runs.clone())], calls)),
            Step::Seal(_) => {
                self.topics.values_mut().for_each(|topic| topic.is_sealed = true);
                Step::Abort(self.writer(&Action::Abort))
            }
            Step::Abort(_) => {
                let ends: BTreeMap<_, _> =
                    self.topics.values().map(|it| (it.name.as_str(), &it.ends)).collect();
                let end_of =
                    |at: &TopicPartition| *ends.get(&*at.topic)?.get(usize::try_from(at.partition).ok()?)?;
                Step::Groups(CommitGroups::start(std::mem::take(&mut self.groups), &end_of, calls))
            }
            Step::Groups(_) => {
                let epochs = self.topics.values().map(|topic| topic.source_epoch);
                Step::Open(Alter::start(
                    [Change::Open(self.runs.iter().copied().zip(epochs).collect())],
                    calls,
                ))
            }
            Step::Open(_) | Step::Done => Step::Done,
        }
    }

    fn writer(&self, action: &Action) -> Writer {
        let mut writer = Writer::default();
        for (topic, run) in self.topics.values().zip(&self.runs) {
            writer.add_with(&topic.name, Run { topic: topic.id, ..*run }, 0..topic.ends.len() as i32, action);
        }
        writer
    }
}

/// Compares a log end with the source's, and returns the number of abort markers between them.
fn check_end(
    topic: &mut FinishingTopic,
    key: PartitionKey,
    end: Result<i64, ApiError>,
) -> Result<u64, Failure> {
    let (name, index) = (&topic.name, key.partition);
    let end = end.map_err(|error| failure(&format!("finish partition {name}-{index}"), &error))?;
    let expected = *topic.ends[index as usize].get_or_insert(end);
    if end == expected || end > expected && topic.is_sealed {
        return Ok(end.abs_diff(expected));
    }
    let fix = if end < expected && !topic.is_sealed {
        "resume copying, then finish again"
    } else {
        "delete the topic, and copy it again"
    };
    Err(Failure::new(
        format!("partition {name}-{index} ends at offset {end}, but its source at {expected}"),
        fix,
    ))
}

fn check_groups(groups: &Committed, active_groups: ActiveGroups) -> Result<(), Failure> {
    match (groups.failed.first(), groups.active.iter().min()) {
        (Some((group, error)), _) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Err(Failure::new(
            format!("group {group} exists with another type"),
            "delete it with `ringlog group delete`, then run the command again",
        )),
        (Some((group, error)), _) => Err(failure(&format!("write the offsets of group {group}"), error)),
        (None, Some(group)) if active_groups == ActiveGroups::Fail => Err(Failure::new(
            format!("group {group} has members, so its offsets cannot be written"),
            "stop its consumers, then run the command again",
        )),
        (None, _) => Ok(()),
    }
}

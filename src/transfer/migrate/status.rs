//! `ringlog migrate status`: the state and the lag of each topic, and the drift of copied ACLs and roles.

use super::Options;
use super::access::drift;
use super::survey::{STATUS, Stage, Survey, access_stages};
use super::view::{Topic, View};
use crate::contract::{CallId, CallResult, Calls, Failure, Machine, Progress};
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::import::request::Phase;

/// How far a topic's migration is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The destination has no mirror of it.
    NotMirrored,
    /// `ringlog migrate` copies it, while that runs.
    Mirroring,
    /// The copy cannot continue.
    Stopped,
    /// A cutover has begun, and not ended.
    CuttingOver,
    /// It is an ordinary topic of the destination.
    Migrated,
}

/// A partition in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// `None` if the source no longer has the topic.
    pub source_end: Option<i64>,
    /// The end of the source's records in the destination.
    pub copied_end: i64,
    /// The offsets that the source holds beyond that.
    pub lag: u64,
    /// The offsets that the source deleted before they were copied.
    pub expired: u64,
}

/// A topic in both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicStatus {
    /// The name.
    pub name: String,
    /// The state.
    pub state: State,
    /// By index.
    pub partitions: Vec<PartitionStatus>,
    /// What needs an operator.
    pub problem: Option<Failure>,
}

/// The result of [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusReport {
    /// By name.
    pub topics: Vec<TopicStatus>,
    /// The groups that still consume unmigrated topics in the source.
    pub active_groups: Vec<String>,
    /// How the copied ACLs and roles differ from the source's.
    pub access_problems: Vec<Failure>,
}

/// Reads both clusters once.
pub struct Status {
    options: Options,
    survey: Option<Box<Survey>>,
    result: Option<Result<StatusReport, Failure>>,
}

impl Status {
    /// A command that has not started.
    #[must_use]
    pub fn new(options: Options) -> Status {
        Status { options, survey: None, result: None }
    }

    fn report(&self, view: View) -> Result<StatusReport, Failure> {
        view.check_selection(&self.options.selection)?;
        let topics = view.topics.iter().map(|(name, topic)| status_of(name, topic)).collect();
        let access_problems = drift(&view);
        Ok(StatusReport { topics, active_groups: view.active_groups.into_iter().collect(), access_problems })
    }
}

fn status_of(name: &str, topic: &Topic) -> TopicStatus {
    let problem = topic.problem(name);
    let state = match topic.phase() {
        None => State::NotMirrored,
        Some(Phase::Copying | Phase::Stopped) if problem.is_some() => State::Stopped,
        Some(Phase::Copying) => State::Mirroring,
        Some(Phase::Stopped | Phase::Sealed) => State::CuttingOver,
        Some(Phase::Open) => State::Migrated,
    };
    let partitions = topic.offsets.iter().zip(0..).map(|(offsets, index)| PartitionStatus {
        source_end: topic.original().map(|_| offsets.end),
        copied_end: offsets.copied,
        lag: (offsets.end - offsets.copied.max(offsets.start)).max(0).unsigned_abs(),
        expired: topic.checkpoint(index).map_or(0, |it| it.expired.unsigned_abs()),
    });
    TopicStatus { name: name.to_owned(), state, partitions: partitions.collect(), problem }
}

impl Machine for Status {
    type Output = StatusReport;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        let stages = [&STATUS[..], &[Stage::Groups, Stage::Members], &access_stages(true)];
        self.survey.get_or_insert_with(|| Survey::start(&self.options.selection, stages.concat(), 0, calls));
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        let Some(survey) = &mut self.survey else { return };
        self.result = survey.reply(now, id, result, calls).transpose().map(|view| self.report(view?));
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        Progress { phase: "reading both clusters", ..Progress::default() }
    }

    fn result(&mut self) -> Option<Result<StatusReport, Failure>> {
        self.result.take()
    }
}

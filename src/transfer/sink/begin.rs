//! Creates importing topics, and begins a new run for those that an earlier command has created from the same source.
//!
//! Creation comes first. After a lost response the topics exist, and are resumed like any others.

use super::{Alter, Describe};
use crate::contract::{CallId, CallResult, Calls, Failure};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, NewTopic};
use ringlog_machine::data_plane::import::request::{Change, ImportedTopic, Phase, Run, Source, TOPICS_MAX};
use std::collections::BTreeMap;

/// The partitions of one request, unless a single topic has more.
const CREATED_PARTITIONS_MAX: i64 = 10_000;

/// A topic that is imported from the requested source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begun {
    /// The run.
    pub run: Run,
    /// From [`Phase::Sealed`] on, no run has begun and no records can be written.
    pub phase: Phase,
    /// The number of partitions. That of a resumed topic may differ from the requested one.
    pub partitions: i32,
    /// Whether the topic existed. Its settings are unchanged.
    pub is_resumed: bool,
}

#[derive(Debug)]
enum Step {
    Create(Alter),
    Describe(Describe),
    /// With the indexes of the topics.
    Resume(Alter, Vec<usize>),
    Done,
}

/// Begins the import of some topics.
#[derive(Debug)]
pub struct Begin {
    topics: Vec<(NewTopic, Source)>,
    validate_only: bool,
    results: Vec<Result<Begun, ApiError>>,
    step: Step,
}

impl Begin {
    /// With `validate_only`, nothing changes, and the runs of new topics are meaningless.
    pub fn start(topics: Vec<(NewTopic, Source)>, validate_only: bool, calls: &mut Calls) -> Begin {
        let (mut chunks, mut partitions) = (Vec::<Vec<_>>::new(), 0);
        for topic in &topics {
            partitions += i64::from(topic.0.partitions);
            match chunks.last_mut() {
                Some(chunk) if chunk.len() < TOPICS_MAX && partitions <= CREATED_PARTITIONS_MAX => {
                    chunk.push(topic.clone());
                }
                _ => {
                    partitions = topic.0.partitions.into();
                    chunks.push(vec![topic.clone()]);
                }
            }
        }
        let create =
            Alter::start(chunks.into_iter().map(|topics| Change::Create { topics, validate_only }), calls);
        let step = if topics.is_empty() { Step::Done } else { Step::Create(create) };
        Begin { topics, validate_only, results: Vec::new(), step }
    }

    /// Whether the call's result belongs here.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        match &self.step {
            Step::Create(alter) | Step::Resume(alter, _) => alter.owns(id),
            Step::Describe(describe) => describe.owns(id),
            Step::Done => false,
        }
    }

    /// Handles the result of the call.
    ///
    /// # Errors
    /// A request has failed as a whole, after its retries.
    pub fn reply(&mut self, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        match &mut self.step {
            Step::Create(alter) => {
                alter.reply(result, calls)?;
                if let Some(runs) = alter.take() {
                    self.step = self.on_created(runs, calls);
                }
            }
            Step::Describe(describe) => {
                describe.reply(result, calls)?;
                if let Some(existing) = describe.take() {
                    self.step = self.on_described(&existing, calls);
                }
            }
            Step::Resume(alter, indexes) => {
                alter.reply(result, calls)?;
                let Some(runs) = alter.take() else { return Ok(()) };
                for (&index, run) in indexes.iter().zip(runs) {
                    let result = &mut self.results[index];
                    *result = run.and_then(|run| Ok(Begun { run, phase: Phase::Copying, ..result.clone()? }));
                }
                self.step = Step::Done;
            }
            Step::Done => {}
        }
        Ok(())
    }

    /// The result for each topic, in order. TOPIC_ALREADY_EXISTS means an ordinary topic, or one with another source.
    pub fn take(&mut self) -> Option<Vec<Result<Begun, ApiError>>> {
        matches!(self.step, Step::Done).then(|| std::mem::take(&mut self.results))
    }

    fn on_created(&mut self, runs: Vec<Result<Run, ApiError>>, calls: &mut Calls) -> Step {
        let mut existing = Vec::new();
        for ((topic, _), run) in self.topics.iter().zip(runs) {
            let partitions = topic.partitions;
            let result = run.map(|run| Begun { run, phase: Phase::Copying, partitions, is_resumed: false });
            existing.extend(exists(&result).then(|| topic.name.clone()));
            self.results.push(result);
        }
        if existing.is_empty() {
            Step::Done
        } else {
            Step::Describe(Describe::start(Some(existing), false, calls))
        }
    }

    fn on_described(&mut self, existing: &[ImportedTopic], calls: &mut Calls) -> Step {
        let existing: BTreeMap<_, _> = existing.iter().map(|topic| (&topic.name, topic)).collect();
        let (mut indexes, mut ids) = (Vec::new(), Vec::new());
        for (index, ((topic, source), result)) in self.topics.iter().zip(&mut self.results).enumerate() {
            let Some(found) =
                existing.get(&topic.name).filter(|it| exists(result) && it.state.source == *source)
            else {
                continue;
            };
            let (run, phase) = (Run { topic: found.id, run: found.state.run }, found.state.phase);
            *result = Ok(Begun { run, phase, partitions: found.partitions, is_resumed: true });
            if phase < Phase::Sealed && !self.validate_only {
                indexes.push(index);
                ids.push(found.id);
            }
        }
        if ids.is_empty() {
            Step::Done
        } else {
            Step::Resume(Alter::each(&ids, Change::BeginRun, calls), indexes)
        }
    }
}

fn exists(result: &Result<Begun, ApiError>) -> bool {
    result.as_ref().is_err_and(|error| error.code == ErrorCode::TOPIC_ALREADY_EXISTS)
}

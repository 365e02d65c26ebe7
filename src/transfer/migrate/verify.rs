//! `ringlog migrate verify`: compares every copied record that both clusters still hold.

use super::cursor::{Cursor, unread};
use super::reader::{Event, Reader};
use super::survey::{STATUS, Stage, Survey};
use super::view::View;
use super::{Compared, Options};
use crate::contract::{CallId, CallResult, Calls, Cluster, Failure, Machine, Progress};
use ringlog_machine::base::time::Time;
use ringlog_storage::PartitionKey;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The result of [`Verify`] for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedTopic {
    /// The name.
    pub name: String,
    /// The counts of the partitions that match.
    pub compared: Compared,
    /// A difference, or why the topic was not compared.
    pub problem: Option<Failure>,
}

/// Compares the mirrors with their sources.
pub struct Verify {
    options: Options,
    survey: Option<Box<Survey>>,
    reader: Reader,
    topics: Vec<VerifiedTopic>,
    /// Into `topics`, once the survey has ended.
    indexes: Option<BTreeMap<Uuid, usize>>,
    failure: Option<Failure>,
}

pub(super) fn not_mirrored(name: &str) -> Failure {
    Failure::new(
        format!("topic {name} is not mirrored"),
        "run `ringlog migrate`, or select other topics with --topic",
    )
}

pub(super) fn differs(name: &str, reason: &str) -> Failure {
    Failure::new(format!("topic {name}, {reason}"), "delete the copy, and mirror the topic again")
}

impl Verify {
    /// A command that has not started.
    #[must_use]
    pub fn new(options: Options) -> Verify {
        let reader = Reader::new(&options, false);
        Verify { options, survey: None, reader, topics: Vec::new(), indexes: None, failure: None }
    }

    fn begin(&mut self, view: &View) -> Result<(), Failure> {
        view.check_selection(&self.options.selection)?;
        let indexes = self.indexes.insert(BTreeMap::new());
        for (name, topic) in &view.topics {
            let problem = topic.problem(name).or_else(|| topic.mirror.is_none().then(|| not_mirrored(name)));
            if let (Some(mirror), Some(_), None) = (&topic.mirror, topic.original(), &problem) {
                indexes.insert(mirror.id, self.topics.len());
                for (offsets, partition) in topic.offsets.iter().zip(0..mirror.partitions) {
                    let mut cursor = Cursor::new(unread(0), offsets.copied);
                    cursor.position = offsets.start;
                    self.reader.add(
                        PartitionKey { topic: mirror.id, partition },
                        topic.origin(name, partition),
                        cursor,
                    );
                }
            }
            self.topics.push(VerifiedTopic {
                name: name.to_string(),
                compared: Compared::default(),
                problem,
            });
        }
        Ok(())
    }

    fn accept(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        if let Some(indexes) = &self.indexes {
            self.reader.reply(now, id, result, calls);
            while let Some((key, event)) = self.reader.poll() {
                let topic = &mut self.topics[indexes[&key.topic]];
                match event {
                    Event::Matches(_, compared) => topic.compared += compared,
                    Event::Halted(reason) => topic.problem = Some(differs(&topic.name, &reason)),
                    Event::Failing(message) => return Err(Failure(message)),
                    Event::Records(_) => unreachable!("this reader does not follow"),
                }
            }
        } else if let Some(survey) = &mut self.survey
            && let Some(view) = survey.reply(now, id, result, calls)?
        {
            self.begin(&view)?;
        }
        self.reader.send(now, 0, calls);
        Ok(())
    }
}

impl Machine for Verify {
    type Output = Vec<VerifiedTopic>;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        let stages = [&STATUS[..], &[Stage::Settings(Cluster::Source)]];
        self.survey.get_or_insert_with(|| Survey::start(&self.options.selection, stages.concat(), 0, calls));
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        self.failure = self.accept(now, id, result, calls).err();
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        self.reader.progress("comparing")
    }

    fn result(&mut self) -> Option<Result<Self::Output, Failure>> {
        let is_done = self.indexes.is_some() && self.reader.is_empty();
        self.failure.take().map(Err).or_else(|| is_done.then(|| Ok(std::mem::take(&mut self.topics))))
    }

    fn check(&self) {
        self.reader.check();
    }
}

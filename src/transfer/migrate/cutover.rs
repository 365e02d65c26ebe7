//! `ringlog migrate cutover`: turns mirrors into ordinary topics, once nothing uses their sources.
//!
//! ```text
//! watch the source -> compare the tails -> stop -> save the ends -> finish -> check the source again
//! ```
//!
//! The saved ends show later whether records were left behind. With `force`, they are read after the stop, and saved after
//! the seal: they were not compared, so no mirror may resume from them.

use super::Options;
use super::access::drift;
use super::copier::saves;
use super::cursor::{Cursor, unread};
use super::reader::{Event, Reader, UNCOMPACTED};
use super::survey::{STATUS, Stage, Survey, access_stages};
use super::verify::{differs, not_mirrored};
use super::view::{Topic, View};
use crate::contract::{CallId, CallResult, Calls, Cluster, Failure, Machine, Progress};
use crate::sink::{self, ActiveGroups, Alter, Finish, Finished, FinishingTopic};
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{Change, Checkpoint, ImportedTopic, Run, TOPICS_MAX};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// The result of [`Cutover`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CutoverReport {
    /// The topics that this run has opened.
    pub topics: Vec<String>,
    /// The groups and the aborted transactions.
    pub finished: Finished,
    /// The topics are open, but records were left behind, ACLs or roles differ, or the source could not be checked.
    pub problems: Vec<Failure>,
}

enum Step {
    Idle,
    Watch(Box<Survey>),
    Compare(Box<Reader>),
    Stop(Alter),
    ReadEnds(Box<Survey>),
    Save(Alter),
    Finish(Box<Finish>),
    Recheck(Box<Survey>),
}

/// Finishes the selected mirrors. It can be repeated after any failure.
pub struct Cutover {
    options: Options,
    step: Step,
    gives_up_ms: u64,
    /// The latest view, without the open topics.
    view: View,
    /// Whether `view` began a quiet period.
    is_quiet: bool,
    has_reported_wait: bool,
    compared: BTreeMap<PartitionKey, Checkpoint>,
    runs: BTreeMap<Uuid, Run>,
    report: CutoverReport,
    result: Option<Result<CutoverReport, Failure>>,
}

impl Cutover {
    /// A command that has not started.
    #[must_use]
    pub fn new(options: Options) -> Cutover {
        Cutover {
            options,
            step: Step::Idle,
            gives_up_ms: 0,
            view: View::default(),
            is_quiet: false,
            has_reported_wait: false,
            compared: BTreeMap::new(),
            runs: BTreeMap::new(),
            report: CutoverReport::default(),
            result: None,
        }
    }

    fn survey(&self, due_ms: u64, calls: &mut Calls) -> Box<Survey> {
        let clients = [Stage::Settings(Cluster::Source), Stage::Groups, Stage::Members, Stage::StableOffsets];
        let stages = if self.options.force {
            let mirrors = Stage::Mirrors { with_checkpoints: true };
            vec![Stage::Topics(Cluster::Destination), mirrors, Stage::Offsets(Cluster::Destination)]
        } else {
            [&STATUS[..], &clients, &access_stages(true)].concat()
        };
        Survey::start(&self.options.selection, stages, due_ms, calls)
    }

    fn mirrors(&self) -> impl Iterator<Item = (&Arc<str>, &Topic, &ImportedTopic)> {
        self.view.topics.iter().filter_map(|(name, topic)| Some((name, topic, topic.mirror.as_ref()?)))
    }

    fn accept(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        match &mut self.step {
            Step::Watch(survey) => {
                let Some(view) = survey.reply(now, id, result, calls)? else { return Ok(()) };
                self.step = self.on_watched(now, view, calls)?;
            }
            Step::Compare(reader) => reader.reply(now, id, result, calls),
            Step::Stop(alter) | Step::Save(alter) if alter.owns(id) => alter.reply(result, calls)?,
            Step::ReadEnds(survey) => {
                let Some(mut view) = survey.reply(now, id, result, calls)? else { return Ok(()) };
                view.topics
                    .retain(|_, it| it.mirror.as_ref().is_some_and(|it| self.runs.contains_key(&it.id)));
                self.view = view;
                self.step = self.save(calls);
            }
            Step::Finish(finish) => finish.reply(now, id, result, calls)?,
            Step::Recheck(survey) => {
                self.report.problems = match survey.reply(now, id, result, calls) {
                    Ok(None) => return Ok(()),
                    Ok(Some(view)) => {
                        let left = view.topics.iter().filter_map(|(name, topic)| topic.problem(name));
                        left.chain(drift(&view)).collect()
                    }
                    Err(failure) => {
                        vec![Failure::new(failure, "check for late records with `ringlog migrate status`")]
                    }
                };
                self.result = Some(Ok(std::mem::take(&mut self.report)));
            }
            Step::Idle | Step::Stop(_) | Step::Save(_) => {}
        }
        while let Some(next) = self.next_step(now, calls)? {
            self.step = next;
        }
        Ok(())
    }

    fn on_watched(&mut self, now: Time, mut view: View, calls: &mut Calls) -> Result<Step, Failure> {
        view.check_selection(&self.options.selection)?;
        if view.topics.values().all(|topic| topic.mirror.is_none()) {
            return Err(Failure::new(
                "no selected topic is mirrored",
                "check the addresses, and run `ringlog migrate` first",
            ));
        }
        view.topics.retain(|_, topic| !topic.is_open());
        let earlier = std::mem::replace(&mut self.view, view);
        if self.options.force {
            return self.force(calls);
        }
        // Once all topics are open, the check at the end reports the drift.
        let drifted = drift(&self.view).into_iter().next().filter(|_| !self.view.topics.is_empty());
        let mut unsealed = self.view.topics.iter().filter(|(_, topic)| !topic.is_sealed()).peekable();
        if unsealed.peek().is_none() {
            return drifted.map_or_else(|| Ok(self.stop_mirrors(calls)), Err);
        }
        if let Some(problem) = unsealed.find_map(|(name, topic)| topic.problem(name)) {
            return Err(problem);
        }
        let was_quiet = std::mem::take(&mut self.is_quiet);
        let delay_ms = match change(&earlier, &self.view).or(drifted).or_else(|| obstacle(&self.view)) {
            None if was_quiet => return Ok(self.compare()),
            None => {
                self.is_quiet = true;
                self.options.quiet_ms
            }
            Some(obstacle) if now.ms() >= self.gives_up_ms => return Err(obstacle),
            Some(obstacle) => {
                if !std::mem::replace(&mut self.has_reported_wait, true) {
                    calls.info(format!("waiting: {obstacle}"));
                }
                self.options.refresh_ms / 5
            }
        };
        Ok(Step::Watch(self.survey(now.ms() + delay_ms, calls)))
    }

    fn force(&self, calls: &mut Calls) -> Result<Step, Failure> {
        let sources: BTreeSet<_> =
            self.mirrors().map(|(.., mirror)| &mirror.state.source.cluster_id).collect();
        if sources.len() > 1 {
            return Err(Failure::new(
                "the topics mirror several clusters",
                "select those of one with --topic",
            ));
        }
        for (name, _, mirror) in self.mirrors() {
            if let Some(reason) = &mirror.state.halted {
                calls.warn(format!("topic {name} had stopped: {reason}"));
            }
        }
        Ok(self.stop_mirrors(calls))
    }

    /// Equal ends prove nothing if the source was truncated while no mirror ran.
    fn compare(&self) -> Step {
        let mut reader = Box::new(Reader::new(&self.options, false));
        for (name, topic, mirror) in self.mirrors().filter(|(_, topic, _)| !topic.is_sealed()) {
            for (offsets, partition) in topic.offsets.iter().zip(0..) {
                let cursor = Cursor::new(topic.checkpoint(partition).unwrap_or(unread(0)), offsets.copied);
                reader.add(
                    PartitionKey { topic: mirror.id, partition },
                    topic.origin(name, partition),
                    cursor,
                );
            }
        }
        Step::Compare(reader)
    }

    fn stop_mirrors(&self, calls: &mut Calls) -> Step {
        let ids: Vec<Uuid> = self.mirrors().map(|(.., mirror)| mirror.id).collect();
        Step::Stop(Alter::each(&ids, Change::Stop, calls))
    }

    /// The step after the current one, if that has ended.
    fn next_step(&mut self, now: Time, calls: &mut Calls) -> Result<Option<Step>, Failure> {
        Ok(Some(match &mut self.step {
            Step::Compare(reader) => {
                while let Some((key, event)) = reader.poll() {
                    let reason = match event {
                        Event::Matches(_, compared) if compared.only_in_source > 0 => {
                            format!("partition {}: {UNCOMPACTED}", key.partition)
                        }
                        Event::Matches(checkpoint, _) => {
                            self.compared.insert(key, checkpoint);
                            continue;
                        }
                        Event::Halted(reason) => reason,
                        Event::Failing(message) => return Err(Failure(message)),
                        Event::Records(_) => unreachable!("this reader does not follow"),
                    };
                    let found = self.mirrors().find(|(.., mirror)| mirror.id == key.topic);
                    return Err(differs(found.expect("the reader has only these topics").0, &reason));
                }
                reader.send(now, 0, calls);
                if !reader.is_empty() {
                    return Ok(None);
                }
                self.stop_mirrors(calls)
            }
            Step::Stop(alter) => {
                let Some(results) = alter.take() else { return Ok(None) };
                self.runs = runs(results)?;
                if self.options.force { Step::ReadEnds(self.survey(0, calls)) } else { self.save(calls) }
            }
            Step::Save(alter) => {
                let Some(results) = alter.take() else { return Ok(None) };
                runs(results)?;
                self.finish(calls)
            }
            Step::Finish(finish) => {
                let Some(finished) = finish.take() else { return Ok(None) };
                self.report.finished = finished;
                self.report.topics = self.mirrors().map(|(name, ..)| name.to_string()).collect();
                if self.options.force {
                    self.result = Some(Ok(std::mem::take(&mut self.report)));
                    return Ok(None);
                }
                let stages = [&STATUS[..], &access_stages(true)].concat();
                Step::Recheck(Survey::start(&self.options.selection, stages, 0, calls))
            }
            Step::Idle | Step::Watch(_) | Step::ReadEnds(_) | Step::Recheck(_) => return Ok(None),
        }))
    }

    fn save(&self, calls: &mut Calls) -> Step {
        let mut ends = Vec::new();
        for (_, topic, mirror) in self.mirrors().filter(|(_, topic, _)| !topic.is_sealed()) {
            for (offsets, partition) in topic.offsets.iter().zip(0..) {
                let compared = self.compared.get(&PartitionKey { topic: mirror.id, partition }).copied();
                let checkpoint = compared.or(topic.checkpoint(partition)).unwrap_or(unread(0));
                ends.push((
                    self.runs[&mirror.id],
                    partition,
                    Checkpoint { offset: offsets.copied, ..checkpoint },
                ));
            }
        }
        let sealed: Vec<Run> = self.runs.values().copied().filter(|_| self.options.force).collect();
        let seals = sealed.chunks(TOPICS_MAX).map(|runs| Change::Seal(runs.to_vec()));
        Step::Save(Alter::start(seals.chain(saves(ends)), calls))
    }

    fn finish(&mut self, calls: &mut Calls) -> Step {
        let groups = std::mem::take(&mut self.view.groups).into_values().collect();
        let topics = self.mirrors().map(|(name, topic, mirror)| {
            let offsets = topic.offsets.iter().take(mirror.partitions as usize);
            let current = topic.source.iter().flat_map(|it| &it.partitions).map(|it| it.leader_epoch);
            FinishingTopic {
                name: name.to_string(),
                id: mirror.id,
                is_sealed: topic.is_sealed(),
                ends: offsets.map(|it| (!self.options.force).then_some(it.copied)).collect(),
                source_epoch: mirror
                    .checkpoints
                    .values()
                    .map(|it| it.source_epoch)
                    .chain(current)
                    .fold(0, i32::max),
            }
        });
        let active = if self.options.skip_active_groups { ActiveGroups::Skip } else { ActiveGroups::Fail };
        Step::Finish(Box::new(Finish::start(topics.collect(), groups, active, calls)))
    }
}

fn runs(results: Vec<Result<Run, ApiError>>) -> Result<BTreeMap<Uuid, Run>, Failure> {
    let runs: Result<_, _> = results.into_iter().map(|run| run.map(|run| (run.topic, run))).collect();
    runs.map_err(|error| sink::failure("stop the mirrors", &error))
}

/// Why the quiet period cannot begin.
fn obstacle(view: &View) -> Option<Failure> {
    const KEEP_RUNNING: &str = "keep `ringlog migrate` running until it has caught up";
    for (name, topic) in view.topics.iter().filter(|(_, topic)| !topic.is_sealed()) {
        let Some(mirror) = &topic.mirror else { return Some(not_mirrored(name)) };
        for (offsets, index) in topic.offsets.iter().zip(0..) {
            let (cause, fix) = if index >= mirror.partitions {
                ("is not mirrored yet".to_owned(), KEEP_RUNNING)
            } else if offsets.copied < offsets.end {
                (format!("is copied up to offset {} of {}", offsets.copied, offsets.end), KEEP_RUNNING)
            } else if offsets.stable < offsets.end {
                let fix = "stop its producer, and wait until the transaction ends or times out";
                (format!("has an open transaction at offset {}", offsets.stable), fix)
            } else {
                continue;
            };
            return Some(Failure::new(format!("partition {name}-{index} {cause}"), fix));
        }
    }
    let group = view.active_groups.first()?;
    Some(Failure::new(format!("group {group} is still active in the source"), "stop its consumers"))
}

/// What clients have done in the source between two views.
fn change(earlier: &View, later: &View) -> Option<Failure> {
    earlier.cluster_id.as_ref()?;
    let ends = |topic: &Topic| topic.offsets.iter().map(|it| it.end).collect::<Vec<_>>();
    let mut topics = later.topics.iter();
    if let Some((name, _)) =
        topics.find(|(name, topic)| earlier.topics.get(*name).map(ends) != Some(ends(topic)))
    {
        return Some(Failure::new(
            format!("topic {name} still receives records in the source"),
            "stop its producers",
        ));
    }
    // Consumers that assign partitions themselves, as Flink does, commit without being members.
    let mut names = later.groups.keys().chain(earlier.groups.keys());
    let name = names.find(|name| earlier.groups.get(*name) != later.groups.get(*name))?;
    Some(Failure::new(format!("group {name} still commits offsets in the source"), "stop its consumers"))
}

impl Machine for Cutover {
    type Output = CutoverReport;

    fn tick(&mut self, now: Time, calls: &mut Calls) {
        if matches!(self.step, Step::Idle) {
            self.gives_up_ms = now.ms().saturating_add(self.options.wait_ms);
            self.step = Step::Watch(self.survey(0, calls));
        }
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Err(failure) = self.accept(now, id, result, calls) {
            self.result = Some(Err(failure));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        let phase = match &self.step {
            Step::Compare(reader) => return reader.progress("comparing the last records"),
            Step::Watch(_) if self.is_quiet => "checking that the source stays unchanged",
            Step::Idle | Step::Watch(_) => "waiting",
            _ => "opening the topics",
        };
        Progress { phase, ..Progress::default() }
    }

    fn result(&mut self) -> Option<Result<CutoverReport, Failure>> {
        self.result.take()
    }

    fn check(&self) {
        if let Step::Compare(reader) = &self.step {
            reader.check();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::kafka::{GroupOffset, TopicPartition};
    use crate::migrate::view::Offsets;

    fn view(end: i64, committed: i64) -> View {
        let topic = Topic { offsets: vec![Offsets { end, ..Offsets::default() }], ..Topic::default() };
        let at = TopicPartition { topic: "t".into(), partition: 0 };
        let offsets = vec![GroupOffset { at, offset: committed, metadata: String::new() }];
        let groups = [("g".into(), sink::Group { name: "g".into(), is_share: false, offsets })].into();
        View { cluster_id: Some("c".into()), topics: [("t".into(), topic)].into(), groups, ..View::default() }
    }

    #[test]
    fn a_record_or_a_commit_ends_the_quiet_period() {
        assert_eq!(change(&view(5, 3), &view(5, 3)), None);
        assert!(change(&view(5, 3), &view(6, 3)).unwrap().0.contains("topic t still receives records"));
        assert!(change(&view(5, 3), &view(5, 4)).unwrap().0.contains("group g still commits"));
    }
}

//! `ringlog migrate`: keeps the destination's topics in step with the source's, until all are cut over.
//!
//! Each round surveys both clusters, copies ACLs and roles, begins the missing imports, and updates partitions and settings.
//! A mirror is readable at once, so a round that has not stored the ACLs begins no new one. Records and group offsets are
//! copied independently of these rounds.

use super::access::{AccessCopier, Round};
use super::clients::Clients;
use super::copier::{Copier, saves};
use super::cursor::unread;
use super::survey::{STATUS, Stage, Survey, access_stages};
use super::view::{Topic, View, run_of};
use super::{Options, Rounds};
use crate::contract::{CallId, CallResult, Calls, Cluster, Failure, Machine, Progress};
use crate::sink::{self, Alter, Begin, Begun, Destination, Sequence, SourceTopic};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::config::{Settings, is_tiered};
use ringlog_machine::cluster::metadata::{ApiError, GivenSettings, NewTopic};
use ringlog_machine::data_plane::import::request::{
    Change, Checkpoint, Kind, Phase, Run, Source, TOPICS_MAX,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// The result of [`Mirror`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorReport {
    /// Whether all topics are cut over. Otherwise a signal has ended the command.
    pub is_cut_over: bool,
    /// The offsets that this run has read.
    pub offsets: u64,
    /// The size of their batches.
    pub bytes: u64,
}

/// A topic that this round updates.
struct Planned {
    name: Arc<str>,
    found: Topic,
    wanted: NewTopic,
    /// `None` until the import has begun, and after an error.
    run: Option<Run>,
    /// The partitions that the copier already has.
    copied: i32,
    /// The checkpoints of the others.
    added: Vec<Checkpoint>,
}

enum Step {
    Sleep(u64),
    Survey(Box<Survey>),
    /// With the stopped copies that are deleted next.
    Access(Sequence, Vec<Run>),
    Delete(Alter),
    Begin(Box<Begin>),
    /// With the topic of each result.
    Update(Alter, Vec<Uuid>),
}

/// Mirrors the selected topics. It ends after their cutover, and outlasts any outage of the source.
pub struct Mirror {
    options: Options,
    step: Step,
    rounds: Rounds,
    /// Errors of the first round end the command; later ones are warnings.
    is_first_round: bool,
    needs_checkpoints: bool,
    cluster_id: Option<String>,
    surveyed_wall_ms: i64,
    plan: Vec<Planned>,
    /// The runs that this command has begun.
    runs: BTreeMap<Uuid, u32>,
    copier: Copier,
    clients: Clients,
    access: AccessCopier,
    /// Whether the topics are cut over, once the command has ended.
    result: Option<Result<bool, Failure>>,
}

impl Mirror {
    /// A command that has not started.
    #[must_use]
    pub fn new(options: Options) -> Mirror {
        Mirror {
            step: Step::Sleep(0),
            rounds: Rounds::default(),
            is_first_round: true,
            needs_checkpoints: true,
            cluster_id: None,
            surveyed_wall_ms: 0,
            plan: Vec::new(),
            runs: BTreeMap::new(),
            copier: Copier::new(&options),
            clients: Clients::new(options.clone()),
            access: AccessCopier::default(),
            result: None,
            options,
        }
    }

    fn accept(
        &mut self,
        now: Time,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        match &mut self.step {
            Step::Survey(survey) if survey.owns(id) => match survey.reply(now, id, result, calls) {
                Ok(None) => {}
                Ok(Some(view)) => self.step = self.on_surveyed(view, calls)?,
                Err(failure) => {
                    self.report(failure, calls)?;
                    self.step = Step::Sleep(self.rounds.end(now, self.options.refresh_ms));
                }
            },
            Step::Access(requests, _) if requests.owns(id) => {
                if let Err(failure) = requests.reply(id, result) {
                    *requests = Sequence::default();
                    self.report(failure, calls)?;
                    self.plan.retain(|planned| planned.found.mirror.is_some());
                }
            }
            Step::Delete(alter) | Step::Update(alter, _) if alter.owns(id) => alter.reply(result, calls)?,
            Step::Begin(begin) if begin.owns(id) => begin.reply(result, calls)?,
            _ if self.clients.owns(id) => self.clients.reply(now, id, result, &self.copier, calls),
            _ => self.copier.reply(now, id, result, calls)?,
        }
        self.advance(now, calls)
    }

    fn advance(&mut self, now: Time, calls: &mut Calls) -> Result<(), Failure> {
        while let Some(next) = self.next_step(now, calls)? {
            self.step = next;
        }
        if !self.is_first_round {
            self.clients.tick(now, calls);
        }
        self.copier.advance(now, calls)
    }

    /// The step after the current one, if that has ended.
    fn next_step(&mut self, now: Time, calls: &mut Calls) -> Result<Option<Step>, Failure> {
        Ok(Some(match &mut self.step {
            Step::Sleep(due_ms) if *due_ms <= now.ms() => {
                self.rounds.began_ms = now.ms();
                self.survey(calls)
            }
            Step::Sleep(_) | Step::Survey(_) => return Ok(None),
            Step::Access(requests, deleted) => {
                if !requests.advance(calls) {
                    return Ok(None);
                }
                Step::Delete(Alter::each(deleted, Change::Delete, calls))
            }
            Step::Delete(alter) => {
                let Some(results) = alter.take() else { return Ok(None) };
                let mut errors = results.into_iter().filter_map(Result::err);
                if let Some(error) = errors.find(|error| error.code != ErrorCode::UNKNOWN_TOPIC_ID) {
                    return Err(sink::failure("delete a stopped copy", &error));
                }
                self.begin(calls)
            }
            Step::Begin(begin) => {
                let Some(results) = begin.take() else { return Ok(None) };
                self.on_begun(results, calls)?;
                self.update(calls)
            }
            Step::Update(alter, ids) => {
                let Some(results) = alter.take() else { return Ok(None) };
                let errors =
                    ids.iter().zip(results).filter_map(|(id, result)| Some((*id, result.err()?))).collect();
                self.on_updated(&errors, calls)?;
                self.is_first_round = false;
                Step::Sleep(self.rounds.end(now, self.options.refresh_ms))
            }
        }))
    }

    fn report(&mut self, failure: Failure, calls: &mut Calls) -> Result<(), Failure> {
        if self.is_first_round {
            return Err(failure);
        }
        self.rounds.warn(failure.0, calls);
        Ok(())
    }

    fn survey(&self, calls: &mut Calls) -> Step {
        let mut stages = if self.is_first_round && self.options.recopy {
            STATUS.to_vec()
        } else {
            let mirrors = Stage::Mirrors { with_checkpoints: self.needs_checkpoints };
            vec![Stage::Topics(Cluster::Source), Stage::Topics(Cluster::Destination), mirrors]
        };
        stages.push(Stage::Brokers);
        stages.extend([Cluster::Source, Cluster::Destination].map(Stage::Settings));
        if self.options.acls {
            stages.extend(access_stages(false));
        }
        Step::Survey(Survey::start(&self.options.selection, stages, 0, calls).lenient(!self.is_first_round))
    }

    fn check(&mut self, view: &View) -> Result<(), Failure> {
        if self.is_first_round {
            view.check_selection(&self.options.selection)?;
            self.cluster_id.clone_from(&view.cluster_id);
        } else if self.cluster_id != view.cluster_id {
            return Err(Failure::new("the source's address now leads to another cluster", "check --from"));
        }
        for mirror in view.topics.values().filter_map(|topic| topic.mirror.as_ref()) {
            if mirror.state.phase == Phase::Copying
                && self.runs.get(&mirror.id).is_some_and(|run| *run < mirror.state.run)
            {
                let cause = format!("another `ringlog migrate` has taken over topic {}", mirror.name);
                return Err(Failure::new(cause, "run one command for each topic"));
            }
        }
        Ok(())
    }

    /// `None` if this round cannot copy the ACLs. After the cutover, the destination's operator owns them.
    fn plan_access(&mut self, view: &View, calls: &mut Calls) -> Result<Option<Round>, Failure> {
        if !self.options.acls || self.result.is_some() {
            return Ok(Some(Round::default()));
        }
        let mut round = match self.access.plan(view) {
            Some(Ok(round)) => round,
            Some(Err(failure)) => return self.report(failure, calls).map(|()| None),
            None => return Ok(None),
        };
        round.warnings.drain(..).for_each(|warning| self.rounds.warn(warning, calls));
        Ok(Some(round))
    }

    fn on_surveyed(&mut self, view: View, calls: &mut Calls) -> Result<Step, Failure> {
        self.check(&view)?;
        if !view.topics.is_empty() && view.topics.values().all(Topic::is_open) {
            self.result = Some(Ok(true));
        }
        let access = self.plan_access(&view, calls)?;
        self.surveyed_wall_ms = view.wall_ms;
        view.warnings.into_iter().for_each(|warning| self.rounds.warn(warning, calls));
        let has_checkpoints = std::mem::take(&mut self.needs_checkpoints);
        let (mut deleted, mut kept) = (Vec::new(), BTreeSet::new());
        for (name, mut found) in view.topics.into_iter().filter(|(_, topic)| !topic.is_sealed()) {
            if self.is_first_round
                && self.options.recopy
                && found.source.is_some()
                && found.problem(&name).is_some()
                && let Some(mirror) = found.mirror.take()
            {
                calls.info(format!("deleting the stopped copy of topic {name}"));
                deleted.push(run_of(&mirror));
                (found.destination, found.destination_settings) = (None, None);
            }
            if !self.can_copy(&name, &found, calls)? {
                continue;
            }
            if found.mirror.is_none() && access.as_ref().is_none_or(|it| it.unprotected.contains(&*name)) {
                self.rounds.warn(format!("topic {name} is not mirrored until its ACLs are copied"), calls);
                continue;
            }
            let run = found.mirror.as_ref().map(run_of);
            let copied = run.map_or(0, |run| self.copier.partitions(run.topic));
            kept.extend(run.map(|run| run.topic));
            if run.is_some() && copied == 0 && !has_checkpoints {
                self.needs_checkpoints = true;
            } else if let Some((wanted, warnings)) = adapt(&name, &found, view.destination) {
                warnings.into_iter().for_each(|warning| self.rounds.warn(warning, calls));
                self.plan.push(Planned {
                    name,
                    found,
                    wanted,
                    run: run.filter(|_| copied > 0),
                    copied,
                    added: Vec::new(),
                });
            }
        }
        self.copier.retain(&kept);
        Ok(Step::Access(access.unwrap_or_default().requests, deleted))
    }

    fn can_copy(&mut self, name: &str, found: &Topic, calls: &mut Calls) -> Result<bool, Failure> {
        match (&found.mirror, found.problem(name)) {
            (Some(mirror), _) if self.copier.is_halted(mirror.id) => {}
            // Only a restart takes a topic back from a cutover.
            (Some(mirror), None) => return Ok(mirror.state.phase == Phase::Copying || self.is_first_round),
            (None, None) => return Ok(true),
            (None, Some(conflict)) => self.report(conflict, calls)?,
            (Some(mirror), Some(problem)) => {
                self.rounds.warn(problem.0, calls);
                // With a topic id this is not stored, so stale metadata or a revoked ACL only pause the topic.
                if found.original().is_none() && mirror.state.source.topic_id.is_nil() {
                    self.copier.halt(run_of(mirror), "it was deleted in the source".to_owned());
                }
            }
        }
        Ok(false)
    }

    fn begin(&self, calls: &mut Calls) -> Step {
        let topics =
            self.plan.iter().filter(|it| it.run.is_none()).map(|Planned { name, found, wanted, .. }| {
                let source =
                    found.mirror.as_ref().map(|it| it.state.source.clone()).unwrap_or_else(|| Source {
                        kind: Kind::Mirror,
                        cluster_id: self.cluster_id.clone().unwrap_or_default(),
                        topic_id: found.origin(name, 0).topic_id,
                        point: String::new(),
                    });
                (wanted.clone(), source)
            });
        Step::Begin(Box::new(Begin::start(topics.collect(), false, calls)))
    }

    fn on_begun(&mut self, results: Vec<Result<Begun, ApiError>>, calls: &mut Calls) -> Result<(), Failure> {
        let mut failures = Vec::new();
        for (planned, result) in self.plan.iter_mut().filter(|it| it.run.is_none()).zip(results) {
            match result {
                Ok(Begun { run, phase: Phase::Copying, is_resumed, .. }) => {
                    calls.info(format!(
                        "{} topic {}",
                        if is_resumed { "resuming" } else { "mirroring" },
                        planned.name
                    ));
                    planned.found.mirror.take_if(|mirror| mirror.id != run.topic);
                    planned.run = Some(run);
                    self.runs.insert(run.topic, run.run);
                }
                Ok(_) => {}
                Err(error) => failures.push(sink::failure(&format!("mirror topic {}", planned.name), &error)),
            }
        }
        failures.into_iter().try_for_each(|failure| self.report(failure, calls))
    }

    /// A partition gets its first checkpoint before any record, because a resumed run must know the age of the copy.
    fn update(&mut self, calls: &mut Calls) -> Step {
        let (mut grown, mut configured, mut checkpoints) = (Vec::new(), Vec::new(), Vec::new());
        for Planned { found, wanted, run, copied, added, .. } in &mut self.plan {
            let Some(run) = *run else { continue };
            grown.extend((*copied < wanted.partitions).then_some((run, wanted.partitions)));
            let changes =
                found.destination_settings.as_ref().map(|current| changes(current, &wanted.settings));
            configured.extend(changes.filter(|it| !it.is_empty()).map(|changes| (run, changes)));
            for partition in *copied..wanted.partitions {
                added.push(found.checkpoint(partition).unwrap_or_else(|| {
                    checkpoints.push((run, partition, unread(self.surveyed_wall_ms)));
                    unread(self.surveyed_wall_ms)
                }));
            }
        }
        let saves = saves(checkpoints);
        let mut ids: Vec<_> =
            grown.iter().map(|it| it.0.topic).chain(configured.iter().map(|it| it.0.topic)).collect();
        for change in &saves {
            if let Change::Save(topics) = change {
                ids.extend(topics.iter().map(|(run, _)| run.topic));
            }
        }
        let grown = grown.chunks(TOPICS_MAX).map(|topics| Change::AddPartitions(topics.to_vec()));
        let configured = configured.chunks(TOPICS_MAX).map(|topics| Change::Configure(topics.to_vec()));
        Step::Update(Alter::start(grown.chain(configured).chain(saves), calls), ids)
    }

    fn on_updated(&mut self, errors: &BTreeMap<Uuid, ApiError>, calls: &mut Calls) -> Result<(), Failure> {
        for Planned { name, found, run, copied, added, .. } in std::mem::take(&mut self.plan) {
            let Some(run) = run else { continue };
            if let Some(error) = errors.get(&run.topic) {
                self.report(sink::failure(&format!("update topic {name}"), error), calls)?;
            } else if self.copier.partitions(run.topic) == copied {
                // Otherwise the copier has dropped the topic during this round.
                self.copier.follow(&name, run, &found, added);
            }
        }
        Ok(())
    }
}

/// `None` until the source has described the topic's partitions and settings.
fn adapt(name: &str, found: &Topic, destination: Destination) -> Option<(NewTopic, Vec<String>)> {
    let (source, settings) = (found.source.as_ref()?, found.source_settings.as_ref()?);
    // A partition has extra replicas while it moves.
    let replicas = source.partitions.iter().map(|partition| partition.replicas).min()?;
    let topic = SourceTopic {
        name,
        partitions: source.partitions.len() as i32,
        // An existing copy keeps its replicas.
        replication_factor: if found.mirror.is_some() { replicas.min(destination.brokers) } else { replicas }
            as i16,
        settings: &settings.own,
        inherited: &settings.inherited,
    };
    Some(topic.adapt(destination))
}

/// What turns the copy's settings into the wanted ones. Ringlog's own settings and the throttles of its moves are kept.
/// A tiered copy stays tiered, because disabling that would delete records.
fn changes(current: &Settings, wanted: &GivenSettings) -> GivenSettings {
    let is_tiered = is_tiered(current);
    let is_fixed = |name: &str| is_tiered && name.starts_with("remote.");
    let is_local = |name: &str| {
        name.starts_with("ringlog.")
            || name.ends_with(".throttled.replicas")
            || is_fixed(name)
            || (is_tiered && name.starts_with("local.retention."))
    };
    let removed = current.keys().filter(|name| !is_local(name) && wanted.iter().all(|it| it.0 != **name));
    let set = wanted.iter().filter(|(name, value)| !is_fixed(name) && current.get(name) != value.as_ref());
    set.cloned().chain(removed.map(|name| (name.clone(), None))).collect()
}

impl Machine for Mirror {
    type Output = MirrorReport;

    fn tick(&mut self, now: Time, calls: &mut Calls) {
        if let Err(failure) = self.advance(now, calls) {
            self.result = Some(Err(failure));
        }
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Err(failure) = self.accept(now, id, result, calls) {
            self.result = Some(Err(failure));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        let round = if let Step::Sleep(due_ms) = self.step { Some(due_ms) } else { None };
        let clients = self.clients.next_deadline().filter(|_| !self.is_first_round);
        [round, clients, self.copier.next_deadline()].into_iter().flatten().min()
    }

    fn stop(&mut self, _: Time, _: &mut Calls) -> bool {
        self.result = Some(Ok(false));
        true
    }

    fn progress(&self) -> Progress {
        self.copier.progress()
    }

    fn result(&mut self) -> Option<Result<MirrorReport, Failure>> {
        let result = self.result.take()?;
        let Progress { done: offsets, bytes, .. } = self.progress();
        Some(result.map(|is_cut_over| MirrorReport { is_cut_over, offsets, bytes }))
    }

    fn check(&self) {
        self.copier.check();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_follows_its_source_into_tiering_but_not_out_of_it() {
        let source = |value: &str| vec![("remote.storage.enable".to_owned(), Some(value.to_owned()))];
        assert_eq!(changes(&Settings::new(), &source("true")), source("true"));
        let tiered = [("remote.storage.enable", "true"), ("local.retention.ms", "5")];
        let tiered = Settings::from(tiered.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert!(changes(&tiered, &source("false")).is_empty() && changes(&tiered, &Vec::new()).is_empty());
    }
}

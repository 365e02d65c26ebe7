//! The steps of a restore. Nothing changes before [`Step::Begin`].
//!
//! The ACLs are stored before any record is copied, and before the users whom they restrict can log in.

use super::access::{AddRules, rules_of};
use super::copy::Copier;
use super::metadata;
use super::plan::{Plan, choose_point, point_name};
use super::salvage::{self, Salvage};
use super::survey::{Findings, Survey};
use super::{At, Options, Restored, RestoredTopic};
use crate::access::Rules;
use crate::backup::catalog::{Catalog, LoadCatalog, LoadPoint, Point};
use crate::contract::{Call, CallId, CallResult, Calls, Failure, Machine, Progress, Reply, Request};
use crate::sink::{
    ActiveGroups, Alter, Begin, Begun, Describe, Destination, Finish, FinishingTopic, Sequence, failure,
    unexpected,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::data_plane::import::request::{Change, Kind, Phase, Source};
use std::mem::take;
use uuid::Uuid;

enum Step {
    Start,
    Catalog(LoadCatalog),
    Imports(Describe, Catalog),
    Point(LoadPoint, Source),
    Salvage(Box<Salvage>),
    Brokers(CallId, Source),
    Validate(Begin),
    Survey(Survey),
    Check(AddRules),
    Begin(Begin),
    Access(AddRules),
    Configure(Alter),
    Copy(Box<Copier>),
    Finish(Box<Finish>),
    Metadata(Sequence),
    Done(Option<Result<Restored, Failure>>),
}

/// Restores one point of a backup.
pub struct Restore {
    options: Options,
    step: Step,
    /// Its topics move into `plan`.
    point: Point,
    plan: Plan,
    can_tier: bool,
    findings: Findings,
    rules: Rules,
    metadata: Sequence,
    report: Restored,
}

impl Restore {
    /// A restore that begins with its first tick.
    #[must_use]
    pub fn new(options: Options) -> Restore {
        let (point, plan, findings, rules, metadata, report) = Default::default();
        Restore {
            options,
            step: Step::Start,
            point,
            plan,
            can_tier: false,
            findings,
            rules,
            metadata,
            report,
        }
    }

    /// Passes a result to the current step. Abandoned calls of earlier steps are ignored.
    fn route(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) -> Result<(), Failure> {
        match &mut self.step {
            Step::Catalog(load) => {
                if let Some(catalog) = load.reply(id, result, calls).transpose()? {
                    self.step = Step::Imports(Describe::start(None, false, calls), catalog);
                }
            }
            Step::Point(load, source) => {
                if let Some((point, _)) = load.reply(id, result, calls).transpose()? {
                    (self.point, self.step) = (point, count_brokers(source.clone(), calls));
                }
            }
            Step::Salvage(search) => {
                if let Some(found) = search.reply(now, (id, result), &self.options, calls)? {
                    (self.point.topics, self.plan.archives) = (found.topics, found.archives);
                    self.plan.objects = found.objects;
                    (self.report.time_ms, self.step) =
                        (found.time_ms, count_brokers(salvage::source(), calls));
                }
            }
            Step::Brokers(call, source) if *call == id => {
                let Ok(Reply::Brokers(brokers)) = result else {
                    return Err(unexpected("count the brokers", result));
                };
                let destination = Destination { brokers, can_tier: self.can_tier };
                let plan =
                    Plan::new(take(&mut self.point.topics), source, destination, &self.options, calls)?;
                self.plan = Plan {
                    archives: take(&mut self.plan.archives),
                    objects: take(&mut self.plan.objects),
                    ..plan
                };
                self.step = Step::Validate(Begin::start(self.plan.requests(), true, calls));
            }
            Step::Imports(describe, _) if describe.owns(id) => {
                describe.reply(result, calls)?;
                self.can_tier = describe.can_tier;
            }
            Step::Validate(begin) | Step::Begin(begin) if begin.owns(id) => begin.reply(result, calls)?,
            Step::Survey(survey) => survey.reply(&self.plan, id, result, calls)?,
            Step::Configure(alter) if alter.owns(id) => alter.reply(result, calls)?,
            Step::Copy(copier) => copier.reply(now, &self.plan, id, result, calls)?,
            Step::Finish(finish) => finish.reply(now, id, result, calls)?,
            Step::Check(add) | Step::Access(add) => add.reply(&self.rules, id, result)?,
            Step::Metadata(requests) => requests.reply(id, result)?,
            _ => {}
        }
        while let Some(step) = self.next_step(now, calls) {
            self.step = step?;
        }
        Ok(())
    }

    /// The next step, if the current one has ended.
    fn next_step(&mut self, now: Time, calls: &mut Calls) -> Option<Result<Step, Failure>> {
        Some(match &mut self.step {
            Step::Imports(describe, _) if self.options.at == At::Archives => {
                Ok(Step::Salvage(Box::new(Salvage::start(&describe.take()?, &self.options, calls))))
            }
            Step::Imports(describe, catalog) => {
                choose_point(catalog, &describe.take()?, &self.options).map(|info| {
                    if !info.is_atomic {
                        calls.warn(format!(
                            "restore point {} is not atomic: transactions may be incomplete",
                            info.id
                        ));
                    }
                    let report = &mut self.report;
                    (report.point, report.time_ms, report.is_atomic) =
                        (info.id, info.time_ms, info.is_atomic);
                    let (cluster_id, point) = (take(&mut catalog.cluster_id), point_name(&info));
                    let source = Source { kind: Kind::Restore, cluster_id, topic_id: Uuid::nil(), point };
                    Step::Point(LoadPoint::new(info.root, calls), source)
                })
            }
            Step::Validate(begin) => record_begun(&mut self.plan, begin.take()?).map(|()| {
                self.report.topics = describe_topics(&self.plan, calls);
                Step::Survey(Survey::start(&self.plan, &self.options, calls))
            }),
            Step::Survey(survey) => {
                self.findings = survey.take()?;
                self.check(now, calls)
            }
            Step::Check(add) => Ok(match (add.advance(calls), self.options.dry_run) {
                (false, _) => return None,
                (true, true) => self.done(),
                (true, false) => Step::Begin(Begin::start(self.plan.requests(), false, calls)),
            }),
            Step::Begin(begin) => record_begun(&mut self.plan, begin.take()?)
                .map(|()| Step::Access(AddRules::start(&self.rules, false, calls))),
            Step::Access(add) => Ok(add.advance(calls).then(|| self.configure(calls))?),
            Step::Configure(alter) => match alter.take()?.into_iter().find_map(Result::err) {
                Some(error) => Err(failure("apply --config", &error)),
                None => Ok(Step::Copy(Box::new(Copier::start(&self.plan, self.options.limits, calls)))),
            },
            Step::Copy(copier) if copier.is_done() => {
                self.report.copied_bytes = copier.progress().bytes;
                // Records may have come of age during the copy.
                self.findings.check_expiry(now.wall_ms).map(|()| self.finish(calls))
            }
            Step::Finish(finish) => {
                let finished = finish.take()?;
                (self.report.groups, self.report.abort_markers) =
                    (finished.groups.written.len(), finished.abort_markers);
                Ok(Step::Metadata(take(&mut self.metadata)))
            }
            Step::Metadata(requests) => Ok(requests.advance(calls).then(|| self.done())?),
            _ => return None,
        })
    }

    fn check(&mut self, now: Time, calls: &mut Calls) -> Result<Step, Failure> {
        self.findings.check_expiry(now.wall_ms)?;
        self.report.groups = self.findings.groups.len();
        let point = take(&mut self.point);
        self.metadata = metadata::requests(&point, &self.findings.groups, &self.options, &mut self.report)?;
        if self.options.restores_security() {
            self.rules = rules_of(&point, &mut self.report)?;
        }
        Ok(Step::Check(AddRules::start(&self.rules, true, calls)))
    }

    /// The run that created a topic may have had other overrides.
    fn configure(&self, calls: &mut Calls) -> Step {
        let resumed: Vec<_> = (self.plan.topics.values().filter_map(|topic| topic.begun))
            .filter(|begun| {
                begun.is_resumed && begun.phase != Phase::Open && !self.options.settings.is_empty()
            })
            .map(|begun| (begun.run, self.options.given_settings()))
            .collect();
        Step::Configure(Alter::each(&resumed, Change::Configure, calls))
    }

    fn finish(&mut self, calls: &mut Calls) -> Step {
        let topics = self.plan.topics.values().filter_map(|topic| {
            let begun = topic.begun.filter(|begun| begun.phase != Phase::Open)?;
            Some(FinishingTopic {
                name: topic.new.name.clone(),
                id: begun.run.topic,
                is_sealed: begun.phase == Phase::Sealed,
                ends: topic.partitions.iter().map(|partition| Some(partition.end)).collect(),
                source_epoch: topic
                    .partitions
                    .iter()
                    .map(|partition| partition.leader_epoch)
                    .fold(0, i32::max),
            })
        });
        // A waiting consumer would start at `auto.offset.reset` if its group were skipped.
        let finish =
            Finish::start(topics.collect(), take(&mut self.findings.groups), ActiveGroups::Fail, calls);
        Step::Finish(Box::new(finish))
    }

    fn done(&mut self) -> Step {
        Step::Done(Some(Ok(take(&mut self.report))))
    }
}

fn count_brokers(source: Source, calls: &mut Calls) -> Step {
    Step::Brokers(calls.send_retrying(Call::destination(Request::CountBrokers)), source)
}

fn record_begun(plan: &mut Plan, results: Vec<Result<Begun, ApiError>>) -> Result<(), Failure> {
    for (topic, result) in plan.topics.values_mut().zip(results) {
        let name = &topic.new.name;
        topic.begun = Some(result.map_err(|error| match error.code {
            ErrorCode::TOPIC_ALREADY_EXISTS => Failure::new(
                format!("topic {name} already exists, and was not created from this restore point"),
                "delete it, select other topics with --topic, or choose a new name with --as",
            ),
            _ => failure(&format!("create topic {name}"), &error),
        })?);
    }
    Ok(())
}

fn describe_topics(plan: &Plan, calls: &mut Calls) -> Vec<RestoredTopic> {
    if let Some(topic) = plan.topics.values().find(|topic| topic.phase() == Phase::Open) {
        calls.warn(format!(
            "topic {} already exists: topics that were restored from this point are left unchanged (delete a topic to \
             restore it again)",
            topic.new.name
        ));
    }
    let topics = plan.topics.iter().map(|(source, topic)| RestoredTopic {
        source: source.to_string(),
        name: topic.new.name.clone(),
        partitions: topic.new.partitions,
        bytes: topic.bytes(),
        state: match topic.begun {
            Some(Begun { phase: Phase::Open, .. }) => "unchanged",
            Some(Begun { is_resumed: true, .. }) => "resumed",
            _ => "new",
        },
    });
    topics.collect()
}

impl Machine for Restore {
    type Output = Restored;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        if matches!(self.step, Step::Start) {
            self.step = match self.options.at {
                At::Archives => Step::Imports(Describe::start(None, false, calls), Catalog::default()),
                _ => Step::Catalog(LoadCatalog::new(calls)),
            };
        }
    }

    fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Err(failure) = self.route(now, id, result, calls) {
            self.step = Step::Done(Some(Err(failure)));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        let phase = match &self.step {
            Step::Start | Step::Catalog(_) | Step::Imports(..) | Step::Point(..) | Step::Brokers(..) => {
                "loading"
            }
            Step::Salvage(_) => "finding archives",
            Step::Validate(_) | Step::Survey(_) | Step::Check(_) => "checking",
            Step::Begin(_) | Step::Access(_) | Step::Configure(_) => "creating topics",
            Step::Copy(copier) => return copier.progress(),
            Step::Finish(_) | Step::Metadata(_) | Step::Done(_) => "finishing",
        };
        Progress { phase, bytes: self.report.copied_bytes, ..Progress::default() }
    }

    fn result(&mut self) -> Option<Result<Restored, Failure>> {
        if let Step::Done(result) = &mut self.step { result.take() } else { None }
    }

    fn check(&self) {
        if let Step::Copy(copier) = &self.step {
            copier.check();
        }
    }
}

//! `ringlog apply`: read, plan, validate, ask, change, and compare again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::{Value, json};

use super::change::Change;
use super::model::{Declared, Key, Kind, ROLE, Scope};
use super::plan::{Phase, Plan, plan};
use super::read::Reader;
use super::survey;
use super::yaml::Remark;
use super::{files, requests};
use crate::permissions::{Visibility, is_denied};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::output::{confirm, counted, print_json, print_line, progress, warn};
use ringlog_client::stop::Stop;
use ringlog_client::{ConnectArgs, settings};
use ringlog_machine::cluster::security::acl::Operation;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::stderr::shortened;

/// More errors than this are only counted.
const SHOWN_ERRORS_MAX: usize = 50;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal, progress is a message at this interval.
const MESSAGE_INTERVAL_MS: u64 = 10_000;

const EXAMPLES: &str = "\
Examples:
  ringlog export > cluster.yaml
  ringlog apply cluster.yaml
  ringlog apply --check teams/
  ringlog apply --yes --prune topics,acls --prefix shop- shop.yaml";

/// Options of `ringlog apply`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("names").requires("prune"))]
pub(crate) struct ApplyArgs {
    /// YAML files in Ringlog's or Strimzi's format, directories of them, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Apply the plan without asking
    #[arg(short, long)]
    yes: bool,
    /// Only show the plan, and exit with 3 if it has changes
    #[arg(long, conflicts_with = "yes")]
    check: bool,
    /// Delete what the files do not declare, of these kinds; needs --prefix or --all-names
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', requires = "names")]
    prune: Vec<Kind>,
    /// Prune only the names that start with this; repeatable
    #[arg(long = "prefix", value_name = "PREFIX", group = "names", value_parser = NonEmptyStringValueParser::new())]
    prefixes: Vec<String>,
    /// Prune whatever the name
    #[arg(long, group = "names")]
    all_names: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// What `--json` prints.
#[derive(Default)]
struct Report {
    changes: Vec<Change>,
    /// The changes of ACLs and roles count once all their steps are done.
    applied: usize,
    has_sent_steps: bool,
    errors: Vec<Remark>,
    warnings: Vec<Remark>,
}

impl Report {
    /// Prints the new warnings. Prints the errors and fails if there are any.
    fn add(&mut self, mut warnings: Vec<Remark>, mut errors: Vec<Remark>) -> Result<(), Failure> {
        for remarks in [&mut warnings, &mut errors] {
            remarks.sort();
            remarks.dedup();
        }
        warnings.retain(|it| !self.warnings.contains(it));
        warnings.iter().for_each(|it| warn(format_args!("warning: {it}")));
        self.warnings.extend(warnings);
        self.errors = errors;
        self.errors.iter().take(SHOWN_ERRORS_MAX).for_each(warn);
        match self.errors.len() {
            0 => Ok(()),
            count => Err(self.stopped(&counted(count, "error"))),
        }
    }

    fn stopped(&self, why: &str) -> Failure {
        match self.applied > 0 || self.has_sent_steps {
            false => Failure::failed(format!("{why}; nothing was changed")),
            true => self.unfinished(why),
        }
    }

    fn unfinished(&self, why: &str) -> Failure {
        let (done, total) = (self.applied, self.changes.len());
        Failure::failed(format!("{why}; at least {done} of {total} changes are made: run it again to finish"))
    }

    fn document(&self) -> Value {
        let remark = |it: &Remark| {
            let (file, line) = it.place.as_ref().map(|place| (&*place.file, place.line)).unzip();
            json!({ "file": file, "line": line, "message": shortened(&it.text) })
        };
        json!({
            "changes": Value::from_iter(self.changes.iter().map(Change::document)),
            "applied": self.applied,
            "errors": Value::from_iter(self.errors.iter().map(remark)),
            "warnings": Value::from_iter(self.warnings.iter().map(remark)),
        })
    }
}

pub(crate) fn apply(args: &ApplyArgs) -> Result<(), Failure> {
    let mut report = Report::default();
    let result = run(args, &mut report);
    let printed = if args.connect.json { print_json(&report.document()) } else { Ok(()) };
    result.and(printed)
}

fn run(args: &ApplyArgs, report: &mut Report) -> Result<(), Failure> {
    let mut reader = Reader::default();
    files::load(&args.files, &mut reader).map_err(Failure::failed)?;
    reader.finish(&args.prune);
    report.add(reader.warnings, reader.errors)?;
    let prune = Scope { kinds: args.prune.clone(), prefixes: args.prefixes.clone() };
    let mut run = Run { args, declared: reader.declared, prune, client: args.connect.client()?, report };

    let mut plan = run.plan()?;
    run.validate(&mut plan)?;
    run.report.changes = plan.changes().cloned().collect();
    let count = run.report.changes.len();
    plan.changes().try_for_each(|change| run.print(&change.to_string()))?;
    let differences = count + plan.stray_grants.len();
    if args.check && differences > 0 {
        return Err(Failure::Differs(format!(
            "the cluster differs from the files by {}",
            counted(differences, "change")
        )));
    }
    if count == 0 {
        return run.print("no changes");
    }
    run.ask(&Vec::from_iter(plan.changes()))?;
    let stop = Stop::install()?;
    if plan.enables_acls {
        plan = run.enable_acls(&plan, &stop)?;
    }
    run.execute(&plan.phases, &stop)?;
    run.await_result(&stop)?;
    run.print(&format!("applied {}", counted(run.report.applied, "change")))
}

struct Run<'a> {
    args: &'a ApplyArgs,
    declared: Declared,
    prune: Scope,
    client: Client,
    report: &'a mut Report,
}

impl Run<'_> {
    fn print(&self, line: &str) -> Result<(), Failure> {
        match if self.args.connect.json { Ok(()) } else { print_line(line) } {
            // `apply | head` must not end with status 0 before the work is done.
            Err(Failure::StdoutClosed) => Ok(()),
            result => result,
        }
    }

    /// Reads only the kinds that the files use, so that a team needs no permission for the others.
    fn plan(&mut self) -> Result<Plan, Failure> {
        let (state, client) = (&self.declared.state, &mut self.client);
        let is_empty = [
            (Kind::Settings, state.settings.is_empty()),
            (Kind::Topics, state.topics.is_empty() && self.declared.deleted_topics.is_empty()),
            (Kind::Acls, state.acls.is_empty() && self.declared.users.is_empty()),
            (Kind::Quotas, state.quotas.is_empty()),
        ];
        let used = is_empty.into_iter().filter(|(kind, is_empty)| !is_empty || self.prune.has(*kind));
        let mut kinds: Vec<Kind> = used.map(|(kind, _)| kind).collect();
        let role_acls = || {
            state.acls.iter().filter(|it| [ROLE, "Group:"].iter().any(|kind| it.principal.starts_with(kind)))
        };
        // The order of changes to roles depends on their ACLs.
        let has_roles =
            !state.roles.is_empty() || role_acls().next().is_some() || self.prune.has(Kind::Roles);
        kinds.extend(has_roles.then_some(Kind::Acls));
        let mut actual = survey::fetch(client, &kinds, &|name| state.topics.contains_key(name))?;
        let mut errors = Vec::new();
        if has_roles {
            // Kafka stores such ACLs too, and its export has them.
            let new_acl = role_acls().find(|it| !actual.state.acls.contains(it)).cloned();
            let role_use = state.roles.keys().next().cloned().map(Key::Role).or(new_acl.map(Key::Acl));
            match survey::roles(client)? {
                Some(roles) => actual.state.roles = roles,
                None => errors.extend(role_use.map(|key| {
                    self.declared.remark(
                        &key,
                        "the cluster has no roles or groups: it is not Ringlog, or must be upgraded",
                    )
                })),
            }
        }
        // A topic that is hidden from the caller must not pass for deleted.
        let unseen = self.declared.deleted_topics.iter().filter(|it| !actual.state.topics.contains_key(*it));
        for name in
            crate::permissions::denied_topics(client, &Vec::from_iter(unseen.cloned()), Operation::Describe)?
        {
            let text = format!("topic `{name}` may still exist: you may not describe it");
            errors.push(self.declared.remark(&Key::Topic(name), text));
        }
        let mut plan = plan(&self.declared, &actual, &self.prune);
        plan.errors.extend(errors);
        plan.warnings.extend(plan.stray_grants.iter().cloned());
        if self.prune.has(Kind::Topics)
            && let Visibility::Hidden(name) = survey::visibility(client, &self.prune)?
        {
            plan.warnings.push(Remark::general(format!("`{name}` is not pruned: you may not describe it")));
        }
        Ok(plan)
    }

    fn validate(&mut self, plan: &mut Plan) -> Result<(), Failure> {
        let mut errors = std::mem::take(&mut plan.errors);
        // Kafka stores cluster settings that it does not know.
        if let Some(name) = self.declared.state.settings.keys().find(|name| name.starts_with("ringlog."))
            && !settings::of_broker(&mut self.client, None)?
                .1
                .iter()
                .any(|it| it.name.starts_with("ringlog.") && it.source == "default")
        {
            let text = format!("the cluster is not Ringlog, so it has no {name}");
            errors.push(self.declared.remark(&Key::Setting(name.clone()), text));
        }
        let bar = bar(plan.changes().count(), "validating");
        let advance = |count: usize| bar.inc(count as u64);
        for (remark, error) in requests::validate(&mut self.client, &self.declared, plan, &advance)? {
            // A check for drift does not need the permission to change anything.
            match self.args.check && is_denied(&error) {
                true => plan
                    .warnings
                    .push(Remark::general("you may not make every change, so some are not validated")),
                false => errors.push(remark),
            }
        }
        bar.finish_and_clear();
        self.report.add(std::mem::take(&mut plan.warnings), errors)
    }

    fn ask(&self, changes: &[&Change]) -> Result<(), Failure> {
        if self.args.yes {
            return Ok(());
        }
        if self.args.connect.json {
            changes.iter().for_each(warn);
        }
        let loss = match changes.iter().filter(|it| matches!(it, Change::DeleteTopic(_))).count() {
            0 => String::new(),
            count => format!(", and delete {} with all records", counted(count, "topic")),
        };
        match confirm(format_args!("make {}{loss}?", counted(changes.len(), "change"))) {
            Some(true) => Ok(()),
            Some(false) => Err(self.report.stopped("the answer was not `y`")),
            None => {
                Err(Failure::usage("there is no terminal to ask on; add --yes to apply the plan, or --check"))
            }
        }
    }

    /// Carries out the first phase, and plans the rest again with the ACLs that were stored all along.
    fn enable_acls(&mut self, first: &Plan, stop: &Stop) -> Result<Plan, Failure> {
        self.execute(&first.phases[..1], stop)?;
        let deadline_ms = monotonic_ms() + self.client.timeout_ms();
        let mut plan = self.plan()?;
        while plan.enables_acls {
            if monotonic_ms() >= deadline_ms {
                return Err(self.report.stopped("ACLs are still off"));
            }
            thread::sleep(POLL_INTERVAL);
            plan = self.plan()?;
        }
        self.report.add(std::mem::take(&mut plan.warnings), std::mem::take(&mut plan.errors))?;
        let shown: BTreeSet<String> = first.changes().map(Change::to_string).collect();
        let new: Vec<&Change> = plan.changes().filter(|it| !shown.contains(&it.to_string())).collect();
        self.report.changes = first.phases[0].changes.iter().chain(plan.changes()).cloned().collect();
        if !new.is_empty() {
            new.iter().try_for_each(|change| self.print(&change.to_string()))?;
            self.ask(&new)?;
        }
        Ok(plan)
    }

    fn execute(&mut self, phases: &[Phase], stop: &Stop) -> Result<(), Failure> {
        let total = self.report.changes.len();
        let (bar, mut message_ms) = (bar(total, "applying"), monotonic_ms() + MESSAGE_INTERVAL_MS);
        let check_stop =
            |report: &Report| if stop.asked() { Err(report.stopped("interrupted")) } else { Ok(()) };
        let lost = |report: &Report, error: ClientError| report.unfinished(&error.to_string());
        for phase in phases {
            for step in &phase.steps {
                check_stop(self.report)?;
                self.client
                    .retry(|client| client.run_access_step(step))
                    .map_err(|it| lost(self.report, it))?;
                self.report.has_sent_steps = true;
            }
            if !phase.steps.is_empty() {
                self.report.applied += phase.changes.len();
                continue;
            }
            for batch in requests::batches(&phase.changes, false) {
                check_stop(self.report)?;
                let refused =
                    requests::send(&mut self.client, &batch, false).map_err(|it| lost(self.report, it))?;
                self.report.applied += batch.len() - refused.len();
                let errors =
                    refused.iter().map(|(change, error)| requests::refusal(&self.declared, change, error));
                bar.suspend(|| self.report.add(Vec::new(), errors.collect()))?;
                bar.set_position(self.report.applied as u64);
                if bar.is_hidden() && monotonic_ms() >= message_ms {
                    message_ms = monotonic_ms() + MESSAGE_INTERVAL_MS;
                    warn(format_args!("{} of {total} changes are made", self.report.applied));
                }
            }
        }
        Ok(())
    }

    /// Waits until a broker shows the changes, so that the next run finds none.
    fn await_result(&mut self, stop: &Stop) -> Result<(), Failure> {
        let deadline_ms = monotonic_ms() + self.client.timeout_ms();
        loop {
            let plan = match self.plan() {
                Ok(plan) => plan,
                // The changes may have ended the caller's access.
                Err(failure) => {
                    let warning = Remark::general(format!("cannot read the result: {failure}"));
                    return self.report.add(vec![warning], Vec::new());
                }
            };
            let left =
                plan.errors.iter().map(Remark::to_string).chain(plan.changes().map(Change::to_string)).next();
            let Some(left) = left else { return Ok(()) };
            if stop.asked() || monotonic_ms() >= deadline_ms {
                let is_setting = matches!(plan.changes().next(), Some(Change::Settings(_)));
                let advice = if is_setting { "; if the brokers' own files set it, declare it" } else { "" };
                return Err(Failure::failed(format!(
                    "all changes were accepted, but this remains: {left}{advice}"
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn bar(total: usize, message: &'static str) -> ProgressBar {
    let bar = progress(Some(total as u64), "{elapsed} [{bar:30}] {msg} {pos}/{len}");
    bar.with_message(message).with_finish(ProgressFinish::AndClear)
}

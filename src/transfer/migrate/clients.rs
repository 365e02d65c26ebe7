//! Copies what clients need besides records: group offsets, group settings and quotas.
//!
//! Only differences from the previous round are written, so the destination keeps what its own operator has added.

use super::copier::Copier;
use super::fanout::Fanout;
use super::survey::{Stage, Survey};
use super::view::View;
use super::{Options, Rounds, unexpected_reply};
use crate::contract::kafka::{Resource, TopicPartition};
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Cluster, Failure, Reply, Request};
use crate::sink::{self, CommitGroups, Group};
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::config::groups::group_option;
use ringlog_machine::cluster::security::quota::{Entity, QuotaKey};
use ringlog_machine::cluster::security::request::QuotaChange;
use ringlog_machine::data_plane::import::request::Phase;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Unchanged offsets are written again this often, or `offsets.retention.minutes` would expire them in a standby.
const REWRITE_MS: u64 = 12 * 60 * 60 * 1_000;

type Quotas = BTreeMap<Entity, BTreeMap<QuotaKey, f64>>;

/// The only item of a request. It is remembered once the destination has accepted it.
enum Entry {
    Quota(Entity, BTreeMap<QuotaKey, f64>),
    GroupSettings(String, Settings),
}

enum Step {
    Sleep(u64),
    Survey(Box<Survey>),
    Alter(Box<Fanout<Entry>>),
    Commit(CommitGroups, Box<Fanout<Entry>>),
}

pub(super) struct Clients {
    options: Options,
    step: Step,
    rounds: Rounds,
    rewrite_due_ms: u64,
    lacks_group_settings: bool,
    /// What the destination has accepted. A recreated copy has another id, and no offsets.
    groups: BTreeMap<String, (Group, Vec<Uuid>)>,
    unconfirmed_groups: BTreeMap<String, (Group, Vec<Uuid>)>,
    group_settings: BTreeMap<String, Settings>,
    quotas: Quotas,
}

impl Clients {
    pub fn new(options: Options) -> Clients {
        Clients {
            options,
            step: Step::Sleep(0),
            rounds: Rounds::default(),
            rewrite_due_ms: 0,
            lacks_group_settings: false,
            groups: BTreeMap::new(),
            unconfirmed_groups: BTreeMap::new(),
            group_settings: BTreeMap::new(),
            quotas: Quotas::new(),
        }
    }

    pub fn next_deadline(&self) -> Option<u64> {
        if let Step::Sleep(due_ms) = self.step { Some(due_ms) } else { None }
    }

    pub fn tick(&mut self, now: Time, calls: &mut Calls) {
        if self.next_deadline().is_none_or(|due_ms| now.ms() < due_ms) {
            return;
        }
        if now.ms() >= self.rewrite_due_ms {
            self.groups.clear();
            self.rewrite_due_ms = now.ms() + REWRITE_MS;
        }
        self.rounds.began_ms = now.ms();
        let mut stages = vec![Stage::Topics(Cluster::Source), Stage::Groups];
        stages.extend((!self.lacks_group_settings).then_some(Stage::GroupSettings));
        stages.extend(self.options.acls.then_some(Stage::Quotas));
        // Last, so that a slow survey cannot overwrite the offsets of topics that were cut over meanwhile.
        stages.push(Stage::Mirrors { with_checkpoints: false });
        self.step = Step::Survey(Survey::start(&self.options.selection, stages, 0, calls).lenient(true));
    }

    pub fn owns(&self, id: CallId) -> bool {
        match &self.step {
            Step::Sleep(_) => false,
            Step::Survey(survey) => survey.owns(id),
            Step::Commit(commit, _) => commit.owns(id),
            Step::Alter(fanout) => fanout.owns(id),
        }
    }

    pub fn reply(&mut self, now: Time, id: CallId, result: CallResult, copier: &Copier, calls: &mut Calls) {
        match &mut self.step {
            Step::Sleep(_) => {}
            Step::Survey(survey) => match survey.reply(now, id, result, calls) {
                Ok(None) => {}
                Ok(Some(view)) => self.step = self.on_surveyed(view, copier, calls),
                Err(failure) => {
                    self.rounds.warn(format!("group offsets are not copied: {failure}"), calls);
                    self.step = Step::Alter(Box::default());
                }
            },
            Step::Commit(commit, _) => commit.reply(now, id, result, calls),
            Step::Alter(fanout) => {
                if let Some(entry) = fanout.complete(id) {
                    self.on_altered(entry, result, calls);
                }
            }
        }
        if let Step::Commit(commit, fanout) = &mut self.step
            && let Some(committed) = commit.take()
        {
            self.step = Step::Alter(std::mem::take(fanout));
            let mut unconfirmed = std::mem::take(&mut self.unconfirmed_groups);
            self.groups.extend(committed.written.iter().filter_map(|name| unconfirmed.remove_entry(name)));
            for name in committed.active {
                self.rounds.warn(
                    format!("group {name} has members in the destination, and keeps its offsets"),
                    calls,
                );
            }
            for (name, error) in committed.failed {
                self.rounds
                    .warn(sink::failure(&format!("write the offsets of group {name}"), &error).0, calls);
            }
        }
        if let Step::Alter(fanout) = &mut self.step {
            fanout.send(calls);
            if fanout.is_idle() {
                self.step = Step::Sleep(self.rounds.end(now, self.options.refresh_ms));
            }
        }
    }

    fn on_surveyed(&mut self, view: View, copier: &Copier, calls: &mut Calls) -> Step {
        view.warnings.into_iter().for_each(|warning| self.rounds.warn(warning, calls));
        self.lacks_group_settings |= view.lacks_group_settings;
        let copy_of = |at: &TopicPartition| {
            let topic = view.topics.get(&at.topic).filter(|it| it.phase() == Some(Phase::Copying))?;
            let id = topic.original().and(topic.mirror.as_ref())?.id;
            Some((id, copier.acknowledged(id, at.partition)?))
        };
        let (mut earlier, mut settings) = (std::mem::take(&mut self.groups), view.group_settings);
        // After a cutover, a group without offsets in the source may be in use in the destination.
        settings.retain(|name, _| !view.has_cutover || view.groups.contains_key(name));
        for (name, mut group) in view.groups {
            let mut ids = Vec::new();
            group.offsets.retain_mut(|committed| {
                let Some((id, end)) = copy_of(&committed.at) else { return false };
                committed.offset = committed.offset.min(end);
                ids.push(id);
                true
            });
            ids.dedup();
            let current = (group, ids);
            if current.1.is_empty() {
                settings.remove(&name);
            } else if earlier.remove(&name).as_ref() == Some(&current) {
                self.groups.insert(name, current);
            } else {
                self.unconfirmed_groups.insert(name, current);
            }
        }
        let mut fanout = Box::default();
        self.copy_group_settings(settings, &mut fanout, calls);
        if let Some(quotas) = view.quotas {
            self.copy_quotas(quotas, &mut fanout);
        }
        let groups = self.unconfirmed_groups.values().map(|(group, _)| group.clone()).collect();
        Step::Commit(CommitGroups::start(groups, &|at| copy_of(at).map(|(_, end)| end), calls), fanout)
    }

    fn copy_group_settings(
        &mut self,
        groups: BTreeMap<String, Settings>,
        fanout: &mut Fanout<Entry>,
        calls: &mut Calls,
    ) {
        for (group, mut settings) in groups {
            for (name, _) in settings.extract_if(.., |name, _| group_option(name).is_none()) {
                self.rounds.warn(format!("group {group}: {name} is not supported, and is not copied"), calls);
            }
            let changes = changes(self.group_settings.get(&group), &settings);
            if !changes.is_empty() {
                let request = Request::AlterConfigs(vec![(Resource::Group(group.clone()), changes)]);
                fanout.push(Entry::GroupSettings(group, settings), Call::destination(request));
            }
        }
    }

    fn copy_quotas(&self, quotas: Vec<QuotaChange>, fanout: &mut Fanout<Entry>) {
        let mut wanted: Quotas = self.quotas.keys().map(|entity| (entity.clone(), BTreeMap::new())).collect();
        for QuotaChange { entity, values } in quotas {
            wanted
                .insert(entity, values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect());
        }
        for (entity, quota) in wanted {
            let values = changes(self.quotas.get(&entity), &quota);
            if !values.is_empty() {
                let request = Request::AlterQuotas(vec![QuotaChange { entity: entity.clone(), values }]);
                fanout.push(Entry::Quota(entity, quota), Call::destination(request));
            }
        }
    }

    fn on_altered(&mut self, entry: Entry, result: CallResult, calls: &mut Calls) {
        let result = result.and_then(|reply| match reply {
            Reply::Altered(results) => results.into_iter().try_for_each(|it| it.map_err(CallError::Refused)),
            _ => Err(unexpected_reply()),
        });
        match (entry, result) {
            (Entry::Quota(entity, quota), Ok(())) => self.quotas.extend([(entity, quota)]),
            (Entry::GroupSettings(group, settings), Ok(())) => {
                self.group_settings.extend([(group, settings)])
            }
            (entry, Err(error)) => self.rounds.warn(failure(&entry, &error).0, calls),
        }
    }
}

fn failure(entry: &Entry, error: &CallError) -> Failure {
    match entry {
        Entry::Quota(..) => Failure::of_call("copy a quota", error),
        Entry::GroupSettings(group, _) => {
            Failure::of_call(&format!("copy the settings of group {group}"), error)
        }
    }
}

/// The values to set, and `None` for those to remove.
fn changes<K: Ord + Clone, V: PartialEq + Clone>(
    old: Option<&BTreeMap<K, V>>,
    new: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let keys: BTreeSet<&K> = old.into_iter().flat_map(BTreeMap::keys).chain(new.keys()).collect();
    let changed = keys.into_iter().filter(|key| old.and_then(|old| old.get(*key)) != new.get(*key));
    changed.map(|key| (key.clone(), new.get(key).cloned())).collect()
}

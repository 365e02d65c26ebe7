//! Copies what clients need besides records: group offsets, group settings, ACLs and quotas.
//!
//! Only differences from the previous round are written, so the destination keeps what its own operator has added.

use super::copier::Copier;
use super::fanout::Fanout;
use super::survey::{Stage, Survey};
use super::view::View;
use super::{Options, Rounds, unexpected_reply};
use crate::sink::{self, CommitGroups, Group};
use crate::transfer::kafka::{Resource, TopicPartition};
use crate::transfer::{Call, CallError, CallId, CallResult, Calls, Cluster, Failure, Reply, Request, Time};
use ringlog_machine::config::Settings;
use ringlog_machine::config::groups::group_option;
use ringlog_machine::error::ErrorCode;
use ringlog_machine::import::request::Phase;
use ringlog_machine::security::acl::{Acl, Permission};
use ringlog_machine::security::quota::{Entity, QuotaKey};
use ringlog_machine::security::request::QuotaChange;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ENTRIES_MAX: usize = 200;
/// Unchanged offsets are written again this often, or `offsets.retention.minutes` would expire them in a standby.
const REWRITE_MS: u64 = 12 * 60 * 60 * 1_000;

type Quotas = BTreeMap<Entity, BTreeMap<QuotaKey, f64>>;

/// An entry of a request. It is remembered once the destination has accepted it.
enum Entry {
    Acl(Acl, bool),
    Quota(Entity, BTreeMap<QuotaKey, f64>),
    GroupSettings(String, Settings),
}

enum Step {
    Sleep(u64),
    Survey(Box<Survey>),
    Alter(Box<Fanout<Vec<Entry>>>),
    Commit(CommitGroups, Box<Fanout<Vec<Entry>>>),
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
    acls: BTreeSet<Acl>,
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
            acls: BTreeSet::new(),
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
        stages.extend(self.options.acls.then_some(Stage::Access));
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
                let entries = fanout.complete(id).unwrap_or_default();
                self.on_altered(entries, result, calls);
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
        if let Some(acls) = view.acls {
            self.copy_acls(&acls.into_iter().collect(), &mut fanout);
        }
        if let Some(quotas) = view.quotas {
            self.copy_quotas(quotas, &mut fanout);
        }
        let groups = self.unconfirmed_groups.values().map(|(group, _)| group.clone()).collect();
        Step::Commit(CommitGroups::start(groups, &|at| copy_of(at).map(|(_, end)| end), calls), fanout)
    }

    fn copy_group_settings(
        &mut self,
        groups: BTreeMap<String, Settings>,
        fanout: &mut Fanout<Vec<Entry>>,
        calls: &mut Calls,
    ) {
        for (group, mut settings) in groups {
            for (name, _) in settings.extract_if(.., |name, _| group_option(name).is_none()) {
                self.rounds.warn(format!("group {group}: {name} is not supported, and is not copied"), calls);
            }
            let changes = changes(self.group_settings.get(&group), &settings);
            if !changes.is_empty() {
                let request = Request::AlterConfigs(vec![(Resource::Group(group.clone()), changes)]);
                fanout.push(vec![Entry::GroupSettings(group, settings)], Call::destination(request));
            }
        }
    }

    fn copy_acls(&self, acls: &BTreeSet<Acl>, fanout: &mut Fanout<Vec<Entry>>) {
        for (exists, changed) in [(true, acls.difference(&self.acls)), (false, self.acls.difference(acls))] {
            let mut changed: Vec<Acl> = changed.cloned().collect();
            if exists {
                withhold_grants(&mut changed);
            }
            // What restricts access is sent first.
            changed.sort_by_key(|acl| (acl.permission == Permission::Allow) == exists);
            for chunk in changed.chunks(ENTRIES_MAX) {
                let request = if exists { Request::CreateAcls } else { Request::DeleteAcls };
                let entries = chunk.iter().map(|acl| Entry::Acl(acl.clone(), exists)).collect();
                fanout.push(entries, Call::destination(request(chunk.to_vec())));
            }
        }
    }

    fn copy_quotas(&self, quotas: Vec<QuotaChange>, fanout: &mut Fanout<Vec<Entry>>) {
        let mut wanted: Quotas = self.quotas.keys().map(|entity| (entity.clone(), BTreeMap::new())).collect();
        for QuotaChange { entity, values } in quotas {
            wanted
                .insert(entity, values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect());
        }
        for (entity, quota) in wanted {
            let values = changes(self.quotas.get(&entity), &quota);
            if !values.is_empty() {
                let request = Request::AlterQuotas(vec![QuotaChange { entity: entity.clone(), values }]);
                fanout.push(vec![Entry::Quota(entity, quota)], Call::destination(request));
            }
        }
    }

    fn on_altered(&mut self, entries: Vec<Entry>, result: CallResult, calls: &mut Calls) {
        let results = match result {
            Ok(Reply::Altered(results)) => {
                results.into_iter().map(|it| it.map_err(CallError::Refused)).collect()
            }
            result => vec![Err(result.err().unwrap_or_else(unexpected_reply))],
        };
        for (entry, result) in entries.into_iter().zip(results) {
            match (entry, result) {
                (Entry::Acl(acl, true), Ok(())) => self.acls.extend([acl]),
                (Entry::Acl(acl, false), Ok(())) => drop(self.acls.take(&acl)),
                (Entry::Quota(entity, quota), Ok(())) => self.quotas.extend([(entity, quota)]),
                (Entry::GroupSettings(group, settings), Ok(())) => {
                    self.group_settings.extend([(group, settings)])
                }
                (entry, Err(error)) => self.rounds.warn(failure(&entry, &error).0, calls),
            }
        }
    }
}

/// Whether it is a denial whose principal the destination may not evaluate.
fn may_be_refused(acl: &Acl) -> bool {
    acl.permission == Permission::Deny && !acl.principal.starts_with("User:")
}

/// Leaves an allowing ACL for a later round while such a denial of the same resources has not been copied. Otherwise the
/// destination could allow what the source denies.
fn withhold_grants(new: &mut Vec<Acl>) {
    let denials = Vec::from_iter(new.iter().filter(|acl| may_be_refused(acl)).cloned());
    new.retain(|acl| {
        acl.permission == Permission::Deny || !denials.iter().any(|denial| acl.overlaps(denial))
    });
}

fn failure(entry: &Entry, error: &CallError) -> Failure {
    match entry {
        Entry::Acl(..) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Failure::new(
            "cannot copy ACLs: they are off in the destination",
            "turn them on with `ringlog acl mode log`",
        ),
        Entry::Acl(acl, true) if may_be_refused(acl) => Failure::of_call(
            &format!("copy the ACL {acl}, which the allowing ACLs of its resources wait for"),
            error,
        ),
        Entry::Acl(acl, _) => Failure::of_call(&format!("copy the ACL {acl}"), error),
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

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::security::acl::PatternType::{Literal, Prefixed};

    #[test]
    fn a_grant_waits_for_a_denial_that_the_destination_may_refuse() {
        let deny = |principal: &str, name| Acl {
            principal: principal.to_owned(),
            permission: Permission::Deny,
            ..Acl::example(Prefixed, name)
        };
        let kept = [
            deny("Team:a", "ab"),
            deny("User:a", "x"),
            Acl::example(Literal, "a"),
            Acl::example(Literal, "x"),
        ];
        let withheld =
            [(Literal, "abc"), (Prefixed, "a"), (Literal, "*")].map(|(kind, name)| Acl::example(kind, name));
        let mut new = [&kept[..], &withheld].concat();
        withhold_grants(&mut new);
        assert_eq!(new, kept);
    }
}

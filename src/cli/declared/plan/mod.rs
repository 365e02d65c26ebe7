//! Turns the declared and the actual state into ordered changes, without I/O.
//!
//! | file | what it does |
//! |---|---|
//! | `access` | the ACLs and roles that the cluster is to have |
//! | `tests` | the order, the scope of pruning, and every point of interruption |

mod access;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::change::{Change, Edit};
use super::model::{Actual, Declared, Key, Kind, Scope, Topic, Values};
use super::verbatim::VERBATIM;
use super::yaml::Remark;
use access::Access;
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::cluster::config::{self, OptionDef, broker_setting, canonical, topic_option};
use ringlog_machine::cluster::security::acl::{AclMode, ResourceType};
use ringlog_transfer::access::Step;

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// A phase starts once the one before it is complete.
    pub phases: Vec<Phase>,
    /// The first phase enables the ACL APIs. That reveals the stored ACLs, so the rest must be planned again.
    pub enables_acls: bool,
    pub errors: Vec<Remark>,
    pub warnings: Vec<Remark>,
    /// Grants that fail `--check`, although the plan does not remove them.
    pub stray_grants: Vec<Remark>,
}

#[derive(Debug)]
pub(super) struct Phase {
    pub changes: Vec<Change>,
    /// The requests that change ACLs and roles. Any other phase has none, and its changes are of one variant.
    pub steps: Vec<Step>,
}

impl Plan {
    pub fn changes(&self) -> impl Iterator<Item = &Change> {
        self.phases.iter().flat_map(|phase| &phase.changes)
    }
}

pub(super) fn plan(declared: &Declared, actual: &Actual, prune: &Scope) -> Plan {
    let mut planner = Planner { declared, actual, prune, plan: Plan::default(), kept: BTreeMap::new() };
    let mut settings = planner.settings();
    let mut mode: Vec<Edit> = settings.extract_if(.., |it| it.name == AclMode::SETTING).collect();
    let has_acls = planner.can_change_acls();
    let mut enable = Vec::new();
    if has_acls && actual.are_acls_off {
        // `log` allows everything, like `off`.
        let (name, log) = (AclMode::SETTING.to_owned(), Some(AclMode::Log.name().to_owned()));
        enable.push(Edit {
            name,
            from: actual.state.settings.get(AclMode::SETTING).cloned(),
            to: log.clone(),
        });
        mode.retain(|it| it.to.as_deref().and_then(AclMode::from_name) != Some(AclMode::Log));
        mode.iter_mut().for_each(|it| it.from.clone_from(&log));
        planner.plan.enables_acls = true;
    }
    let Access { first, last, restricting } = access::plan(&mut planner, has_acls);
    let [created, changed, grown, deleted, inheriting] = planner.topics(!settings.is_empty());
    let sets_policy =
        settings.iter().any(|it| it.to.is_some() && it.name.starts_with("ringlog.topic.policy."));
    if sets_policy && [&created, &changed, &grown].iter().any(|it| !it.is_empty()) {
        let text =
            "a new topic policy does not bind the topics of the same run; apply it first to check them";
        planner.plan.warnings.push(Remark::general(text));
    }
    let of = |changes| Phase { changes, steps: Vec::new() };
    let set = |edits: Vec<Edit>| of(Vec::from_iter((!edits.is_empty()).then_some(Change::Settings(edits))));
    // A topic never exists without its restrictions. Other topics precede their grants, with which a waiting client could
    // create them with the default settings.
    let (restricted, created) = created
        .into_iter()
        .partition(|it: &Change| restricting.matching(ResourceType::Topic, &it.subject().2).next().is_some());
    let mut phases =
        vec![set(enable), of(created), of(changed), of(grown), of(deleted), of(planner.quotas())];
    phases.extend([first, of(restricted)]);
    // After the topics, which were validated against the policies in effect.
    phases.extend([set(settings), of(inheriting), last, set(mode)]);
    phases.retain(|phase| !phase.changes.is_empty());
    for (kind, (first, count)) in planner.kept {
        let more = if count > 1 { format!(", like {} more", count - 1) } else { String::new() };
        let text = format!("{} is not declared and stays{more}; see --prune {}", first.text, kind.name());
        planner.plan.warnings.push(Remark { text, ..first });
    }
    Plan { phases, ..planner.plan }
}

struct Planner<'a> {
    declared: &'a Declared,
    actual: &'a Actual,
    prune: &'a Scope,
    plan: Plan,
    /// What declared resources have beyond their declarations: the first of each kind, and the count.
    kept: BTreeMap<Kind, (Remark, usize)>,
}

impl Planner<'_> {
    fn refuse(&mut self, key: &Key, text: impl Into<String>) {
        self.plan.errors.push(self.declared.remark(key, text));
    }

    fn refuse_unless_verbatim(&mut self, key: &Key, problem: &str) {
        if !self.declared.verbatim.contains(key) {
            self.refuse(key, format!("{problem}, or add `{VERBATIM}: true`"));
        }
    }

    fn warn(&mut self, key: &Key, text: impl Into<String>) {
        self.plan.warnings.push(self.declared.remark(key, text));
    }

    fn keep(&mut self, kind: Kind, key: &Key, what: String) {
        self.kept.entry(kind).or_insert_with(|| (self.declared.remark(key, what), 0)).1 += 1;
    }

    fn settings(&mut self) -> Vec<Edit> {
        let mut edits =
            differences(&self.declared.state.settings, &self.actual.state.settings, broker_setting);
        // An omission must neither turn enforcement off nor lift a protection.
        let stays = [AclMode::SETTING, config::PROTECTED_TOPICS];
        let may_remove = |name: &str| self.prune.covers(Kind::Settings, name) && !stays.contains(&name);
        edits.retain(|edit| edit.to.is_some() || may_remove(&edit.name));
        for Edit { name, .. } in edits.extract_if(.., |edit| self.actual.secrets.contains(&edit.name)) {
            let text = format!("{name} is left unchanged: the brokers withhold its value");
            self.warn(&Key::Setting(name), text);
        }
        edits
    }

    /// Whether the ACL APIs are needed, and work or can be enabled.
    fn can_change_acls(&mut self) -> bool {
        let (first, is_pruned) = (self.declared.state.acls.first(), self.prune.has(Kind::Acls));
        let is_needed = first.is_some() || is_pruned || !self.declared.users.is_empty();
        if !is_needed || !self.actual.are_acls_off {
            return is_needed;
        }
        let mode = self.declared.state.settings.get(AclMode::SETTING).map(|it| AclMode::from_name(it.trim()));
        match (mode, first) {
            (Some(Some(AclMode::Off)), _) | (None, None) => {
                self.plan.warnings.push(Remark::general("ACLs are off, so they are not compared"));
            }
            (Some(_), _) => return true,
            (None, Some(first)) => self.refuse(
                &Key::Acl(first.clone()),
                "ACLs are off; declare the setting ringlog.acl.mode as log or enforce, or give Kafka an authorizer",
            ),
        }
        false
    }

    /// The last phase has the removed overrides if `changes_defaults`. The old default must never apply to their topics,
    /// since its retention could delete records.
    fn topics(&mut self, changes_defaults: bool) -> [Vec<Change>; 5] {
        let (declared, actual) = (self.declared, self.actual);
        let [mut created, mut changed, mut grown, mut inheriting] = [const { Vec::new() }; 4];
        for (name, wanted) in &declared.state.topics {
            let Some(found) = actual.state.topics.get(name) else {
                created.push(Change::CreateTopic(name.clone(), wanted.clone()));
                continue;
            };
            let mut edits = differences(&wanted.settings, &found.settings, topic_option);
            if !self.prune.covers(Kind::TopicSettings, name) {
                for edit in edits.extract_if(.., |edit| edit.to.is_none()) {
                    let what = format!("{} of topic `{name}`", edit.name);
                    self.keep(Kind::TopicSettings, &Key::Topic(name.clone()), what);
                }
            }
            let removals = edits.extract_if(.., |edit| changes_defaults && edit.to.is_none()).collect();
            for (phase, edits) in [(&mut changed, edits), (&mut inheriting, removals)] {
                phase.extend((!edits.is_empty()).then(|| Change::TopicSettings(name.clone(), edits)));
            }
            grown.extend(self.numbers(name, wanted, found));
        }
        for name in declared.deleted_topics.intersection(&actual.internal) {
            self.refuse(
                &Key::Topic(name.clone()),
                format!("topic `{name}` is internal, and stays; remove it here"),
            );
        }
        let deleted = actual.state.topics.keys().filter(|name| {
            let is_pruned =
                self.prune.covers(Kind::Topics, name) && !declared.state.topics.contains_key(*name);
            (is_pruned || declared.deleted_topics.contains(*name)) && !actual.internal.contains(*name)
        });
        [created, changed, grown, deleted.cloned().map(Change::DeleteTopic).collect(), inheriting]
    }

    fn numbers(&mut self, name: &str, wanted: &Topic, found: &Topic) -> Option<Change> {
        let key = Key::Topic(name.to_owned());
        if let Some((to, from)) = wanted.replication_factor.zip(found.replication_factor)
            && to != from
        {
            let alter =
                CommandLine::new("ringlog topic alter").operand(name).option("--replication-factor", to);
            let text = format!(
                "topic `{name}` has replication factor {from}, and apply moves no data; first run \
                 `{alter}`, or reassign the partitions in Kafka"
            );
            self.refuse(&key, text);
        }
        let (to, from) = wanted.partitions.zip(found.partitions)?;
        if to < from {
            let text =
                format!("topic `{name}` has {from} partitions, and none can be removed; declare {from}");
            self.refuse(&key, text);
        }
        (to > from).then(|| Change::AddPartitions { topic: name.to_owned(), from, to })
    }

    fn quotas(&mut self) -> Vec<Change> {
        let (wanted, found, none) = (&self.declared.state.quotas, &self.actual.state.quotas, Values::new());
        let mut changes = Vec::new();
        for entity in wanted.keys().chain(found.keys().filter(|it| !wanted.contains_key(*it))) {
            let mut edits =
                differences(wanted.get(entity).unwrap_or(&none), found.get(entity).unwrap_or(&none), |_| {
                    None
                });
            if !self.prune.covers_quota(entity) {
                for edit in edits.extract_if(.., |edit| edit.to.is_none()) {
                    if wanted.contains_key(entity) {
                        let what = format!("{} of {}", edit.name, crate::quota::shown(entity));
                        self.keep(Kind::Quotas, &Key::Quota(entity.clone()), what);
                    }
                }
            }
            if let Err(why) = crate::quota::check_user(entity)
                && edits.iter().any(|edit| edit.to.is_some())
            {
                self.refuse_unless_verbatim(&Key::Quota(entity.clone()), &why);
            }
            changes.extend((!edits.is_empty()).then(|| Change::Quotas(entity.clone(), edits)));
        }
        changes
    }
}

/// The edits that turn `found` into `wanted`. Different spellings of a value are equal.
fn differences(wanted: &Values, found: &Values, option: fn(&str) -> Option<&'static OptionDef>) -> Vec<Edit> {
    let is_same = |name: &str, a: &str, b: &str| {
        let def = option(name);
        let (a, b) = (canonical(def, a), canonical(def, b));
        let is_double = def.is_some_and(|def| def.kind == config::Kind::Double);
        a == b || (is_double && a.parse::<f64>().is_ok_and(|a| Ok(a) == b.parse()))
    };
    let names = wanted.keys().chain(found.keys().filter(|name| !wanted.contains_key(*name)));
    let edits = names.filter_map(|name| match (found.get(name), wanted.get(name)) {
        (Some(from), Some(to)) if is_same(name, from, to) => None,
        (from, to) => Some(Edit { name: name.clone(), from: from.cloned(), to: to.cloned() }),
    });
    edits.collect()
}

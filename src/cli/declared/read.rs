//! Reads documents into [`Declared`], and collects their errors.

use std::collections::BTreeSet;
use std::str::FromStr;

use super::model::{Declared, Key, Kind, Topic, Values};
use super::numbers;
use super::strimzi::{self, Strimzi};
use super::verbatim::VERBATIM;
use super::yaml::{self, Node, Remark, Result};
use crate::user::user_name;
use crate::{acl, quota};
use ringlog_machine::base::topics::{check_topic_name, is_internal};
use ringlog_machine::cluster::config::security::is_sensitive;
use ringlog_machine::cluster::config::{broker_setting, topic_option};
use ringlog_machine::cluster::security::acl::{
    CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use ringlog_machine::cluster::security::quota::{CLIENT_ID, IP, QuotaKey, USER};
use ringlog_machine::cluster::security::role;
use ringlog_registry::acl::RESOURCE_PREFIX;

/// For each entity type of a quota, the key of a name and the key of the default.
pub(super) const QUOTA_PARTS: [(&str, &str, &str); 3] =
    [(USER, "user", "default_user"), (CLIENT_ID, "client_id", "default_client_id"), (IP, "ip", "default_ip")];

/// The key of a document that names topics for deletion.
const DELETED_TOPICS: &str = "deleted_topics";
/// Input with more errors is not read further.
const ERRORS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Reader {
    pub declared: Declared,
    pub errors: Vec<Remark>,
    pub warnings: Vec<Remark>,
    pub strimzi: Strimzi,
    empty_files: Vec<String>,
    /// The key occurs, even if its list is empty. It is no section, so it does not permit `--prune topics`.
    has_deleted_topics: bool,
    /// The files of Kustomize, which may add resources from elsewhere.
    pub kustomizations: Vec<String>,
}

impl Reader {
    pub fn file(&mut self, name: &str, text: &str) {
        match yaml::documents(name, text) {
            Ok(documents) if documents.is_empty() => self.empty_files.push(name.to_owned()),
            Ok(documents) => self.each(&documents, Reader::document),
            Err(error) => self.errors.push(error),
        }
    }

    /// Checks the input as a whole. A file that was lost or emptied must not pass for the wish to delete everything.
    pub fn finish(&mut self, pruned: &[Kind]) {
        self.warnings.extend(self.strimzi.warnings());
        for name in &self.empty_files {
            match pruned.is_empty() {
                true => self.warnings.push(Remark::general(format!("{name} is empty"))),
                false => self.errors.push(Remark::general(format!(
                    "{name} is empty, which --prune does not accept; restore or remove the file"
                ))),
            }
        }
        for name in &self.kustomizations {
            let text = format!(
                "{name} is ignored: for its bases and patches, apply the output of `kubectl kustomize`"
            );
            let remarks = if pruned.is_empty() { &mut self.warnings } else { &mut self.errors };
            remarks.push(Remark::general(text));
        }
        if !self.errors.is_empty() {
            return;
        }
        let sections = &self.declared.sections;
        if sections.is_empty() && !self.has_deleted_topics {
            self.errors.push(Remark::general("the input declares nothing; check the paths"));
        } else if let Some(kind) = pruned.iter().find(|kind| !sections.contains(&kind.section())) {
            let (section, none) = (kind.section().name(), if *kind == Kind::Settings { "{}" } else { "[]" });
            self.errors.push(Remark::general(format!(
                "--prune {} needs `{section}` in the input; to declare none, write `{section}: {none}`",
                kind.name()
            )));
        }
    }

    /// Reads every item, so that one run reports many errors.
    pub fn each(&mut self, items: &[Node], mut read: impl FnMut(&mut Reader, &Node) -> Result<()>) {
        for item in items {
            if self.errors.len() >= ERRORS_MAX {
                return;
            }
            if let Err(error) = read(self, item) {
                self.errors.push(error);
            }
        }
    }

    fn document(&mut self, document: &Node) -> Result<()> {
        if document.get("kind").or(document.get("apiVersion")).is_some() {
            return strimzi::resource(self, document);
        }
        document.check_keys(&[&Kind::SECTIONS.map(Kind::name)[..], &[DELETED_TOPICS]].concat())?;
        for kind in Kind::SECTIONS {
            let Some(section) = document.get(kind.name()) else { continue };
            self.declared.sections.insert(kind);
            match kind {
                Kind::Settings | Kind::TopicSettings => self.cluster_settings(section)?,
                Kind::Topics => self.each(section.list()?, Reader::topic),
                Kind::Roles => self.each(section.list()?, Reader::role),
                Kind::Acls => self.each(section.list()?, Reader::acl),
                Kind::Quotas => self.each(section.list()?, Reader::quota),
            }
        }
        if let Some(names) = document.get(DELETED_TOPICS) {
            self.has_deleted_topics = true;
            self.each(names.list()?, Reader::deleted_topic);
        }
        Ok(())
    }

    /// Records where something is declared, which must be only once.
    fn declare(&mut self, key: Key, what: &str, node: &Node) -> Result<()> {
        if let Some(first) = self.declared.places.get(&key) {
            return Err(node.remark(format!("{what} is already declared at {first}; remove one")));
        }
        self.declared.places.insert(key, node.place.clone());
        Ok(())
    }

    fn cluster_settings(&mut self, settings: &Node) -> Result<()> {
        for (key, value) in settings.entries()? {
            let name = key.text()?;
            self.declare(Key::Setting(name.to_owned()), name, key)?;
            if is_sensitive(name) {
                let text = format!("{name} is ignored: set secrets with `ringlog cluster config set`");
                self.warnings.push(key.remark(text));
            } else {
                let value = numbers::of_setting(broker_setting(name), setting_value(value)?);
                self.declared.state.settings.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    fn topic(&mut self, item: &Node) -> Result<()> {
        item.check_keys(&["name", "partitions", "replication_factor", "settings"])?;
        self.add_topic(item.require("name")?, Some(item), ["replication_factor", "settings"])
    }

    fn deleted_topic(&mut self, item: &Node) -> Result<()> {
        let name = item.parsed(topic_name)?;
        self.declare(Key::Topic(name.clone()), &format!("topic `{name}`"), item)?;
        self.declared.deleted_topics.insert(name);
        Ok(())
    }

    /// The formats differ in the keys of the replication factor and of the settings.
    pub fn add_topic(&mut self, name_node: &Node, spec: Option<&Node>, keys: [&str; 2]) -> Result<()> {
        let name = name_node.parsed(topic_name)?;
        if is_internal(&name) {
            self.warnings.push(name_node.remark(format!("topic `{name}` is ignored: it is internal")));
            return Ok(());
        }
        self.declare(Key::Topic(name.clone()), &format!("topic `{name}`"), name_node)?;
        let mut topic = Topic::default();
        if let Some(spec) = spec {
            topic.partitions = spec.optional("partitions", positive)?;
            topic.replication_factor = spec.optional(keys[0], positive)?;
            for (key, value) in spec.get(keys[1]).map(Node::entries).transpose()?.unwrap_or_default() {
                let setting = key.text()?;
                self.declare(Key::TopicSetting(name.clone(), setting.to_owned()), setting, key)?;
                let value = numbers::of_setting(topic_option(setting), setting_value(value)?);
                topic.settings.insert(setting.to_owned(), value);
            }
        }
        self.declared.state.topics.insert(name, topic);
        Ok(())
    }

    fn role(&mut self, item: &Node) -> Result<()> {
        item.check_keys(&["name", "members"])?;
        let name = item.require("name")?.parsed(|it| role::check_name(it).map(|()| it.to_owned()))?;
        let member = |text: &str| role::check_member(text).map(|()| text.to_owned());
        let members = item.require("members")?.list()?.iter().map(|it| it.parsed(member));
        let members = members.collect::<Result<BTreeSet<_>>>()?;
        self.declare(Key::Role(name.clone()), &format!("role `{name}`"), item)?;
        self.declared.state.roles.insert(name, members);
        Ok(())
    }

    fn acl(&mut self, item: &Node) -> Result<()> {
        item.check_keys(&[
            "principal",
            "permission",
            "operations",
            "resource",
            "name",
            "pattern",
            "host",
            VERBATIM,
        ])?;
        let resource = item.require("resource")?;
        let is_subject = resource.text()?.eq_ignore_ascii_case("subject");
        let resource_type = if is_subject { ResourceType::Topic } else { resource.parsed(resource_type)? };
        let mut name = resource_name(item, resource_type)?;
        let pattern = |text: &str| one_of(PatternType::from_name(text), text, "literal or prefixed");
        let mut pattern_type = item.optional("pattern", pattern)?.unwrap_or(PatternType::Literal);
        if is_subject && name == WILDCARD {
            (name, pattern_type) = (RESOURCE_PREFIX.to_owned(), PatternType::Prefixed);
        } else if is_subject {
            name.insert_str(0, RESOURCE_PREFIX);
        }
        let entry = acl::Entry {
            principal: item.require("principal")?.text()?.to_owned(),
            resource_type,
            name,
            pattern_type,
            operation: Operation::All,
            permission: item.optional("permission", permission)?.unwrap_or(Permission::Allow),
            host: item.get("host").map_or(Ok(WILDCARD), Node::text)?.to_owned(),
        };
        self.add_acls(item, &entry, item.require("operations")?.list()?)
    }

    /// Adds `entry` once for each operation. An ACL may be declared several times.
    pub fn add_acls(&mut self, item: &Node, entry: &acl::Entry, operations: &[Node]) -> Result<()> {
        if operations.is_empty() {
            return Err(item.remark("the ACL has no operation; add one, or remove the ACL"));
        }
        let known = "an operation such as read, write, describe or all";
        for operation in operations {
            let operation = operation.parsed(|text| one_of(Operation::from_name(text), text, known))?;
            let entry = acl::Entry { operation, ..entry.clone() };
            self.declared.places.entry(Key::Acl(entry.clone())).or_insert_with(|| item.place.clone());
            self.mark_if_verbatim(item, Key::Acl(entry.clone()))?;
            self.declared.state.acls.insert(entry);
        }
        Ok(())
    }

    fn quota(&mut self, item: &Node) -> Result<()> {
        let names = QuotaKey::ALL.map(QuotaKey::name);
        let parts = QUOTA_PARTS.into_iter().flat_map(|(_, named, default)| [named, default]);
        item.check_keys(&parts.chain(names).chain([VERBATIM]).collect::<Vec<_>>())?;
        let mut entity = quota::Entity::new();
        for (kind, named, default) in QUOTA_PARTS {
            let name = item.optional(named, |text| match kind {
                USER => user_name(text),
                IP => quota::address(text),
                _ => Ok(text.to_owned()),
            })?;
            match (name, item.optional(default, is_true)?) {
                (Some(_), Some(())) => return Err(item.remark(format!("give either {named} or {default}"))),
                (None, None) => {}
                (name, _) => drop(entity.insert(kind.to_owned(), name)),
            }
        }
        if entity.is_empty() {
            return Err(item.remark("add user, client_id or ip, or one of them as default_user: true"));
        }
        self.mark_if_verbatim(item, Key::Quota(entity.clone()))?;
        self.add_quotas(item, entity, names.map(|name| (name, name)).as_slice())
    }

    fn mark_if_verbatim(&mut self, item: &Node, key: Key) -> Result<()> {
        self.declared.verbatim.extend(item.optional(VERBATIM, is_true)?.map(|()| key));
        Ok(())
    }

    /// `keys` has the key in `item` and the name of each quota.
    pub fn add_quotas(&mut self, item: &Node, entity: quota::Entity, keys: &[(&str, &str)]) -> Result<()> {
        let mut values = Values::new();
        for (key, name) in keys {
            let value = item.optional(key, |text| match numbers::whole(text).parse::<f64>() {
                Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
                _ => quota::key_value(&format!("{name}={text}")).map(|(_, number)| number),
            })?;
            values.extend(value.map(|number| ((*name).to_owned(), number.to_string())));
        }
        self.declare(Key::Quota(entity.clone()), &format!("the quota of {}", quota::shown(&entity)), item)?;
        self.declared.state.quotas.insert(entity, values);
        Ok(())
    }
}

/// A list stands for its items with commas between them.
fn setting_value(value: &Node) -> Result<String> {
    match value.list() {
        Ok(items) => Ok(items.iter().map(Node::text).collect::<Result<Vec<_>>>()?.join(",")),
        Err(_) => value.text().map(str::to_owned),
    }
}

fn is_true(text: &str) -> std::result::Result<(), String> {
    one_of(text.eq_ignore_ascii_case("true").then_some(()), text, "true")
}

fn topic_name(text: &str) -> std::result::Result<String, String> {
    check_topic_name(text).map(|()| text.to_owned())
}

fn positive<T: FromStr + Default + PartialOrd>(text: &str) -> std::result::Result<T, String> {
    one_of(
        numbers::whole(text).parse().ok().filter(|number| *number > T::default()),
        text,
        "a whole number above 0",
    )
}

pub(super) fn one_of<T>(found: Option<T>, text: &str, expected: &str) -> std::result::Result<T, String> {
    found.ok_or_else(|| format!("expected {expected}, but found `{text}`"))
}

pub(super) fn permission(text: &str) -> std::result::Result<Permission, String> {
    one_of(Permission::from_name(text), text, "allow or deny")
}

pub(super) fn resource_type(text: &str) -> std::result::Result<ResourceType, String> {
    one_of(ResourceType::from_name(text), text, "a resource type such as topic, group or cluster")
}

/// The key `name`, which the cluster does not need.
pub(super) fn resource_name(item: &Node, resource_type: ResourceType) -> Result<String> {
    if resource_type == ResourceType::Cluster && item.get("name").is_none() {
        return Ok(CLUSTER_NAME.to_owned());
    }
    let not_empty = |text: &str| one_of((!text.is_empty()).then(|| text.to_owned()), text, "a name");
    item.require("name")?.parsed(not_empty)
}

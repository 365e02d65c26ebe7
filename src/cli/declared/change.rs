//! One change of a plan, and how it is shown.

use std::fmt;

use serde_json::{Value, json};

use super::model::{Key, Topic};
use crate::{acl, quota};

/// A setting or quota that changes. `None` means that it is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Edit {
    pub name: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Settings(Vec<Edit>),
    CreateTopic(String, Topic),
    TopicSettings(String, Vec<Edit>),
    AddPartitions { topic: String, from: i32, to: i32 },
    DeleteTopic(String),
    Quotas(quota::Entity, Vec<Edit>),
    AddAcl(acl::Entry),
    RemoveAcl(acl::Entry),
    CreateRole(String),
    AddMembers(String, Vec<String>),
    RemoveMembers(String, Vec<String>),
    DeleteRole(String),
}

impl Change {
    /// The declaration that a broker's `message` is about: a setting that it names, or else the resource.
    pub fn key(&self, message: &str) -> Key {
        let edits = self.edits();
        let names = edits.iter().map(|edit| &edit.name);
        let named =
            names.filter_map(|name| Some((message.find(name.as_str())?, usize::MAX - name.len(), name)));
        match (self, named.min().map(|(.., name)| name.clone())) {
            (Change::Settings(edits), name) => Key::Setting(name.unwrap_or_else(|| edits[0].name.clone())),
            (Change::CreateTopic(topic, spec), Some(name)) if spec.settings.contains_key(&name) => {
                Key::TopicSetting(topic.clone(), name)
            }
            (Change::TopicSettings(topic, _), Some(name)) => Key::TopicSetting(topic.clone(), name),
            (Change::Quotas(entity, _), _) => Key::Quota(entity.clone()),
            (Change::AddAcl(entry) | Change::RemoveAcl(entry), _) => Key::Acl(entry.clone()),
            _ if self.subject().1 == "topic" => Key::Topic(self.subject().2),
            _ => Key::Role(self.subject().2),
        }
    }

    /// The action, the kind and the name.
    pub fn subject(&self) -> (&'static str, &'static str, String) {
        match self {
            Change::Settings(_) => ("change", "cluster", String::new()),
            Change::CreateTopic(name, _) => ("create", "topic", name.clone()),
            Change::TopicSettings(topic, _) | Change::AddPartitions { topic, .. } => {
                ("change", "topic", topic.clone())
            }
            Change::DeleteTopic(name) => ("delete", "topic", name.clone()),
            Change::Quotas(entity, _) => ("change", "quota", quota::shown(entity)),
            Change::AddAcl(entry) => ("create", "acl", entry.cells().join(" ")),
            Change::RemoveAcl(entry) => ("delete", "acl", entry.cells().join(" ")),
            Change::CreateRole(name) => ("create", "role", name.clone()),
            Change::AddMembers(name, _) | Change::RemoveMembers(name, _) => ("change", "role", name.clone()),
            Change::DeleteRole(name) => ("delete", "role", name.clone()),
        }
    }

    fn edits(&self) -> Vec<Edit> {
        let edit = |name: &str, from, to| Edit { name: name.to_owned(), from, to };
        match self {
            Change::Settings(edits) | Change::TopicSettings(_, edits) | Change::Quotas(_, edits) => {
                edits.clone()
            }
            Change::CreateTopic(_, topic) => {
                let numbers = [
                    topic.partitions.map(|it| ("partitions", it.to_string())),
                    topic.replication_factor.map(|it| ("replication_factor", it.to_string())),
                ];
                let settings = topic.settings.iter().map(|(name, value)| (name.as_str(), value.clone()));
                numbers
                    .into_iter()
                    .flatten()
                    .chain(settings)
                    .map(|(name, to)| edit(name, None, Some(to)))
                    .collect()
            }
            Change::AddPartitions { from, to, .. } => {
                vec![edit("partitions", Some(from.to_string()), Some(to.to_string()))]
            }
            Change::AddMembers(_, all) => {
                all.iter().map(|it| edit("member", None, Some(it.clone()))).collect()
            }
            Change::RemoveMembers(_, all) => {
                all.iter().map(|it| edit("member", Some(it.clone()), None)).collect()
            }
            _ => Vec::new(),
        }
    }

    pub fn document(&self) -> Value {
        let (action, kind, name) = self.subject();
        let values =
            self.edits().into_iter().map(|it| json!({ "name": it.name, "from": it.from, "to": it.to }));
        let mut document =
            json!({ "action": action, "kind": kind, "name": name, "values": Value::from_iter(values) });
        match self {
            Change::AddAcl(entry) | Change::RemoveAcl(entry) => document["acl"] = entry.document().into(),
            Change::Quotas(entity, _) => document["entity"] = json!(entity),
            _ => {}
        }
        document
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, kind, name) = self.subject();
        write!(f, "{action} {kind}{}{name}", if name.is_empty() { "" } else { " " })?;
        for (at, Edit { name, from, to }) in self.edits().iter().enumerate() {
            f.write_str(if at == 0 { ": " } else { ", " })?;
            match (from, to) {
                (Some(from), Some(to)) => write!(f, "{name}={to} (was {from})")?,
                (None, Some(to)) => write!(f, "{name}={to}")?,
                (from, None) => write!(f, "remove {name}={}", from.as_deref().unwrap_or_default())?,
            }
        }
        Ok(())
    }
}

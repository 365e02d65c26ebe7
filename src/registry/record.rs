//! The records of `_schemas`, in Confluent's format. Keys and values are JSON, and a tombstone removes its key.
//!
//! | `keytype` | value |
//! |---|---|
//! | `SCHEMA` | one version of a subject |
//! | `CONFIG`, `MODE` | the settings of a subject, a context or the registry |
//! | `DELETE_SUBJECT` | soft-deletes a subject up to `version` |
//! | `CLEAR_SUBJECT` | removes soft-deleted versions; only read |
//! | `NOOP` with the subject `__highest_id` | the highest id of a context; other registries ignore it |

use std::sync::OnceLock;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::content::{Content, Fingerprint};
use crate::subject;

const HIGHEST_ID: &str = "__highest_id";

/// An encoded key and value.
pub(crate) type Record = (Bytes, Option<Bytes>);

/// A key and its new value.
pub(crate) type Change = (Key, Option<Value>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Config,
    Mode,
}

/// Each key has a subject or a context's prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Schema(String, i32),
    Setting(Setting, String),
    DeleteSubject(String),
    ClearSubject(String),
    HighestId(String),
}

impl Key {
    /// Returns `None` for a record without an effect.
    pub fn decode(bytes: &[u8]) -> Option<Key> {
        let key: Value = serde_json::from_slice(bytes).ok()?;
        let subject = key["subject"].as_str().unwrap_or_default().to_owned();
        Some(match key["keytype"].as_str()? {
            "SCHEMA" => Key::Schema(subject, integer(&key["version"])?),
            "CONFIG" => Key::Setting(Setting::Config, subject),
            "MODE" => Key::Setting(Setting::Mode, subject),
            "DELETE_SUBJECT" => Key::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Key::ClearSubject(subject),
            "NOOP" => Key::HighestId(subject.strip_suffix(HIGHEST_ID)?.to_owned()),
            _ => return None,
        })
    }

    /// The `keytype` of a record that belongs to a feature which this registry lacks.
    pub fn unknown_type(bytes: &[u8]) -> Option<String> {
        let key: Value = serde_json::from_slice(bytes).ok()?;
        key["keytype"].as_str().filter(|it| !["NOOP", "CONTEXT"].contains(it)).map(str::to_owned)
    }

    /// Compaction compares bytes, so the order of the fields matters.
    pub fn encode(&self) -> Bytes {
        let (kind, subject) = match self {
            Key::Schema(subject, _) => ("SCHEMA", subject),
            Key::Setting(Setting::Config, subject) => ("CONFIG", subject),
            Key::Setting(Setting::Mode, subject) => ("MODE", subject),
            Key::DeleteSubject(subject) => ("DELETE_SUBJECT", subject),
            Key::ClearSubject(subject) => ("CLEAR_SUBJECT", subject),
            Key::HighestId(context) => ("NOOP", &format!("{context}{HIGHEST_ID}")),
        };
        let rest = match self {
            Key::Schema(_, version) => &format!(r#""version":{version},"magic":1"#),
            _ => r#""magic":0"#,
        };
        let subject = json!((!subject.is_empty()).then_some(subject));
        format!(r#"{{"keytype":"{kind}","subject":{subject},{rest}}}"#).into()
    }
}

pub(crate) fn integer(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

/// One version of a subject.
#[derive(Clone)]
pub(crate) struct Version {
    pub subject: String,
    pub number: i32,
    pub id: i32,
    pub guid: Uuid,
    pub content: Content,
    pub fingerprint: Fingerprint,
    /// The hash of the resolved schema for each kind of `Indexes`, once a lookup has needed it.
    pub resolved: [OnceLock<Option<Fingerprint>>; 2],
    pub is_deleted: bool,
    /// The timestamp of its record, once that has been read.
    pub timestamp_ms: Option<i64>,
    /// The fields that only other registries use.
    pub other_fields: Map<String, Value>,
}

impl Version {
    pub fn decode(subject: &str, number: i32, mut fields: Map<String, Value>) -> Result<Version, String> {
        let content = Content::take(&mut fields)?;
        let [id, guid, deleted, ..] = ["id", "guid", "deleted", "subject", "version"]
            .map(|name| fields.remove(name).unwrap_or_default());
        Ok(Version {
            resolved: Default::default(),
            subject: subject.to_owned(),
            number,
            id: integer(&id).ok_or("it has no id")?,
            guid: guid.as_str().and_then(|guid| guid.parse().ok()).unwrap_or_else(|| content.guid()),
            fingerprint: content.fingerprint(),
            content,
            is_deleted: deleted == true,
            timestamp_ms: None,
            // An emptied map keeps its memory.
            other_fields: fields.into_iter().collect(),
        })
    }

    pub fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    pub fn key(&self) -> Key {
        Key::Schema(self.subject.clone(), self.number)
    }

    /// The version as the REST API returns it.
    pub fn to_response(&self) -> Value {
        let mut fields = self.to_json();
        fields["ts"] = json!(self.timestamp_ms);
        fields
    }

    /// The fields that the API and the record share.
    pub fn to_json(&self) -> Value {
        let mut fields = self.content.to_json();
        fields["subject"] = json!(self.subject);
        fields["version"] = json!(self.number);
        fields["id"] = json!(self.id);
        fields["guid"] = json!(self.guid);
        fields["deleted"] = json!(self.is_deleted);
        fields
    }

    /// The change that stores it.
    pub fn to_change(&self) -> Change {
        let mut fields = self.to_json();
        for (name, value) in &self.other_fields {
            fields[name] = value.clone();
        }
        (self.key(), Some(fields))
    }
}

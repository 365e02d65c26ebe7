//! The registry's state, which is a function of the records of its topic. Compaction does not change the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::content::Fingerprint;
use crate::error::{Code, Error, Result};
use crate::record::{Change, Key, Record, Setting, Version, integer};
use crate::subject;

/// The version number that selects the latest version.
pub(crate) const LATEST: i32 = -1;

/// Versions by a property. Those that share it are in the order of their records.
#[derive(Clone, Default)]
pub(crate) struct Index<K>(BTreeMap<(K, i64), Arc<Version>>);

impl<K: Ord + Clone> Index<K> {
    pub fn get(&self, key: K) -> impl DoubleEndedIterator<Item = &Version> {
        self.0.range((key.clone(), 0)..=(key, i64::MAX)).map(|(_, version)| &**version)
    }

    fn set(&mut self, key: K, offset: i64, version: Option<&Arc<Version>>) {
        match version {
            Some(version) => self.0.insert((key, offset), Arc::clone(version)),
            None => self.0.remove(&(key, offset)),
        };
    }
}

#[derive(Clone, Default)]
pub(crate) struct State {
    /// By subject and number, each with the offset of its record.
    versions: BTreeMap<(String, i32), (i64, Arc<Version>)>,
    pub by_id: Index<i32>,
    pub by_guid: Index<Uuid>,
    pub by_fingerprint: Index<Fingerprint>,
    by_reference: Index<(String, i32)>,
    /// By context. It includes permanently deleted ids.
    highest_ids: BTreeMap<String, i32>,
    /// Whether retention or an operator has deleted the topic's first records.
    pub is_trimmed: bool,
    /// The contexts with a record of their highest id, which also covers the deleted records.
    recorded_contexts: BTreeSet<String>,
    pub settings: BTreeMap<(Setting, String), Value>,
    /// How older registries have encoded a key. Each spelling needs a tombstone, or its record would outlive ours.
    spellings: BTreeMap<Key, BTreeSet<Bytes>>,
    /// What is wrong with the last record of a key.
    pub unreadable: BTreeMap<Key, String>,
    /// The type of each record that only other registries understand, by its key.
    pub unknown_types: BTreeMap<Vec<u8>, String>,
    /// The offset after the last record with an effect.
    pub revision: i64,
}

impl State {
    pub fn apply(&mut self, offset: i64, timestamp_ms: i64, (spelling, value): &Record) {
        let Some(key) = Key::decode(spelling) else {
            match Key::unknown_type(spelling).filter(|_| value.is_some()) {
                Some(kind) => self.unknown_types.insert(spelling.to_vec(), kind),
                None => self.unknown_types.remove(&spelling[..]),
            };
            return;
        };
        assert!(offset >= self.revision, "records are applied in order");
        self.revision = offset + 1;
        if key.encode() != spelling {
            self.spellings.entry(key.clone()).or_default().insert(spelling.clone());
        }
        let fields = value.as_deref().map(serde_json::from_slice).transpose().map_err(|it| it.to_string());
        match fields.and_then(|fields| self.apply_fields(offset, timestamp_ms, &key, fields)) {
            Ok(()) => self.unreadable.remove(&key),
            Err(why) => {
                self.unreadable.insert(key, format!("The record at offset {offset} is invalid: {why}"))
            }
        };
    }

    fn apply_fields(
        &mut self,
        offset: i64,
        timestamp_ms: i64,
        key: &Key,
        fields: Option<Map<String, Value>>,
    ) -> std::result::Result<(), String> {
        match (key, fields) {
            (Key::Schema(subject, number), Some(fields)) => {
                let version = Version::decode(subject, *number, fields)?;
                self.insert(offset, Version { timestamp_ms: Some(timestamp_ms), ..version });
            }
            (Key::Schema(subject, number), None) => self.remove(subject, *number),
            (Key::Setting(setting, scope), Some(mut fields)) => {
                fields.retain(|name, value| {
                    !value.is_null() && !["subject", "offset", "ts"].contains(&&**name)
                });
                self.settings.insert((*setting, scope.clone()), fields.into());
            }
            (Key::Setting(setting, scope), None) => _ = self.settings.remove(&(*setting, scope.clone())),
            (Key::DeleteSubject(subject), Some(fields)) => {
                let last = fields.get("version").and_then(integer).ok_or("it has no version")?;
                let covered = self.versions(subject, false).filter(|it| it.number <= last);
                for version in covered.cloned().collect::<Vec<_>>() {
                    let (offset, _) = self.versions[&(subject.clone(), version.number)];
                    self.insert(offset, Version { is_deleted: true, ..version });
                }
            }
            (Key::ClearSubject(scope), Some(_)) => {
                for version in self.in_scope(scope).filter(|it| it.is_deleted).cloned().collect::<Vec<_>>() {
                    self.remove(&version.subject, version.number);
                }
            }
            (Key::HighestId(context), Some(fields)) => {
                self.reserve(context, fields.get("id").and_then(integer).ok_or("it has no id")?);
                self.recorded_contexts.insert(context.clone());
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId(_), None) => {}
        }
        Ok(())
    }

    fn reserve(&mut self, context: &str, id: i32) {
        self.highest_ids.insert(context.to_owned(), self.highest_id(context).max(id));
    }

    fn insert(&mut self, offset: i64, version: Version) {
        self.remove(&version.subject, version.number);
        self.reserve(version.context(), version.id);
        let version = Arc::new(version);
        self.index(offset, &version, Some(&version));
        self.versions.insert((version.subject.clone(), version.number), (offset, version));
    }

    fn remove(&mut self, subject: &str, number: i32) {
        if let Some((offset, version)) = self.versions.remove(&(subject.to_owned(), number)) {
            self.index(offset, &version, None);
        }
    }

    fn index(&mut self, offset: i64, version: &Version, entry: Option<&Arc<Version>>) {
        self.by_id.set(version.id, offset, entry);
        self.by_guid.set(version.guid, offset, entry);
        self.by_fingerprint.set(version.fingerprint, offset, entry);
        for reference in &version.content.references {
            let target = subject::qualify(version.context(), &reference.subject);
            self.by_reference.set((target, reference.version), offset, entry);
        }
    }

    /// The records that make these changes.
    pub fn encode(&self, changes: &[Change]) -> Vec<Record> {
        let mut records = Vec::new();
        for (key, value) in changes {
            let spellings = self.spellings.get(key).filter(|_| value.is_none());
            records.extend(spellings.into_iter().flatten().map(|spelling| (spelling.clone(), None)));
            records.push((key.encode(), value.as_ref().map(|value| value.to_string().into())));
        }
        records
    }

    /// Whether the change is in effect.
    pub fn reflects(&self, (key, value): &Change) -> bool {
        match key {
            Key::Schema(subject, number) => {
                self.version(subject, *number, true).ok().and_then(|it| it.to_change().1) == *value
            }
            Key::Setting(setting, scope) => self.setting(*setting, scope) == value.as_ref(),
            Key::DeleteSubject(subject) => self.versions(subject, false).next().is_none(),
            Key::ClearSubject(_) | Key::HighestId(_) => true,
        }
    }

    /// Fails if a record could not be read, because it may hold an id.
    pub fn check_complete(&self) -> Result<()> {
        let Some(problem) = self.unreadable.values().next() else { return Ok(()) };
        Err(Code::Store.error(format!("{problem}; produce a valid value or a tombstone with its key")))
    }

    /// Whether every id of `earlier` has the same schema here, or is at least never assigned again.
    pub fn continues(&self, earlier: &State) -> bool {
        let is_kept = |it: &Version| {
            let [old, new] =
                [earlier, self].map(|state| Some(state.schema(it.context(), it.id)?.fingerprint));
            new.is_none() || new == old
        };
        earlier.highest_ids.iter().all(|(context, id)| self.highest_id(context) >= *id)
            && earlier.with_prefix("").all(is_kept)
    }

    pub fn highest_id(&self, context: &str) -> i32 {
        self.highest_ids.get(context).copied().unwrap_or(0)
    }

    /// Fails if a deleted record may have had a higher id.
    pub fn proven_highest_id(&self, context: &str) -> Result<i32> {
        if !self.is_trimmed || self.recorded_contexts.contains(context) {
            return Ok(self.highest_id(context));
        }
        Err(Code::Store.error(format!(
            "The topic's first records were deleted, so the highest id is unknown; restore the topic, or \
             produce the key {} with the value {{\"id\":N}}, where N exceeds every id ever used",
            String::from_utf8_lossy(&Key::HighestId(context.to_owned()).encode())
        )))
    }

    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        self.highest_ids.keys().map(String::as_str)
    }

    /// A consumer sends an unqualified subject, which selects the first context in which that subject has the id.
    pub fn context_of<'a>(&'a self, id: i32, hint: &'a str) -> Option<&'a str> {
        let has_id =
            |context: &&str| self.versions(&subject::qualify(context, hint), true).any(|it| it.id == id);
        match subject::split(hint) {
            ("", name) if !name.is_empty() => self.contexts().find(has_id),
            (context, _) => Some(context),
        }
    }

    /// If another registry has assigned an id twice, the later record counts, as it did there.
    pub fn schema(&self, context: &str, id: i32) -> Option<&Version> {
        self.by_id.get(id).rfind(|it| it.context() == context)
    }

    pub fn versions<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let all = self.versions.range((subject.to_owned(), i32::MIN)..=(subject.to_owned(), i32::MAX));
        all.map(|(_, (_, version))| &**version).filter(move |it| with_deleted || !it.is_deleted)
    }

    pub fn version(&self, subject: &str, number: i32, with_deleted: bool) -> Result<&Version> {
        let latest = self.versions(subject, with_deleted).next_back().ok_or_else(|| no_subject(subject))?;
        let found = match number {
            LATEST => Some(latest),
            _ => self.versions.get(&(subject.to_owned(), number)).map(|(_, version)| &**version),
        };
        let missing = || Code::VersionNotFound.error(format!("Version {number} of '{subject}' not found"));
        found.filter(|it| with_deleted || !it.is_deleted).ok_or_else(missing)
    }

    /// All versions of the subjects that start with `prefix`, in order.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Version> {
        let rest = self.versions.range((prefix.to_owned(), i32::MIN)..).map(|(_, (_, version))| &**version);
        rest.take_while(move |it| it.subject.starts_with(prefix))
    }

    /// All versions of a subject or of a context.
    pub fn in_scope<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        self.with_prefix(scope).filter(move |it| it.subject == scope || it.context() == scope)
    }

    pub fn referrers(&self, version: &Version) -> impl Iterator<Item = &Version> {
        self.by_reference.get((version.subject.clone(), version.number))
    }

    /// The fields that are set for exactly this scope.
    pub fn setting(&self, setting: Setting, scope: &str) -> Option<&Value> {
        self.settings.get(&(setting, scope.to_owned()))
    }
}

pub(crate) fn no_subject(subject: &str) -> Error {
    Code::SubjectNotFound.error(format!("Subject '{subject}' not found"))
}

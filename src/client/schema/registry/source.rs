//! Fetches a schema with all that it references, to decode or encode records.

use std::collections::HashSet;
use std::sync::PoisonError;

use reqwest::Method;
use uuid::Uuid;

use super::{Document, Reference, Registry, RegistryError, percent_encoded};
use crate::schema::cache::FAILURE_MS;
use ringlog_platform::clock::monotonic_ms;
use ringlog_schema::{NAME_BYTES_MAX, SOURCE_BYTES_MAX};

/// The limits for one schema together with all that it references.
const REFERENCES_MAX: usize = 500;
const FETCH_MS_MAX: u64 = 60_000;

#[derive(Debug, Clone, Copy)]
pub enum Lookup<'a> {
    /// The subject of the record selects the context, as with Confluent's deserializers.
    Id(u32, &'a str),
    Guid(Uuid),
    /// The latest version of this subject.
    Latest(&'a str),
}

impl Registry {
    /// Returns `None` if the registry has no such schema or subject.
    pub(crate) fn find(&self, lookup: Lookup) -> Result<Option<Document>, RegistryError> {
        let (path, id) = match lookup {
            Lookup::Id(id, subject) => {
                (format!("schemas/ids/{id}?subject={}", percent_encoded(subject)), Some(id))
            }
            Lookup::Guid(guid) => (format!("schemas/guids/{guid}"), None),
            Lookup::Latest(subject) => {
                (format!("subjects/{}/versions/latest", percent_encoded(subject)), None)
            }
        };
        Ok(self.document(&path)?.map(|document| Document { id: id.or(document.id), ..document }))
    }

    /// The name and text of every direct or indirect reference, each after its own references.
    pub(crate) fn references(&self, root: &Document) -> Result<Vec<(String, String)>, RegistryError> {
        let mut fetch = Fetch {
            registry: self,
            deadline_ms: monotonic_ms() + FETCH_MS_MAX,
            bytes: 0,
            seen: HashSet::new(),
            references: Vec::new(),
        };
        fetch.resolve(root)?;
        Ok(fetch.references)
    }

    fn document(&self, path: &str) -> Result<Option<Document>, RegistryError> {
        let outage = || self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((error, _)) = outage().as_ref().filter(|(_, ms)| monotonic_ms() < ms + FAILURE_MS) {
            return Err(error.clone());
        }
        let response = self.send(&Method::GET, path, None, SOURCE_BYTES_MAX);
        let response = response.inspect_err(|error| *outage() = Some((error.clone(), monotonic_ms())))?;
        super::optional(response)
    }
}

/// The requests for the references of one schema.
struct Fetch<'a> {
    registry: &'a Registry,
    deadline_ms: u64,
    bytes: usize,
    seen: HashSet<String>,
    references: Vec<(String, String)>,
}

impl Fetch<'_> {
    fn resolve(&mut self, document: &Document) -> Result<(), RegistryError> {
        let size = |it: &Reference| size_of::<Reference>() + it.name.len() + it.subject.len();
        self.bytes += document.schema.len() + document.references.iter().map(size).sum::<usize>();
        if self.bytes > SOURCE_BYTES_MAX {
            return Err(format!("it is larger than {} MiB", SOURCE_BYTES_MAX >> 20).into());
        }
        for Reference { name, subject, version } in &document.references {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX {
                return Err(format!("it has more than {REFERENCES_MAX} references").into());
            }
            if monotonic_ms() > self.deadline_ms {
                return Err(format!("its references took more than {} s", FETCH_MS_MAX / 1000).into());
            }
            if subject.len() > NAME_BYTES_MAX {
                return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes").into());
            }
            // A plain name is in the context of the schema that has the reference.
            let context = document.subject.as_deref().and_then(|it| it.strip_prefix(":.")?.split_once(':'));
            let subject = &match context {
                Some((context, _)) if !subject.starts_with(":.") => format!(":.{context}:{subject}"),
                _ => subject.clone(),
            };
            // Records outlive the soft deletion of their schemas.
            let path = format!("subjects/{}/versions/{version}?deleted=true", percent_encoded(subject));
            let missing = || format!("the registry has no version {version} of the subject {subject}");
            let referenced = self.registry.document(&path)?.ok_or_else(missing)?;
            self.resolve(&referenced)?;
            self.references.push((name.clone(), referenced.schema));
        }
        Ok(())
    }
}

//! An object store in memory, for tests. Their hosts add the faults.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::{LIST_PAGE_MAX, Listed, ObjectName, StoreError, StoreErrorKind, StoreReply, StoreRequest};

/// A store that never fails.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    /// The contents, which a test may inspect or damage.
    pub objects: BTreeMap<ObjectName, Bytes>,
}

impl MemoryStore {
    /// Serves a request.
    ///
    /// # Panics
    /// If a `Put` would change an object.
    pub fn execute(&mut self, request: &StoreRequest) -> Result<StoreReply, StoreError> {
        match request {
            StoreRequest::PutIfAbsent { name, .. } if self.objects.contains_key(name) => {
                Err(StoreError::new(StoreErrorKind::AlreadyExists, format!("{name} already exists")))
            }
            StoreRequest::Put { name, payload } | StoreRequest::PutIfAbsent { name, payload } => {
                let bytes = Bytes::from(payload.0.concat());
                let old = self.objects.insert(name.clone(), bytes.clone());
                assert!(old.is_none_or(|old| old == bytes), "{name} was overwritten");
                Ok(StoreReply::Done)
            }
            StoreRequest::Get { name, range } => {
                let missing = || StoreError::new(StoreErrorKind::NotFound, format!("{name} does not exist"));
                let bytes = self.objects.get(name).ok_or_else(missing)?;
                let range = range.clone().unwrap_or(0..u64::MAX);
                let end = range.end.min(bytes.len() as u64);
                Ok(StoreReply::Data(bytes.slice(range.start.min(end) as usize..end as usize)))
            }
            StoreRequest::List { directory, after, limit } => {
                let prefix = format!("{directory}/");
                let after = after.as_ref().map_or(directory, |after| after.max(directory));
                let page = (self.objects.range((Bound::Excluded(after), Bound::Unbounded)))
                    .filter(|(name, _)| name.as_str().starts_with(&prefix))
                    .take(LIST_PAGE_MAX.min(*limit))
                    .map(|(name, bytes)| Listed { name: name.clone(), bytes: bytes.len() as u64 });
                Ok(StoreReply::Listed(page.collect()))
            }
            StoreRequest::Delete { names } => {
                for name in names {
                    self.objects.remove(name);
                }
                Ok(StoreReply::Done)
            }
        }
    }
}

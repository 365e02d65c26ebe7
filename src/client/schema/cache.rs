//! Compiled schemas, and failures to get them, by schema id.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ringlog_schema::{Format, Schema};

use super::{DecodeError, SchemaId};

/// How long a failure is reused. A schema never changes, so it does not expire.
pub(super) const FAILURE_MS: u64 = 30_000;
/// The cache is emptied when the estimated size of what was added exceeds this.
pub(super) const BYTES_MAX: usize = 256 << 20;
pub(super) const SESSION_BYTES_MAX: usize = 32 << 20;
const ENTRY_BYTES: usize = 4 << 10;
/// Each descriptor pool has its own copy of the well-known types.
const POOL_BYTES: usize = 512 << 10;
/// The estimated size of a compiled schema, per byte of its text.
const BYTES_PER_TEXT_BYTE: usize = 64;

/// An id and the subject of its records, which selects the context of the id.
type Key = (SchemaId, String);

/// A result and its time. Only the callers that need this schema wait while it loads.
type Entry = Arc<OnceLock<(Result<Arc<Schema>, DecodeError>, u64)>>;

#[derive(Debug)]
pub(super) struct Cache {
    state: Mutex<State>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct State {
    entries: HashMap<Key, Entry>,
    bytes: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Cache {
        Cache { state: Mutex::default(), bytes_max }
    }

    pub(super) fn get(
        &self,
        key: Key,
        now_ms: impl Fn() -> u64,
        load: impl FnOnce() -> Result<Schema, DecodeError>,
    ) -> Result<Arc<Schema>, DecodeError> {
        let entry = {
            let mut state = self.lock();
            let entry = state.entries.entry(key.clone()).or_default();
            if matches!(entry.get(), Some((Err(_), failed_ms)) if now_ms() >= failed_ms + FAILURE_MS) {
                *entry = Entry::default();
            }
            Arc::clone(entry)
        };
        let (result, _) = entry.get_or_init(|| {
            let loaded = load();
            let schema_bytes = loaded.as_ref().map_or(0, |schema| {
                let pool_bytes = if schema.format() == Format::Protobuf { POOL_BYTES } else { 0 };
                schema.source_bytes * BYTES_PER_TEXT_BYTE + pool_bytes
            });
            self.charge(&key, ENTRY_BYTES + schema_bytes);
            (loaded.map(Arc::new), now_ms())
        });
        result.clone()
    }

    fn charge(&self, key: &Key, bytes: usize) {
        let mut state = self.lock();
        state.bytes += bytes;
        if state.bytes > self.bytes_max {
            state.entries.retain(|other, _| other == key);
            state.bytes = bytes;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Key = (SchemaId::Number(1), String::new());

    fn unknown() -> Result<Schema, DecodeError> {
        Err(DecodeError::UnknownSchema(ID.0))
    }

    #[test]
    fn failures_expire_and_schemas_do_not() {
        let (cache, found) = (Cache::new(BYTES_MAX), || Ok(Schema::parse(Format::Json, "{}", &[]).unwrap()));
        assert!(cache.get(ID, || 0, unknown).is_err());
        assert!(cache.get(ID, || FAILURE_MS - 1, found).is_err());
        assert!(cache.get(ID, || FAILURE_MS, found).is_ok());
        assert!(cache.get(ID, || 100 * FAILURE_MS, unknown).is_ok());
    }

    #[test]
    fn a_full_cache_keeps_only_the_newest_entry() {
        let cache = Cache::new(BYTES_MAX);
        for id in 0..=BYTES_MAX / ENTRY_BYTES {
            cache.get((SchemaId::Number(id as u32), String::new()), || 0, unknown).unwrap_err();
        }
        assert_eq!(cache.lock().entries.len(), 1);
    }
}

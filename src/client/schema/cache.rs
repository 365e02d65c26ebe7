//! Compiled schemas, and failures to get them, by schema id.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::{DecodeError, Schema};

/// How long a failure is reused. A schema never changes, so it does not expire.
pub(super) const FAILURE_MS: u64 = 30_000;
/// The cache is emptied when the estimated size of what was added exceeds this.
const BYTES_MAX: usize = 256 << 20;
const ENTRY_BYTES: usize = 4 << 10;
/// Each descriptor pool has its own copy of the well-known types.
const POOL_BYTES: usize = 512 << 10;
/// The estimated size of a compiled schema, per byte of its text.
const BYTES_PER_TEXT_BYTE: usize = 32;

/// A result and its time. Only the callers that need this schema wait while it loads.
type Entry = Arc<OnceLock<(Result<Arc<Schema>, DecodeError>, u64)>>;

#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: HashMap<u32, Entry>,
    bytes: usize,
}

impl Cache {
    /// `load` returns the schema and the size of its text.
    pub(super) fn get(
        &self,
        id: u32,
        now_ms: impl Fn() -> u64,
        load: impl FnOnce() -> Result<(Schema, usize), DecodeError>,
    ) -> Result<Arc<Schema>, DecodeError> {
        let entry = {
            let mut state = self.lock();
            let entry = state.entries.entry(id).or_default();
            if matches!(entry.get(), Some((Err(_), failed_ms)) if now_ms() >= failed_ms + FAILURE_MS) {
                *entry = Entry::default();
            }
            Arc::clone(entry)
        };
        let (result, _) = entry.get_or_init(|| {
            let loaded = load();
            let schema_bytes = match &loaded {
                Ok((Schema::Avro(_), text)) => text * BYTES_PER_TEXT_BYTE,
                Ok((Schema::Protobuf(_), text)) => text * BYTES_PER_TEXT_BYTE + POOL_BYTES,
                Ok((Schema::Json, _)) | Err(_) => 0,
            };
            self.charge(id, ENTRY_BYTES + schema_bytes);
            (loaded.map(|(schema, _)| Arc::new(schema)), now_ms())
        });
        result.clone()
    }

    fn charge(&self, id: u32, bytes: usize) {
        let mut state = self.lock();
        state.bytes += bytes;
        if state.bytes > BYTES_MAX {
            state.entries.retain(|other, _| *other == id);
            state.bytes = bytes;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown() -> Result<(Schema, usize), DecodeError> {
        Err(DecodeError::UnknownSchema(1))
    }

    #[test]
    fn failures_expire_and_schemas_do_not() {
        let (cache, found) = (Cache::default(), || Ok((Schema::Json, 2)));
        assert!(cache.get(1, || 0, unknown).is_err());
        assert!(cache.get(1, || FAILURE_MS - 1, found).is_err());
        assert!(cache.get(1, || FAILURE_MS, found).is_ok());
        assert!(cache.get(1, || 100 * FAILURE_MS, unknown).is_ok());
    }

    #[test]
    fn a_full_cache_keeps_only_the_newest_entry() {
        let cache = Cache::default();
        for id in 0..=BYTES_MAX / ENTRY_BYTES {
            cache.get(id as u32, || 0, unknown).unwrap_err();
        }
        assert_eq!(cache.lock().entries.len(), 1);
    }
}

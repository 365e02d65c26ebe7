//! Bounds the memory of request bodies. Parsed JSON can be a hundred times larger than its text, and any user can send it.

use std::sync::Arc;

use axum::body::{Body, HttpBody, to_bytes};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use ringlog_machine::cluster::security::sasl::TOKEN_BYTES_MAX;
use ringlog_server::http::acquire;

/// Every connection may hold a body of this size, which fits a login with the longest token.
pub(crate) const SMALL_BYTES_MAX: usize = TOKEN_BYTES_MAX + (4 << 10);
pub(crate) const LARGE_BYTES_MAX: usize = 16 << 20;
const LARGE_BODIES_MAX: usize = 4;
/// Enough for an offset reset of 100,000 partitions.
const PARSED_BYTES_MAX: u32 = 160 << 20;
const PARSED_TOTAL_BYTES_MAX: usize = 256 << 20;

pub(crate) struct Bodies {
    large: Arc<Semaphore>,
    parsed: Arc<Semaphore>,
}

/// A body, with the memory to parse it.
pub(crate) struct Received {
    bytes: Bytes,
    _permits: (Option<OwnedSemaphorePermit>, OwnedSemaphorePermit),
}

impl Received {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Bodies {
    pub fn new() -> Bodies {
        let [large, parsed] = [LARGE_BODIES_MAX, PARSED_TOTAL_BYTES_MAX].map(Semaphore::new).map(Arc::new);
        Bodies { large, parsed }
    }

    /// Waits while other requests use the memory. An error means that the body is too large.
    pub async fn read(&self, body: Body, bytes_max: usize) -> Result<Received, String> {
        let length = body.size_hint().upper().unwrap_or(u64::MAX).min(bytes_max as u64);
        let large = if length > SMALL_BYTES_MAX as u64 { Some(acquire(&self.large).await) } else { None };
        let bytes = to_bytes(body, bytes_max)
            .await
            .map_err(|_| format!("the request is incomplete or larger than {} KiB", bytes_max >> 10))?;
        let cost = parsed_bytes(&bytes).ok_or_else(|| {
            format!("the request's JSON needs more than {} MiB of memory", PARSED_BYTES_MAX >> 20)
        })?;
        let parsed = Arc::clone(&self.parsed).acquire_many_owned(cost).await.expect("no semaphore is closed");
        Ok(Received { bytes, _permits: (large, parsed) })
    }
}

/// Estimates the size of `json` as a `serde_json::Value`. Returns `None` beyond the limit.
fn parsed_bytes(json: &[u8]) -> Option<u32> {
    let (mut total, mut in_string, mut is_escaped) = (0, false, false);
    for &byte in json {
        total += match (in_string, byte) {
            // A node of a B-tree.
            (false, b'{') => 640,
            (false, b'[' | b',') => 128,
            _ => 1,
        };
        if total > PARSED_BYTES_MAX {
            return None;
        }
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn many_values_wait_for_memory_or_are_refused() {
        let bodies = Bodies::new();
        let read = |json: String| block_on(poll_once(bodies.read(json.into(), LARGE_BYTES_MAX)));
        let objects = "{},".repeat(200_000);
        let first = read(format!("[{objects}0]")).unwrap().unwrap();
        assert!(read(format!("[{objects}0]")).is_none());
        assert!(read(format!(r#"["\"{objects}{objects}"]"#)).unwrap().is_ok(), "a string is one value");
        drop(first);
        assert!(read(format!("[{objects}0]")).unwrap().is_ok());
        assert!(read(format!(r#"["\\",{objects}{objects}0]"#)).unwrap().is_err());
    }
}

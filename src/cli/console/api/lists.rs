//! Long lists: filtering, paging, and each session's cache of topic and group names.
//!
//! Kafka's APIs cannot list a page of names. A list is therefore reused for a time proportional to its length, which
//! gives a viewer the same cost in a large cluster as in a small one. The visible rows are always described afresh.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Session};
use crate::console::lock;
use crate::group::listing::Listing;
use crate::topic::Catalog;
use ringlog_client::client::Client;
use ringlog_server::clock::monotonic_ms;

/// A list is reused for one millisecond per partition or group, up to this time.
const REUSE_MS_MAX: u64 = 15_000;
/// A list that was requested this soon after a change may come from a broker that has not applied it.
const SETTLE_MS: u64 = 1_000;

struct Cache<T> {
    list: Option<Arc<T>>,
    expires_ms: u64,
    settled_ms: u64,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Cache { list: None, expires_ms: 0, settled_ms: 0 }
    }
}

impl<T> Cache<T> {
    fn get(&self, now_ms: u64) -> Option<Arc<T>> {
        self.list.clone().filter(|_| now_ms < self.expires_ms)
    }

    fn put(&mut self, requested_ms: u64, length: usize, list: T) -> Arc<T> {
        let list = Arc::new(list);
        if requested_ms >= self.settled_ms {
            self.list = Some(Arc::clone(&list));
            self.expires_ms = requested_ms + REUSE_MS_MAX.min(length as u64);
        }
        list
    }

    fn invalidate(&mut self, now_ms: u64) {
        (self.list, self.settled_ms) = (None, now_ms + SETTLE_MS);
    }
}

#[derive(Default)]
struct Lists {
    topics: Mutex<Cache<Catalog>>,
    groups: Mutex<Cache<Listing>>,
}

pub(super) fn topics(session: &Session, client: &mut Client) -> Result<Arc<Catalog>> {
    let (lists, now_ms) = (session.state::<Lists>(), monotonic_ms());
    if let Some(catalog) = lock(&lists.topics).get(now_ms) {
        return Ok(catalog);
    }
    let catalog = Catalog::fetch(client)?;
    Ok(lock(&lists.topics).put(now_ms, catalog.partitions, catalog))
}

pub(super) fn groups(session: &Session, client: &mut Client) -> Result<Arc<Listing>> {
    let (lists, now_ms) = (session.state::<Lists>(), monotonic_ms());
    if let Some(listing) = lock(&lists.groups).get(now_ms) {
        return Ok(listing);
    }
    let listing = Listing::fetch_available(client)?;
    Ok(lock(&lists.groups).put(now_ms, listing.groups.len(), listing))
}

/// Drops the cached lists, and returns the response to a change.
pub(super) fn changed(session: &Session) -> Value {
    let (lists, now_ms) = (session.state::<Lists>(), monotonic_ms());
    lock(&lists.topics).invalidate(now_ms);
    lock(&lists.groups).invalidate(now_ms);
    json!({})
}

/// Tests whether a text contains the parameter `filter`, ignoring case.
pub(super) fn filter(params: &Params) -> Result<impl Fn(&str) -> bool> {
    let wanted = params.optional_text("filter")?.unwrap_or_default().trim().to_lowercase();
    Ok(move |text: &str| wanted.is_empty() || text.to_lowercase().contains(&wanted))
}

/// The requested page of the rows in which one of the `keys` matches the filter.
pub(super) fn page(params: &Params, rows: &[Value], keys: &[&str]) -> Result<Value> {
    let matches = filter(params)?;
    let is_wanted = |row: &&Value| keys.iter().any(|key| matches(row[*key].as_str().unwrap_or_default()));
    let rows: Vec<&Value> = rows.iter().filter(is_wanted).collect();
    Ok(json!({ "rows": params.page(&rows)?, "total": rows.len() }))
}

/// Replaces a list in a document with its length, and returns it.
pub(super) fn take(list: &mut Value) -> Vec<Value> {
    let items = list.as_array_mut().map(std::mem::take).unwrap_or_default();
    *list = json!(items.len());
    items
}

/// A parameter that is a list with at least one item.
pub(super) fn items<'a>(params: &'a Params, name: &str) -> Result<&'a [Value]> {
    let items = params.0[name].as_array().filter(|items| !items.is_empty());
    items.map(Vec::as_slice).ok_or_else(|| ApiError::invalid(format!("`{name}` must list at least one item")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_list_is_reused_for_longer_up_to_the_limit() {
        let mut cache = Cache::default();
        for (length, reuse_ms) in [(100, 100), (10_000, 10_000), (1_000_000, REUSE_MS_MAX)] {
            cache.put(5, length, ());
            assert!(cache.get(4 + reuse_ms).is_some() && cache.get(5 + reuse_ms).is_none(), "{length}");
        }
    }

    #[test]
    fn a_list_that_may_predate_a_change_is_not_reused() {
        let mut cache = Cache::default();
        cache.put(0, 10_000, ());
        cache.invalidate(50);
        for requested_ms in [40, 60] {
            cache.put(requested_ms, 10_000, ());
            assert!(cache.get(70).is_none());
        }
        cache.put(50 + SETTLE_MS, 10_000, ());
        assert!(cache.get(2_000).is_some());
    }

    #[test]
    fn the_total_counts_the_matches_on_all_pages() {
        let rows = ["Äa", "b", "äc", "äd"].map(|name| json!({ "name": name }));
        let params = Params(json!({ "filter": " Ä", "offset": 1, "limit": 1 }));
        assert_eq!(
            page(&params, &rows, &["name"]).unwrap(),
            json!({ "rows": [{ "name": "äc" }], "total": 3 })
        );
    }
}

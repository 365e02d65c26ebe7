//! Long lists: filtering, sorting, paging, and each session's cache of topic and group names.
//!
//! Kafka's APIs cannot list a page of names. A list is therefore reused for a time proportional to its length, which
//! gives a viewer the same cost in a large cluster as in a small one. The visible rows are always described afresh.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Session};
use crate::cluster;
use crate::console::lock;
use crate::group::listing::{self, Listing};
use crate::topic::{self, Catalog};
use ringlog_client::kafka::Client;
use ringlog_platform::clock::monotonic_ms;

/// A list is reused for one millisecond per partition or group, up to this time.
const REUSE_MS_MAX: u64 = 15_000;
/// A list that was requested this soon after a change may come from a broker that has not applied it.
const SETTLE_MS: u64 = 1_000;
/// How long the health of groups is reused. It costs every broker a scrape.
const HEALTH_REUSE_MS: usize = 5_000;
/// The most topics or groups that one request describes.
const BATCH_MAX: usize = 1_000;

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
    topic_summaries: Mutex<Cache<Summaries>>,
    group_summaries: Mutex<Cache<Summaries>>,
    lagging_groups: Mutex<Cache<Vec<(String, String)>>>,
}

/// The rows of a whole list by name. Only sorting by a figure and a topic's consumers need them.
pub(super) type Summaries = BTreeMap<String, Value>;

/// `fetch` also returns the length of its list.
fn cached<T>(cache: &Mutex<Cache<T>>, fetch: impl FnOnce() -> Result<(usize, T)>) -> Result<Arc<T>> {
    let now_ms = monotonic_ms();
    if let Some(list) = lock(cache).get(now_ms) {
        return Ok(list);
    }
    let (length, list) = fetch()?;
    Ok(lock(cache).put(now_ms, length, list))
}

pub(super) fn topics(session: &Session, client: &mut Client) -> Result<Arc<Catalog>> {
    cached(&session.state::<Lists>().topics, || Ok(Catalog::fetch(client).map(|it| (it.partitions, it))?))
}

pub(super) fn groups(session: &Session, client: &mut Client) -> Result<Arc<Listing>> {
    cached(&session.state::<Lists>().groups, || {
        Ok(Listing::fetch_available(client).map(|it| (it.groups.len(), it))?)
    })
}

pub(super) fn topic_summaries(session: &Session, client: &mut Client) -> Result<Arc<Summaries>> {
    cached(&session.state::<Lists>().topic_summaries, || {
        let (topics, mut all) = (client.retry(Client::all_topics)?, Summaries::new());
        for batch in topics.chunks(BATCH_MAX) {
            all.extend(batch.iter().map(|it| it.name.clone()).zip(topic::summaries(client, batch)?));
        }
        Ok((topics.iter().map(|topic| topic.partitions.len()).sum(), all))
    })
}

pub(super) fn group_summaries(
    session: &Session,
    client: &mut Client,
    of: &Listing,
) -> Result<Arc<Summaries>> {
    cached(&session.state::<Lists>().group_summaries, || {
        let mut all = Summaries::new();
        for batch in of.groups.iter().collect::<Vec<_>>().chunks(BATCH_MAX) {
            all.extend(
                batch.iter().map(|it| it.name().to_owned()).zip(listing::summaries(client, batch, None)?),
            );
        }
        Ok((all.len(), all))
    })
}

/// Adds `is_behind` to the rows of groups: whether the cluster's health report names the group, in `topic` or in any.
pub(super) fn mark_behind(session: &Session, client: &mut Client, rows: &mut [Value], topic: Option<&str>) {
    let may_be_behind = |row: &Value| row["lag"].as_i64().is_some_and(|lag| lag > cluster::HARMLESS_LAG_MAX);
    let fetch = || Ok((HEALTH_REUSE_MS, cluster::lagging_groups(client)?));
    let lagging =
        rows.iter().any(may_be_behind).then(|| cached(&session.state::<Lists>().lagging_groups, fetch));
    let lagging = lagging.and_then(Result::ok).unwrap_or_default();
    for row in rows {
        let is_named =
            lagging.iter().any(|it| row["group"] == it.0 && topic.is_none_or(|topic| topic == it.1));
        row["is_behind"] = json!(is_named && may_be_behind(row));
    }
}

/// The order that the parameters `sort` and `descending` select. `sort` is a key of the rows, or a path such as `a/b`.
pub(super) struct Order<'a> {
    key: Option<&'a str>,
    is_descending: bool,
}

impl Order<'_> {
    pub fn of(params: &Params) -> Result<Order<'_>> {
        Ok(Order { key: params.optional_text("sort")?, is_descending: params.flag("descending") })
    }

    /// Equal rows keep their order, and unknown values come last in both directions.
    pub fn sort<T: Borrow<Value>>(&self, rows: &mut [T]) {
        if self.key.is_some() {
            rows.sort_by(|a, b| self.compare(self.value(a.borrow()), self.value(b.borrow())));
        }
    }

    /// Sorts items that are in the order of their names, whose key is `name_key`. Only other keys need the `summaries`.
    pub fn sort_named<T: Copy>(
        &self,
        items: &mut Vec<T>,
        (name_key, name): (&str, fn(&T) -> &str),
        summaries: impl FnOnce() -> Result<Arc<Summaries>>,
    ) -> Result<()> {
        if self.key.is_some_and(|key| key != name_key) {
            let all = summaries()?;
            let value = |item| all.get(name(item)).map_or(&Value::Null, |row| self.value(row));
            let mut keyed: Vec<_> = items.iter().map(|item| (value(item), *item)).collect();
            keyed.sort_by(|a, b| self.compare(a.0, b.0));
            *items = keyed.into_iter().map(|(_, item)| item).collect();
        } else if self.is_descending {
            items.reverse();
        }
        Ok(())
    }

    fn value<'v>(&self, row: &'v Value) -> &'v Value {
        self.key.unwrap_or_default().split('/').fold(row, |value, key| &value[key])
    }

    fn compare(&self, a: &Value, b: &Value) -> Ordering {
        // Integers decide between offsets that are equal as floats.
        let [left, right] = [a, b].map(|value| (value.as_f64(), value.as_i64(), value.as_str()));
        let order = left.partial_cmp(&right).expect("JSON has no NaN");
        a.is_null().cmp(&b.is_null()).then(if self.is_descending { order.reverse() } else { order })
    }
}

/// Drops the cached lists, and returns the response to a change.
pub(super) fn changed(session: &Session) -> Value {
    let (lists, now_ms) = (session.state::<Lists>(), monotonic_ms());
    lock(&lists.topics).invalidate(now_ms);
    lock(&lists.groups).invalidate(now_ms);
    lock(&lists.topic_summaries).invalidate(now_ms);
    lock(&lists.group_summaries).invalidate(now_ms);
    lock(&lists.lagging_groups).invalidate(now_ms);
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
    let mut rows: Vec<&Value> = rows.iter().filter(is_wanted).collect();
    Order::of(params)?.sort(&mut rows);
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
    fn sorting_is_numeric_and_exact_and_puts_unknown_values_last() {
        let rows = [None, Some(i64::MAX), Some(10), Some(i64::MAX - 1), Some(9)]
            .map(|lag| json!({ "a": { "lag": lag } }));
        for (descending, order) in [(false, [2, 3, 1, 0]), (true, [3, 2, 4, 0])] {
            let params = Params(json!({ "sort": "a/lag", "descending": descending, "offset": 1 }));
            assert_eq!(page(&params, &rows, &["name"]).unwrap()["rows"], json!(order.map(|at| &rows[at])));
        }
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

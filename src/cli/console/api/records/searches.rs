//! A session's searches. Browsing is a search without conditions, and the tail is a search of the new offsets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use uuid::Uuid;

use super::cursor::Cursor;
use super::results::Results;
use super::{ApiError, Params, Result, Session, query};
use crate::console::lock;
use ringlog_client::search::{Connections, Warnings, search};
use ringlog_client::units::Position;
use ringlog_transfer::search::{Order, Plan};

/// Another search replaces the one that was polled least recently.
const SEARCHES_MAX: usize = 8;
/// A search ends after this long without a poll. Browsers may run the timers of a hidden page only once a minute.
const UNPOLLED_MS: u64 = 120_000;
const TAIL_ROWS: u64 = 200;
/// One poll of the tail skips what it has not reached in this time.
const TAIL_MS: u64 = 5_000;
const TAIL_RETRY_MS: u64 = 500;

#[derive(Default)]
struct Searches(Mutex<BTreeMap<String, Arc<Results>>>);

impl Searches {
    fn insert(&self, results: Arc<Results>) -> String {
        let (mut all, id) = (lock(&self.0), Uuid::new_v4().to_string());
        if all.len() >= SEARCHES_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, it)| it.deadline_ms()).map(|(id, _)| id.clone())
            && let Some(evicted) = all.remove(&oldest)
        {
            evicted.cancel();
        }
        all.insert(id.clone(), results);
        id
    }

    fn get(&self, id: &str) -> Option<Arc<Results>> {
        lock(&self.0).get(id).cloned()
    }
}

impl Drop for Searches {
    fn drop(&mut self) {
        lock(&self.0).values().for_each(|results| results.cancel());
    }
}

pub(super) fn start(session: &Session, params: &Params) -> Result<Value> {
    let (topic_id, mut query) = query::parse(session, params)?;
    if let Some(cursor) = Cursor::of(params)? {
        if cursor.topic_id != topic_id {
            return Err(ApiError::not_found("the topic was deleted and created again; search again"));
        }
        cursor.apply(&mut query.targets);
    }
    let results = Arc::new(Results::new(topic_id, session.decoder.clone(), UNPOLLED_MS));
    let id = session.state::<Searches>().insert(Arc::clone(&results));
    let (client, connections) = (session.new_client(), session.state::<Connections>());
    let warnings = Warnings::new(&query::conditions(params)?, session.decoder.is_some());
    let warnings = if params.flag("has_matches") { warnings.after_match() } else { warnings };
    let topics = [params.text("topic")?.to_owned()];
    let work = move || {
        let summary = search(&client, &connections, query, &mut &*results);
        results.finish(
            &summary,
            summary.as_ref().map(|it| warnings.list(&client, &topics, it)).unwrap_or_default(),
        );
    };
    let spawned = thread::Builder::new().name("console-search".into()).spawn(work);
    spawned.map_err(|error| ApiError::busy(format!("cannot start a thread: {error}")))?;
    document(session, &id, 0)
}

pub(super) fn poll(session: &Session, params: &Params) -> Result<Value> {
    document(session, params.text("id")?, params.optional_number("have")?.unwrap_or(0))
}

fn document(session: &Session, id: &str, have: usize) -> Result<Value> {
    let evicted =
        || ApiError::not_found(format!("a session keeps only {SEARCHES_MAX} searches; search again"));
    let results = session.state::<Searches>().get(id).ok_or_else(evicted)?;
    results.renew(UNPOLLED_MS);
    let mut document = results.document(have);
    if let Some(error) = document["error"].as_str() {
        return Err(ApiError::failed(error));
    }
    document["id"] = id.into();
    Ok(document)
}

pub(super) fn cancel(session: &Session, params: &Params) -> Result<Value> {
    if let Some(results) = session.state::<Searches>().get(params.text("id")?) {
        results.cancel();
    }
    Ok(json!({}))
}

/// Returns the newest records since the cursor, and counts the offsets that it skips.
pub(super) fn tail(session: &Session, params: &Params) -> Result<Value> {
    let (topic_id, mut query) = query::parse(session, params)?;
    query.plan =
        Plan { order: Order::Newest, count: TAIL_ROWS, retry_timeout_ms: TAIL_RETRY_MS, ..query.plan };
    query.from = Position::Earliest;
    let cursor = Cursor::of(params)?;
    for target in &mut query.targets {
        target.start = match &cursor {
            // A start beyond the end becomes the end.
            None => Some(i64::MAX),
            // A new partition is read whole, and so is a topic that was created again.
            Some(cursor) if cursor.topic_id != topic_id => None,
            Some(cursor) => cursor.partitions.get(&target.at.partition).map(|(next, _)| next.start),
        };
    }
    let starts: Vec<_> = query.targets.iter().map(|it| it.start).collect();
    let results = Results::new(topic_id, session.decoder.clone(), TAIL_MS);
    let summary = search(&session.new_client(), &session.state(), query, &mut &results);
    results.finish(&summary, Vec::new());
    let partitions = summary?.partitions;
    let remaining = partitions.iter().filter_map(|it| it.remaining.as_ref());
    let skipped = remaining.fold(0i64, |sum, it| sum.saturating_add(it.end - it.start));
    let next = partitions.iter().zip(starts).filter_map(|(it, start)| {
        let offset = it.bounds.as_ref().map(|bounds| bounds.end).or(start)?;
        Some((it.partition, (offset..offset, None)))
    });
    let mut document = results.document(0);
    document["skipped"] = skipped.to_string().into();
    document["cursor"] = Cursor { topic_id, partitions: next.collect() }.to_string().into();
    Ok(document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_is_cancelled_when_it_is_replaced_or_its_session_ends() {
        let searches = Searches::default();
        let all: Vec<_> =
            (0..=SEARCHES_MAX).map(|ms| Arc::new(Results::new(Uuid::nil(), None, ms as u64))).collect();
        let ids: Vec<_> = all.iter().map(|it| searches.insert(Arc::clone(it))).collect();
        all[0].renew(UNPOLLED_MS);
        assert!(searches.get(&ids[0]).is_none() && all[0].deadline_ms().is_none());
        assert!(all[1..].iter().all(|it| it.deadline_ms().is_some()));
        drop(searches);
        assert!(all.iter().all(|it| it.deadline_ms().is_none()));
    }
}

//! What a search has found so far. The search writes it, and requests read it.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use uuid::Uuid;

use super::cursor::Cursor;
use super::row;
use crate::console::lock;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::TopicPartition;
use ringlog_client::kafka::records::Record;
use ringlog_client::schema::Decoder;
use ringlog_client::search::{End, Observer, Summary};
use ringlog_platform::clock::monotonic_ms;
use ringlog_transfer::search::{Gap, Totals};

/// Further gaps are only counted.
const GAPS_MAX: usize = 100;
/// How long a request waits for the end of the search.
const WAIT: Duration = Duration::from_millis(300);

pub(super) struct Results {
    topic_id: Uuid,
    decoder: Option<Arc<Decoder>>,
    start_ms: u64,
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    rows: Vec<Value>,
    gaps: Vec<Value>,
    gap_count: u64,
    warnings: Vec<String>,
    totals: Totals,
    elapsed_ms: u64,
    /// When the search is cancelled. `None` if it has been.
    deadline_ms: Option<u64>,
    end: Option<Result<End, String>>,
    cursor: Option<String>,
}

impl Results {
    pub fn new(topic_id: Uuid, decoder: Option<Arc<Decoder>>, lifetime_ms: u64) -> Results {
        let start_ms = monotonic_ms();
        let state = Mutex::new(State { deadline_ms: Some(start_ms + lifetime_ms), ..State::default() });
        Results { topic_id, decoder, start_ms, state, ended: Condvar::new() }
    }

    pub fn renew(&self, lifetime_ms: u64) {
        if let Some(deadline_ms) = &mut lock(&self.state).deadline_ms {
            *deadline_ms = monotonic_ms() + lifetime_ms;
        }
    }

    pub fn cancel(&self) {
        lock(&self.state).deadline_ms = None;
    }

    pub fn deadline_ms(&self) -> Option<u64> {
        lock(&self.state).deadline_ms
    }

    pub fn finish(&self, result: &Result<Summary, Failure>, warnings: Vec<String>) {
        let mut state = lock(&self.state);
        state.warnings = warnings;
        state.end = Some(result.as_ref().map(|it| it.end).map_err(ToString::to_string));
        state.elapsed_ms = monotonic_ms() - self.start_ms;
        if let Ok(summary) = result {
            let remaining = summary
                .partitions
                .iter()
                .filter_map(|it| Some((it.partition, (it.remaining.clone()?, it.counted_to))));
            let cursor = Cursor { topic_id: self.topic_id, partitions: remaining.collect() };
            state.cursor = (summary.end != End::Exhausted).then(|| cursor.to_string());
            state.totals = summary.totals;
        }
        self.ended.notify_all();
    }

    /// Waits briefly for the end, and returns the state without the first `have` records.
    pub fn document(&self, have: usize) -> Value {
        let waited = self.ended.wait_timeout_while(lock(&self.state), WAIT, |state| state.end.is_none());
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let (status, error) = match &state.end {
            None => ("running", None),
            Some(Ok(End::Exhausted)) => ("complete", None),
            Some(Ok(End::Count)) => ("count", None),
            Some(Ok(End::Cancelled)) => ("cancelled", None),
            Some(Err(error)) => ("failed", Some(error)),
        };
        json!({
            "topic_id": self.topic_id.to_string(),
            "status": status,
            "error": error,
            "records": state.rows.get(have..).unwrap_or_default(),
            "done": state.totals.done.to_string(),
            "total": state.totals.offsets.to_string(),
            "examined": state.totals.examined.to_string(),
            "bytes_read": state.totals.bytes_read.to_string(),
            "not_json": state.totals.not_json.to_string(),
            "elapsed_ms": state.elapsed_ms.to_string(),
            "gap_count": state.gap_count.to_string(),
            "gaps": state.gaps,
            "warnings": state.warnings,
            "cursor": state.cursor,
        })
    }
}

impl Observer for &Results {
    fn record(&mut self, at: &TopicPartition, record: &Record) -> Result<(), Failure> {
        let row = row::build(at, self.topic_id, record, self.decoder.as_deref(), row::PREVIEW);
        lock(&self.state).rows.push(row);
        Ok(())
    }

    fn gap(&mut self, at: &TopicPartition, gap: &Gap) {
        let mut state = lock(&self.state);
        state.gap_count += 1;
        if state.gaps.len() < GAPS_MAX {
            let (first, last) =
                gap.offsets.as_ref().map(|it| (it.start.to_string(), (it.end - 1).to_string())).unzip();
            state
                .gaps
                .push(json!({"partition": at.partition, "first": first, "last": last, "cause": gap.cause}));
        }
    }

    fn progress(&mut self, totals: Totals) -> Result<bool, Failure> {
        let (mut state, now_ms) = (lock(&self.state), monotonic_ms());
        (state.totals, state.elapsed_ms) = (totals, now_ms - self.start_ms);
        Ok(Some(now_ms) < state.deadline_ms)
    }
}

//! Keeps the state equal to the committed records of the topic.
//!
//! The shell looks up the topic's [`End`], and fetches from [`Follower::next_fetch`] until that returns `None`. A second state
//! is loaded from the start if the topic was replaced, or if compaction has overtaken the follower, which may then have
//! missed a tombstone. The first state serves lookups until the second is complete.

use uuid::Uuid;

use crate::error::{Code, Error};
use crate::record::Record;
use crate::state::State;

/// Why a call to the brokers has failed.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// The call may have had its effect, and another attempt may succeed.
    Transient(String),
    Fatal(Error),
}

impl Fault {
    pub fn fatal(message: impl Into<String>) -> Fault {
        Fault::Fatal(Code::Store.error(message))
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Error {
        match fault {
            Fault::Transient(message) => Code::Store.error(message),
            Fault::Fatal(error) => error,
        }
    }
}

/// The topic's id and last stable offset.
#[derive(Clone, Copy)]
pub(crate) struct End {
    pub topic_id: Uuid,
    pub offset: i64,
}

/// The response to a fetch.
pub(crate) struct Fetched {
    /// The committed records, with their offsets and timestamps.
    pub records: Vec<(i64, i64, Record)>,
    /// Above the requested offset if the log starts later.
    pub from: i64,
    pub next_offset: i64,
    /// If compaction has removed records from this range, their keys have later records below this offset.
    pub superseded_below: Option<i64>,
}

#[derive(Clone, Default)]
struct Replica {
    state: State,
    topic_id: Uuid,
    position: i64,
    /// The state lacks records until the position reaches this offset.
    complete_at: i64,
}

#[derive(Clone, Default)]
pub(crate) struct Follower {
    current: Replica,
    loading: Option<Replica>,
}

const START_OVER: &str = "restore it, or restart every registry to accept the loss of ids";

impl Follower {
    pub fn state(&self) -> &State {
        &self.current.state
    }

    /// Changes whenever the state does.
    pub fn revision(&self) -> (Uuid, i64) {
        (self.current.topic_id, self.state().revision)
    }

    /// The offset up to which the state has all records.
    pub fn position(&self) -> i64 {
        self.current.position
    }

    /// Whether there is nothing to fetch. `end` is `None` if the topic does not exist.
    pub fn is_at(&self, end: Option<End>) -> Result<bool, Fault> {
        let position = self.position();
        match end.filter(|end| end.topic_id == self.current.topic_id) {
            // The leader is deposed, or an unclean election has lost records.
            Some(End { offset, .. }) if offset < position => Err(Fault::Transient(format!(
                "The registry's topic ends at offset {offset}, but was read up to {position}"
            ))),
            same => Ok(self.loading.is_none() && same.is_some_and(|end| end.offset == position)),
        }
    }

    pub fn next_fetch(&mut self, end: Option<End>) -> Result<Option<i64>, Fault> {
        let end = match end {
            Some(end) => end,
            None if self.state().revision == 0 => {
                *self = Follower::default();
                return Ok(None);
            }
            None => return Err(Fault::fatal(format!("The registry's topic was deleted; {START_OVER}"))),
        };
        if self.loading.as_ref().unwrap_or(&self.current).topic_id != end.topic_id {
            self.loading = Some(Replica { topic_id: end.topic_id, ..Replica::default() });
        }
        let replica = self.loading.as_ref().unwrap_or(&self.current);
        if replica.position < end.offset.max(replica.complete_at) {
            return Ok(Some(replica.position));
        }
        if self.loading.is_some()
            && end.topic_id != self.current.topic_id
            && !replica.state.continues(self.state())
        {
            return Err(Fault::fatal(format!(
                "The registry's topic was replaced, and has lost ids; {START_OVER}"
            )));
        }
        if let Some(loaded) = self.loading.take() {
            self.current = loaded;
        }
        Ok(None)
    }

    pub fn fetched(&mut self, fetched: &Fetched) {
        if let (None, Some(complete_at)) = (&self.loading, fetched.superseded_below) {
            self.loading =
                Some(Replica { topic_id: self.current.topic_id, complete_at, ..Replica::default() });
            return;
        }
        let replica = self.loading.as_mut().unwrap_or(&mut self.current);
        for (offset, timestamp_ms, record) in &fetched.records {
            replica.state.apply(*offset, *timestamp_ms, record);
        }
        replica.state.is_trimmed |= fetched.from > replica.position;
        replica.position = fetched.next_offset;
        replica.complete_at = replica.complete_at.max(fetched.superseded_below.unwrap_or(0));
    }

    /// Drops a partial load after a failed fetch, since tombstones may expire before the next one.
    pub fn interrupted(&mut self) {
        self.loading = None;
    }
}

//! A broker's usage: the ledgers of its last seconds, and the totals by user and by topic.

use super::amounts::Usage;
use super::ledger::{Entry, FOLDED, Ledger, ROWS_MAX};
use super::row::OTHER;
use super::totals::Totals;
use crate::telemetry::report::ApiReport;
use crate::telemetry::requests::SECONDS_KEPT_MS;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// A report covers this many periods. More would delay a finding, and fewer would make rates jump.
const REPORTED_PERIODS: usize = 5;
/// A user that has been idle for this long gives up its series, if another one needs them.
const USER_IDLE_MS: u64 = 600_000;

/// About a second.
#[derive(Clone, Debug)]
pub(crate) struct Period {
    /// When it was added to the store.
    closed_ms: u64,
    duration_ms: u64,
    ledger: Arc<Ledger>,
}

/// Consecutive periods. They share their ledgers with the store, so a reader holds no lock.
#[derive(Debug, Default)]
pub(crate) struct Window(Vec<Period>);

#[derive(Debug, Default)]
pub(crate) struct Store {
    current: Ledger,
    /// The end of the last period.
    ended_ms: Option<u64>,
    periods: VecDeque<Period>,
    topics: HashMap<Uuid, Totals>,
    /// Each with the end of its last active period.
    users: BTreeMap<Box<str>, (Totals, u64)>,
    other_users: Option<Totals>,
}

impl Store {
    /// Adds a shard's ledger to the current period. At most `users_max` users get totals of their own.
    pub fn add(&mut self, ledger: &Ledger, users_max: usize) {
        let now_ms = self.ended_ms.unwrap_or(0);
        if self.users.len() >= users_max {
            self.users.retain(|_, (_, active_ms)| now_ms < *active_ms + USER_IDLE_MS);
        }
        for Entry { key, client, value } in ledger.rows() {
            let (totals, topic) = (Totals::of(value, key.subject.is_produce()), key.subject.topic);
            if !topic.is_nil() && !topic.is_max() {
                self.topics.entry(topic).or_default().add(&totals);
            }
            // A user of that name would repeat a series.
            let is_named = key.user != FOLDED && &*client.user != OTHER;
            if is_named && self.users.len() < users_max && !self.users.contains_key(&client.user) {
                self.users.insert(client.user.clone(), Default::default());
            }
            match self.users.get_mut(&client.user).filter(|_| is_named) {
                Some((sum, active_ms)) => {
                    sum.add(&totals);
                    *active_ms = now_ms;
                }
                None => self.other_users.get_or_insert_default().add(&totals),
            }
        }
        self.current.add(ledger, None);
    }

    /// Ends the current period. The shards were asked for its ledgers at `ended_ms`.
    pub fn close(&mut self, ended_ms: u64, now_ms: u64) {
        let Some(began_ms) = self.ended_ms.replace(ended_ms) else { return };
        let mut ledger = std::mem::take(&mut self.current);
        ledger.fold_to(ROWS_MAX / 4);
        self.periods.retain(|period| period.closed_ms + SECONDS_KEPT_MS >= now_ms);
        let duration_ms = ended_ms - began_ms;
        self.periods.push_back(Period { closed_ms: now_ms, duration_ms, ledger: Arc::new(ledger) });
    }

    /// The periods that a report covers.
    pub fn latest(&self) -> Window {
        Window(self.periods.iter().rev().take(REPORTED_PERIODS).cloned().collect())
    }

    /// The periods that were closed in a range of time.
    pub fn closed_in(&self, range_ms: &Range<u64>) -> Window {
        Window(self.periods.iter().filter(|period| range_ms.contains(&period.closed_ms)).cloned().collect())
    }

    /// The totals of the topics that `exists` accepts. It forgets the others.
    pub fn topics(&mut self, exists: impl Fn(Uuid) -> bool) -> HashMap<Uuid, Totals> {
        self.topics.retain(|id, _| exists(*id));
        self.topics.clone()
    }

    /// The totals by user, and then those of [`OTHER`].
    pub fn users(&self) -> Vec<(String, Totals)> {
        let named = self.users.iter().map(|(user, (totals, _))| (user.to_string(), *totals));
        named.chain(self.other_users.map(|totals| (OTHER.to_owned(), totals))).collect()
    }
}

impl Window {
    pub fn duration_ms(&self) -> u64 {
        self.0.iter().map(|period| period.duration_ms).sum()
    }

    /// The sum of its rows, or of one user's.
    pub(super) fn merged(&self, user: Option<&str>) -> Ledger {
        let mut sum = Ledger::default();
        self.0.iter().for_each(|period| sum.add(&period.ledger, user));
        sum
    }

    /// The latencies of a user, a topic or both, by API.
    pub fn latencies(
        &self,
        user: Option<&str>,
        topic: Option<Uuid>,
        slot_name: fn(usize) -> &'static str,
    ) -> Vec<ApiReport> {
        let mut by_slot: BTreeMap<u8, Usage> = BTreeMap::new();
        let rows = self.0.iter().flat_map(|period| period.ledger.rows()).filter(|row| row.is_of(user));
        for Entry { key, value, .. } in rows {
            if topic.is_none_or(|topic| key.subject.topic == topic) && value.amounts.requests > 0.0 {
                by_slot.entry(key.subject.slot).or_default().add(value);
            }
        }
        by_slot.iter().map(|(slot, usage)| usage.api_report(slot_name(usize::from(*slot)))).collect()
    }
}

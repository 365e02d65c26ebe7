//! The coordinator's side of share groups: each group's progress in each partition, stored in `__consumer_offsets`.
//!
//! | file | what it does |
//! |---|---|
//! | `table` | the states in memory, and their limits |
//! | `record` | a state as a record |
//! | `change` | loads, writes and resets, and what fences them |
//! | `request`, `offsets` | the requests about start offsets, and their handling |
//! | `sweep` | removes the states of deleted topics |
//! | `mutant` | deliberate bugs for the simulator |

mod change;
pub mod mutant;
mod offsets;
mod record;
mod request;
mod sweep;
mod table;
#[cfg(test)]
mod tests;

pub use record::decode_record;
pub use request::{OffsetsAction, OffsetsReply, OffsetsRequest, PartitionOffsets, TopicOffsets};

use crate::base::error::ErrorCode;
use crate::base::time::Time;
use crate::cluster::metadata::{Delta, Topic};
use crate::coordinators::coordinator::{Environment, Journal, Output};
use crate::coordinators::group::StateRecord;
use crate::data_plane::call::Call;
use crate::data_plane::call::share::{Loaded, ShareCall, Stored, Written};
use change::Change;
use mutant::Mutant;
use record::record;
use ringlog_storage::PartitionKey;
use std::sync::Arc;
use sweep::Sweep;
use table::{Partitions, Table};

/// With this many bytes of records in flight, calls get a retriable error. That protects the partition's other groups.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Likewise with this many responses waiting: a repeated write adds a response, but no record.
const WAITING_MAX: usize = 20_000;
const IN_FLIGHT_LIMIT: &str =
    "share group state in flight: check the disks and followers of __consumer_offsets";

/// The states of the share groups of one partition of `__consumer_offsets`.
///
/// # Contract
/// - A change is applied when its record is made, and is never rolled back.
/// - A call gets its response once all earlier records of the journal are committed.
/// - Within a state epoch, a state's leader epoch and sequence only rise. No state epoch is used twice.
/// - Only a reset, or a load for a subscribed topic, creates a state. So a late call cannot revive a deleted group.
#[derive(Default)]
pub struct ShareStates {
    table: Table,
    sweep: Sweep,
}

impl ShareStates {
    /// Whether a record with this key is a state.
    #[must_use]
    pub fn owns_key(key: &[u8]) -> bool {
        key.starts_with(&record::KEY_VERSION.to_be_bytes())
    }

    /// The groups that have states. The last change of a state may not be committed yet.
    pub fn groups(&self) -> impl Iterator<Item = (&Arc<str>, &Partitions)> {
        self.table.groups().iter()
    }

    /// The states of one group, in key order.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&PartitionKey, &Stored)> {
        self.table.of_group(group)
    }

    /// The state of one group and partition.
    #[must_use]
    pub fn get(&self, group: &str, key: &PartitionKey) -> Option<&Stored> {
        self.table.get(group, key)
    }

    /// Records that replay to the current states, in key order.
    pub fn snapshot(&self, now: Time) -> impl Iterator<Item = StateRecord> {
        self.groups().flat_map(move |(group, states)| {
            states.iter().map(move |(key, stored)| record(now, group, key, Some(stored)))
        })
    }

    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        match decode_record(key, value).map_err(|error| error.to_string())? {
            (group, key, Some(stored)) => self.table.insert(&group, key, stored),
            (group, key, None) => self.table.remove(&group, &key),
        }
        Ok(())
    }

    /// Topics may have been deleted while the partition had no active coordinator.
    pub(crate) fn activate(&mut self, now: Time, _: &Environment) {
        self.request_sweep(now);
    }

    pub(crate) fn on_image(&mut self, now: Time, delta: &Delta) {
        if !delta.deleted.is_empty() {
            self.request_sweep(now);
        }
    }

    fn request_sweep(&mut self, now: Time) {
        if !self.table.groups().is_empty() {
            self.sweep.request(now);
        }
    }

    pub(crate) fn tick<R>(&mut self, now: Time, env: &Environment, journal: &mut Journal<R>) {
        let tombstones = self.sweep.tick(now, env, &mut self.table);
        if !tombstones.is_empty() {
            journal.append(tombstones);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.sweep.next_deadline()
    }

    /// Handles a load or a write. `is_subscribed` is true for the topics that the call's share group subscribes to.
    pub(crate) fn on_call<R>(
        &mut self,
        now: Time,
        env: &Environment,
        journal: &mut Journal<R>,
        call: ShareCall,
        is_subscribed: impl Fn(&Topic) -> bool,
    ) {
        let route = call.to_coordinator().expect("the shard routes calls by their kind").clone();
        let is_overloaded =
            journal.in_flight_bytes() >= IN_FLIGHT_BYTES_MAX || journal.waiting() >= WAITING_MAX;
        if is_overloaded || !env.can_append() {
            report(journal, is_overloaded.then_some(IN_FLIGHT_LIMIT), &route.group);
            let (to, refusal) = call.refuse(ErrorCode::COORDINATOR_NOT_AVAILABLE);
            return journal.push(Output::Call(to, refusal));
        }
        let (table, mut records) = (&mut self.table, Vec::new());
        let mut change = Change { now, env, table, group: &route.group, records: &mut records, limit: None };
        let response = match call {
            ShareCall::Load(route, loads) => {
                let results =
                    loads.into_iter().map(|load| Loaded { load, result: change.load(load, &is_subscribed) });
                ShareCall::Loaded(route, results.collect())
            }
            ShareCall::Write(route, writes) => {
                let results = writes.into_iter().map(|it| Written {
                    key: it.key,
                    version: it.version,
                    result: change.write(it),
                });
                ShareCall::Written(route, results.collect())
            }
            _ => unreachable!("no other call goes to a coordinator"),
        };
        report(journal, change.limit, &route.group);
        let append = if records.is_empty() { journal.last_append() } else { journal.append(records) };
        let is_early = matches!(response, ShareCall::Written(..)) && mutant::on(Mutant::ConfirmsEarly);
        journal
            .push_after(if is_early { 0 } else { append }, Output::Call(route.from, Call::Share(response)));
    }

    /// Handles a request that the group's membership and the log allow. The caller appends `records` as one batch, and
    /// replies once the journal's last append is committed. An error changes nothing.
    pub(crate) fn handle<R>(
        &mut self,
        now: Time,
        env: &Environment,
        journal: &mut Journal<R>,
        OffsetsRequest { group, action }: &OffsetsRequest,
        records: &mut Vec<StateRecord>,
    ) -> OffsetsReply {
        let mut change = Change { now, env, table: &mut self.table, group, records, limit: None };
        let reply = offsets::handle(&mut change, action);
        report(journal, change.limit, group);
        reply
    }

    /// Removes the states of a group. The caller appends the tombstones in one batch with the group's own.
    pub(crate) fn delete_group(&mut self, now: Time, group: &str, records: &mut Vec<StateRecord>) {
        for key in self.of_group(group).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.table.remove(group, &key);
            records.push(record(now, group, &key, None));
        }
    }

    pub(crate) fn check(&self) {
        self.table.check();
    }
}

fn report<R>(journal: &mut Journal<R>, limit: Option<&'static str>, group: &str) {
    if let Some(limit) = limit {
        journal.push(Output::LimitReached(limit, group.to_owned()));
    }
}

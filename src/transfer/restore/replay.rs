//! Replays a partition of `__consumer_offsets` with the coordinator's code.

use super::plan::Plan;
use crate::contract::kafka::{GroupOffset, TopicPartition};
use crate::sink::Group;
use ringlog_machine::coordinators::group::{Coordinator, GroupSettings, NO_TOPIC_ID, Now};
use ringlog_machine::coordinators::share::state::ShareStates;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, records_of};
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::transactions::Outcome;
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The coordinator never ticks, so no offset expires, however old the backup is.
const NOW: Now = Now { monotonic_ms: 0, wall_ms: 0 };

pub(super) struct Replay {
    /// It holds the offsets of consumer groups too, and skips the records of their members.
    classic: Coordinator,
    shares: ShareStates,
    start: i64,
    /// The last error of a record that was skipped, as a broker skips it.
    pub skipped: Option<String>,
}

impl Replay {
    pub fn new(start: i64) -> Replay {
        Replay {
            classic: Coordinator::new(GroupSettings::default()),
            shares: ShareStates::default(),
            start,
            skipped: None,
        }
    }

    pub fn apply(&mut self, mut batches: &[u8]) -> Result<(), String> {
        while !batches.is_empty() {
            let info = batch::peek(batches).map_err(|error| error.to_string())?;
            let bytes = batches.split_off(..info.size).ok_or("a batch is truncated")?;
            if info.is_control() {
                let outcome = Outcome::of_marker(bytes).ok_or("a control record is unknown")?;
                self.classic.end_transaction(NOW, info.producer_id, outcome);
                continue;
            }
            for record in
                &records_of(bytes, DecodeLimits::MAX.window_bytes).map_err(|error| error.to_string())?
            {
                let record = record.map_err(|error| error.to_string())?;
                let offset = info.base_offset.saturating_add(record.offset_delta.into());
                if let Some(key) = record.key.filter(|_| offset >= self.start)
                    && let Err(error) =
                        self.load(key, record.value, info.is_transactional().then_some(info.producer_id))
                {
                    self.skipped = Some(error);
                }
            }
        }
        Ok(())
    }

    fn load(&mut self, key: &[u8], value: Option<&[u8]>, producer_id: Option<i64>) -> Result<(), String> {
        if ShareStates::owns_key(key) {
            return self.shares.replay(key, value);
        }
        let loaded = match value.zip(producer_id) {
            Some((value, producer_id)) => self.classic.load_pending(key, value, producer_id),
            None => self.classic.load(key, value, NOW.wall_ms),
        };
        loaded.map_err(|error| error.to_string())
    }

    /// The offsets of the selected topics. Those of open transactions are dropped, as their records are aborted.
    pub fn into_groups(mut self, plan: &Plan) -> Vec<Group> {
        let names: BTreeMap<Uuid, Arc<str>> = plan
            .topics
            .values()
            .map(|topic| (topic.source.topic_id, topic.new.name.as_str().into()))
            .collect();
        let at = |id: Uuid, partition| Some(TopicPartition { topic: Arc::clone(names.get(&id)?), partition });
        self.classic.loaded(NOW);
        let mut groups = Vec::new();
        for name in
            std::iter::successors(self.classic.next_group(None), |name| self.classic.next_group(Some(name)))
        {
            let mut offsets = Vec::new();
            for (topic, committed) in self.classic.durable_offsets(name) {
                let Some(id) = plan.topics.get(topic).map(|topic| topic.source.topic_id) else { continue };
                // An offset with another id belongs to a deleted topic of the same name.
                let current =
                    committed.filter(|(_, it)| [NO_TOPIC_ID, id.into_bytes()].contains(&it.topic_id));
                offsets.extend(current.filter_map(|(partition, it)| {
                    Some(GroupOffset {
                        at: at(id, partition)?,
                        offset: it.offset,
                        metadata: it.metadata.clone(),
                    })
                }));
            }
            groups.push(Group { name: name.to_owned(), is_share: false, offsets });
        }
        for (name, states) in self.shares.groups() {
            let offsets = states.iter().filter_map(|(key, stored)| {
                let offset = stored.snapshot.start_offset;
                Some(GroupOffset { at: at(key.topic, key.partition)?, offset, metadata: String::new() })
            });
            let mut offsets: Vec<GroupOffset> = offsets.collect();
            // The group reads a partition that was added later from its start. In the destination all are equally old.
            let initial: BTreeMap<Uuid, i32> =
                states.iter().map(|(key, stored)| (key.topic, stored.initial_partitions)).collect();
            for planned in plan.topics.values() {
                let (topic, count) = (planned.source.topic_id, planned.new.partitions);
                let added = initial.get(&topic).map_or(0..0, |first| *first..count);
                let unread =
                    added.filter(|&partition| !states.contains_key(&PartitionKey { topic, partition }));
                offsets
                    .extend(unread.filter_map(|partition| at(topic, partition)).map(GroupOffset::from_start));
            }
            groups.push(Group { name: name.to_string(), is_share: true, offsets });
        }
        groups.retain(|group| group.offsets.iter().any(|committed| committed.offset >= 0));
        groups
    }
}

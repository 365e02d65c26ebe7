//! Rebuilds consumer, share and streams groups from their records.
//!
//! Replay only keeps the last value of each key. Groups and owners are derived at the end, because a compacted log has
//! members before their group, lone tombstones, and partitions with two owners on the way.

use super::Partitions;
use super::group::Group;
use super::member::Current;
use super::records::{Key, Part, Value};
use super::subscriptions::{Names, Resolution};
use crate::coordinators::group::{CodecError, MemberBytes, StateRecord};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Replayed {
    /// With the timestamps of their records.
    values: BTreeMap<Key, (Value, i64)>,
    /// Consecutive members usually subscribe to the same topics, and then share the list.
    last_topics: Names,
}

impl Replayed {
    pub fn apply(&mut self, key: Key, value: Option<&[u8]>, timestamp_ms: i64) -> Result<(), CodecError> {
        let Some(value) = value else {
            self.values.remove(&key);
            return Ok(());
        };
        let mut value = Value::decode(&key, value)?;
        if let Value::Profile(profile) = &mut value {
            if profile.topics == self.last_topics {
                Arc::make_mut(profile).topics = Arc::clone(&self.last_topics);
            }
            self.last_topics = Arc::clone(&profile.topics);
        }
        self.values.insert(key, (value, timestamp_ms));
        Ok(())
    }

    pub fn records(&self, timestamp_ms: i64) -> impl Iterator<Item = StateRecord> {
        self.values.iter().map(move |(key, (value, _))| key.record(Some(value), timestamp_ms))
    }

    pub fn into_groups(mut self, member_bytes: &MemberBytes) -> BTreeMap<Arc<str>, Group> {
        let mut groups = BTreeMap::new();
        while let Some((key, (value, timestamp_ms))) = self.values.pop_first() {
            let new = || Group::new(Arc::clone(&key.group), key.group_type, member_bytes);
            let group: &mut Group = groups.entry(Arc::clone(&key.group)).or_insert_with(new);
            match (&key.part, value) {
                _ if group.group_type != key.group_type => {}
                (_, Value::Epoch { epoch, topics_hash }) => {
                    (group.epoch, group.topics_hash, group.epoch_ms) = (epoch, topics_hash, timestamp_ms);
                }
                (_, Value::TargetEpoch(epoch)) => {
                    (group.target_epoch, group.epoch) = (epoch, group.epoch.max(epoch))
                }
                (_, Value::Topology(topology)) => group.insert_topology(topology),
                (Part::Profile(id), Value::Profile(profile)) => {
                    let (target, current) = self.take_assignments(&key, id);
                    group.insert(Arc::clone(id), Arc::unwrap_or_clone(profile), target, current);
                }
                (Part::Pattern(pattern), Value::Pattern(topics))
                    if group.subscriptions.resolution(pattern).is_some() =>
                {
                    group.subscriptions.resolve(pattern, Resolution { topics, ..Resolution::default() });
                }
                // The record of its member was invalid and has been skipped.
                _ => {}
            }
        }
        groups
    }

    fn take_assignments(&mut self, key: &Key, id: &Arc<str>) -> (Partitions, Current) {
        let (mut target, mut current) = Default::default();
        for part in [Part::Target(Arc::clone(id)), Part::Current(Arc::clone(id))] {
            match self.values.remove(&Key { group: Arc::clone(&key.group), group_type: key.group_type, part })
            {
                Some((Value::Target(stored), _)) => target = stored,
                Some((Value::Current(stored), _)) => current = stored,
                _ => {}
            }
        }
        (target, current)
    }
}

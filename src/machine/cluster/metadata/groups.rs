//! The settings of groups in the image. They are independent of the group itself: they may precede and outlive it.

use super::apply::set;
use super::cow::CowMap;
use super::record::Record;
use crate::cluster::config::Settings;
use std::sync::Arc;

/// The groups that have at least one setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupSettings {
    by_group: CowMap<Arc<str>, Arc<Settings>>,
    /// The sum of [`stored_bytes`].
    pub bytes: usize,
}

/// The size of a group's settings in a snapshot, where each record repeats the group id.
pub(super) fn stored_bytes(group: &str, settings: &Settings) -> usize {
    settings.iter().map(|(name, value)| group.len() + name.len() + value.len()).sum()
}

impl GroupSettings {
    pub(super) fn set(&mut self, group: &str, name: &str, value: Option<&str>) {
        let mut settings = self.by_group.remove(group).unwrap_or_default();
        self.bytes -= stored_bytes(group, &settings);
        set(Arc::make_mut(&mut settings), name, value);
        self.bytes += stored_bytes(group, &settings);
        if !settings.is_empty() {
            self.by_group.insert(group.into(), settings);
        }
    }

    /// The records that restore them from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        for (group, settings) in self.by_group.iter() {
            records.extend(settings.iter().map(|(name, value)| Record::GroupSetting {
                group: group.to_string(),
                name: name.clone(),
                value: Some(value.clone()),
            }));
        }
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = &str> {
        self.by_group.iter().map(|(group, _)| &**group)
    }

    pub(super) fn get(&self, group: &str) -> Option<&Settings> {
        self.by_group.get(group).map(|settings| &**settings)
    }

    pub(super) fn check(&self) {
        let bytes: usize = self.by_group.iter().map(|(group, settings)| stored_bytes(group, settings)).sum();
        assert_eq!(self.bytes, bytes, "the size of the group settings is correct");
    }
}

//! The imports of topics, the marks of copied ACLs and roles, and the time of the last backup, in the image.

use super::cow::CowMap;
use super::image::Image;
use super::record::{Record, TransferRecord};
use crate::base::levels::LEVEL_15;
use crate::data_plane::import::request::{
    CHECKPOINTS_MAX, Checkpoint, DescribeImports, Described, ImportState, ImportedTopic, MARKS_MAX,
    TOPICS_MAX,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Transfers {
    pub imports: CowMap<Uuid, Arc<Import>>,
    /// By the id of the source cluster. No set is empty.
    pub access_marks: BTreeMap<String, Arc<BTreeSet<Uuid>>>,
    pub last_backup_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Import {
    pub state: ImportState,
    checkpoints: BTreeMap<i32, Checkpoint>,
}

impl Transfers {
    pub(super) fn apply(&mut self, record: &TransferRecord) {
        match record {
            TransferRecord::Import { topic, state } => {
                let before = self.imports.remove(topic).map(Arc::unwrap_or_clone);
                let checkpoints = before.map(|import| import.checkpoints).unwrap_or_default();
                self.imports.insert(*topic, Arc::new(Import { state: state.clone(), checkpoints }));
            }
            TransferRecord::Checkpoints { topic, checkpoints } => {
                let import = self.imports.get_mut(topic).expect("checkpoints follow their import");
                Arc::make_mut(import).checkpoints.extend(checkpoints.iter().copied());
            }
            TransferRecord::BackupFinished { time_ms } => self.last_backup_ms = Some(*time_ms),
            TransferRecord::AccessMarks { cluster_id, marks, exists } => {
                let stored = Arc::make_mut(self.access_marks.entry(cluster_id.clone()).or_default());
                for mark in marks {
                    _ = if *exists { stored.insert(*mark) } else { stored.remove(mark) };
                }
                if stored.is_empty() {
                    self.access_marks.remove(cluster_id);
                }
            }
        }
    }

    /// The records that restore them from a snapshot.
    pub(super) fn snapshot(&self, records: &mut Vec<Record>) {
        let mut push = |record| records.push(Record::Transfer(record));
        for (&topic, import) in self.imports.iter() {
            push(TransferRecord::Import { topic, state: import.state.clone() });
            if !import.checkpoints.is_empty() {
                push(TransferRecord::Checkpoints {
                    topic,
                    checkpoints: import.checkpoints.clone().into_iter().collect(),
                });
            }
        }
        for (cluster_id, marks) in &self.access_marks {
            for marks in Vec::from_iter(marks.iter().copied()).chunks(MARKS_MAX) {
                let (cluster_id, marks) = (cluster_id.clone(), marks.to_vec());
                push(TransferRecord::AccessMarks { cluster_id, marks, exists: true });
            }
        }
        if let Some(time_ms) = self.last_backup_ms {
            push(TransferRecord::BackupFinished { time_ms });
        }
    }

    pub(super) fn describe(&self, image: &Image, request: &DescribeImports) -> Described {
        let mut ids: Vec<Uuid> = match &request.topics {
            Some(names) => {
                let ids = names.iter().filter_map(|name| image.topic_id(name));
                ids.filter(|id| self.imports.get(id).is_some()).collect()
            }
            None => self.imports.iter().map(|(id, _)| *id).collect(),
        };
        ids.retain(|id| Some(*id) > request.after);
        let mut has_more = ids.len() > TOPICS_MAX;
        if has_more {
            ids.select_nth_unstable(TOPICS_MAX);
            ids.truncate(TOPICS_MAX);
        }
        ids.sort_unstable();
        ids.dedup();
        let (mut topics, mut count) = (Vec::new(), 0);
        for id in ids {
            if count >= CHECKPOINTS_MAX {
                has_more = true;
                break;
            }
            let (topic, import) = image.topic(id).zip(self.imports.get(&id)).expect("an import has a topic");
            let checkpoints =
                if request.with_checkpoints { import.checkpoints.clone() } else { BTreeMap::new() };
            count += checkpoints.len();
            let (name, partitions) = (topic.name.to_string(), topic.partitions.len() as i32);
            topics.push(ImportedTopic { name, id, partitions, state: import.state.clone(), checkpoints });
        }
        let can_tier = image.broker_without_store().is_none();
        let source = request.marks_of.as_ref().filter(|_| image.metadata_level() >= LEVEL_15);
        let access_marks =
            source.map(|id| self.access_marks.get(id).map(|it| BTreeSet::clone(it)).unwrap_or_default());
        let next = topics.last().filter(|_| has_more).map(|topic| topic.id);
        Described { next, topics, can_tier, access_marks }
    }

    pub(super) fn check(&self, image: &Image) {
        for (id, import) in self.imports.iter() {
            let mut indexes = import.checkpoints.keys().chain(&[0]);
            assert!(
                indexes.all(|index| image.partition(*id, *index).is_some()),
                "an import's partitions exist"
            );
        }
    }
}

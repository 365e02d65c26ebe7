//! A task is held like a partition. In place of the topic id stands a key with its role and its subtopology:
//!
//! ```text
//! bit 127: standby | bits 120 to 123: length of the id | 15 bytes: subtopology id, padded with zeros
//! ```
//!
//! So decimal ids sort numerically. Keys exist only in memory: messages and records have the ids.

use super::{TaskIds, Tasks};
use crate::coordinators::membership::limit::SUBTOPOLOGY_ID_BYTES_MAX;
use crate::coordinators::membership::{Partitions, TopicPartition};
use uuid::Uuid;

const STANDBY_BIT: u128 = 1 << 127;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Active,
    Standby,
}

impl Role {
    pub fn of(key: Uuid) -> Role {
        if key.as_u128() & STANDBY_BIT == 0 { Role::Active } else { Role::Standby }
    }

    /// `None` if the id is too long.
    pub fn key(self, subtopology: &str) -> Option<Uuid> {
        let mut bytes = [0; 1 + SUBTOPOLOGY_ID_BYTES_MAX];
        bytes.get_mut(1..1 + subtopology.len())?.copy_from_slice(subtopology.as_bytes());
        bytes[0] = subtopology.len() as u8;
        Some(self.rekey(Uuid::from_bytes(bytes)))
    }

    pub fn rekey(self, key: Uuid) -> Uuid {
        Uuid::from_u128(key.as_u128() & !STANDBY_BIT | if self == Role::Standby { STANDBY_BIT } else { 0 })
    }

    /// The same task in this role.
    pub fn copy(self, (key, index): TopicPartition) -> TopicPartition {
        (self.rekey(key), index)
    }

    pub fn select(self, tasks: &Partitions) -> Partitions {
        tasks.filter(|(key, _)| Role::of(key) == self)
    }

    /// Skips ids that no topology can have.
    pub fn pack(self, ids: &TaskIds) -> impl Iterator<Item = TopicPartition> {
        let keyed = ids.iter().filter_map(move |(id, indexes)| Some((self.key(id)?, indexes)));
        keyed.flat_map(|(key, indexes)| indexes.iter().map(move |index| (key, *index)))
    }
}

pub(crate) fn subtopology_id(key: Uuid) -> String {
    let [length, id @ ..] = Role::Active.rekey(key).into_bytes();
    String::from_utf8_lossy(&id[..length.into()]).into_owned()
}

pub(crate) fn unpack(tasks: &Partitions) -> Tasks {
    let [active, standby] = [Role::Active, Role::Standby].map(|role| {
        role.select(tasks).by_topic().map(|(key, indexes)| (subtopology_id(key), indexes)).collect()
    });
    Tasks { active, standby }
}

//! Legacy: the released records, batches and registrations, and the methods that take or return them.

use crate::cluster::metadata::sharding::Sharding;
use crate::cluster::metadata::{
    self, Broker, BrokerFeatures, Capacity, DecodeError, Endpoint, Image, Origin, Partition,
    Record as Current, reserved,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// One change of the image.
///
/// Legacy: a frozen view of the type that the broker uses. Shard keys, replaced directories, and the state of the balancer and
/// of security appear as they are stored: as settings with reserved names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster has this id. The first record of every log.
    Cluster {
        /// Never changes.
        id: Uuid,
    },
    /// A feature is finalized at this level; 0 takes it away.
    Feature {
        /// Kafka's or Ringlog's name of the feature.
        name: String,
        /// Level in use.
        level: i16,
    },
    /// A broker registered or changed its state.
    Broker(Broker),
    /// A broker is registered no more.
    BrokerUnregistered {
        /// Node id.
        id: i32,
    },
    /// Every broker epoch below this one was given. Needed where the broker that had the last one is gone.
    BrokerEpochs {
        /// The first one that is free.
        next: i64,
    },
    /// A topic exists; its partitions follow.
    Topic {
        /// Id.
        id: Uuid,
        /// Name.
        name: String,
    },
    /// A partition is like this now. New ones come in order of their index.
    Partition {
        /// The topic's id.
        topic: Uuid,
        /// Index in the topic.
        index: i32,
        /// Its whole state.
        partition: Partition,
    },
    /// A topic is gone, with its partitions and settings.
    TopicDeleted {
        /// Id.
        id: Uuid,
    },
    /// A setting of a topic; none takes it away.
    TopicSetting {
        /// The topic's id.
        topic: Uuid,
        /// The option's name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// A setting of one broker, or of all; none takes it away.
    BrokerSetting {
        /// Which broker; none for the cluster-wide default.
        broker: Option<i32>,
        /// The option's name.
        name: String,
        /// Its value.
        value: Option<String>,
    },
    /// Every producer id below this one was handed out.
    ProducerIds {
        /// The first one that is free.
        next: i64,
    },
    /// A command was decided in this batch: whoever asked it gets this answer, however often it is asked again.
    Outcome {
        /// Who asked, and which of its commands it was.
        origin: Origin,
        /// The answer, as `Reply::encode` makes it.
        reply: Bytes,
    },
}

impl Record {
    /// Appends the record's bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.clone().into_stored().encode(out);
    }

    /// Decodes exactly one record.
    ///
    /// # Errors
    /// The bytes are invalid, or of a newer kind or version.
    pub fn decode(bytes: &[u8]) -> Result<Record, DecodeError> {
        Current::decode_stored(bytes)?.try_into()
    }

    fn into_stored(self) -> Current {
        match self {
            Record::Cluster { id } => Current::Cluster { id },
            Record::Feature { name, level } => Current::Feature { name, level },
            Record::Broker(broker) => Current::Broker(broker),
            Record::BrokerUnregistered { id } => Current::BrokerUnregistered { id },
            Record::BrokerEpochs { next } => Current::BrokerEpochs { next },
            Record::Topic { id, name } => Current::Topic { id, name },
            Record::Partition { topic, index, partition } => Current::Partition { topic, index, partition },
            Record::TopicDeleted { id } => Current::TopicDeleted { id },
            Record::TopicSetting { topic, name, value } => Current::TopicSetting { topic, name, value },
            Record::BrokerSetting { broker, name, value } => Current::BrokerSetting { broker, name, value },
            Record::ProducerIds { next } => Current::ProducerIds { next },
            Record::Outcome { origin, reply } => Current::Outcome { origin, reply },
        }
    }
}

impl From<Record> for Current {
    /// An invalid setting with a reserved name stays a setting.
    fn from(record: Record) -> Self {
        let stored = record.into_stored();
        reserved::from_setting(&stored).ok().flatten().unwrap_or(stored)
    }
}

impl TryFrom<Current> for Record {
    type Error = DecodeError;

    /// Fails for a kind that is newer than this view.
    fn try_from(record: Current) -> Result<Self, DecodeError> {
        Ok(match reserved::to_setting(&record).unwrap_or(record) {
            Current::Cluster { id } => Record::Cluster { id },
            Current::Feature { name, level } => Record::Feature { name, level },
            Current::Broker(broker) => Record::Broker(broker),
            Current::BrokerUnregistered { id } => Record::BrokerUnregistered { id },
            Current::BrokerEpochs { next } => Record::BrokerEpochs { next },
            Current::Topic { id, name } => Record::Topic { id, name },
            Current::Partition { topic, index, partition } => Record::Partition { topic, index, partition },
            Current::TopicDeleted { id } => Record::TopicDeleted { id },
            Current::TopicSetting { topic, name, value } => Record::TopicSetting { topic, name, value },
            Current::BrokerSetting { broker, name, value } => Record::BrokerSetting { broker, name, value },
            Current::ProducerIds { next } => Record::ProducerIds { next },
            Current::Outcome { origin, reply } => Record::Outcome { origin, reply },
            _ => return Err(DecodeError::Invalid("record kind")),
        })
    }
}

/// Records that are applied together or not at all.
///
/// Legacy: a frozen view of the type that the broker uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Place in the log; grows from batch to batch.
    pub offset: i64,
    /// Offset of the image that its records were decided on; none for an empty image. It applies to that one only.
    pub base: Option<i64>,
    /// When it was made, by the wall clock of who made it, in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// In the order in which they apply.
    pub records: Vec<Record>,
}

impl Batch {
    /// The batch as bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.clone().convert(Record::into_stored).encode()
    }

    /// Decodes exactly one batch.
    ///
    /// # Errors
    /// The bytes are invalid, or of a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Batch, DecodeError> {
        metadata::Batch::decode_with(bytes, Current::decode_stored)?.try_into()
    }

    fn convert(self, record: fn(Record) -> Current) -> metadata::Batch {
        let Batch { offset, base, timestamp_ms, records } = self;
        metadata::Batch { offset, base, timestamp_ms, records: records.into_iter().map(record).collect() }
    }
}

impl From<Batch> for metadata::Batch {
    fn from(batch: Batch) -> Self {
        batch.convert(Current::from)
    }
}

impl TryFrom<metadata::Batch> for Batch {
    type Error = DecodeError;

    fn try_from(batch: metadata::Batch) -> Result<Self, DecodeError> {
        let records = batch.records.into_iter().map(Record::try_from).collect::<Result<_, _>>()?;
        Ok(Batch { offset: batch.offset, base: batch.base, timestamp_ms: batch.timestamp_ms, records })
    }
}

/// A broker's registration: it was started and has looked at what is on its disk.
///
/// Legacy: a frozen view of the type that the broker uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Node id.
    pub id: i32,
    /// The cluster that its data folder belongs to; none if the folder is fresh.
    pub cluster_id: Option<Uuid>,
    /// Names the data folder.
    pub directory: Uuid,
    /// Names the process.
    pub incarnation: Uuid,
    /// How often its data folder was started, this start included; 0 where that is not counted. Of two processes on
    /// one folder the one with the lower number is the older.
    #[serde(default)]
    pub start: u64,
    /// Where it can be reached.
    pub endpoints: Vec<Endpoint>,
    /// Its rack.
    pub rack: Option<String>,
    /// Feature levels that its version supports, lowest and highest.
    pub features: BTreeMap<String, (i16, i16)>,
    /// What its host offers.
    pub capacity: Capacity,
    /// Partitions (topic id, index) of which a repair gave up acknowledged records, and that have other replicas.
    pub lost: Vec<(Uuid, i32)>,
    /// Partitions of which acknowledged records may be missing: they were in memory alone when it crashed, or its disk cannot
    /// read where its log ends.
    #[serde(default)]
    pub unsynced: Vec<(Uuid, i32)>,
    /// Whether there are none. Where a crash left it unknown which there are, this alone says so.
    pub clean: bool,
    /// Whether it goes into service at once: a single node does; in a cluster heartbeats decide.
    pub unfenced: bool,
}

impl From<Registration> for metadata::Registration {
    fn from(from: Registration) -> Self {
        Self {
            id: from.id,
            cluster_id: from.cluster_id,
            directory: from.directory,
            incarnation: from.incarnation,
            start: from.start,
            endpoints: from.endpoints,
            rack: from.rack,
            features: from.features.into(),
            capacity: from.capacity,
            lost: from.lost,
            unsynced: from.unsynced,
            clean: from.clean,
            unfenced: from.unfenced,
            directories: Vec::new(),
            unverified: Vec::new(),
        }
    }
}

impl From<metadata::Registration> for Registration {
    fn from(from: metadata::Registration) -> Self {
        Self {
            id: from.id,
            cluster_id: from.cluster_id,
            directory: from.directory,
            incarnation: from.incarnation,
            start: from.start,
            endpoints: from.endpoints,
            rack: from.rack,
            features: from.features.into(),
            capacity: from.capacity,
            lost: from.lost,
            unsynced: from.unsynced,
            clean: from.clean,
            unfenced: from.unfenced,
        }
    }
}

impl Image {
    /// Legacy: applies one record.
    ///
    /// # Panics
    /// If the record cannot follow what the image holds.
    pub fn apply(&mut self, record: &Record) {
        self.apply_record(&record.clone().into());
    }

    /// Legacy: applies all records of a batch, then its offset.
    ///
    /// # Panics
    /// If the batch was not decided on this image.
    pub fn apply_batch(&mut self, batch: &Batch) {
        self.replay(&batch.clone().into());
    }

    /// Legacy: the batch from which [`Image::restore`] makes an equal image. `None` if no batch was applied yet, or if the
    /// image needs a record that is newer than [`Record`].
    #[must_use]
    pub fn snapshot(&self) -> Option<Batch> {
        self.to_snapshot()?.try_into().ok()
    }

    /// Legacy: the image that a snapshot was made of.
    ///
    /// # Panics
    /// If the batch is not a snapshot.
    #[must_use]
    pub fn restore(snapshot: &Batch) -> Image {
        Image::from_snapshot(&snapshot.clone().into())
    }
}

impl Sharding {
    /// Legacy: the entry of [`Registration::features`] that states the hash base, if one is needed.
    #[must_use]
    pub fn feature(self) -> Option<(String, (i16, i16))> {
        let features = BrokerFeatures { hash_base: self.stated_hash_base(), ..BrokerFeatures::default() };
        BTreeMap::from(features).pop_first()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::fixture::registration;
    use crate::cluster::metadata::record::tests::{encoded, record};
    use crate::cluster::metadata::reserved::tests::all_features;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn records_and_batches_round_trip_with_equal_bytes(records in prop::collection::vec(record(), 0..5)) {
            let batch = metadata::Batch { offset: 7, base: Some(5), timestamp_ms: 9, records };
            let view = Batch::try_from(batch.clone()).unwrap();
            for (view, record) in view.records.iter().zip(&batch.records) {
                let mut bytes = Vec::new();
                view.encode(&mut bytes);
                prop_assert_eq!(Record::decode(&bytes), Ok(view.clone()));
                prop_assert_eq!(bytes, encoded(record));
            }
            prop_assert_eq!(view.encode(), batch.encode());
            prop_assert_eq!(Batch::decode(&batch.encode()), Ok(view.clone()));
            prop_assert_eq!(metadata::Batch::from(view), batch);
        }
    }

    #[test]
    fn registrations_round_trip_with_equal_bytes() {
        let (lost, unsynced) = (vec![(Uuid::max(), 1)], vec![(Uuid::max(), 2)]);
        let current = metadata::Registration {
            features: all_features(),
            lost,
            unsynced,
            clean: false,
            ..registration(1)
        };
        let view = Registration::from(current.clone());
        assert_eq!(rmp_serde::to_vec_named(&view).unwrap(), rmp_serde::to_vec_named(&current).unwrap());
        assert_eq!(metadata::Registration::from(view), current);
    }

    #[test]
    fn the_image_takes_and_returns_reserved_settings() {
        let rebalance = |value| Record::BrokerSetting {
            broker: None,
            name: "ringlog.balancer.rebalance".to_owned(),
            value,
        };
        let batch =
            Batch { offset: 1, base: None, timestamp_ms: 2, records: vec![rebalance(Some(String::new()))] };
        let mut image = Image::default();
        image.apply_batch(&batch);
        assert!(image.is_rebalancing() && image.cluster_settings().is_empty());
        assert_eq!(Image::restore(&batch), image);
        assert_eq!(image.snapshot(), Some(batch));
        image.apply(&rebalance(None));
        assert!(!image.is_rebalancing());
    }
}

//! An image as one batch that makes it again.

use super::batch::Batch;
use super::image::Image;
use super::mutant::{self, Mutant};
use super::record::{Record, Topic};
use super::replaced;
use crate::config::Settings;

impl Image {
    /// The batch that makes an equal image out of an empty one; none while nothing was applied yet.
    #[must_use]
    pub fn snapshot(&self) -> Option<Batch> {
        let offset = self.offset?;
        let mut records =
            Vec::with_capacity(self.partitions + 2 * self.topic_count() + self.brokers.len() + 8);
        records.extend(self.cluster_id.map(|id| Record::Cluster { id }));
        records.extend(
            self.features.iter().map(|(name, level)| Record::Feature { name: name.clone(), level: *level }),
        );
        records.extend(self.brokers.values().map(|broker| Record::Broker((**broker).clone())));
        let derived = self.brokers.values().map(|broker| broker.epoch + 1).max().unwrap_or(0);
        if self.next_broker_epoch > derived {
            records.push(Record::BrokerEpochs { next: self.next_broker_epoch });
        }
        records.extend(broker_settings(None, &self.cluster_settings));
        for (id, settings) in &self.broker_settings {
            records.extend(broker_settings(Some(*id), settings));
        }
        for ((node, directory), claims) in &self.replaced {
            records.push(replaced::record(*node, *directory, claims));
        }
        for topic in self.topics_by_name() {
            topic_records(self, topic, &mut records);
        }
        self.balancing.snapshot(&mut records);
        self.security.snapshot(&mut records);
        for (node, window) in self.windows.iter().filter(|_| !mutant::on(Mutant::WindowNotInSnapshot)) {
            records.extend(window.records(*node));
        }
        if self.next_producer_id > 0 {
            records.push(Record::ProducerIds { next: self.next_producer_id });
        }
        Some(Batch { offset, base: None, timestamp_ms: self.timestamp_ms, records })
    }

    /// The image that a snapshot was made of.
    ///
    /// # Panics
    /// As [`Image::apply_batch`] does, where the batch is no snapshot.
    #[must_use]
    pub fn restore(snapshot: &Batch) -> Image {
        let mut image = Image::default();
        // Snapshots of old do not say that they were decided on nothing: the base is that of a batch in a log there.
        image.apply_records(snapshot);
        image
    }
}

fn broker_settings(broker: Option<i32>, settings: &Settings) -> impl Iterator<Item = Record> {
    settings.iter().map(move |(name, value)| Record::BrokerSetting {
        broker,
        name: name.clone(),
        value: Some(value.clone()),
    })
}

fn topic_records(image: &Image, topic: &Topic, records: &mut Vec<Record>) {
    records.push(Record::Topic { id: topic.id, name: topic.name.to_string() });
    records.extend(topic.settings.iter().map(|(name, value)| Record::TopicSetting {
        topic: topic.id,
        name: name.clone(),
        value: Some(value.clone()),
    }));
    records.extend(image.shard_keys_record(topic.id));
    records.extend((0..).zip(&topic.partitions).map(|(index, partition)| Record::Partition {
        topic: topic.id,
        index,
        partition: (**partition).clone(),
    }));
}

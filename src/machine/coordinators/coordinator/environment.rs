//! What a state machine knows of its partition and its broker.

use crate::cluster::config::{BrokerConfig, CoordinatorMemory, TransactionConfig};
use crate::cluster::metadata::Image;
use crate::data_plane::call::Address;
use ringlog_storage::PartitionKey;
use std::rc::Rc;
use std::sync::Arc;

/// The partition and the broker during one input.
pub struct Environment {
    pub(crate) image: Arc<Image>,
    pub(crate) config: Rc<BrokerConfig>,
    pub(crate) address: Address,
    pub(crate) key: PartitionKey,
    pub(crate) leader_epoch: i32,
    /// The log end offset when the state machine was activated.
    pub(crate) end_offset: i64,
    /// Appends in flight do not complete while this holds.
    pub(crate) is_under_min_isr: bool,
    pub(crate) is_read_only: bool,
    pub(crate) transactions: TransactionConfig,
    pub(crate) memory: CoordinatorMemory,
    pub(crate) producer_epoch_max: i16,
}

impl Environment {
    /// Whether the ISR and the disk allow a change.
    pub(crate) fn can_append(&self) -> bool {
        !self.is_under_min_isr && !self.is_read_only
    }

    /// A healthy, empty partition on broker 1, with default settings.
    #[must_use]
    pub fn fixture(image: Arc<Image>) -> Environment {
        let settings = crate::cluster::config::Settings::default();
        Environment {
            config: Rc::new(image.resolve_broker_config(1, &settings)),
            address: Address { node: 1, shard: 0 },
            key: PartitionKey { topic: uuid::Uuid::max(), partition: 0 },
            leader_epoch: 0,
            end_offset: 0,
            is_under_min_isr: false,
            is_read_only: false,
            transactions: TransactionConfig::resolve(image.layers(1, &settings)),
            memory: CoordinatorMemory::resolve(image.layers(1, &settings)),
            producer_epoch_max: i16::MAX,
            image,
        }
    }
}

//! The memory that coordinators may use.

use super::option::Kind::Long;
use super::option::OptionDef;
use super::option::Unit::Bytes;
use super::table::settings;
use super::{BrokerConfig, Layers};

/// Neither default is lower, however small the memory total is.
const DEFAULT_BYTES_MIN: u64 = 64 << 20;
/// Release 0.2.0 keeps this many ids in each partition on any host.
const DEFAULT_IDS_MIN: usize = 100_000;

settings! {
    /// The static broker settings for that memory.
    pub const COORDINATOR_OPTIONS;
    struct CoordinatorSettings {}
    fn resolve(Layers<'_>);

    OptionDef::new("ringlog.group.members.max.bytes", Long, "",
        "Memory for the subscriptions and assignments of group members, per partition of __consumer_offsets. Unless it \
         is set, it is a sixteenth of the memory total, and at least 64 MiB.")
        .null().unit(Bytes).at_least(1)
        => member_bytes: Option<u64>,
    OptionDef::new("ringlog.transactional.ids.max.bytes", Long, "",
        "Memory for the transactional ids that a broker coordinates. Beyond it, the longest unused ones expire early. \
         Unless it is set, it is an eighth of the memory total, at least 64 MiB, and at least 100,000 ids per partition.")
        .null().unit(Bytes).at_least(1)
        => id_bytes: Option<u64>,
}

/// The limits in effect.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoordinatorMemory {
    pub member_bytes: usize,
    pub transactional_id_bytes: usize,
    /// A partition takes this many ids whatever their memory is.
    pub transactional_ids_min: usize,
}

impl CoordinatorMemory {
    pub fn resolve(layers: Layers<'_>) -> CoordinatorMemory {
        let total = BrokerConfig::memory_total_bytes(layers).unwrap_or(0);
        let settings = CoordinatorSettings::resolve(layers);
        let bytes = |set: Option<u64>, part: u64| {
            let bytes = set.unwrap_or((total / part).max(DEFAULT_BYTES_MIN));
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        CoordinatorMemory {
            member_bytes: bytes(settings.member_bytes, 16),
            transactional_id_bytes: bytes(settings.id_bytes, 8),
            transactional_ids_min: if settings.id_bytes.is_some() { 0 } else { DEFAULT_IDS_MIN },
        }
    }
}

//! The memory that coordinators may use.

use super::layers::Layers;
use super::option::Kind::Long;
use super::option::OptionDef;
use super::option::Unit::Bytes;

const MEMBERS: &str = "ringlog.group.members.max.bytes";
const IDS: &str = "ringlog.transactional.ids.max.bytes";
/// Neither default is lower, however small the memory total is.
const DEFAULT_BYTES_MIN: u64 = 64 << 20;
/// Release 0.2.0 keeps this many ids in each partition on any host.
const DEFAULT_IDS_MIN: usize = 100_000;

/// The static broker settings for it.
#[doc(hidden)]
pub const COORDINATOR_OPTIONS: &[OptionDef] = &[
    OptionDef::new(
        MEMBERS,
        Long,
        "",
        "Memory for the subscriptions and assignments of group members, per partition of __consumer_offsets. Unless it \
         is set, it is a sixteenth of the memory total, and at least 64 MiB.",
    )
    .null()
    .unit(Bytes)
    .at_least(1),
    OptionDef::new(
        IDS,
        Long,
        "",
        "Memory for the transactional ids that a broker coordinates. Beyond it, the longest unused ones expire early. \
         Unless it is set, it is an eighth of the memory total, at least 64 MiB, and at least 100,000 ids per partition.",
    )
    .null()
    .unit(Bytes)
    .at_least(1),
];

/// Their values.
#[derive(Clone, Copy, Debug, Default)]
#[doc(hidden)]
pub struct CoordinatorMemory {
    pub member_bytes: usize,
    pub transactional_id_bytes: usize,
    /// A partition takes this many ids whatever their memory is.
    pub transactional_ids_min: usize,
}

impl CoordinatorMemory {
    pub fn resolve(layers: Layers<'_>) -> CoordinatorMemory {
        let total = layers.number("ringlog.memory.total.bytes").unsigned_abs();
        let bytes = |name, part: u64| {
            let bytes = layers.number_if_set(name).unwrap_or((total / part).max(DEFAULT_BYTES_MIN));
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        CoordinatorMemory {
            member_bytes: bytes(MEMBERS, 16),
            transactional_id_bytes: bytes(IDS, 8),
            transactional_ids_min: if layers.is_set(IDS) { 0 } else { DEFAULT_IDS_MIN },
        }
    }
}

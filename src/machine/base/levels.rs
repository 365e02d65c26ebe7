//! The metadata levels. `metadata/features.rs` lists what each level allows.

/// The feature that says what the metadata log may hold.
pub const METADATA_LEVEL: &str = "ringlog.metadata.level";

/// The lowest level that this version can apply.
pub const LEVEL_MIN: i16 = 1;
/// The lowest level at which a broker serves: the highest of the previous release.
pub const LEVEL_FLOOR: i16 = 14;
/// The highest.
pub const LEVEL_MAX: i16 = LEVEL_15;
/// The first level with a balancer.
pub const LEVEL_5: i16 = 5;
/// The first level with log compaction.
pub const LEVEL_7: i16 = 7;
/// The first level that release 0.2.0 cannot apply.
pub const LEVEL_9: i16 = 9;
/// The first level that release 0.3.0 cannot apply.
pub const LEVEL_13: i16 = 13;
/// The first level that release 0.4.0 cannot apply.
pub const LEVEL_14: i16 = 14;
/// The first level that release 0.5.0 cannot apply.
pub const LEVEL_15: i16 = 15;

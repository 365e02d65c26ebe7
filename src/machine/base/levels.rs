//! The metadata levels. `metadata/features.rs` lists what each level allows.

/// The feature that says what the metadata log may hold.
pub const METADATA_LEVEL: &str = "ringlog.metadata.level";

/// The lowest level that this version can apply.
pub const LEVEL_MIN: i16 = 1;
/// The lowest level at which a broker serves: the highest of the previous release.
pub const LEVEL_FLOOR: i16 = 14;
/// The highest.
pub const LEVEL_MAX: i16 = LEVEL_15;
/// The first level that release 0.4.0 cannot apply.
pub const LEVEL_14: i16 = 14;
/// The first level that release 0.5.0 cannot apply.
pub const LEVEL_15: i16 = 15;

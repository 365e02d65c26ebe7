//! Fuzz targets for Ringlog's own parsers. `tests/fuzz` runs them under libFuzzer, and `tests/it/fuzz.rs` replays their
//! seeds.
//!
//! A target repairs the lengths and checksums of its input, so that mutations reach the parser behind them. It panics if
//! the parser panics, or if what the parser accepts breaks a round trip or an invariant.
//!
//! | file | targets |
//! |---|---|
//! | `requests` | `guard`, `produce_fetch` |
//! | `batch` | `batch` |
//! | `import`, `export` | `import` |
//! | `search` | `search` |
//! | `sasl` | `sasl` |
//! | `peer` | `peer`: the frames of the control plane and of replication |
//! | `wal` | `wal` |
//! | `files` | `checkpoint`, `index` |
//! | `key_index` | `key_index` |
//! | `metadata`, `groups` | `metadata` |
//! | `properties` | `properties`, `values` |
//! | `settings` | `toml`, `client_properties`, `providers`, `pem` |
//! | `credentials`, `metrics` | `credentials` |
//! | `deployment` | `deployment` |
//! | `schema`, `encoder` | `schema` |
//! | `registry` | `registry` |
//! | `backup` | `objects`, `catalog` |

mod backup;
mod batch;
mod credentials;
mod deployment;
mod encoder;
mod export;
mod files;
mod groups;
mod import;
mod key_index;
mod metadata;
mod metrics;
mod peer;
mod properties;
mod registry;
mod requests;
mod sasl;
mod schema;
mod search;
mod settings;
mod wal;

/// One fuzz target.
pub struct Target {
    /// Its name on the command line of `tests/fuzz/run`.
    pub name: &'static str,
    /// Runs one input, and returns whether the parser accepted it.
    pub run: fn(&[u8]) -> bool,
    /// Inputs that the parser accepts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// Every target.
pub const TARGETS: [Target; 24] = [
    Target { name: "guard", run: requests::run_guard, seeds: requests::guard_seeds },
    Target { name: "produce_fetch", run: requests::run_produce_fetch, seeds: requests::produce_fetch_seeds },
    Target { name: "batch", run: batch::run, seeds: batch::seeds },
    Target { name: "import", run: import::run, seeds: import::seeds },
    Target { name: "search", run: search::run, seeds: search::seeds },
    Target { name: "sasl", run: sasl::run, seeds: sasl::seeds },
    Target { name: "peer", run: peer::run, seeds: peer::seeds },
    Target { name: "wal", run: wal::run, seeds: wal::seeds },
    Target { name: "checkpoint", run: files::run_checkpoint, seeds: files::checkpoint_seeds },
    Target { name: "index", run: files::run_index, seeds: files::index_seeds },
    Target { name: "key_index", run: key_index::run, seeds: key_index::seeds },
    Target { name: "metadata", run: metadata::run, seeds: metadata::seeds },
    Target { name: "properties", run: properties::run, seeds: properties::seeds },
    Target { name: "values", run: properties::run_value, seeds: properties::value_seeds },
    Target { name: "toml", run: settings::run_toml, seeds: settings::toml_seeds },
    Target { name: "client_properties", run: settings::run_client, seeds: settings::client_seeds },
    Target { name: "providers", run: settings::run_providers, seeds: settings::provider_seeds },
    Target { name: "pem", run: settings::run_pem, seeds: settings::pem_seeds },
    Target { name: "credentials", run: credentials::run, seeds: credentials::seeds },
    Target { name: "deployment", run: deployment::run, seeds: deployment::seeds },
    Target { name: "objects", run: backup::run_objects, seeds: backup::objects_seeds },
    Target { name: "catalog", run: backup::run_catalog, seeds: backup::catalog_seeds },
    Target { name: "schema", run: schema::run, seeds: schema::seeds },
    Target { name: "registry", run: registry::run, seeds: registry::seeds },
];

/// An input whose first bytes choose a parser or its options.
fn seed(options: &[u8], bytes: &[u8]) -> Vec<u8> {
    [options, bytes].concat()
}

/// Overwrites the little-endian field at `at`.
fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

/// Stores the CRC-32 of everything behind the field at `at` in that field.
fn put_crc_of_rest(bytes: &mut [u8], at: usize) {
    let crc = crc32fast::hash(&bytes[at + 4..]);
    put_u32(bytes, at, crc);
}

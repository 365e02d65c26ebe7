//! The key index: for each range of offsets, a file that maps key hashes to blocks of the log. `docs/internals/search.md`
//! has the rules.
//!
//! | File | Contents |
//! |---|---|
//! | `session` | [`Session`]: the lookups and builds of one request, on a search thread |
//! | `builder`, `sort` | collects and sorts the entries of one file |
//! | `file` | the file format |
//! | `catalog` | the valid files of a shard; [`KeyIndex`](crate::data_plane::replica::KeyIndex) applies it to the logs |
//! | `list` | the catalog between a clean stop and the next start |

mod builder;
pub(crate) mod catalog;
mod file;
pub mod list;
pub mod mutant;
mod session;
mod sort;
#[cfg(test)]
mod tests;

pub use file::FileInfo;
pub use session::{Scope, Session, Step};

use ringlog_storage::disk::Disk;

/// In each data directory. It is created with its first file.
pub const DIRECTORY: &str = "search";
/// The most entries of a file. A build holds them in memory.
const ENTRIES_MAX: usize = 1 << 18;
/// The most blocks of a file. Every lookup reads their offsets.
const BLOCKS_MAX: usize = 1 << 12;

/// The sizes that tests reduce.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// A block ends with the batch that gives it this many bytes.
    pub block_bytes: u64,
    pub entries_max: usize,
    /// The bits of a hash that are used.
    pub hash_mask: u32,
    /// With `always`, the index is extended once this many bytes are new.
    pub extension_bytes: u64,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            block_bytes: 128 << 10,
            entries_max: ENTRIES_MAX,
            hash_mask: u32::MAX,
            extension_bytes: 1 << 20,
        }
    }
}

/// The memory of one session at a time. It is allocated on first use.
#[derive(Default)]
pub struct Workspace {
    builder: builder::Builder,
    buffer: file::Buffer,
}

impl Workspace {
    /// Its largest size.
    pub const BYTES: usize = ENTRIES_MAX * 8 + 2 * file::BUFFER_BYTES;
}

/// What a session needs from its thread.
pub struct Io<'a> {
    /// The data directory of [`Scope::volume`]. All I/O is direct.
    pub disk: &'a dyn Disk,
    /// Called after about every 100 µs of computing.
    pub pause: &'a mut dyn FnMut(),
}

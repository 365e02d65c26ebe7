//! Log compaction: rewrites sealed segments so that only the last record of each key stays.
//!
//! ```text
//! Store::begin_pass -> map the keys -> write an output -> Store::install -> ... -> Store::end_pass
//!                      '------ Pass::run, blocking -----'        '-> next checkpoint -> remove the inputs
//! ```
//!
//! **Offsets stay contiguous.** A kept batch keeps its offset range, and a run of removed batches becomes a
//! [filler](crate::batch::filler). So readers still verify base offsets, which no checksum covers.
//!
//! **A pass writes no WAL frame.** An output gets a new file name, and is durable before it replaces its inputs in memory.
//! The next checkpoint stores the segment list and the [`CompactionState`] together, and only then are the inputs removed.
//! A crash returns to the previous checkpoint's segments. The WAL replays over either list, because a rewritten segment is
//! never appended to or truncated.
//!
//! | file | what it does |
//! |---|---|
//! | `state` | what a checkpoint stores about a compacted log |
//! | `pass` | the steps of one pass |
//! | `filter`, `key_map` | which records stay |
//! | `input`, `output` | read and write segment files with direct I/O |
//! | `sweep` | removes the files that a crash left behind |
//! | `mutant` | deliberate bugs for the simulator |

mod filter;
mod input;
mod key_map;
pub mod mutant;
mod output;
mod pass;
mod state;
pub(crate) mod sweep;
#[cfg(test)]
mod tests;

pub(crate) use filter::Filter;
pub(crate) use input::Input;
pub use key_map::KeyMap;
pub use pass::{Budget, Failure, Pass, PassOptions, PassStatus};
pub use state::CompactionState;

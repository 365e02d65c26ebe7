//! The machines of `ringlog backup`. `docs/internals/backup-format.md` describes what they store.

pub mod archives;
pub mod catalog;
pub mod create;
pub mod list;
mod live;
pub mod mutant;
pub mod outcomes;
pub mod prune;
pub mod verify;

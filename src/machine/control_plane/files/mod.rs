//! The files that hold a broker's metadata and identity. They block, but only on a
//! [`Disk`](ringlog_storage::disk::Disk), so the simulators run them over their own disk. No machine calls them.
//!
//! | file | what it does |
//! |---|---|
//! | `directories` | which data directories a start uses, and `DIRECTORIES` |
//! | `raft_log`, `log_file` | the Raft log's files |
//! | `recovery` | offline: writes a quorum recovery to a data directory |
//! | `version_file` | `VERSION`: the format and identity of a data directory |

pub mod directories;
pub mod log_file;
pub mod raft_log;
pub mod recovery;
pub mod version_file;

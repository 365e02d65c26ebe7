//! Which of its data directories a broker uses. A directory is known by its id, never by its path or its position.
//!
//! The *home* holds the Raft log, and the `directory_id` in its `VERSION` is the node's identity. A start goes:
//!
//! 1. [`inspect`] and [`Inventory::home`], which change nothing. If the operator has given up the home,
//!    [`Inventory::replace_home`] and [`inspect`] again.
//! 2. The caller writes `VERSION` in a fresh home, opens the Raft log, and waits for current metadata.
//! 3. [`inspect`] again, [`Plan::decide`] and [`Plan::prepare`].
//! 4. The caller recovers each of [`Plan::online`], and calls [`Plan::fail`] where that fails.
//! 5. It registers with [`Plan::reports`], and calls [`Plan::note_registered`] before anything is appended.
//! 6. It calls [`Counters::advance`] while it writes, and after its last write.
//!
//! | file | what it does |
//! |---|---|
//! | `membership` | `DIRECTORIES`: a directory's start count, siblings and failure marks |
//! | `counters` | `COUNTERS`: how far each data directory has come, also within a run |
//! | `inventory` | what the paths hold, the operator's mistakes, and the home |
//! | `plan` | which directories are online, and the writes that start them |
//! | `misplaced` | logs that are outside their assigned directories |

mod counters;
mod inventory;
mod membership;
mod misplaced;
mod plan;

pub use counters::Counters;
pub use inventory::{Home, Inventory, Location, Locations, REPLACE_HOME, inspect};
pub use membership::{Membership, Sibling, mark_failed};
pub use misplaced::report_misplaced;
pub use plan::{Offline, Online, Plan, is_open_file_limit};

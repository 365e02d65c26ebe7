//! What every executor needs, whether it runs a shard or the control plane. Nothing here knows about partitions or
//! metadata.
//!
//! | file | what it does |
//! |---|---|
//! | `mailbox` | a queue that any thread can send to |
//! | `signal` | a wake-up for one task |
//! | `task`, `join` | spawning tasks safely, and waiting for many futures |
//! | `blocking` | runs blocking work on helper threads |
//! | `pool` | threads for TLS handshakes and password hashing |
//! | `reactor` | a shard's own io_uring, which makes its sleeps cheap |
//! | `busy_timer` | a timer that is cheap while the executor is busy |
//! | `watchdog` | bounds glommio's lost wake-up |
//! | `perturb` | lets tests pause and reorder work that leaves an executor |

pub mod blocking;
pub(crate) mod busy_timer;
pub(crate) mod join;
pub mod mailbox;
pub mod perturb;
pub(crate) mod pool;
pub(crate) mod reactor;
pub(crate) mod signal;
pub(crate) mod task;
pub mod watchdog;

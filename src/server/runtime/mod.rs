//! What every executor needs, whether it runs a shard or the control plane. Nothing here knows about partitions or
//! metadata.
//!
//! Only this module uses glommio. Its channels, timers and I/O cooperate with the `reactor`; an executor would
//! notice the raw ones up to 500 ms late, so `clippy.toml` bans them.
//!
//! | file | what it does |
//! |---|---|
//! | `executor` | starts an executor on a thread of its own |
//! | `mailbox`, `oneshot` | a queue, and a single value, that any thread can send |
//! | `fd`, `file` | readiness of sockets; direct writes to files |
//! | `signal`, `semaphore` | a wake-up for one task; a limit on concurrent tasks |
//! | `task`, `join` | spawning tasks safely, and waiting for many futures |
//! | `cancel` | drops the tasks that outlast their executor |
//! | `blocking` | runs blocking work on helper threads |
//! | `pool` | threads for TLS handshakes and password hashing |
//! | `reactor` | an executor's own io_uring, which makes its sleeps cheap |
//! | `portable` | the executor for hosts without io_uring |
//! | `rings` | the queue depths of an executor's rings |
//! | `timer` | sleeping |
//! | `watchdog` | bounds glommio's lost wake-up |
//! | `sleeps` | counts an executor's sleeps |
//! | `stalls` | the total time in which a drive or the process has stood still |
//! | `perturb` | lets tests pause and reorder work that leaves an executor |

pub mod blocking;
pub(crate) mod cancel;
pub(crate) mod executor;
pub(crate) mod fd;
pub(crate) mod file;
pub(crate) mod join;
pub mod mailbox;
pub(crate) mod oneshot;
pub mod perturb;
pub(crate) mod pool;
mod portable;
pub(crate) mod reactor;
pub(crate) mod rings;
pub(crate) mod semaphore;
pub(crate) mod signal;
pub(crate) mod sleeps;
pub(crate) mod stalls;
pub(crate) mod task;
pub(crate) mod timer;
pub mod watchdog;

//! Tests of whole shards: a broker in the test's own process, real sockets and files, and what is done off the
//! shards paused, reordered or held still.
//!
//! | file | what it shows |
//! |---|---|
//! | `lab` | the broker, and how a test looks into it |
//! | `order`, `peer` | requests take effect in the order sent, whatever overtakes what; rules undone are found |
//! | `turns` | requests that wait for their turn find what those before them left |
//! | `forwarding` | Produce and Fetch across shards: order, memory, wake-ups and size limits |
//! | `subscriptions` | fetches read only the partitions that have changed, and miss no record |
//! | `budgets` | each class of memory filled, and progress |
//! | `leadership` | partitions that come, that are led here, and that are led no longer |
//! | `nearest` | consumers that are redirected to a follower |
//! | `held` | what is done off the shard held still: who waits and who goes on |
//! | `lifetimes` | what a connection holds goes back when it is done or closed |
//! | `proposals` | proposals that come while an image is published |
//! | `deletion` | topics that go while their segments are at work, and are made again |
//! | `directories` | reads that race with a move between data directories, or wait for a hung drive |
//! | `retention` | what goes with time and what never does, over restarts |
//! | `stalls` | the cause of a stall is named |
//! | `stopping` | what a stop waits for |

mod budgets;
mod deletion;
mod directories;
mod forwarding;
mod held;
pub mod lab;
pub mod leadership;
mod lifetimes;
mod nearest;
mod order;
mod peer;
mod proposals;
mod retention;
mod stalls;
mod stopping;
mod subscriptions;
mod turns;

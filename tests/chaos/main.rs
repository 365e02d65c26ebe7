//! Clusters of real brokers, each in a network namespace of its own, under a stream of changes to the metadata, while
//! processes die, stand still and lose each other. Afterwards everything that was acknowledged is in effect, once.
//!
//! As many clusters run side by side as there are cores: each has a network of its own. What is measured is worth something
//! only with `--test-threads=1`.
//!
//! It needs a user who may make network namespaces (root), the program `ip`, and for faults in any order the clients that
//! `tests/setup` installs.
//!
//! `RINGLOG_CHAOS_TLS=1` puts TLS between the brokers of every test. Clusters of five use it by default, and `0` turns that off.
//!
//! | file | what it is |
//! |---|---|
//! | `rounds` | what a test of a fault does, round by round |
//! | `faults` | faults of processes, links and clocks, each a test of its own, and all in any order |
//! | `half_broken` | links that lose packets, and leaders that lose the controller |
//! | `disks` | faults of disks |
//! | `elastic` | a cluster that grows and shrinks, with faults during its moves |
//! | `tiered` | tiered topics while brokers and the S3 server fail, all on loopback |
//! | `operator` | the commands and waits that `elastic` uses |
//! | `net` | the network, and cuts in it |
//! | `cluster` | the brokers |
//! | `clock` | their wall clocks, where they are set |
//! | `work` | the clients that change metadata, and what they were told |
//! | `records` | those that write to partitions of three replicas |
//! | `clients` | real clients that do the same |
//! | `check` | what must be true once all is healed |
//! | `measure` | how long a fault was felt |
#![allow(clippy::unwrap_used)] // a test that cannot go on fails

mod check;
mod clients;
mod clock;
mod cluster;
mod disks;
mod elastic;
mod faults;
mod half_broken;
mod measure;
mod net;
mod operator;
mod records;
mod rounds;
mod tiered;
mod work;

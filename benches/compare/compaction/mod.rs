//! The steps of `--compaction`, and their tables.
//!
//! | file | what it does |
//! |---|---|
//! | `dirty_log` | writes a log that waits for the cleaner, and observes its cleaning |
//! | `cleaner` | the cleaner's speed, and many keys |
//! | `coordinator` | loading a group coordinator after few and after many commits |
//! | `page` | the tables |

pub mod cleaner;
pub mod coordinator;
pub mod dirty_log;
pub mod page;

use ringlog_tests::requests::Resource;

use crate::Outcome;
use crate::moves::connect;
use crate::peers::Peer;
use crate::run::Setup;
use crate::server::{Layout, Server};

/// `log.cleaner.backoff.ms`. With the default, each measurement would first wait for up to 15 s.
pub const BACKOFF_MS: &str = "100";

fn start(setup: &Setup, peer: Peer, layout: Layout) -> Outcome<Server> {
    let server = Server::start(setup, peer, layout)?;
    set(&server, Resource::Broker, "", "log.cleaner.backoff.ms", BACKOFF_MS)?;
    Ok(server)
}

pub fn set(server: &Server, resource: Resource, name: &str, setting: &str, value: &str) -> Outcome<()> {
    match connect(server).alter(resource, name, &[(setting, Some(value))]) {
        0 => Ok(()),
        code => Err(format!("{setting}={value} was refused with error {code}").into()),
    }
}

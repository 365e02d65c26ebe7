//! `ringlog backup` and `ringlog restore`.

mod create;
mod maintenance;
mod restore;
mod secured;
mod transfers;

use ringlog_tests::broker::{Broker, folder};
use ringlog_tests::cli::{Ran, Running, run};
use serde_json::Value;
use tempfile::TempDir;

/// A backup in a temporary directory.
struct Backup {
    directory: TempDir,
    url: String,
}

impl Backup {
    fn new() -> Backup {
        let directory = folder();
        Backup { url: format!("file://{}", directory.path().display()), directory }
    }

    fn start(&self, broker: &Broker, flags: &[&str]) -> Running {
        broker.cli_started(&[&["backup", "create", &self.url, "--json"], flags].concat())
    }

    #[track_caller]
    fn create(&self, broker: &Broker) -> Value {
        self.start(broker, &[]).end().done().json()
    }

    fn restore(&self, broker: &Broker, flags: &[&str]) -> Ran {
        broker.cli(&[&["restore", &self.url, "--json"], flags].concat())
    }

    #[track_caller]
    fn verify(&self) {
        let _ = run(&["backup", "verify", &self.url, "--deep"]).done();
    }
}

//! Real clients that write through all rounds of a test, whatever fails, and read everything back at its end: each record must
//! be there, once and in order. `tests/clients/steady` is what they run.

use crate::records::create;
use crate::work::Book;
use ringlog_tests::broker::eventually;
use ringlog_tests::runner::skip;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::NamedTempFile;

pub(crate) const CLIENTS: [&str; 2] = ["librdkafka", "java"];

/// The exit code of `tests/setup` when the host lacks something that it may not install.
const MISSING: i32 = 77;

/// Installs these components of `tests/setup`. If the host does not permit that, the test is reported as skipped.
pub(crate) fn install(components: &[&str]) -> bool {
    let setup =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/setup")).args(components).output().unwrap();
    if setup.status.code() == Some(MISSING) {
        skip(&String::from_utf8_lossy(&setup.stdout));
        return false;
    }
    assert!(setup.status.success(), "{setup:?}");
    true
}

/// A running `tests/clients/steady`. Dropping it kills the process.
struct Client {
    name: &'static str,
    process: Child,
    /// Its standard output and standard error.
    output: NamedTempFile,
}

impl Client {
    /// Returns once a record is acknowledged, so that no fault precedes the client.
    fn start(name: &'static str, topic: &str, addresses: &[String]) -> Client {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
        let output = NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        let mut command = Command::new(tests.join("clients/steady"));
        command.args([name, topic, &addresses.join(",")]).stdin(Stdio::piped()).stdout(file()).stderr(file());
        let mut client = Client { name, process: command.spawn().unwrap(), output };
        eventually(&format!("the first record of {name} is acknowledged"), || {
            assert!(client.process.try_wait().unwrap().is_none(), "{name} exited: {}", client.summary());
            client.output().lines().any(|line| line == "writing")
        });
        client
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).unwrap()
    }

    /// The end of its output without stack frames.
    fn summary(&self) -> String {
        let output = self.output();
        let lines: Vec<&str> = output.lines().filter(|line| !line.starts_with(char::is_whitespace)).collect();
        lines[lines.len().saturating_sub(4)..].join(" | ")
    }

    fn finish(mut self) {
        drop(self.process.stdin.take());
        let status = self.process.wait().unwrap();
        println!("{}: {}", self.name, self.output().trim());
        assert!(status.success(), "{} failed with {status}: {}", self.name, self.summary());
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The clients of one test.
pub(crate) struct Clients(Vec<Client>);

impl Clients {
    /// Each client writes to its own topic.
    pub(crate) fn begin(addresses: &[String], book: &mut Book) -> Clients {
        CLIENTS.iter().for_each(|name| create(addresses, name, 1, book));
        Clients::start(addresses)
    }

    /// Each client writes to the existing topic of its name.
    pub(crate) fn start(addresses: &[String]) -> Clients {
        Clients(CLIENTS.map(|name| Client::start(name, name, addresses)).into())
    }

    /// librdkafka writes a backlog to all partitions of an existing topic, and then goes on slowly.
    pub(crate) fn with_backlog(addresses: &[String], topic: &str) -> Clients {
        Clients(vec![Client::start("backlog", topic, addresses)])
    }

    /// Stops the clients, which read their records back. Panics if one fails.
    pub(crate) fn end(self) {
        self.0.into_iter().for_each(Client::finish);
    }
}

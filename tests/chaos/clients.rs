//! Real clients that write through all rounds of a test, whatever fails, and read everything back at its end: each record must
//! be there, once and in order. `tests/clients/steady` is what they run.

use crate::records::create;
use crate::work::Book;
use std::path::Path;
use std::process::{Child, Command, Stdio};

const CLIENTS: [&str; 2] = ["librdkafka", "java"];

/// See the module's documentation. Those that were not asked for their records are ended with it.
pub(crate) struct Clients(Vec<(&'static str, Child)>);

/// Runs `tests/clients/steady` with these arguments, after installing the clients.
fn steady(args: &[&str]) -> Child {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let installed = Command::new(tests.join("setup")).status();
    assert!(installed.is_ok_and(|status| status.success()), "tests/setup installs the clients");
    let mut command = Command::new(tests.join("clients/steady"));
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash is there")
}

impl Clients {
    /// Each begins to write to a topic of its own.
    pub(crate) fn begin(addresses: &[String], book: &mut Book) -> Clients {
        let mut clients = Clients(Vec::new());
        for name in CLIENTS {
            create(addresses, name, 1, book);
            clients.0.push((name, steady(&[name, name, &addresses.join(",")])));
        }
        clients
    }

    /// librdkafka writes a backlog to all partitions of an existing topic, and then goes on slowly.
    pub(crate) fn with_backlog(addresses: &[String], topic: &str) -> Clients {
        Clients(vec![("librdkafka", steady(&["backlog", topic, &addresses.join(",")]))])
    }

    /// They end, and say what they found.
    pub(crate) fn end(mut self) {
        while let Some((name, mut child)) = self.0.pop() {
            drop(child.stdin.take());
            let output = child.wait_with_output().expect("it is ours");
            let said = String::from_utf8_lossy(&output.stdout);
            println!("{name}: {}", said.trim());
            assert!(output.status.success(), "{name} lost something: {}, see above", output.status);
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        for (_, child) in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

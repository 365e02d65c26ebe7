//! A Java program with Kafka's clients. It runs a load for each line of its input, and prints the figures as JSON.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};

use crate::{Outcome, kafka};

/// Values by the name of their metric.
pub type Figures = BTreeMap<String, f64>;

/// Dropping it kills the process.
pub struct Jvm {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Jvm {
    /// `arguments` are the source file and its own arguments.
    pub fn start(arguments: &[&str]) -> Outcome<Jvm> {
        Jvm::with_libs(None, arguments)
    }

    /// The same with a directory of further jars.
    pub fn with_libs(libs: Option<&Path>, arguments: &[&str]) -> Outcome<Jvm> {
        let mut child =
            kafka::java(libs)?.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Ok(Jvm { child, output })
    }

    pub fn send(&mut self, line: &str) -> Outcome<()> {
        Ok(writeln!(self.child.stdin.as_mut().expect("it is piped"), "{line}")?)
    }

    /// Returns the next line with this prefix. Other lines go to standard error.
    pub fn await_line(&mut self, prefix: &str) -> Outcome<String> {
        for line in (&mut self.output).lines() {
            let line = line?;
            if line.starts_with(prefix) {
                return Ok(line);
            }
            eprintln!("{line}");
        }
        Err("the Java clients have exited".into())
    }

    pub fn await_figures(&mut self) -> Outcome<Figures> {
        Ok(serde_json::from_str(&self.await_line("{")?)?)
    }
}

impl Drop for Jvm {
    fn drop(&mut self) {
        // The JVM may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

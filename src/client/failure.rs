//! How a subcommand ends when it does not succeed, and the exit status that scripts see.

use std::fmt;
use std::io;
use std::path::Path;
use std::process::ExitCode;

use crate::kafka::error::ClientError;
use ringlog_machine::base::escape;
use ringlog_platform::{owner, stderr};

/// Why a subcommand stopped. The text is one line that says what is wrong and what to do.
#[derive(Debug)]
pub enum Failure {
    /// The command line itself is wrong: exit status 2.
    Usage(String),
    /// It was tried and failed: exit status 1.
    Failed(String),
    /// A request failed: exit status 1. The console shows it without the advice for the command line.
    Client(ClientError),
    /// A comparison ran, and found differences: exit status 3.
    Differs(String),
    /// Whoever read our standard output went away (`ringlog consume t | head`): a quiet, clean end, unless something else
    /// went wrong.
    StdoutClosed,
}

impl Failure {
    /// A failure (exit status 1) with the given line.
    pub fn failed(text: impl Into<String>) -> Failure {
        Failure::Failed(text.into())
    }

    /// A wrong use (exit status 2) with the given line.
    pub fn usage(text: impl Into<String>) -> Failure {
        Failure::Usage(text.into())
    }

    /// A place in a data folder that cannot be read, with what to do where it is another user's.
    pub fn unreadable(path: &Path, error: &io::Error) -> Failure {
        Failure::failed(format!("{} cannot be read: {}", path.display(), owner::explained(path, error)))
    }

    /// What an error while writing to standard output means.
    pub fn of_stdout(error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::StdoutClosed,
            _ => Failure::Failed(format!("cannot write to standard output: {error}")),
        }
    }

    /// The exit status cli.md promises.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Failure::Usage(_) => ExitCode::from(2),
            Failure::Failed(_) | Failure::Client(_) => ExitCode::from(1),
            Failure::Differs(_) => ExitCode::from(3),
            Failure::StdoutClosed => ExitCode::SUCCESS,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Messages can quote a broker or another client: keep them on one line and free of control characters.
            Failure::Usage(text) | Failure::Failed(text) | Failure::Differs(text) => {
                f.write_str(&escape::terminal(&stderr::shortened(text)))
            }
            Failure::Client(error) => f.write_str(&escape::terminal(&stderr::shortened(&error.to_string()))),
            Failure::StdoutClosed => f.write_str("standard output was closed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_one_line_without_control_characters() {
        let failure = Failure::failed("first\nsecond\r\n\u{1b}[2J");
        assert_eq!(failure.to_string(), r"first\nsecond\r\n\u{1b}[2J");
    }

    #[test]
    fn only_a_broken_pipe_is_quiet() {
        assert!(matches!(Failure::of_stdout(&io::ErrorKind::BrokenPipe.into()), Failure::StdoutClosed));
        assert!(matches!(Failure::of_stdout(&io::ErrorKind::StorageFull.into()), Failure::Failed(_)));
    }
}

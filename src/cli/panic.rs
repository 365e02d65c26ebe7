//! What a bug looks like from outside: one line on standard error and exit status 1.

use ringlog_platform::stderr;
use std::panic::PanicHookInfo;

/// A violated invariant ends the process, whichever thread finds it: going on could break a promise.
pub fn end_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        stderr::last(&line(panic));
        stderr::flush();
        std::process::exit(1);
    }));
}

fn line(panic: &PanicHookInfo) -> String {
    let place = panic.location().map(|at| format!(" at {at}")).unwrap_or_default();
    let text = panic.payload_as_str().unwrap_or("no message");
    format!("ringlog: fatal: a bug: panicked{place}: {}", text.replace(['\n', '\r'], " "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const CHILD: &str = "RINGLOG_TEST_PANICS";

    /// The test runs itself once more: a panic there ends that process.
    #[test]
    fn a_panic_in_any_thread_is_one_line_and_exit_1() {
        if std::env::var_os(CHILD).is_some() {
            end_on_panic();
            let _ = std::thread::spawn(|| panic!("first\nsecond")).join();
            return;
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        let name = "panic::tests::a_panic_in_any_thread_is_one_line_and_exit_1";
        let output = child.args(["--exact", name, "--nocapture"]).env(CHILD, "1").output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{errors}");
        assert_eq!(errors.lines().count(), 1, "{errors}");
        assert!(errors.starts_with("ringlog: fatal: a bug: panicked at src/cli/panic.rs:"), "{errors}");
        assert!(errors.ends_with(": first second\n"), "{errors}");
    }
}

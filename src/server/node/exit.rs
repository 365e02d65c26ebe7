//! Ends the process with one message. If several threads do so at once, only the first message is written.

use ringlog_platform::stderr;

pub(super) fn fatal(what: &str) {
    stderr::last(&format!(
        "ringlog: fatal: {what}; stopping the broker to avoid acknowledging data that may be lost"
    ));
    // Before the flush, so that clients do not wait for the reader of standard error.
    shut_down_sockets();
    stderr::flush();
    std::process::exit(1);
}

pub(super) fn refused(why: &str) {
    stderr::last(&format!("ringlog: {why}"));
    stderr::flush();
    std::process::exit(1);
}

/// Closes every connection and listener. The kernel would keep them open for as long as a thread hangs on a stalled disk.
fn shut_down_sockets() {
    let open = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let numbers = open.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    for number in numbers.filter(|number| *number > libc::STDERR_FILENO) {
        // This fails harmlessly on other descriptors.
        let _ = nix::sys::socket::shutdown(number, nix::sys::socket::Shutdown::Both);
    }
}

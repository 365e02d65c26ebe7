//! `ringlog start --console`. The console is a child process, so its bugs and its allocations stay out of the broker.

use std::io;
use std::net::SocketAddr;
use std::process::{ChildStdin, Command, Stdio};

use crate::console::{DEFAULT_ADDRESS, listen_address};
use crate::start_args::LogFormat;
use ringlog_client::client::bracketed;
use ringlog_server::broker::Broker;
use ringlog_server::logging;

/// The value of `--console`: a loopback address, `on` or `off`.
pub(super) fn address(text: &str) -> Result<Option<SocketAddr>, String> {
    let address = match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "0" => return Ok(None),
        "on" | "true" | "1" => listen_address(DEFAULT_ADDRESS)?,
        _ => listen_address(text)?,
    };
    match address.ip().is_loopback() {
        true => Ok(Some(address)),
        false => {
            Err(format!("`{text}` is not a loopback address; for other hosts, run `ringlog console --login`"))
        }
    }
}

/// Starts the console. It stops when the returned pipe closes, which also happens if the broker is killed.
pub(super) fn start(broker: &Broker, address: SocketAddr, log_format: LogFormat) -> Option<ChildStdin> {
    spawn(broker, address, log_format).unwrap_or_else(|error| {
        logging::error!(%error, "cannot start the console; the broker keeps running");
        None
    })
}

fn spawn(broker: &Broker, address: SocketAddr, log_format: LogFormat) -> io::Result<Option<ChildStdin>> {
    // A listener without TLS needs no trust settings.
    let listener = broker
        .endpoints()
        .map(|(config, address)| (config.protocol, address))
        .min_by_key(|(protocol, _)| protocol.has_tls());
    let (protocol, (host, port)) = listener.expect("a broker has a client listener");
    let mut child = Command::new(std::env::current_exe()?)
        .args(["console", "--beside-broker", "--listen", &address.to_string()])
        .args(["--bootstrap", &format!("{}:{port}", bracketed(host))])
        .args(["-X", &format!("security.protocol={}", protocol.name())])
        .args(protocol.has_sasl().then_some("--login"))
        .args(matches!(log_format, LogFormat::Json).then_some("--log-format=json"))
        .stdin(Stdio::piped())
        .spawn()?;
    let pipe = child.stdin.take();
    std::thread::Builder::new().name("console".into()).spawn(move || {
        if let Some(status) = child.wait().ok().filter(|status| !status.success()) {
            logging::error!(%status, "the console has failed; the broker keeps running");
        }
    })?;
    Ok(pipe)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_loopback_or_a_switch() {
        assert_eq!(address("TRUE"), Ok(DEFAULT_ADDRESS.parse().ok()));
        assert_eq!(address("off"), Ok(None));
        assert!(address(":9680").unwrap_err().contains("--login"));
    }
}

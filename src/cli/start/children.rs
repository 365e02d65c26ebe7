//! `ringlog start --console` and `--registry`. Each is a child process, so its bugs and its allocations stay out of the broker.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;

use super::supervisor::Supervisor;
use crate::serving::{CHILD_ADVICE, listen_address};
use crate::start::args::LogFormat;
use crate::{console, registry};
use ringlog_client::kafka::bracketed;
use ringlog_machine::cluster::config::security::{ListenerConfig, Mechanism, Protocol};
use ringlog_platform::address::listen;
use ringlog_platform::logging;
use ringlog_platform::tls::trust_anchor_pem;
use ringlog_server::broker::Broker;

/// An address, `on` or `off`.
fn address(text: &str, default: &str) -> Result<Option<SocketAddr>, String> {
    match text.to_ascii_lowercase().as_str() {
        "off" | "false" | "0" => Ok(None),
        "on" | "true" | "1" => listen_address(default).map(Some),
        _ => listen_address(text).map(Some),
    }
}

pub(super) fn console_address(text: &str) -> Result<Option<SocketAddr>, String> {
    match address(text, console::DEFAULT_ADDRESS)? {
        Some(address) if !address.ip().is_loopback() => {
            Err(format!("`{text}` is not a loopback address; for other hosts, run `ringlog console --login`"))
        }
        address => Ok(address),
    }
}

pub(super) fn registry_address(text: &str) -> Result<Option<SocketAddr>, String> {
    address(text, registry::DEFAULT_ADDRESS)
}

/// Starts the children. They run until the result is dropped.
pub(super) fn start(
    broker: &Broker,
    console: Option<SocketAddr>,
    registry: Option<SocketAddr>,
    log_format: LogFormat,
) -> Vec<Supervisor> {
    // A listener without TLS needs no trust settings. One with only Kerberos cannot check passwords.
    let is_kerberos_only =
        |it: &ListenerConfig| it.sasl.as_ref().is_some_and(|sasl| sasl.mechanisms == [Mechanism::Gssapi]);
    let endpoint = broker
        .endpoints()
        .min_by_key(|(listener, _)| (is_kerberos_only(listener), listener.protocol.has_tls()));
    let (listener, (host, port)) = endpoint.expect("a broker has a client listener");
    let bootstrap = format!("{}:{port}", bracketed(host));
    let has_properties = std::env::var_os("RINGLOG_COMMAND_CONFIG").is_some();
    let mut parent = Parent { broker, listener, bootstrap, has_properties, log_format, children: Vec::new() };
    let log = |name: &'static str, error: io::Error| {
        broker.child_metrics().set_up(name, false);
        logging::error!(%error, "cannot start the {name}; the broker keeps running");
    };
    let registry =
        registry.and_then(|address| parent.registry(address).map_err(|it| log("registry", it)).ok());
    if let Some(Err(error)) = console.map(|address| parent.console(address, registry)) {
        log("console", error);
    }
    parent.children
}

struct Parent<'a> {
    broker: &'a Broker,
    /// The listener that the children connect to.
    listener: &'a ListenerConfig,
    bootstrap: String,
    /// Whether the children inherit client properties, which replace the derived trust and credentials.
    has_properties: bool,
    log_format: LogFormat,
    children: Vec<Supervisor>,
}

impl Parent<'_> {
    /// Returns the address at which this host reaches the registry.
    fn registry(&mut self, address: SocketAddr) -> io::Result<SocketAddr> {
        let is_exposed = !address.ip().is_loopback();
        let is_broker_open = self.listener.protocol == Protocol::Plaintext
            && listen_address(&self.listener.bind).is_ok_and(|bound| !bound.ip().is_loopback());
        if is_exposed && !is_broker_open {
            return Err(io::Error::other(
                "--registry needs a loopback address unless other hosts can reach a PLAINTEXT listener; \
                 for them, run `ringlog registry serve`",
            ));
        }
        // The console needs the port now, and must not send passwords to another program that has it.
        let mut address = listen(address).map(|(_probe, bound)| bound).map_err(|error| {
            io::Error::other(format!(
                "cannot listen on {address}: {error}; set another address with --registry"
            ))
        })?;
        let mut command = self.command(&["registry", "serve"], address)?;
        command.args(is_exposed.then_some("--allow-anonymous"));
        if let Some(sasl) = self.listener.sasl.as_ref().filter(|_| !self.has_properties) {
            let mechanism = sasl
                .mechanisms
                .iter()
                .filter(|it| !matches!(it, Mechanism::OAuthBearer | Mechanism::Gssapi))
                .min_by_key(|it| **it == Mechanism::Plain);
            let (mechanism, (user, password)) = mechanism
                .zip(self.broker.bootstrap_user())
                .ok_or_else(|| io::Error::other(format!("it needs a user; {CHILD_ADVICE}")))?;
            command.arg(format!("--sasl-user={user}")).args(["--sasl-mechanism", mechanism.name()]);
            command.env("RINGLOG_SASL_PASSWORD", password.expose());
        }
        self.spawn("registry", command)?;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Ok(address)
    }

    fn console(&mut self, address: SocketAddr, registry: Option<SocketAddr>) -> io::Result<()> {
        let mut command = self.command(&["console"], address)?;
        if let Some(registry) = registry {
            command.arg(format!("--schema-registry=http://{registry}"));
            command.args(self.listener.protocol.has_sasl().then_some("--schema-registry-login"));
        }
        self.spawn("console", command)
    }

    fn command(&self, subcommand: &[&str], address: SocketAddr) -> io::Result<Command> {
        let anchor = self.listener.tls.as_ref().filter(|_| !self.has_properties).and_then(trust_anchor_pem);
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(subcommand)
            .args(["--beside-broker", "--listen", &address.to_string(), "--bootstrap", &self.bootstrap])
            .arg(format!("-Xsecurity.protocol={}", self.listener.protocol.name()))
            .args(anchor.map(|pem| format!("-Xssl.ca.pem={pem}")))
            .args(self.listener.protocol.has_sasl().then_some("--login"))
            .args((self.log_format == LogFormat::Json).then_some("--log-format=json"));
        Ok(command)
    }

    fn spawn(&mut self, name: &'static str, command: Command) -> io::Result<()> {
        self.children.push(Supervisor::start(name, command, Arc::clone(self.broker.child_metrics()))?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_is_loopback_or_a_switch() {
        assert_eq!(console_address("TRUE"), Ok(console::DEFAULT_ADDRESS.parse().ok()));
        assert_eq!(registry_address("on"), Ok("127.0.0.1:8081".parse().ok()));
        assert_eq!(console_address("off"), Ok(None));
        assert!(console_address(":9680").unwrap_err().contains("--login"));
    }
}

//! Security at a broker's start: its settings, keys and listeners, and the checks against the cluster's metadata.

use super::Options;
use super::listen::Taken;
use super::peering;
use crate::logging;
use crate::security::Security;
use crate::tls::{PEER_PORT, ReloadEvent, Reloader};
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::config::peers::LISTENER;
use ringlog_machine::cluster::config::security::{
    ACL_MODE, Invalid, ListenerConfig, OPEN_PEER_PORT, SecurityConfig, is_loopback, is_sensitive, kerberos,
};
use ringlog_machine::cluster::metadata::{BrokerState, Image};
use ringlog_machine::cluster::security::acl::AclMode;
use ringlog_platform::address::Families;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

impl Options {
    /// Whether other hosts may reach the peer port.
    pub fn has_open_peer_port(&self) -> bool {
        self.peer_listen.as_ref().is_some_and(|address| !is_loopback(address))
    }

    /// The settings with the client listeners. Unless the settings name some, `listen` and `advertise` are the only one.
    pub(super) fn settings_with_listeners(&self) -> Settings {
        let mut settings = self.settings.clone();
        if !settings.contains_key("listeners") {
            let named = |address: &String| format!("PLAINTEXT://{address}");
            settings.insert("listeners".to_owned(), named(&self.listen));
            settings.extend(
                self.advertise.iter().map(|address| ("advertised.listeners".to_owned(), named(address))),
            );
        }
        settings
    }
}

/// Resolves the security settings and loads the files that they name.
pub(super) fn load(options: &Options) -> Result<Security, String> {
    let settings = options.settings_with_listeners();
    let config = SecurityConfig::resolve(&settings, options.has_open_peer_port())
        .map_err(|errors| errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))?;
    config.unused(&settings).iter().for_each(warn_of_unused);
    config.listeners.iter().for_each(warn_of_unverified_claims);
    Security::load(config, options.node_id)
}

fn warn_of_unverified_claims(listener: &ListenerConfig) {
    let Some(oauth) = listener.sasl.as_ref().and_then(|sasl| sasl.oauth.as_ref()) else { return };
    let claims = [("issuer", oauth.issuer.is_empty()), ("audience", oauth.audiences.is_empty())];
    for (claim, _) in claims.into_iter().filter(|(_, is_unverified)| *is_unverified) {
        let fix = format!("set sasl.oauthbearer.expected.{claim}");
        logging::warn!(listener = %listener.name, fix, "OAUTHBEARER accepts tokens with any {claim}");
    }
}

fn warn_of_unused(unused: &Invalid) {
    logging::warn!(setting = unused.setting, reason = unused.reason, "a security setting has no effect");
}

/// The cluster-wide ACL mode overrides this broker's own.
pub(super) fn warn_of_unenforced_acls(config: &SecurityConfig, options: &Options, image: &Image) {
    config.unenforced(&options.settings, image.acl_mode(config.acl.mode)).iter().for_each(warn_of_unused);
}

/// Kafka would apply these from its next start.
pub(super) fn warn_of_stored_kerberos_rules(config: &SecurityConfig, options: &Options, image: &Image) {
    let has_kerberos = config.listeners.iter().any(|listener| listener.kerberos().is_some());
    let stored = image.broker_settings(options.node_id).keys();
    for name in stored.filter(|name| has_kerberos && name.ends_with(kerberos::RULES)) {
        let reason = "it was set at runtime: move it to the configuration file".to_owned();
        warn_of_unused(&Invalid { setting: name.clone(), reason });
    }
}

/// Prepares the settings that the broker's threads share and describe: without secrets, and with the ACL mode that
/// `authorizer.class.name` implies.
pub(super) fn publish(settings: &mut Settings, config: &SecurityConfig) {
    for (_, value) in settings.iter_mut().filter(|(name, _)| is_sensitive(name)) {
        "[hidden]".clone_into(value);
    }
    if config.acl.mode == AclMode::Enforce {
        settings.insert(ACL_MODE.to_owned(), "enforce".to_owned());
    }
}

/// Binds every client listener, and sets the address that it advertises.
pub(super) fn bind(security: &mut Security) -> Result<Vec<(Taken, SocketAddr)>, String> {
    let (mut sockets, mut advertised) = (Vec::new(), Vec::new());
    for listener in &security.config.listeners {
        let all = security.config.listeners.iter().map(|other| other.bind.as_str());
        let socket =
            Taken::new(&listener.bind, Families::among(&listener.bind, all), "--listen or listeners")?;
        let bound = socket.address();
        advertised.push(match &listener.advertised {
            Some(text) => {
                let (host, port) = peering::split(text).map_err(|why| format!("--advertise {why}"))?;
                (host, if port == 0 { bound.port() } else { port })
            }
            None => {
                peering::check_reachable(bound.ip(), peering::CLIENTS)?;
                (default_advertised_host(listener, bound), bound.port())
            }
        });
        sockets.push((socket, bound));
    }
    security.advertise(advertised);
    Ok(sockets)
}

/// A listener with TLS or Kerberos keeps its host name, which is part of its certificate or principal. Any other
/// advertises its IP address, as released versions do: its clients may be unable to resolve the name.
fn default_advertised_host(listener: &ListenerConfig, bound: SocketAddr) -> String {
    let needs_name = listener.protocol.has_tls() || listener.kerberos().is_some();
    let keeps_name = needs_name && listener.bind.parse::<SocketAddr>().is_err();
    match peering::split(&listener.bind) {
        Ok((name, _)) if keeps_name => name,
        _ => bound.ip().to_string(),
    }
}

/// Starts the thread that reloads changed certificates, if any port has one.
pub(super) fn start_reloader(security: &Security) -> Result<Reloader, String> {
    let clients =
        security.listeners.iter().filter_map(|l| Some((l.name.to_string(), l.tls.as_ref()?.certificates())));
    let peer = security.peer_tls.iter().map(|tls| (PEER_PORT.to_owned(), tls.certificates()));
    let http = security.http_tls.iter().map(|tls| ("http".to_owned(), tls.certificates()));
    let ports = clients.chain(peer).chain(http).collect();
    let metrics = Arc::clone(&security.metrics);
    let report = move |event: ReloadEvent<'_>| match event {
        ReloadEvent::Loaded { port, expiry_s } => metrics.set_certificate_expiry(port, expiry_s),
        ReloadEvent::Failed => _ = metrics.tls_reload_failures.inc(),
    };
    Reloader::start(ports, security.config.tls_reload_interval_ms, report)
        .map_err(|e| format!("cannot start the thread that reloads certificates: {e}"))
}

/// Refuses to enforce the cluster's ACLs beside a peer port that bypasses them.
pub(super) fn check_peers(security: &Security, options: &Options, image: &Image) -> Result<(), String> {
    let config = &security.config;
    if image.acl_mode(config.acl.mode) == AclMode::Enforce
        && !config.secures_peers(options.has_open_peer_port())
    {
        return Err(OPEN_PEER_PORT.to_owned());
    }
    Ok(())
}

/// A client learns only of the brokers that have a listener with the name of the one that it uses.
pub(super) fn warn_of_missing_listeners(config: &SecurityConfig, options: &Options, image: &Image) {
    let others =
        image.brokers().filter(|broker| broker.id != options.node_id && broker.state != BrokerState::Fenced);
    let names = others.flat_map(|broker| &broker.endpoints).map(|endpoint| endpoint.listener.as_str());
    let is_missing = |name: &&str| *name != LISTENER && config.listeners.iter().all(|l| l.name != *name);
    for listener in names.filter(is_missing).collect::<BTreeSet<_>>() {
        logging::warn!(
            %listener,
            fix = "give this broker a listener of that name, unless the listener is being removed",
            "other brokers have a listener that this broker lacks; its clients cannot use partitions that this broker leads"
        );
    }
}

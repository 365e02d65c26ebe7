//! Decides which ports an AlterConfigs request reloads.
//!
//! Kafka reloads a listener's keystore or truststore when a request sets its path, even to the same value. Here the value must
//! be the same. Such settings are taken out of the request, so the metadata never hold a path or a password.

use super::PEER_PORT;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::config::security::{Passwords, PemSource, SecurityConfig};
use ringlog_machine::cluster::metadata::{ApiError, ConfigResource};
use ringlog_machine::cluster::security::Secret;
use std::collections::BTreeSet;
use std::path::Path;

const PREFIX: &str = "listener.name.";
const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";

/// The name of a setting in a request, and the value if the request sets one.
pub(crate) type Given<'a> = (&'a str, Option<&'a str>);

/// The broker that has received the request.
pub(crate) struct Receiver<'a> {
    pub node_id: i32,
    pub security: &'a SecurityConfig,
    /// The static settings.
    pub settings: &'a Settings,
}

/// The files of one port.
struct Port<'a> {
    /// As the reloader knows it.
    name: &'a str,
    certificate: &'a PemSource,
    key: &'a PemSource,
    trust: Option<&'a PemSource>,
}

impl Receiver<'_> {
    /// Removes the settings that request a reload, with the stores' types and passwords, and returns the ports to reload.
    pub fn take_reloads<C>(
        &self,
        resource: &ConfigResource,
        settings: &mut Vec<C>,
        view: fn(&C) -> Given<'_>,
    ) -> Result<BTreeSet<String>, ApiError> {
        if matches!(resource, ConfigResource::Topic(_)) {
            return Ok(BTreeSet::new());
        }
        let mut ports = BTreeSet::new();
        for (name, value) in settings.iter().map(view) {
            if value.is_some() && [KEYSTORE, TRUSTSTORE].contains(&split(name).1) {
                ports.insert(self.port_to_reload(resource, name)?.name.to_owned());
            }
        }
        let mut result = Ok(());
        settings.retain(|setting| {
            let (name, Some(value)) = view(setting) else { return true };
            let port = self.port(split(name).0).filter(|port| ports.contains(port.name));
            let is_unchanged = port.and_then(|port| self.is_unchanged(&port, name, value));
            if is_unchanged == Some(false) {
                let fix = "a new value needs a restart; to reload a store, replace its file and set the current value";
                result = Err(refusal(name, fix));
            }
            is_unchanged.is_none()
        });
        result.map(|()| ports)
    }

    fn port_to_reload(&self, resource: &ConfigResource, name: &str) -> Result<Port<'_>, ApiError> {
        let (listener, option) = split(name);
        let why = match resource {
            ConfigResource::Broker(id) if !listener.is_empty() && *id == self.node_id => {
                match self.port(listener) {
                    Some(port) => return Ok(port),
                    None => format!("broker {id} has no TLS listener {listener}; check the listener's name"),
                }
            }
            ConfigResource::Broker(id) if !listener.is_empty() => {
                format!("only broker {id} can reload its files, so send the request there")
            }
            _ => format!("to reload a store, set {PREFIX}NAME.{option} for one broker"),
        };
        Err(refusal(name, &why))
    }

    /// A client listener, or the controller listener if the peer port has its files from that.
    fn port(&self, listener: &str) -> Option<Port<'_>> {
        if let Some(client) = self.security.listeners.iter().find(|it| it.name.eq_ignore_ascii_case(listener))
        {
            let tls = client.tls.as_ref()?;
            let trust = tls.trust.as_ref();
            return Some(Port { name: &client.name, certificate: &tls.certificate, key: &tls.key, trust });
        }
        let peer = self.security.peer_tls.as_ref()?;
        let names_listener = |source: &PemSource| matches!(source, PemSource::File { setting, .. } if !listener.is_empty() && split(setting).0 == listener);
        let port = Port {
            name: PEER_PORT,
            certificate: &peer.certificate,
            key: &peer.key,
            trust: Some(&peer.trust),
        };
        (names_listener(&peer.key) || names_listener(&peer.trust)).then_some(port)
    }

    /// `None` if the setting does not describe a store.
    fn is_unchanged(&self, port: &Port<'_>, name: &str, value: &str) -> Option<bool> {
        let is_path = |source: &PemSource| matches!(source, PemSource::File { path, .. } if path == Path::new(value.trim()));
        let is_password = |password: Option<&Secret>| {
            verify_slices_are_equal(password.map_or("", Secret::expose).as_bytes(), value.trim().as_bytes())
                .is_ok()
        };
        let Passwords { store, key } = passwords(port.key);
        Some(match (split(name).1, port.trust) {
            (KEYSTORE, _) => is_path(port.certificate) || is_path(port.key),
            ("ssl.keystore.password", _) => is_password(store.as_ref()),
            ("ssl.key.password", _) => is_password(key.as_ref().or(store.as_ref())),
            (TRUSTSTORE, Some(trust)) => is_path(trust),
            ("ssl.truststore.password", Some(trust)) => is_password(passwords(trust).store.as_ref()),
            // A listener that requests no client certificates does not read its truststore.
            (TRUSTSTORE, None) => {
                let configured = self.settings.get(name).or_else(|| self.settings.get(TRUSTSTORE));
                configured.is_some_and(|path| Path::new(path.trim()) == Path::new(value.trim()))
            }
            ("ssl.truststore.password", None) => true,
            // A store's format is detected from its content.
            ("ssl.keystore.type" | "ssl.truststore.type", _) => true,
            _ => return None,
        })
    }
}

/// The listener in a setting's prefix, which is empty if there is none, and the option.
fn split(name: &str) -> (&str, &str) {
    name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')).unwrap_or(("", name))
}

fn passwords(source: &PemSource) -> &Passwords {
    let (PemSource::File { passwords, .. } | PemSource::Inline { passwords, .. }) = source;
    passwords
}

/// Starts with Kafka's message.
fn refusal(name: &str, why: &str) -> ApiError {
    ApiError::new(
        ErrorCode::INVALID_REQUEST,
        format!("Cannot update these configs dynamically: {name}: {why}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "listeners=PLAINTEXT://h:1,SSL://h:2,SASL_SSL://h:3 ssl.keystore.location=/keys \
        ssl.keystore.password=secret ssl.truststore.location=/ca ssl.client.auth=required ringlog.peer.tls=require \
        listener.name.controller.ssl.keystore.location=/node listener.name.controller.ssl.truststore.location=/nodes";

    fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
        let pairs = text.split(' ').map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, value)| (name.replace('@', PREFIX), value.to_owned()))
    }

    /// The ports and the remaining settings, or the error. `@` stands for the start of a listener prefix.
    fn plan(resource: &ConfigResource, request: &str) -> String {
        let settings: Settings = pairs(FILE).collect();
        let security = SecurityConfig::resolve(&settings, false).unwrap();
        let mut given: Vec<_> = pairs(request).collect();
        let receiver = Receiver { node_id: 1, security: &security, settings: &settings };
        match receiver.take_reloads(resource, &mut given, |(name, value)| (name, Some(value))) {
            Ok(ports) => {
                ports.into_iter().chain(given.into_iter().map(|(name, _)| name)).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.message,
        }
    }

    #[test]
    fn an_unchanged_path_reloads_its_port() {
        for (request, expected) in [
            ("@ssl.ssl.keystore.location=/keys log.retention.ms=1", "SSL log.retention.ms"),
            (
                "@ssl.ssl.truststore.location=/ca @ssl.ssl.keystore.type=JKS @ssl.ssl.key.password=secret",
                "SSL",
            ),
            (
                "@sasl_ssl.ssl.truststore.location=/ca @controller.ssl.keystore.location=/node",
                "SASL_SSL peer",
            ),
            (
                "@ssl.ssl.keystore.location=/keys @ssl.ssl.client.auth=none",
                "SSL listener.name.ssl.ssl.client.auth",
            ),
            ("@ssl.ssl.keystore.password=secret", "listener.name.ssl.ssl.keystore.password"),
        ] {
            assert_eq!(plan(&ConfigResource::Broker(1), request), expected);
        }
    }

    #[test]
    fn a_refusal_names_the_fix() {
        let (own, unchanged) = (ConfigResource::Broker(1), "@ssl.ssl.keystore.location=/keys");
        for (resource, request, fix) in [
            (&own, "@ssl.ssl.keystore.location=/ca", "needs a restart"),
            (&own, "@sasl_ssl.ssl.truststore.location=/other", "needs a restart"),
            (&own, "@ssl.ssl.keystore.location=/keys @ssl.ssl.keystore.password=other", "needs a restart"),
            (&own, "@plaintext.ssl.keystore.location=/keys", "no TLS listener plaintext"),
            (&own, "@typo.ssl.keystore.location=/node", "no TLS listener typo"),
            (&own, "ssl.keystore.location=/keys", "set listener.name.NAME.ssl.keystore.location"),
            (&ConfigResource::Cluster, unchanged, "for one broker"),
            (&ConfigResource::Broker(2), unchanged, "only broker 2"),
        ] {
            let message = plan(resource, request);
            assert!(message.contains(fix), "{request}: {message}");
        }
    }
}

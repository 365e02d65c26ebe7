//! One client listener of a running broker.

use super::kerberos::acceptor::Acceptor;
use super::oauth::TokenValidator;
use crate::tls::ServerTls;
use ringlog_machine::cluster::config::security::ListenerConfig;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A client listener.
pub(crate) struct Listener {
    /// In upper case.
    pub name: Arc<str>,
    pub config: ListenerConfig,
    pub advertised: (String, u16),
    pub tls: Option<Arc<ServerTls>>,
    pub oauth: Option<Arc<TokenValidator>>,
    pub kerberos: Option<Arc<Acceptor>>,
    connections: AtomicU32,
    connections_max: AtomicU32,
}

impl Listener {
    pub(super) fn load(config: &ListenerConfig) -> Result<Listener, String> {
        let oauth = config.sasl.as_ref().and_then(|sasl| sasl.oauth.as_ref());
        let kerberos = config.kerberos().map(Acceptor::load).transpose();
        Ok(Listener {
            name: config.name.as_str().into(),
            config: config.clone(),
            advertised: (String::new(), 0),
            tls: config.tls.as_ref().map(ServerTls::load).transpose()?,
            oauth: oauth.map(TokenValidator::start).transpose()?,
            kerberos: kerberos
                .map_err(|why| format!("GSSAPI on listener {}: {why}", config.name))?
                .map(Arc::new),
            connections: AtomicU32::new(0),
            connections_max: AtomicU32::new(u32::MAX),
        })
    }

    pub(super) fn limit_connections(&self, max: Option<u32>) {
        self.connections_max.store(max.unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// Whether the listener's own connection limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.connections.load(Ordering::Relaxed) >= self.connections_max.load(Ordering::Relaxed)
    }

    /// Counts an accepted connection.
    pub(crate) fn connection_opened(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a closed connection. One that reached a shard without the acceptor was never counted.
    pub(crate) fn connection_closed(&self) {
        let _ = self.connections.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
    }
}

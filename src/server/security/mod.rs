//! The security state that all threads of a broker share. The decisions are in `machine::security`.
//!
//! | file | what it does |
//! |---|---|
//! | `listener` | one client listener: its keys, its advertised address, its connection count |
//! | `admission` | the limit on unauthenticated connections |
//! | `connection_rates` | the limits on the rate of new connections |
//! | `oauth` | validates OAUTHBEARER tokens |
//! | `kerberos` | the broker's side of GSSAPI |
//! | `quotas` | what the shards share of the client quotas |
//! | `audit` | the audit log |

pub(crate) mod admission;
pub mod audit;
mod connection_rates;
pub mod kerberos;
mod listener;
pub mod oauth;
pub(crate) mod quotas;

pub(crate) use listener::Listener;

use crate::clock::monotonic_ns;
use crate::runtime::pool::CryptoPool;
use crate::telemetry::http_access::HttpAccess;
use crate::telemetry::security::SecurityMetrics;
use crate::tls::{PeerTls, ReloadRequests, ServerTls};
use ringlog_machine::cluster::config::security::SecurityConfig;
use ringlog_machine::cluster::config::{BrokerConfig, Layers, listener_limit};
use std::sync::Arc;

/// The security state that all threads of a broker share.
pub(crate) struct Security {
    pub config: SecurityConfig,
    /// In the order of `config.listeners`.
    pub listeners: Vec<Arc<Listener>>,
    pub peer_tls: Option<Arc<PeerTls>>,
    pub http_tls: Option<Arc<ServerTls>>,
    pub http_access: Arc<HttpAccess>,
    pub reloads: ReloadRequests,
    pub pool: CryptoPool,
    pub admission: admission::Admission,
    pub connection_rates: connection_rates::ConnectionRates,
    pub audit: audit::AuditLog,
    pub quotas: quotas::SharedQuotas,
    pub metrics: Arc<SecurityMetrics>,
}

impl Security {
    /// Loads every certificate and key that `config` names. Each listener advertises an empty address, and the audit log
    /// is disabled, until the caller sets them.
    ///
    /// # Errors
    /// One line that names the file and the fix.
    pub(crate) fn load(config: SecurityConfig, node_id: i32) -> Result<Security, String> {
        let listeners = config.listeners.iter().map(|listener| Listener::load(listener).map(Arc::new));
        let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        let peer_tls = config.peer_tls.as_ref().map(|peer| PeerTls::load(peer, node_id)).transpose()?;
        Ok(Security {
            http_tls: config.http_tls.as_ref().map(ServerTls::load).transpose()?,
            http_access: Arc::new(HttpAccess::load(&config)?),
            reloads: ReloadRequests::default(),
            pool: CryptoPool::for_clients(),
            admission: admission::Admission::new(config.login_connections_max),
            connection_rates: connection_rates::ConnectionRates::new(config.quota_windows),
            audit: audit::AuditLog::disabled(),
            quotas: quotas::SharedQuotas::new(config.quota_windows),
            metrics: Arc::default(),
            listeners,
            peer_tls,
            config,
        })
    }

    /// One `PLAINTEXT` listener with this address, and nothing else.
    #[cfg(test)]
    pub(crate) fn plaintext(node_id: i32, advertised: (String, u16)) -> Security {
        let mut security = Security::load(SecurityConfig::default(), node_id).expect("it reads no file");
        security.advertise([advertised]);
        security
    }

    /// Sets each listener's advertised address, which may depend on the port that the kernel chose.
    pub(crate) fn advertise(&mut self, addresses: impl IntoIterator<Item = (String, u16)>) {
        for (listener, address) in self.listeners.iter_mut().zip(addresses) {
            Arc::get_mut(listener).expect("no thread has the listener yet").advertised = address;
        }
    }

    /// Applies each listener's `max.connections`, and every `max.connection.creation.rate`. Existing connections stay.
    pub(crate) fn limit_listeners(&self, config: &BrokerConfig, layers: Layers<'_>) {
        let mut rates = vec![(None, config.max_connection_creation_rate)];
        for listener in &self.listeners {
            let limit = |option| listener_limit(layers, &listener.name, option);
            listener.limit_connections(limit("max.connections"));
            rates.extend(
                limit("max.connection.creation.rate").map(|rate| (Some(Arc::clone(&listener.name)), rate)),
            );
        }
        self.connection_rates.set_rates(monotonic_ns(), rates.into_iter());
    }
}

//! How a client identifies itself: its client id, TLS settings and SASL credentials.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use super::liveness::Liveness;
use super::token::TokenSource;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_platform::kerberos::initiator::Initiator;

/// The default `client.id`.
pub const CLIENT_ID: &str = "ringlog-cli";
const CONSOLE_CLIENT_ID: &str = "ringlog-console";

/// What all connections of a command share.
#[derive(Debug)]
pub struct Profile {
    pub client_id: String,
    pub tls: Option<Arc<rustls::ClientConfig>>,
    pub login: Option<Login>,
    /// Set for an interactive client, which does not wait for a broker that is down.
    pub(super) liveness: Option<Liveness>,
    pub(super) login_refused: AtomicBool,
    /// What a broker has reported at a login to explain later denials.
    pub login_notice: OnceLock<String>,
}

impl Default for Profile {
    fn default() -> Profile {
        Profile::new(CLIENT_ID.to_owned(), None, None)
    }
}

impl Profile {
    pub fn new(client_id: String, tls: Option<Arc<rustls::ClientConfig>>, login: Option<Login>) -> Profile {
        Profile {
            client_id,
            tls,
            login,
            liveness: None,
            login_refused: AtomicBool::new(false),
            login_notice: OnceLock::new(),
        }
    }

    /// An interactive profile for one session of the console.
    pub fn for_console(&self, login: Option<Login>) -> Arc<Profile> {
        let client_id = if self.client_id == CLIENT_ID { CONSOLE_CLIENT_ID } else { &self.client_id };
        Profile::new(client_id.to_owned(), self.tls.clone(), login).interactive()
    }

    /// A copy whose clients do not wait for a broker that is down.
    pub fn interactive(&self) -> Arc<Profile> {
        let profile = Profile::new(self.client_id.clone(), self.tls.clone(), self.login.clone());
        Arc::new(Profile { liveness: Some(Liveness::default()), ..profile })
    }

    /// Whether a broker has ever refused the credentials.
    pub fn is_login_refused(&self) -> bool {
        self.login_refused.load(Ordering::Relaxed)
    }

    pub(super) fn is_interactive(&self) -> bool {
        self.liveness.is_some()
    }
}

/// A SASL mechanism with its credentials.
#[derive(Debug, Clone)]
pub enum Login {
    Plain { user: String, password: Secret },
    Scram { hash: ScramHash, user: String, password: Secret },
    OAuthBearer(TokenSource),
    Gssapi(Arc<Initiator>),
}

impl Login {
    /// The user name, the token's subject, or the configured Kerberos principal.
    pub fn user(&self) -> Option<String> {
        match self {
            Login::Plain { user, .. } | Login::Scram { user, .. } => Some(user.clone()),
            Login::OAuthBearer(source) => source.subject(),
            Login::Gssapi(initiator) => initiator.principal().map(str::to_owned),
        }
    }

    pub fn mechanism(&self) -> Mechanism {
        match self {
            Login::Plain { .. } => Mechanism::Plain,
            Login::Scram { hash: ScramHash::Sha256, .. } => Mechanism::ScramSha256,
            Login::Scram { hash: ScramHash::Sha512, .. } => Mechanism::ScramSha512,
            Login::OAuthBearer(_) => Mechanism::OAuthBearer,
            Login::Gssapi(_) => Mechanism::Gssapi,
        }
    }
}

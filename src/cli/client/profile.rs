//! How a client identifies itself: its client id, TLS settings and SASL credentials.

use std::sync::Arc;

use super::token::TokenSource;
use ringlog_machine::config::security::Mechanism;
use ringlog_machine::security::Secret;
use ringlog_machine::security::credential::ScramHash;

/// The default `client.id`.
pub const CLIENT_ID: &str = "ringlog-cli";

/// What all connections of a command share.
#[derive(Debug)]
pub struct Profile {
    pub client_id: String,
    pub tls: Option<Arc<rustls::ClientConfig>>,
    pub login: Option<Login>,
}

impl Default for Profile {
    fn default() -> Profile {
        Profile { client_id: CLIENT_ID.to_owned(), tls: None, login: None }
    }
}

/// A SASL mechanism with its credentials.
#[derive(Debug)]
pub enum Login {
    Plain { user: String, password: Secret },
    Scram { hash: ScramHash, user: String, password: Secret },
    OAuthBearer(TokenSource),
}

impl Login {
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Login::Plain { .. } => Mechanism::Plain,
            Login::Scram { hash: ScramHash::Sha256, .. } => Mechanism::ScramSha256,
            Login::Scram { hash: ScramHash::Sha512, .. } => Mechanism::ScramSha512,
            Login::OAuthBearer(_) => Mechanism::OAuthBearer,
        }
    }
}

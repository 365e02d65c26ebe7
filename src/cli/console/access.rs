//! Whose credentials a request uses: those of the command line, or those of a user who has logged in.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;

use super::attempts::Attempts;
use super::error::{ApiError, Result};
use super::lock;
use super::params::Params;
use super::registry::RegistryAccess;
use super::session::Session;
use super::tokens::{Entry, SESSIONS_MAX, Tokens};
use ringlog_client::client::profile::{Login, Profile};
use ringlog_client::client::token::TokenSource;
use ringlog_client::client::{Client, login};
use ringlog_client::failure::Failure;
use ringlog_client::{ConnectArgs, secret};
use ringlog_machine::config::security::Mechanism;
use ringlog_machine::security::Secret;
use ringlog_machine::security::credential::ScramHash;
use ringlog_server::clock::monotonic_ms;
use ringlog_server::logging;

const SESSION_MS_MAX: u64 = 8 * 60 * 60 * 1_000;
/// The longest user name, which also bounds the log message of a failed login.
const USER_BYTES_MAX: usize = 1_024;

pub(super) struct Access {
    tokens: Mutex<Tokens<Arc<Session>>>,
    /// Set with `--login`.
    logins: Option<Logins>,
}

struct Logins {
    bootstrap: Vec<String>,
    /// The brokers at the last login, so that logins work while the bootstrap brokers are down.
    brokers: Mutex<Vec<String>>,
    timeout_ms: u64,
    /// It has no credentials.
    profile: Arc<Profile>,
    /// In the order of preference.
    mechanisms: Vec<Mechanism>,
    registry: Option<RegistryAccess>,
    attempts: Mutex<Attempts>,
}

impl Access {
    /// One session with the command line's credentials, which lasts as long as the process.
    pub fn with_token(
        connect: &ConnectArgs,
        registry: Option<RegistryAccess>,
        token: &str,
    ) -> std::result::Result<Access, Failure> {
        let settings = connect.security.resolve()?;
        let bootstrap = connect.addresses(&settings);
        let profile = settings.profile.for_console(settings.profile.login.clone());
        let client = Client::connect_with(&bootstrap, connect.timeout, profile)?;
        let (session, mut tokens) = (Arc::new(Session::new(client, registry)), Tokens::new());
        let inserted = tokens.insert(token, Entry { session, user: None, used_ms: 0, ends_ms: u64::MAX });
        assert!(inserted.is_ok(), "the table was empty");
        Ok(Access { tokens: Mutex::new(tokens), logins: None })
    }

    /// Fails unless the listener requires SASL, since no other listener can check a password.
    pub fn with_logins(
        connect: &ConnectArgs,
        registry: Option<RegistryAccess>,
    ) -> std::result::Result<Access, Failure> {
        let (settings, mut mechanisms) = connect.security.resolve_without_login()?;
        let bootstrap = connect.addresses(&settings);
        let offered = login::offered_mechanisms(&bootstrap, &settings.profile, connect.timeout)?;
        if offered.is_empty() {
            return Err(Failure::failed(
                "--login needs a listener with SASL; give its address with --bootstrap",
            ));
        }
        mechanisms.retain(|mechanism| offered.iter().any(|name| name == mechanism.name()));
        if mechanisms.is_empty() {
            return Err(Failure::failed(format!(
                "the listener offers only {}; check --sasl-mechanism, and for PLAIN or OAUTHBEARER add --tls or \
                 -X security.protocol=SASL_PLAINTEXT",
                offered.join(", ")
            )));
        }
        let logins = Logins {
            bootstrap,
            brokers: Mutex::default(),
            timeout_ms: connect.timeout,
            profile: settings.profile,
            mechanisms,
            registry,
            attempts: Mutex::default(),
        };
        Ok(Access { tokens: Mutex::new(Tokens::new()), logins: Some(logins) })
    }

    pub fn has_logins(&self) -> bool {
        self.logins.is_some()
    }

    pub fn mechanisms(&self) -> Vec<&'static str> {
        self.logins.iter().flat_map(|logins| &logins.mechanisms).map(|mechanism| mechanism.name()).collect()
    }

    pub fn session(&self, token: &str) -> Result<Arc<Session>> {
        let session = lock(&self.tokens).get(monotonic_ms(), token).cloned();
        session.filter(|session| !self.is_revoked(session)).ok_or_else(|| self.no_session())
    }

    pub fn no_session(&self) -> ApiError {
        let message = match self.has_logins() {
            true => "log in to continue",
            false => "the token is missing or wrong; open the URL that the console printed",
        };
        ApiError::new(StatusCode::UNAUTHORIZED, message)
    }

    /// The command line's session survives a refusal, because a token file may be renewed.
    pub fn is_revoked(&self, session: &Session) -> bool {
        self.has_logins() && session.is_refused()
    }

    /// Checks the credentials with a broker, and returns the token of a new session.
    pub fn log_in(&self, params: &Params, address: IpAddr) -> Result<String> {
        let logins = self.logins.as_ref().ok_or_else(|| self.no_session())?;
        let session = Arc::new(Session::new(logins.connect(params, address)?, logins.registry.clone()));
        let (token, user, now_ms) = (secret::random_text(), session.user.clone(), monotonic_ms());
        let entry = Entry { session, user: user.clone(), used_ms: now_ms, ends_ms: now_ms + SESSION_MS_MAX };
        let replaced = lock(&self.tokens).insert(&token, entry);
        if replaced.is_err() {
            logging::warn!(user, %address, limit = SESSIONS_MAX, "login refused: too many sessions");
            return Err(ApiError::busy(format!("the console is at its limit of {SESSIONS_MAX} sessions")));
        }
        logging::info!(user, %address, "logged in");
        Ok(token)
    }

    pub fn log_out(&self, session: &Arc<Session>, address: IpAddr) {
        if self.has_logins() {
            let _ended = lock(&self.tokens).remove_ended(monotonic_ms(), |other| Arc::ptr_eq(other, session));
            logging::info!(user = session.user, %address, "logged out");
        }
    }

    /// Drops the credentials and connections of expired and revoked sessions.
    pub fn drop_ended_sessions(&self) {
        let _ended = lock(&self.tokens).remove_ended(monotonic_ms(), |session| self.is_revoked(session));
    }
}

impl Logins {
    fn connect(&self, params: &Params, address: IpAddr) -> Result<Client> {
        let (login, began_ms) = (self.credentials(params)?, monotonic_ms());
        if !lock(&self.attempts).admit(began_ms, address) {
            return Err(ApiError::busy("too many failed logins; try again in a minute"));
        }
        let (user, refusal) = match login {
            Login::OAuthBearer(_) => (None, "the token was refused"),
            _ => (login.user(), "wrong user name or password"),
        };
        let profile = self.profile.for_console(Some(login));
        let peers = [self.bootstrap.clone(), lock(&self.brokers).clone()].concat();
        let client =
            Client::connect_with(&peers, self.timeout_ms, Arc::clone(&profile)).map_err(|error| {
                logging::warn!(user, %address, reason = error.problem(), "login failed");
                // The reason names brokers, which an anonymous visitor must not learn.
                match profile.is_login_refused() {
                    true => ApiError::new(StatusCode::UNAUTHORIZED, refusal),
                    false => ApiError::failed("cannot reach the cluster; the console's log has the reason"),
                }
            })?;
        lock(&self.attempts).succeed(began_ms, address);
        *lock(&self.brokers) = client.broker_addresses();
        Ok(client)
    }

    fn credentials(&self, params: &Params) -> Result<Login> {
        let token = params.optional_text("token")?.map(str::trim).unwrap_or_default();
        let named = params.optional_text("mechanism")?;
        let fits = |mechanism: &&Mechanism| match named {
            Some(name) => name == mechanism.name(),
            None => (**mechanism != Mechanism::OAuthBearer) == token.is_empty(),
        };
        let hash = match self.mechanisms.iter().find(fits) {
            None => return Err(ApiError::invalid("the console does not offer this SASL mechanism")),
            Some(Mechanism::OAuthBearer) => {
                return Ok(Login::OAuthBearer(TokenSource::Fixed(Secret::new(sasl_field("token", token)?))));
            }
            Some(Mechanism::Plain) => None,
            Some(Mechanism::ScramSha256) => Some(ScramHash::Sha256),
            Some(Mechanism::ScramSha512) => Some(ScramHash::Sha512),
        };
        let user = sasl_field("user name", params.text("user")?)?.to_owned();
        if user.len() > USER_BYTES_MAX {
            return Err(ApiError::invalid(format!("the user name is longer than {USER_BYTES_MAX} bytes")));
        }
        let password = Secret::new(sasl_field("password", params.text("password")?)?);
        Ok(match hash {
            Some(hash) => Login::Scram { hash, user, password },
            None => Login::Plain { user, password },
        })
    }
}

/// Refuses the separators of SASL messages, with which the logged user could differ from the authenticated one.
fn sasl_field<'a>(name: &str, text: &'a str) -> Result<&'a str> {
    match text.is_empty() || text.contains(['\0', '\x01']) {
        true => Err(ApiError::invalid(format!("the {name} is empty or has a control character"))),
        false => Ok(text),
    }
}

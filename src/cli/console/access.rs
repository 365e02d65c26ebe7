//! Whose credentials a request uses: those of the command line, or those of a user who has logged in.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;

use super::error::{ApiError, Result};
use super::params::Params;
use super::registry::RegistryAccess;
use super::session::Session;
use super::tokens::{Entry, SESSIONS_MAX, Tokens};
use super::{ConsoleArgs, lock};
use crate::serving::logins::{self, LoginError, Logins};
use ringlog_client::client::Client;
use ringlog_client::client::profile::Login;
use ringlog_client::failure::Failure;
use ringlog_client::secret;
use ringlog_machine::config::security::Mechanism;
use ringlog_server::clock::monotonic_ms;
use ringlog_server::logging;

const SESSION_MS_MAX: u64 = 8 * 60 * 60 * 1_000;

pub(super) struct Access {
    tokens: Mutex<Tokens<Arc<Session>>>,
    /// Set with `--login`.
    logins: Option<Logins>,
    /// For the sessions of users who log in.
    registry: Option<RegistryAccess>,
}

impl Access {
    /// One session with the command line's credentials, which lasts as long as the process.
    pub fn with_token(
        args: &ConsoleArgs,
        registry: Option<RegistryAccess>,
        token: &str,
    ) -> std::result::Result<Access, Failure> {
        let connect = &args.connect;
        let settings = connect.security.resolve()?;
        let bootstrap = connect.addresses(&settings);
        let profile = settings.profile.for_console(settings.profile.login.clone());
        let client = Client::connect_with(&bootstrap, connect.timeout, profile)
            .map_err(|error| args.serve.cannot_connect(error))?;
        let (session, mut tokens) = (Arc::new(Session::new(client, registry)), Tokens::new());
        let inserted = tokens.insert(token, Entry { session, user: None, used_ms: 0, ends_ms: u64::MAX });
        assert!(inserted.is_ok(), "the table was empty");
        Ok(Access { tokens: Mutex::new(tokens), logins: None, registry: None })
    }

    /// Fails unless the listener requires SASL, since no other listener can check a password.
    pub fn with_logins(
        args: &ConsoleArgs,
        registry: Option<RegistryAccess>,
    ) -> std::result::Result<Access, Failure> {
        let (settings, mechanisms) = args.connect.security.resolve_without_login()?;
        let logins = Logins::new(&args.connect, &args.serve, &settings, mechanisms)?;
        Ok(Access { tokens: Mutex::new(Tokens::new()), logins: Some(logins), registry })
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
        let session = Arc::new(Session::new(connect(logins, params, address)?, self.registry.clone()));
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

fn connect(logins: &Logins, params: &Params, address: IpAddr) -> Result<Client> {
    let login = credentials(logins, params)?;
    let user = login.user().filter(|_| login.mechanism() != Mechanism::OAuthBearer);
    logins.connect(&[login], address).map_err(|error| {
        if let Some(reason) = error.reason() {
            logging::warn!(user, %address, reason, "login failed");
        }
        match error {
            LoginError::Limited => ApiError::busy(logins::LIMITED),
            LoginError::Refused(_) if user.is_none() => {
                ApiError::new(StatusCode::UNAUTHORIZED, "the token was refused")
            }
            LoginError::Refused(_) => ApiError::new(StatusCode::UNAUTHORIZED, "wrong user name or password"),
            LoginError::Failed(_) => {
                ApiError::failed("cannot reach the cluster; the console's log has the reason")
            }
        }
    })
}

fn credentials(logins: &Logins, params: &Params) -> Result<Login> {
    let token = params.optional_text("token")?.map(str::trim).unwrap_or_default();
    let named = params.optional_text("mechanism")?;
    let fits = |mechanism: &&Mechanism| match named {
        Some(name) => name == mechanism.name(),
        None => (**mechanism != Mechanism::OAuthBearer) == token.is_empty(),
    };
    let login = match logins.mechanisms.iter().find(fits) {
        None => Err("the console does not offer this SASL mechanism".to_owned()),
        Some(Mechanism::OAuthBearer) => logins::credentials(Mechanism::OAuthBearer, "", token),
        Some(mechanism) => logins::credentials(*mechanism, params.text("user")?, params.text("password")?),
    };
    login.map_err(ApiError::invalid)
}

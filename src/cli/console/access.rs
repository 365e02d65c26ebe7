//! Whose credentials a request uses: those of the command line, or those of a user who has logged in.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::error::{ApiError, Result};
use super::params::Params;
use super::registry::RegistryAccess;
use super::session::Session;
use super::sso::{self, Sso};
use super::tokens::{Entry, SESSIONS_MAX, Tokens};
use super::{ConsoleArgs, lock};
use crate::serving::logins::{self, LoginError, Logins};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::profile::Login;
use ringlog_client::kafka::token::TokenSource;
use ringlog_client::secret;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;

const SESSION_MS_MAX: u64 = 8 * 60 * 60 * 1_000;

pub(super) struct Access {
    tokens: Mutex<Tokens<Arc<Session>>>,
    /// Set with `--login`.
    logins: Option<Logins>,
    /// Set with `--oidc-issuer`.
    sso: Option<Sso>,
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
        Ok(Access { tokens: Mutex::new(tokens), logins: None, sso: None, registry: None })
    }

    /// Fails unless the listener requires SASL, since no other listener can check a password. `url` is the start page.
    pub fn with_logins(
        args: &ConsoleArgs,
        registry: Option<RegistryAccess>,
        url: &str,
    ) -> std::result::Result<Access, Failure> {
        let (settings, mechanisms) = args.connect.security.resolve_without_login()?;
        let logins = Logins::new(&args.connect, &args.serve, &settings, mechanisms)?;
        let sso = Sso::new(&args.sso, url)?;
        if sso.is_some() && !logins.mechanisms.contains(&Mechanism::OAuthBearer) {
            return Err(Failure::failed(
                "single sign-on needs OAUTHBEARER; add it to the listener's sasl.enabled.mechanisms, choose no other \
                 --sasl-mechanism, and add --tls or -X security.protocol=SASL_PLAINTEXT",
            ));
        }
        Ok(Access { tokens: Mutex::new(Tokens::new()), logins: Some(logins), sso, registry })
    }

    pub fn has_logins(&self) -> bool {
        self.logins.is_some()
    }

    /// The mechanisms of the login form. Single sign-on replaces its field for a token.
    pub fn mechanisms(&self) -> Vec<&'static str> {
        let all = self.logins.iter().flat_map(|logins| &logins.mechanisms);
        all.filter(|it| self.sso.is_none() || **it != Mechanism::OAuthBearer).map(|it| it.name()).collect()
    }

    /// The only URL at which single sign-on works.
    pub fn sso_url(&self) -> Option<&str> {
        self.sso.as_ref().map(|sso| sso.url.as_str())
    }

    pub fn sso(&self) -> Result<&Sso> {
        let missing = || ApiError::not_found("the console has no single sign-on; reload the page");
        self.sso.as_ref().ok_or_else(missing)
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

    /// Checks the credentials with a broker, and returns the `token` of a new session, or what [`Sso::restart`] returns.
    pub fn log_in(&self, params: &Params, address: IpAddr) -> Result<Value> {
        let logins = self.logins.as_ref().ok_or_else(|| self.no_session())?;
        // With a state, the parameters come from a URL, so they must never count as a user's credentials.
        let sso = params.0.get("state").map(|_| self.sso()).transpose()?;
        if let Some(restarted) = sso.and_then(|sso| sso.restart(params, address)) {
            return restarted;
        }
        let session = Arc::new(match sso {
            Some(sso) => self.finish_sso(sso, logins, params, address)?,
            None => Session::new(check_form(logins, params, address)?, self.registry.clone()),
        });
        let (token, user, now_ms) = (secret::random_text(), session.user.clone(), monotonic_ms());
        let entry = Entry { session, user: user.clone(), used_ms: now_ms, ends_ms: now_ms + SESSION_MS_MAX };
        let replaced = lock(&self.tokens).insert(&token, entry);
        if replaced.is_err() {
            logging::warn!(user, %address, limit = SESSIONS_MAX, "login refused: too many sessions");
            return Err(ApiError::busy(format!("the console is at its limit of {SESSIONS_MAX} sessions")));
        }
        logging::info!(user, %address, "logged in");
        Ok(json!({ "token": token }))
    }

    fn finish_sso(&self, sso: &Sso, logins: &Logins, params: &Params, address: IpAddr) -> Result<Session> {
        let grant = sso.finish(params, address)?;
        let login = Login::OAuthBearer(TokenSource::Renewed(grant.clone()));
        let client = connect(logins, login, Some(&grant.user), address, &|| sso::explain_refusal(&grant))?;
        Ok(Session::new(client, self.registry.clone()).with_grant(grant))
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
        self.sso.iter().for_each(Sso::drop_expired_logins);
    }
}

fn check_form(logins: &Logins, params: &Params, address: IpAddr) -> Result<Client> {
    let login = credentials(logins, params)?;
    let user = login.user().filter(|_| login.mechanism() != Mechanism::OAuthBearer);
    let refusal = if user.is_some() { "wrong user name or password" } else { "the token was refused" };
    connect(logins, login, user.as_deref(), address, &|| refusal.to_owned())
}

/// `refusal` returns the message for credentials that a broker refuses.
fn connect(
    logins: &Logins,
    login: Login,
    user: Option<&str>,
    address: IpAddr,
    refusal: &dyn Fn() -> String,
) -> Result<Client> {
    logins.connect(&[login], address).map_err(|error| {
        if let Some(reason) = error.reason() {
            logging::warn!(user, %address, reason, "login failed");
        }
        match error {
            LoginError::Limited => ApiError::busy(logins::LIMITED),
            LoginError::Refused(_) => ApiError::new(StatusCode::UNAUTHORIZED, refusal()),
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

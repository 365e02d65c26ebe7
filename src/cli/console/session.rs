//! One user's credentials, connections and cached results. Sessions share none of them.

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;

use super::error::{ApiError, Result};
use super::lock;
use super::registry::RegistryAccess;
use super::sso::Grant;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::token::RenewedToken;
use ringlog_client::schema::Decoder;

/// Clients that stay connected between requests.
const IDLE_CLIENTS_MAX: usize = 4;

pub(super) struct Session {
    /// The SASL user or the token's subject.
    pub user: Option<String>,
    /// Set by `--schema-registry`.
    pub decoder: Option<Arc<Decoder>>,
    pub registry: Option<RegistryAccess>,
    /// Set by single sign-on.
    grant: Option<Arc<Grant>>,
    /// Never connects. New clients copy its credentials and broker addresses.
    template: Mutex<Client>,
    idle: Mutex<Vec<Client>>,
    states: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

/// A client that returns to its session's pool.
pub(super) struct Lease<'a> {
    session: &'a Session,
    client: Option<Client>,
}

impl Session {
    pub fn new(client: Client, registry: Option<RegistryAccess>) -> Session {
        let registry = registry.map(|access| access.for_session(client.profile().login.as_ref()));
        Session {
            user: client.profile().login.as_ref().and_then(|login| login.user()),
            decoder: registry.as_ref().map(|access| Arc::clone(&access.decoder)),
            registry,
            grant: None,
            template: Mutex::new(client.fork()),
            idle: Mutex::new(vec![client]),
            states: Mutex::default(),
        }
    }

    /// For a client that logs in with the grant's tokens.
    pub fn with_grant(self, grant: Arc<Grant>) -> Session {
        Session { user: Some(grant.user.clone()), grant: Some(grant), ..self }
    }

    /// Renews the access token if that is due. A request may need no broker, and must still notice a refusal.
    pub fn renew(&self) -> Result<()> {
        self.grant.iter().try_for_each(|grant| grant.current().map(drop)).map_err(ApiError::failed)
    }

    /// A client for one request. It has no cached topics or coordinators.
    pub fn client(&self) -> Lease<'_> {
        let idle = lock(&self.idle).pop();
        let mut client = idle.unwrap_or_else(|| self.new_client());
        client.reset();
        Lease { session: self, client: Some(client) }
    }

    /// A client for a thread that outlives the request. The thread must end when its [`Self::state`] is dropped.
    pub fn new_client(&self) -> Client {
        lock(&self.template).fork()
    }

    /// The session's only value of type `T`. It is created at the first use, and dropped with the session.
    pub fn state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut states = lock(&self.states);
        if let Some(state) = states.iter().find_map(|state| Arc::clone(state).downcast().ok()) {
            return state;
        }
        let state = Arc::new(T::default());
        states.push(state.clone());
        state
    }

    /// Adds what the brokers have reported at the login to a denial. The registry adds it itself.
    pub fn explain(&self, mut error: ApiError) -> ApiError {
        if error.status == StatusCode::FORBIDDEN
            && let Some(notice) = lock(&self.template).profile().login_notice.get()
            && !error.message.contains(notice)
        {
            error.message = format!("{}; {notice}", error.message);
        }
        error
    }

    /// Whether a broker has refused the credentials on any connection. With single sign-on only the identity provider
    /// decides, because a broker refuses a renewed token until it has loaded the provider's new key.
    pub fn is_refused(&self) -> bool {
        match &self.grant {
            Some(grant) => grant.has_ended(),
            None => lock(&self.template).profile().is_login_refused(),
        }
    }
}

impl Deref for Lease<'_> {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client.as_ref().expect("it is taken only when the lease ends")
    }
}

impl DerefMut for Lease<'_> {
    fn deref_mut(&mut self) -> &mut Client {
        self.client.as_mut().expect("it is taken only when the lease ends")
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        lock(&self.session.template).copy_brokers(self);
        let mut idle = lock(&self.session.idle);
        if idle.len() < IDLE_CLIENTS_MAX {
            idle.extend(self.client.take());
        }
    }
}

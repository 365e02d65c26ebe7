//! Maps an `Authorization` header to a user, on whose own connection the brokers evaluate the ACLs.
//!
//! Logins and permissions are cached briefly. A check that fails refuses the request. The exception is an outage, in which
//! the registry cannot read its topic either: then a result counts for [`OUTAGE_MS`] after a broker has confirmed it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::connections::Connections;
use crate::serving::lock;
use crate::serving::logins::{self, LoginError, Logins};
use ringlog_client::kafka::Client;
use ringlog_client::kafka::profile::Login;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_machine::cluster::security::acl::Operation;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;
use ringlog_registry::acl::{self, Caller, Operations};
use ringlog_registry::error::{Code, Error, Result};
use ringlog_registry::store::Store;

/// How long the result of a login counts. One client that repeats a wrong password stays below the limit of its address.
const LOGIN_MS: u64 = 10_000;
/// How long a permission counts. A denial is always checked again.
const PERMISSION_MS: u64 = 2_000;
/// How long both count during an outage.
const OUTAGE_MS: u64 = 10 * 60_000;
/// Unused credentials are dropped after this time.
const IDLE_MS: u64 = 10 * 60_000;
/// Beyond this, refused credentials are dropped first, and then the oldest.
const CREDENTIALS_MAX: usize = 1_024;
/// The cached subjects of one user. Beyond this, the cache starts over.
const SUBJECTS_MAX: usize = 1_000;

pub(super) struct Users {
    logins: Logins,
    connections: Connections,
    /// By the hash of the header.
    entries: Mutex<BTreeMap<Vec<u8>, Entry>>,
}

#[derive(Clone)]
struct Entry {
    checked_ms: u64,
    /// `None` if the credentials were refused.
    user: Option<Arc<User>>,
}

pub(super) struct User {
    pub name: Option<String>,
    /// Never connects. It is locked during a check, so that a user occupies one connection.
    template: Mutex<Client>,
    /// When a broker last accepted the credentials.
    confirmed_ms: AtomicU64,
    /// By subject, with the time of the check.
    permissions: Mutex<BTreeMap<String, (u64, Operations)>>,
}

/// A user during one request.
pub(super) struct LoggedIn<'a> {
    user: &'a User,
    connections: &'a Connections,
    store: &'a Store,
}

fn hash(header: &str) -> Vec<u8> {
    digest(&SHA256, header.as_bytes()).as_ref().to_vec()
}

fn refused() -> Error {
    Code::Unauthenticated.error("The user name, password or token is wrong")
}

fn no_broker() -> Error {
    Code::Store.error("Cannot reach the cluster; the registry's log has the reason")
}

impl Users {
    pub fn new(logins: Logins) -> Users {
        Users { logins, connections: Connections::default(), entries: Mutex::default() }
    }

    pub fn accepts_tokens(&self) -> bool {
        self.logins.mechanisms.contains(&Mechanism::OAuthBearer)
    }

    /// The result of a recent login. It does not block.
    pub fn cached(&self, header: &str) -> Option<Result<Arc<User>>> {
        let entry = lock(&self.entries).get(&hash(header))?.clone();
        (monotonic_ms() < entry.checked_ms + LOGIN_MS).then(|| entry.user.ok_or_else(refused))
    }

    pub fn log_in(&self, header: &str, address: IpAddr, store: &Store) -> Result<Arc<User>> {
        // Another request may have logged in while this one waited for a worker.
        if let Some(result) = self.cached(header) {
            return result;
        }
        let known = lock(&self.entries).get(&hash(header)).and_then(|entry| entry.user.clone());
        let (name, logins) = self.parse(header).map_err(|why| Code::Unauthenticated.error(why))?;
        if let Some(user) = known.as_ref().filter(|user| store.was_down() && user.is_confirmed(OUTAGE_MS)) {
            return Ok(Arc::clone(user));
        }
        let result = match &known {
            Some(user) => self.recheck(user).map(|()| Arc::clone(user)),
            None => self.connections.with(None, |client| {
                Ok(Arc::new(User::new(client.insert(self.logins.connect(&logins, address)?))))
            }),
        };
        if let Some(reason) = result.as_ref().err().and_then(LoginError::reason) {
            logging::warn!(user = name, %address, reason, "login failed");
        }
        let user = match (result, known) {
            (Ok(user), _) => Some(user),
            (Err(LoginError::Limited), _) => return Err(Code::TooManyRequests.error(logins::LIMITED)),
            (Err(LoginError::Refused(_)), _) => None,
            (Err(LoginError::Failed(_)), Some(user)) if user.is_confirmed(OUTAGE_MS) && store.is_down() => {
                Some(user)
            }
            (Err(LoginError::Failed(_)), _) => return Err(no_broker()),
        };
        let mut entries = lock(&self.entries);
        entries.insert(hash(header), Entry { checked_ms: monotonic_ms(), user: user.clone() });
        if entries.len() > CREDENTIALS_MAX {
            let oldest = entries.iter().min_by_key(|(_, entry)| (entry.user.is_some(), entry.checked_ms));
            let key = oldest.expect("the table is full").0.clone();
            entries.remove(&key);
        }
        user.ok_or_else(refused)
    }

    /// Logs in on a new connection, because an old one outlives a change of the password. The credentials are no guess, so
    /// the limit of failed logins does not apply.
    fn recheck(&self, user: &User) -> std::result::Result<(), LoginError> {
        let mut template = lock(&user.template);
        // Another request has done it meanwhile.
        if user.is_confirmed(LOGIN_MS) {
            return Ok(());
        }
        let profile = Arc::clone(template.profile());
        self.connections.with(Some(&profile), |client| {
            let client = client.insert(template.fork());
            client.refresh_routes().map_err(|error| LoginError::of(&profile, error))?;
            template.copy_brokers(client);
            user.confirmed_ms.store(monotonic_ms(), Ordering::Relaxed);
            Ok(())
        })
    }

    pub fn caller<'a>(&'a self, user: &'a User, store: &'a Store) -> LoggedIn<'a> {
        LoggedIn { user, connections: &self.connections, store }
    }

    pub fn drop_idle(&self) {
        let now_ms = monotonic_ms();
        lock(&self.entries).retain(|_, entry| now_ms < entry.checked_ms + IDLE_MS);
        // The next request of such a user begins with a new login.
        self.connections.close_unused_since(now_ms.saturating_sub(LOGIN_MS));
    }

    /// The user name, unless the header has a token, and a login for each mechanism that fits.
    fn parse(&self, header: &str) -> std::result::Result<(Option<String>, Vec<Login>), String> {
        let (scheme, value) = header.split_once(' ').unwrap_or_default();
        let pair = STANDARD.decode(value.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let (name, secret) =
            match (&*scheme.to_ascii_lowercase(), pair.as_ref().and_then(|it| it.split_once(':'))) {
                ("basic", Some((name, password))) => (Some(name), password),
                ("bearer", _) => (None, value.trim()),
                _ => {
                    return Err(
                        "Log in as a user of the brokers, with HTTP Basic or a bearer token".to_owned()
                    );
                }
            };
        let mut logins = Vec::new();
        for mechanism in
            self.logins.mechanisms.iter().filter(|it| (**it == Mechanism::OAuthBearer) == name.is_none())
        {
            logins.push(logins::credentials(*mechanism, name.unwrap_or_default(), secret)?);
        }
        match logins.is_empty() {
            true => {
                Err(format!("The registry's connection to the brokers has no SASL mechanism for {scheme}"))
            }
            false => Ok((name.map(str::to_owned), logins)),
        }
    }
}

impl User {
    fn new(client: &Client) -> User {
        User {
            name: client.profile().login.as_ref().and_then(Login::user),
            template: Mutex::new(client.fork()),
            confirmed_ms: AtomicU64::new(monotonic_ms()),
            permissions: Mutex::default(),
        }
    }

    fn is_confirmed(&self, age_ms: u64) -> bool {
        monotonic_ms() < self.confirmed_ms.load(Ordering::Relaxed) + age_ms
    }

    /// Adds what the brokers have reported at the login to a denial.
    pub fn explain(&self, mut error: Error) -> Error {
        if error.code == Code::Forbidden
            && let Some(notice) = lock(&self.template).profile().login_notice.get()
        {
            error.message = format!("{}; {notice}", error.message);
        }
        error
    }

    /// Returns `None` if a subject has not been checked within `age_ms`.
    fn cached(&self, operation: Operation, subjects: &[&str], age_ms: u64) -> Option<Vec<bool>> {
        let (permissions, since_ms) = (lock(&self.permissions), monotonic_ms().saturating_sub(age_ms));
        let recent =
            |subject: &str| permissions.get(subject).filter(|(checked_ms, _)| *checked_ms >= since_ms);
        subjects.iter().map(|subject| Some(recent(subject)?.1.contains(operation))).collect()
    }

    fn remember(&self, subjects: &[&str], operations: &[Operations]) {
        let (mut permissions, now_ms) = (lock(&self.permissions), monotonic_ms());
        // A long listing must not displace the subjects that the user depends on.
        if subjects.len() > SUBJECTS_MAX / 2 {
            return;
        }
        if permissions.len() + subjects.len() > SUBJECTS_MAX {
            permissions.clear();
        }
        permissions
            .extend(subjects.iter().zip(operations).map(|(name, it)| ((*name).to_owned(), (now_ms, *it))));
    }
}

impl Caller for LoggedIn<'_> {
    fn allows(&self, operation: Operation, subjects: &[&str]) -> Result<Vec<bool>> {
        let LoggedIn { user, connections, store } = self;
        let age_ms = if store.was_down() { OUTAGE_MS } else { PERMISSION_MS };
        if let Some(results) = user.cached(operation, subjects, age_ms).filter(|it| !it.contains(&false)) {
            return Ok(results);
        }
        let template = lock(&user.template);
        let fetched = connections.with(Some(template.profile()), |client| {
            acl::fetch(client.get_or_insert_with(|| template.fork()), subjects)
        });
        match fetched.map_err(|error| LoginError::of(template.profile(), error)) {
            Ok(operations) => {
                user.remember(subjects, &operations);
                Ok(operations.iter().map(|it| it.contains(operation)).collect())
            }
            Err(LoginError::Refused(_)) => Err(refused()),
            Err(_) if store.is_down() => user.cached(operation, subjects, OUTAGE_MS).ok_or_else(no_broker),
            Err(error) => {
                logging::warn!(user = user.name, reason = error.reason(), "cannot check the ACLs");
                Err(no_broker())
            }
        }
    }
}

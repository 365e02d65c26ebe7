//! Maps an `Authorization` header to a connection of that user, on which the brokers evaluate the ACLs.
//!
//! Logins and permissions are cached briefly. While no broker responds, the last results count for longer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::serving::lock;
use crate::serving::logins::{self, LoginError, Logins};
use ringlog_client::client::Client;
use ringlog_client::client::profile::Login;
use ringlog_machine::config::security::Mechanism;
use ringlog_machine::security::acl::Operation;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;
use ringlog_registry::acl::{self, Caller, Operations};
use ringlog_registry::error::{Code, Error, Result};

/// How long the result of a login counts. One client that repeats a wrong password stays below the limit of its address.
const LOGIN_MS: u64 = 10_000;
/// How long a permission counts. A denial is always checked again.
const PERMISSION_MS: u64 = 2_000;
/// The same while no broker responds.
const OUTAGE_MS: u64 = 10 * 60_000;
/// Unused credentials and their connection are dropped after this time.
const IDLE_MS: u64 = 10 * 60_000;
/// Beyond this, refused credentials are dropped first, and then the oldest.
const CREDENTIALS_MAX: usize = 1_024;
/// The cached subjects of one user. Beyond this, the cache starts over.
const SUBJECTS_MAX: usize = 1_000;

pub(super) struct Users {
    logins: Logins,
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
    login: Login,
    client: Mutex<Client>,
    /// By subject, with the time of the check.
    permissions: Mutex<BTreeMap<String, (u64, Operations)>>,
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
        Users { logins, entries: Mutex::default() }
    }

    /// The result of a recent login. It does not block.
    pub fn cached(&self, header: &str) -> Option<Result<Arc<User>>> {
        let entry = lock(&self.entries).get(&hash(header))?.clone();
        (monotonic_ms() < entry.checked_ms + LOGIN_MS).then(|| entry.user.ok_or_else(refused))
    }

    pub fn log_in(&self, header: &str, address: IpAddr) -> Result<Arc<User>> {
        // Another request may have logged in while this one waited for a worker.
        if let Some(result) = self.cached(header) {
            return result;
        }
        let known = lock(&self.entries).get(&hash(header)).and_then(|entry| entry.user.clone());
        let (name, logins) = self.parse(header).map_err(|why| Code::Unauthenticated.error(why))?;
        let result = match &known {
            Some(user) => self.logins.reconnect(&user.login),
            None => self.logins.connect(&logins, address),
        };
        if let Some(reason) = result.as_ref().err().and_then(LoginError::reason) {
            logging::warn!(user = name, %address, reason, "login failed");
        }
        let user = match (result, known) {
            (Err(LoginError::Limited), _) => return Err(Code::TooManyRequests.error(logins::LIMITED)),
            (Err(LoginError::Refused(_)), _) => None,
            (_, Some(user)) => Some(user),
            (Err(LoginError::Failed(_)), None) => return Err(no_broker()),
            (Ok(client), None) => Some(Arc::new(User::new(client))),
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

    pub fn drop_idle(&self) {
        let now_ms = monotonic_ms();
        lock(&self.entries).retain(|_, entry| now_ms < entry.checked_ms + IDLE_MS);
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
    fn new(client: Client) -> User {
        let login = client.profile().login.clone().expect("the client has logged in");
        User { name: login.user(), login, client: Mutex::new(client), permissions: Mutex::default() }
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

impl Caller for User {
    fn allows(&self, operation: Operation, subjects: &[&str]) -> Result<Vec<bool>> {
        if let Some(results) =
            self.cached(operation, subjects, PERMISSION_MS).filter(|it| !it.contains(&false))
        {
            return Ok(results);
        }
        let mut client = lock(&self.client);
        match acl::fetch(&mut client, subjects) {
            Ok(operations) => {
                self.remember(subjects, &operations);
                Ok(operations.iter().map(|it| it.contains(operation)).collect())
            }
            Err(_) if client.profile().is_login_refused() => Err(refused()),
            Err(_) => self.cached(operation, subjects, OUTAGE_MS).ok_or_else(no_broker),
        }
    }
}

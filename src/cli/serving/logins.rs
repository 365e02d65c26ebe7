//! Checks a user's password or token by logging in to a broker with it.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use super::attempts::Attempts;
use super::{ServeArgs, lock};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::profile::{Login, Profile};
use ringlog_client::kafka::token::TokenSource;
use ringlog_client::kafka::{Client, login};
use ringlog_client::security::ClientSettings;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_platform::clock::monotonic_ms;

/// The longest user name, which also bounds the log message of a failed login.
const USER_BYTES_MAX: usize = 1_024;
pub(crate) const LIMITED: &str = "too many failed logins; try again in a minute";
const NO_KERBEROS: &str = "--login checks passwords and tokens, not Kerberos tickets; use SCRAM, PLAIN or OAUTHBEARER on the listener";

pub(crate) struct Logins {
    bootstrap: Vec<String>,
    /// The brokers at the last login, so that logins work while the bootstrap brokers are down.
    brokers: Mutex<Vec<String>>,
    timeout_ms: u64,
    /// Its credentials are never used.
    profile: Arc<Profile>,
    /// In the order of preference.
    pub mechanisms: Vec<Mechanism>,
    attempts: Mutex<Attempts>,
}

pub(crate) enum LoginError {
    Limited,
    Refused(ClientError),
    /// No broker has checked the credentials.
    Failed(ClientError),
}

impl LoginError {
    /// The failure of a connection with this profile.
    pub fn of(profile: &Profile, error: ClientError) -> LoginError {
        if profile.is_login_refused() { LoginError::Refused(error) } else { LoginError::Failed(error) }
    }

    /// For the log. It names brokers, which an anonymous visitor must not learn.
    pub fn reason(&self) -> Option<String> {
        match self {
            LoginError::Limited => None,
            LoginError::Refused(error) | LoginError::Failed(error) => Some(error.problem()),
        }
    }
}

impl Logins {
    /// Fails unless the listener offers one of the mechanisms.
    pub fn new(
        connect: &ConnectArgs,
        serve: &ServeArgs,
        settings: &ClientSettings,
        mut mechanisms: Vec<Mechanism>,
    ) -> Result<Logins, Failure> {
        let bootstrap = connect.addresses(settings);
        let offered = login::offered_mechanisms(&bootstrap, &settings.profile, connect.timeout)
            .map_err(|error| serve.cannot_connect(error))?;
        if offered.is_empty() {
            return Err(Failure::failed(
                "--login needs a listener with SASL; give its address with --bootstrap",
            ));
        }
        if offered == [Mechanism::Gssapi.name()] || mechanisms == [Mechanism::Gssapi] {
            return Err(Failure::failed(NO_KERBEROS));
        }
        mechanisms.retain(|mechanism| offered.iter().any(|name| name == mechanism.name()));
        if mechanisms.is_empty() {
            return Err(Failure::failed(format!(
                "the listener offers only {}; check --sasl-mechanism, and for PLAIN or OAUTHBEARER add --tls or \
                 -X security.protocol=SASL_PLAINTEXT",
                offered.join(", ")
            )));
        }
        Ok(Logins {
            bootstrap,
            brokers: Mutex::default(),
            timeout_ms: connect.timeout,
            profile: Arc::clone(&settings.profile),
            mechanisms,
            attempts: Mutex::default(),
        })
    }

    /// Tries one secret with each of its mechanisms, which counts as one attempt.
    pub fn connect(&self, logins: &[Login], address: IpAddr) -> Result<Client, LoginError> {
        let began_ms = monotonic_ms();
        if !lock(&self.attempts).admit(began_ms, address) {
            return Err(LoginError::Limited);
        }
        let mut refusal = None;
        for login in logins {
            match self.try_login(login) {
                Err(error @ LoginError::Refused(_)) => refusal = Some(error),
                Err(error) if refusal.is_some() => return Err(error),
                // An outage of the brokers must not lock anyone out afterwards.
                result => {
                    lock(&self.attempts).succeed(began_ms, address);
                    return result;
                }
            }
        }
        Err(refusal.expect("there is at least one login"))
    }

    fn try_login(&self, login: &Login) -> Result<Client, LoginError> {
        let profile = self.profile.for_console(Some(login.clone()));
        let peers = [self.bootstrap.clone(), lock(&self.brokers).clone()].concat();
        let client = Client::connect_with(&peers, self.timeout_ms, Arc::clone(&profile))
            .map_err(|error| LoginError::of(&profile, error))?;
        *lock(&self.brokers) = client.broker_addresses();
        Ok(client)
    }
}

/// `secret` is a password or, for OAUTHBEARER, which needs no user, a token.
pub(crate) fn credentials(mechanism: Mechanism, user: &str, secret: &str) -> Result<Login, String> {
    let hash = match mechanism {
        Mechanism::OAuthBearer => {
            return Ok(Login::OAuthBearer(TokenSource::Fixed(Secret::new(sasl_field("token", secret)?))));
        }
        Mechanism::Gssapi => return Err(NO_KERBEROS.to_owned()),
        Mechanism::Plain => None,
        Mechanism::ScramSha256 => Some(ScramHash::Sha256),
        Mechanism::ScramSha512 => Some(ScramHash::Sha512),
    };
    let user = sasl_field("user name", user)?.to_owned();
    if user.len() > USER_BYTES_MAX {
        return Err(format!("the user name is longer than {USER_BYTES_MAX} bytes"));
    }
    let password = Secret::new(sasl_field("password", secret)?);
    Ok(match hash {
        Some(hash) => Login::Scram { hash, user, password },
        None => Login::Plain { user, password },
    })
}

/// Refuses the separators of SASL messages, with which the logged user could differ from the authenticated one.
fn sasl_field<'a>(name: &str, text: &'a str) -> Result<&'a str, String> {
    match text.is_empty() || text.contains(['\0', '\x01']) {
        true => Err(format!("the {name} is empty or has a control character")),
        false => Ok(text),
    }
}

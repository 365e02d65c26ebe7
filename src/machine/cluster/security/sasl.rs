//! The SASL state of one connection: its first login, re-authentication (KIP-368), and the end of its session.
//!
//! The shell passes SaslHandshake to `Sasl::handshake`, and each message of the client to `Sasl::authenticate`. Work that
//! is too slow for a shard comes back as a `Step`, and its result goes to one of the `*_checked` methods. After a
//! fatal `Failure` the shell closes the connection, and the machine accepts nothing more.
//!
//! | file | what it does |
//! |---|---|
//! | `messages` | parses the messages of PLAIN, OAUTHBEARER and GSSAPI |
//! | `users` | finds a user's credential, or a decoy for an unknown user |

mod messages;
mod users;

pub use messages::parse_messages;
pub use messages::{NO_SECURITY_LAYER, allows_no_security_layer};
pub use users::{PasswordCheck, Users};

use super::credential::{Credential, ScramHash};
use super::scram::{self, ClientFirst, ProofError, ScramServer};
use super::{Groups, Secret};
use crate::base::error::ErrorCode;
use crate::cluster::config::security::{Mechanism, SaslConfig};

/// The longest token that is certain to be accepted.
pub const TOKEN_BYTES_MAX: usize = 128 << 10;
/// The longest message of OAUTHBEARER: a token, an authorization id and extensions.
const BEARER_MESSAGE_BYTES_MAX: usize = TOKEN_BYTES_MAX + (4 << 10);
/// The longest message of GSSAPI. Active Directory's tickets alone have up to 64 KiB.
const KERBEROS_BYTES_MAX: usize = 128 << 10;
/// The longest message of PLAIN and SCRAM. The machine keeps copies of it.
const PASSWORD_MESSAGE_BYTES_MAX: usize = 4 << 10;
/// A client's text is truncated to this length in a failure, which gets logged.
const QUOTED_BYTES_MAX: usize = 256;

/// The largest frame before a login. No message of the listener's mechanisms may be longer.
pub fn frame_bytes_max(config: &SaslConfig) -> usize {
    const HEADER_BYTES: usize = 4 << 10;
    let limits = config.mechanisms.iter().map(|mechanism| message_bytes_max(Some(*mechanism)) + HEADER_BYTES);
    limits.fold(64 << 10, usize::max)
}

fn message_bytes_max(mechanism: Option<Mechanism>) -> usize {
    match mechanism {
        Some(Mechanism::OAuthBearer) => BEARER_MESSAGE_BYTES_MAX,
        Some(Mechanism::Gssapi) => KERBEROS_BYTES_MAX,
        _ => PASSWORD_MESSAGE_BYTES_MAX,
    }
}

/// What a step depends on besides the client's message.
pub struct Context<'a> {
    pub config: &'a SaslConfig,
    pub users: Users<'a>,
    /// Fresh random text for SCRAM: printable ASCII without commas.
    pub nonce: &'a str,
}

/// A valid bearer token.
#[derive(Debug, PartialEq, Eq)]
pub struct Token {
    pub subject: String,
    pub groups: Groups,
    /// Never zero.
    pub lifetime_ms: u64,
}

/// The result of a valid Kerberos message.
pub enum KerberosStep {
    Challenge(Vec<u8>),
    Done { user: String },
}

/// What the shell does next.
pub enum Step {
    /// Send this, and wait for the client's next message.
    Challenge(Vec<u8>),
    /// Run the check on another thread, and call [`Sasl::password_checked`].
    CheckPassword(PasswordCheck),
    /// Validate the token on another thread, and call [`Sasl::token_checked`].
    CheckToken(Secret),
    /// Pass the message to the Kerberos library on another thread, and call [`Sasl::kerberos_checked`].
    CheckKerberos,
    /// The client has authenticated. Send the reply.
    Done { user: String, groups: Groups, reply: Vec<u8>, lifetime_ms: Option<u64> },
}

/// A refused request.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    pub code: ErrorCode,
    /// For the client. It never reveals whether a user exists.
    pub message: String,
    /// For the operator. It holds no secret.
    pub reason: String,
    /// The name that the client has claimed, if any.
    pub user: String,
    /// Whether the connection must be closed.
    pub is_fatal: bool,
}

impl Failure {
    /// A fatal failure whose reason the client may know.
    fn public(code: ErrorCode, user: &str, reason: &str) -> Failure {
        let message = format!("Authentication failed: {reason}");
        Failure { code, message, reason: reason.to_owned(), user: quoted(user).to_owned(), is_fatal: true }
    }

    fn refused(user: &str, reason: &str) -> Failure {
        Failure::public(ErrorCode::SASL_AUTHENTICATION_FAILED, user, reason)
    }

    fn credentials(user: &str, reason: &str) -> Failure {
        Failure { reason: reason.to_owned(), ..Failure::refused(user, "invalid user name or password") }
    }

    /// A refused Kerberos login. Only the operator sees the detail.
    pub fn kerberos(user: &str, cause: &str, detail: &str) -> Failure {
        Failure { reason: format!("{cause} ({})", quoted(detail)), ..Failure::refused(user, cause) }
    }

    /// A request that does not fit the state of the connection, which stays usable.
    pub fn misplaced(reason: &str) -> Failure {
        Failure { is_fatal: false, ..Failure::public(ErrorCode::ILLEGAL_SASL_STATE, "", reason) }
    }
}

fn quoted(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTED_BYTES_MAX)]
}

#[derive(Default)]
enum State {
    /// No exchange is in progress.
    #[default]
    Idle,
    AwaitsFirst,
    AwaitsProof(Box<ScramServer>),
    ChecksPassword {
        user: String,
    },
    ChecksToken {
        authorization_id: String,
    },
    AwaitsKerberos,
    ChecksKerberos,
    Failed,
}

/// The latest successful login.
struct Login {
    user: String,
    mechanism: Mechanism,
    /// It rests on a credential in the metadata, not on a token or on the broker's settings.
    is_stored: bool,
    expires: bool,
}

/// The SASL state of one connection.
#[derive(Default)]
pub struct Sasl {
    state: State,
    mechanism: Option<Mechanism>,
    login: Option<Login>,
}

impl Sasl {
    /// The mechanism of the latest accepted handshake.
    pub fn mechanism(&self) -> Option<Mechanism> {
        self.mechanism
    }

    /// The user whose deletion ends the session.
    pub fn stored_user(&self) -> Option<&str> {
        self.login.as_ref().filter(|login| login.is_stored).map(|login| login.user.as_str())
    }

    /// Begins an exchange.
    pub fn handshake(&mut self, config: &SaslConfig, version: i16, name: &str) -> Result<(), Failure> {
        let is_idle = matches!(self.state, State::Idle);
        if is_idle && self.login.as_ref().is_some_and(|login| !login.expires || version == 0) {
            return Err(Failure::misplaced("the connection has already authenticated"));
        }
        self.state = State::Failed;
        if !is_idle {
            return Err(Failure::public(ErrorCode::ILLEGAL_SASL_STATE, "", "unexpected SaslHandshake"));
        }
        let Some(mechanism) = config.mechanisms.iter().find(|mechanism| mechanism.name() == name) else {
            let reason = format!("mechanism {:?} is not in sasl.enabled.mechanisms", quoted(name));
            return Err(Failure::public(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "", &reason));
        };
        (self.state, self.mechanism) = (State::AwaitsFirst, Some(*mechanism));
        Ok(())
    }

    /// Handles the client's next message.
    pub fn authenticate(&mut self, context: &Context<'_>, message: &[u8]) -> Result<Step, Failure> {
        if matches!(self.state, State::Idle) && self.login.is_some() {
            return Err(Failure::misplaced("the connection has already authenticated"));
        }
        let is_too_long = message.len() > message_bytes_max(self.mechanism);
        match (std::mem::replace(&mut self.state, State::Failed), self.mechanism) {
            (_, Some(Mechanism::OAuthBearer)) if is_too_long => {
                Err(Failure::refused("", &format!("the token is longer than {} KiB", TOKEN_BYTES_MAX >> 10)))
            }
            _ if is_too_long => Err(Failure::refused("", "the SASL message is too long")),
            (State::AwaitsFirst, Some(mechanism)) => match mechanism {
                _ if self.login.as_ref().is_some_and(|login| login.mechanism != mechanism) => {
                    Err(Failure::refused("", "re-authentication cannot change the mechanism"))
                }
                Mechanism::Plain => self.plain(context, message),
                Mechanism::ScramSha256 => self.scram_first(context, ScramHash::Sha256, message),
                Mechanism::ScramSha512 => self.scram_first(context, ScramHash::Sha512, message),
                Mechanism::OAuthBearer => self.bearer(message),
                Mechanism::Gssapi => Ok(self.kerberos()),
            },
            (State::AwaitsKerberos, _) => Ok(self.kerberos()),
            (State::AwaitsProof(server), _) => self.scram_final(context, &server, message),
            _ => Err(Failure::public(ErrorCode::ILLEGAL_SASL_STATE, "", "unexpected SaslAuthenticate")),
        }
    }

    /// Takes the result of [`PasswordCheck::run`].
    pub fn password_checked(
        &mut self,
        context: &Context<'_>,
        matched: &[(ScramHash, Credential)],
    ) -> Result<Step, Failure> {
        let State::ChecksPassword { user } = std::mem::replace(&mut self.state, State::Failed) else {
            return Err(Failure::refused("", "the exchange was interrupted"));
        };
        match context.users.accept_password(context.config, &user, matched) {
            Ok(()) => self.complete(context, &user, true, None, Vec::new()),
            Err(reason) => Err(Failure::credentials(&user, reason)),
        }
    }

    /// Takes the result of validating a token.
    pub fn token_checked(
        &mut self,
        context: &Context<'_>,
        token: Result<Token, String>,
    ) -> Result<Step, Failure> {
        let State::ChecksToken { authorization_id } = std::mem::replace(&mut self.state, State::Failed)
        else {
            return Err(Failure::refused("", "the exchange was interrupted"));
        };
        let token = token.map_err(|reason| Failure::refused("", &format!("invalid token: {reason}")))?;
        check_authorization_id(&authorization_id, &token.subject)?;
        self.complete(context, &token.subject, false, Some(&token), Vec::new())
    }

    /// Takes the result of the Kerberos library. As in Kafka, a session outlives its ticket.
    pub fn kerberos_checked(
        &mut self,
        context: &Context<'_>,
        step: Result<KerberosStep, Failure>,
    ) -> Result<Step, Failure> {
        let State::ChecksKerberos = std::mem::replace(&mut self.state, State::Failed) else {
            return Err(Failure::refused("", "the exchange was interrupted"));
        };
        match step? {
            KerberosStep::Challenge(message) => {
                self.state = State::AwaitsKerberos;
                Ok(Step::Challenge(message))
            }
            KerberosStep::Done { user } => self.complete(context, &user, false, None, Vec::new()),
        }
    }

    fn kerberos(&mut self) -> Step {
        self.state = State::ChecksKerberos;
        Step::CheckKerberos
    }

    fn plain(&mut self, context: &Context<'_>, message: &[u8]) -> Result<Step, Failure> {
        let (authorization_id, user, password) =
            messages::parse_plain(message).ok_or_else(|| Failure::refused("", "malformed PLAIN message"))?;
        check_authorization_id(authorization_id, user)?;
        if let Some(expected) = context.config.plain_users.get(user) {
            // Digests have equal lengths, so the comparison does not reveal the password's.
            let digest = |text: &str| ScramHash::Sha256.digest(text.as_bytes());
            if !scram::is_equal(&digest(password), &digest(expected.expose())) {
                return Err(Failure::credentials(user, "wrong password"));
            }
            return self.complete(context, user, false, None, Vec::new());
        }
        if context.config.is_plain_jaas_only {
            let reason = "the user is not in sasl.jaas.config; ringlog.sasl.plain.jaas.only=false admits SCRAM users too";
            return Err(Failure::credentials(user, reason));
        }
        self.state = State::ChecksPassword { user: user.to_owned() };
        Ok(Step::CheckPassword(context.users.password_check(context.config, user, password)))
    }

    fn bearer(&mut self, message: &[u8]) -> Result<Step, Failure> {
        let (authorization_id, token) = messages::parse_bearer(message)
            .ok_or_else(|| Failure::refused("", "malformed OAUTHBEARER message"))?;
        self.state = State::ChecksToken { authorization_id };
        Ok(Step::CheckToken(Secret::new(token)))
    }

    fn scram_first(
        &mut self,
        context: &Context<'_>,
        hash: ScramHash,
        message: &[u8],
    ) -> Result<Step, Failure> {
        let first =
            ClientFirst::parse(message).ok_or_else(|| Failure::refused("", "malformed SCRAM message"))?;
        if first.is_delegation_token {
            return Err(Failure::refused(&first.user, "delegation tokens are not supported"));
        }
        check_authorization_id(&first.authorization_id, &first.user)?;
        let credential = context.users.credential_or_decoy(&first.user, hash);
        let server = ScramServer::new(hash, first, credential, context.nonce);
        let challenge = server.server_first.clone().into_bytes();
        self.state = State::AwaitsProof(Box::new(server));
        Ok(Step::Challenge(challenge))
    }

    fn scram_final(
        &mut self,
        context: &Context<'_>,
        server: &ScramServer,
        message: &[u8],
    ) -> Result<Step, Failure> {
        let (user, users) = (&server.user, &context.users);
        let reason = match server.finish(message) {
            Ok(reply) if users.is_current(user, server.hash, &server.credential) => {
                return self.complete(context, user, true, None, reply);
            }
            Err(ProofError::Malformed) => return Err(Failure::refused(user, "malformed SCRAM message")),
            Err(ProofError::Nonce) => return Err(Failure::refused(user, "wrong SCRAM nonce")),
            _ if users.credentials.get(user, server.hash).is_some() => "wrong password",
            _ if users.credentials.has_user(user) => "the user has no credential for this mechanism",
            _ => "unknown user",
        };
        Err(Failure::credentials(user, reason))
    }

    fn complete(
        &mut self,
        context: &Context<'_>,
        user: &str,
        is_stored: bool,
        token: Option<&Token>,
        reply: Vec<u8>,
    ) -> Result<Step, Failure> {
        if self.login.as_ref().is_some_and(|login| login.user != user) {
            return Err(Failure::refused(user, "re-authentication cannot change the principal"));
        }
        let lifetime_ms =
            token.map(|it| it.lifetime_ms).into_iter().chain(context.config.reauth_ms_max).min();
        let mechanism = self.mechanism.expect("an exchange begins with a handshake");
        self.login =
            Some(Login { user: user.to_owned(), mechanism, is_stored, expires: lifetime_ms.is_some() });
        self.state = State::Idle;
        let groups = token.map(|it| it.groups.clone()).unwrap_or_default();
        Ok(Step::Done { user: user.to_owned(), groups, reply, lifetime_ms })
    }
}

fn check_authorization_id(id: &str, user: &str) -> Result<(), Failure> {
    if id.is_empty() || id == user {
        return Ok(());
    }
    Err(Failure::refused(user, "the authorization id differs from the user name"))
}

//! Carries out the steps of a connection's SASL machine, for its first login and for re-authentication, and ends
//! sessions whose user is deleted.

use super::Conn;
use super::login::report;
use crate::clock::{monotonic_ms, wall_ms};
use crate::logging;
use crate::security::Listener;
use crate::security::admission::Problem;
use crate::security::kerberos::acceptor::{Exchange, Refusal};
use crate::shard::{Shard, access, audit};
use bytes::Bytes;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_api::sasl::{self as api, Reply};
use ringlog_machine::base::connection::CloseReason;
use ringlog_machine::cluster::config::security::{Mechanism, SaslConfig};
use ringlog_machine::cluster::security::admission::{Progress, Ticket};
use ringlog_machine::cluster::security::sasl::{Context, Failure, KerberosStep, Sasl, Step, Token, Users};
use ringlog_machine::cluster::security::{Groups, Principal, Secret};
use std::cell::{Cell, RefCell};
use std::sync::Arc;

const NOT_ENABLED: &str = "this listener does not use SASL";
/// The longest that a login waits for the identity provider's keys. It holds its place among the logins meanwhile.
const RELOAD_WAIT_MS: i32 = 3_000;

/// The state of a connection on a SASL listener.
pub(super) struct SaslState {
    listener: Arc<Listener>,
    machine: RefCell<Sasl>,
    kerberos: RefCell<Option<Exchange>>,
    /// The ticket of the first login.
    pub ticket: Cell<Option<Ticket>>,
}

impl SaslState {
    /// `None` if the listener does not use SASL.
    pub fn new(listener: &Arc<Listener>) -> Option<Box<SaslState>> {
        let state = || {
            Box::new(SaslState {
                listener: Arc::clone(listener),
                machine: RefCell::default(),
                kerberos: RefCell::default(),
                ticket: Cell::new(None),
            })
        };
        listener.config.sasl.is_some().then(state)
    }

    pub fn config(&self) -> &SaslConfig {
        self.listener.config.sasl.as_ref().expect("only a SASL listener has this state")
    }

    fn mechanism_name(&self) -> &'static str {
        self.machine.borrow().mechanism().map_or("", Mechanism::name)
    }

    pub fn has_handshake(&self) -> bool {
        self.machine.borrow().mechanism().is_some()
    }

    pub fn uses_kerberos(&self) -> bool {
        self.machine.borrow().mechanism() == Some(Mechanism::Gssapi)
    }

    /// Validates a token on a login thread. A provider may sign with a new key at once, so a token with an unknown key
    /// waits for the keys to be reloaded.
    async fn check_token(&self, shard: &Shard, token: &Secret) -> Result<Token, String> {
        let validator = self.listener.oauth.as_ref().expect("OAUTHBEARER has a validator");
        let validate = async || {
            let (validator, token) = (Arc::clone(validator), token.clone());
            let result =
                shard.security().pool.run(move || validator.validate(token.expose(), wall_ms())).await;
            result.unwrap_or_else(|| Err("the broker could not check it".to_owned()))
        };
        if let Some(token) = validate().await? {
            return Ok(token);
        }
        let _ = shard.timers.within(RELOAD_WAIT_MS, validator.reload()).await;
        validate().await?.ok_or_else(|| "it is not signed by a known key".to_owned())
    }

    /// Runs the next step of a Kerberos login on a login thread.
    async fn check_kerberos(&self, shard: &Shard, message: &Bytes) -> Result<KerberosStep, Refusal> {
        let acceptor = self.listener.kerberos.clone().expect("GSSAPI has an acceptor");
        let (mut pending, message) = (self.kerberos.take(), message.clone());
        let checked =
            shard.security().pool.run(move || (acceptor.step(&mut pending, &message), pending)).await;
        let (result, pending) = checked.ok_or_else(|| {
            (Problem::Credentials, Failure::kerberos("", "the broker could not check the ticket", "panic"))
        })?;
        self.kerberos.replace(pending);
        result
    }

    /// Gives the machine an input, with the users of the shard's current image.
    fn input<T>(&self, shard: &Shard, input: impl FnOnce(&mut Sasl, &Context<'_>) -> T) -> T {
        let (image, nonce) = (shard.image(), shard.random_uuid().simple().to_string());
        let users =
            Users { credentials: image.credentials(), secret: image.login_secret().unwrap_or_default() };
        input(&mut self.machine.borrow_mut(), &Context { config: self.config(), users, nonce: &nonce })
    }
}

/// Handles SaslHandshake.
pub(in crate::shard) async fn handshake(
    shard: &Shard,
    conn: &Conn,
    version: i16,
    request: &SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    let Some(state) = &conn.sasl else {
        report(shard, conn, Problem::UnexpectedSasl, NOT_ENABLED);
        return api::handshake_response(&[], &Err(Failure::misplaced(NOT_ENABLED)));
    };
    let result = state.machine.borrow_mut().handshake(state.config(), version, &request.mechanism);
    if let Err(failure) = &result {
        fail(shard, conn, state, Problem::Credentials, failure, monotonic_ms()).await;
    }
    api::handshake_response(&state.config().mechanisms, &result)
}

/// Handles the client's next SASL message.
pub(in crate::shard) async fn authenticate(
    shard: &Shard,
    conn: &Conn,
    message: &Bytes,
) -> Result<Reply, Failure> {
    let state = conn.sasl.as_ref().ok_or_else(|| Failure::misplaced(NOT_ENABLED))?;
    let (began_ms, pool) = (monotonic_ms(), &shard.security().pool);
    let mut step = state.input(shard, |sasl, context| sasl.authenticate(context, message));
    let mut problem = Problem::Credentials;
    loop {
        step = match step {
            Ok(Step::Challenge(message)) => return Ok(Reply { message, lifetime_ms: None, notice: None }),
            Ok(Step::CheckPassword(check)) => {
                let matched = pool.run(move || check.run()).await.unwrap_or_default();
                state.input(shard, |sasl, context| sasl.password_checked(context, &matched))
            }
            Ok(Step::CheckToken(token)) => {
                let token = state.check_token(shard, &token).await;
                state.input(shard, |sasl, context| sasl.token_checked(context, token))
            }
            Ok(Step::CheckKerberos) => {
                let checked = state.check_kerberos(shard, message).await.map_err(|(kind, failure)| {
                    problem = kind;
                    failure
                });
                state.input(shard, |sasl, context| sasl.kerberos_checked(context, checked))
            }
            Ok(Step::Done { user, groups, reply, lifetime_ms }) => {
                conn.session.authenticate(Principal::user(user.as_str()));
                conn.session.set_groups(groups);
                conn.session_ends_ms.set(monotonic_ms().saturating_add(lifetime_ms.unwrap_or(u64::MAX)));
                audit::login(shard, conn.peer, &conn.session, state.mechanism_name(), &user, Ok(()));
                let is_presumed = access::presumes_a_denial(shard, conn).await;
                let notice = is_presumed.then_some(Groups::UNKNOWN_REASON);
                return Ok(Reply { message: reply, lifetime_ms, notice });
            }
            Err(failure) => {
                fail(shard, conn, state, problem, &failure, began_ms).await;
                return Err(failure);
            }
        };
    }
}

/// Records a fatal failure, ends the session and delays the response. The delay counts from the request's arrival, so
/// that it hides how long the check took.
async fn fail(
    shard: &Shard,
    conn: &Conn,
    state: &SaslState,
    problem: Problem,
    failure: &Failure,
    began_ms: u64,
) {
    if !failure.is_fatal {
        return;
    }
    let (mechanism, Failure { user, reason, .. }) = (state.mechanism_name(), failure);
    audit::login(shard, conn.peer, &conn.session, mechanism, user, Err(reason));
    if let Some(suppressed) = shard.security().admission.may_log(began_ms, problem) {
        let (client, listener) = (conn.peer, &*conn.session.listener);
        logging::warn!(%client, listener, mechanism, user, reason, suppressed, "authentication failed");
    }
    if conn.session.is_authenticated() {
        conn.session_ends_ms.set(0);
        conn.ring_alarms();
    }
    conn.drain();
    // A long delay must not let failed logins hold their places.
    if let Some(ticket) = state.ticket.take() {
        shard.security().admission.record(ticket, Progress::Waiting);
    }
    let due_ms = began_ms + shard.security().config.failed_login_delay_ms;
    shard.timers.sleep(due_ms.saturating_sub(monotonic_ms())).await;
}

/// Closes the connections of users that the shard's image no longer has.
pub(in crate::shard) fn close_deleted_users(shard: &Shard) {
    let image = shard.image();
    for conn in shard.clients.all() {
        let Some(state) = &conn.sasl else { continue };
        if state.machine.borrow().stored_user().is_none_or(|user| image.credentials().has_user(user)) {
            continue;
        }
        report(shard, &conn, Problem::SessionEnded, "its user was deleted");
        // An administrator who deletes their own user still gets the response.
        let runs_admin_request = conn.machine.borrow().runs_one_exclusive_request();
        if runs_admin_request { conn.drain() } else { conn.close(CloseReason::Shutdown) }
    }
}

//! The client's side of a SASL exchange.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use super::caps;
use super::connection::Connection;
use super::error::{ClientError, NO_TICKET_FIX, Result};
use super::profile::{Login, Profile};
use crate::output::warn;
use crate::secret;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::scram::ScramClient;
use ringlog_platform::kerberos::initiator::{Initiator, NoTicket};

/// Authenticates, or re-authenticates. Returns the session's lifetime in milliseconds, if it is limited.
pub fn log_in(connection: &mut Connection, login: &Login, timeout_ms: u64) -> Result<Option<u64>> {
    let mut exchange = Exchange { connection, login, timeout_ms };
    exchange.handshake()?;
    let last = match login {
        Login::Plain { user, password } => exchange.send(format!("\0{user}\0{}", password.expose()))?,
        Login::Scram { hash, user, password } => {
            let mut scram = ScramClient::new(*hash, user, password, &secret::random_text());
            let challenge = exchange.send(scram.first())?;
            let proof = scram.respond(&challenge.auth_bytes).map_err(|why| exchange.untrusted(why))?;
            let last = exchange.send(proof)?;
            scram.verify(&last.auth_bytes).map_err(|why| exchange.untrusted(why))?;
            last
        }
        Login::Gssapi(initiator) => exchange.kerberos(initiator)?,
        Login::OAuthBearer(source) => {
            let fix = "check the token file, or the token endpoint and the client's id and secret";
            let token = source.token().map_err(|why| exchange.failure(why, fix))?;
            let response = exchange.send(format!("n,,\x01auth=Bearer {}\x01\x01", token.expose()))?;
            // RFC 7628: a refusal arrives as a challenge, which the client acknowledges.
            if !response.auth_bytes.is_empty() {
                exchange.send("\x01")?;
                return Err(exchange.refusal(&String::from_utf8_lossy(&response.auth_bytes)));
            }
            exchange.report_notice(&response);
            response
        }
    };
    Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0))
}

/// The mechanisms of the first of `peers` that responds, or none if its listener does not use SASL. A broker lists them when
/// it refuses an unknown one.
pub fn offered_mechanisms(peers: &[String], profile: &Arc<Profile>, timeout_ms: u64) -> Result<Vec<String>> {
    let (peer, others) = peers.split_first().expect("there is at least one address");
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("NONE"));
    let opened = Connection::open_without_login(peer, profile, timeout_ms);
    match opened.and_then(|mut connection| connection.call(&request, caps::ANY, timeout_ms)) {
        Ok(response) if response.error_code == ErrorCode::UNSUPPORTED_SASL_MECHANISM.0 => {
            Ok(response.mechanisms.iter().map(ToString::to_string).collect())
        }
        Ok(_) | Err(ClientError::Unsupported { .. }) => Ok(Vec::new()),
        Err(error) if others.is_empty() => Err(error),
        Err(_) => offered_mechanisms(others, profile, timeout_ms),
    }
}

fn listed(mechanisms: &[StrBytes]) -> String {
    mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ")
}

struct Exchange<'a> {
    connection: &'a mut Connection,
    login: &'a Login,
    timeout_ms: u64,
}

impl Exchange<'_> {
    fn handshake(&mut self) -> Result<()> {
        let name = self.login.mechanism().name();
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(name));
        match self.connection.call(&request, caps::ANY, self.timeout_ms) {
            Ok(response) if response.error_code == 0 => Ok(()),
            Ok(response) if response.error_code == ErrorCode::UNSUPPORTED_SASL_MECHANISM.0 => {
                let problem = format!("the listener offers {}, not {name}", listed(&response.mechanisms));
                Err(self.failure(problem, "choose one with --sasl-mechanism or sasl.mechanism"))
            }
            Ok(_) | Err(ClientError::Unsupported { .. }) => Err(self.failure(
                "the listener does not use SASL".to_owned(),
                "remove the SASL options, or connect to a SASL listener",
            )),
            Err(error) => Err(error),
        }
    }

    fn kerberos(&mut self, initiator: &Initiator) -> Result<SaslAuthenticateResponse> {
        let peer = self.connection.peer();
        let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host).trim_matches(['[', ']']);
        let (mut kerberos, ticket) = initiator.begin(host).map_err(|NoTicket { reason, is_retriable }| {
            ClientError::Setup { peer: peer.to_owned(), problem: reason, fix: NO_TICKET_FIX, is_retriable }
        })?;
        let proof = self.send(ticket)?.auth_bytes;
        let offer = self.send(kerberos.check_broker(&proof).map_err(|why| self.untrusted(why))?)?.auth_bytes;
        self.send(kerberos.finish(&offer).map_err(|why| self.untrusted(why))?)
    }

    fn send(&mut self, message: impl Into<Bytes>) -> Result<SaslAuthenticateResponse> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let response = self.connection.call(&request, caps::ANY, self.timeout_ms)?;
        if response.error_code == 0 {
            return Ok(response);
        }
        Err(self.refusal(response.error_message.as_deref().unwrap_or(ErrorCode(response.error_code).name())))
    }

    /// Ringlog's brokers put a notice into the error message of a successful login.
    fn report_notice(&self, response: &SaslAuthenticateResponse) {
        let profile = self.connection.profile();
        if let Some(notice) = response.error_message.as_deref().filter(|text| !text.is_empty())
            && profile.login_notice.set(notice.to_owned()).is_ok()
            && !profile.is_interactive()
        {
            warn(notice);
        }
    }

    fn refusal(&self, reason: &str) -> ClientError {
        self.connection.profile().login_refused.store(true, Ordering::Relaxed);
        match self.login {
            Login::Plain { user, .. } | Login::Scram { user, .. } => self.failure(
                format!("the login of user `{user}` was refused: {reason}"),
                "check the user name and the password; `ringlog user list` shows each user's mechanisms",
            ),
            Login::Gssapi(_) => self.failure(
                format!("the Kerberos ticket was refused: {reason}"),
                "the broker's log has the details",
            ),
            Login::OAuthBearer(_) => self.failure(
                format!("the token was refused: {reason}"),
                "check its expiry, issuer and audience; the broker's log has the reason",
            ),
        }
    }

    fn untrusted(&self, why: impl std::fmt::Display) -> ClientError {
        let mechanism = if matches!(self.login, Login::Gssapi(_)) { "GSSAPI" } else { "SCRAM" };
        self.failure(
            format!("invalid {mechanism} response: {why}"),
            "check that the address is that of your cluster",
        )
    }

    fn failure(&self, problem: String, fix: &'static str) -> ClientError {
        ClientError::security(self.connection.peer(), problem, fix)
    }
}

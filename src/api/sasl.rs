//! SaslHandshake (17) and SaslAuthenticate (36), and the requests that a client may send before it has authenticated.

use crate::Api;
use crate::access::{Permission, Restricted, Scope};
use crate::audit::Audit;
use crate::table::ApiId;
use crate::wire::text;
use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_machine::cluster::security::sasl::Failure;
use ringlog_net::frame::RequestHead;
use ringlog_net::guard;

/// The longest session that a response announces. Java clients convert it to nanoseconds, which must not overflow.
const LIFETIME_MS_MAX: u64 = 365 * 24 * 3_600_000;

/// A request before the login.
pub enum LoginRequest {
    /// `None` for a version that is not served.
    ApiVersions(Option<ApiVersionsRequest>),
    Handshake(SaslHandshakeRequest),
    Authenticate(SaslAuthenticateRequest),
}

/// The broker's next SASL message.
#[derive(Debug)]
pub struct Reply {
    pub message: Vec<u8>,
    /// Set in the last message of a login whose session expires.
    pub lifetime_ms: Option<u64>,
    /// Explains later denials, whose responses often have no room for a reason. It is sent as the error message of a
    /// response without an error, which only Ringlog's client reads.
    pub notice: Option<&'static str>,
}

/// Decodes a frame without its length prefix. The body of any other API is never looked at.
pub fn decode(frame: &Bytes) -> Result<(RequestHead<'_>, LoginRequest), String> {
    let head = RequestHead::parse(frame).map_err(|error| error.to_string())?;
    let (version, body) = (head.api_version, frame.slice(head.body_at..));
    let api = ApiId::from_key(head.api_key).ok_or_else(|| format!("unsupported API key {}", head.api_key))?;
    let request = match api {
        ApiId::ApiVersions if !api.spec().serves(version) => Ok(LoginRequest::ApiVersions(None)),
        ApiId::ApiVersions => guard::decode(version, body).map(Some).map(LoginRequest::ApiVersions),
        ApiId::SaslHandshake => guard::decode(version, body).map(LoginRequest::Handshake),
        ApiId::SaslAuthenticate => guard::decode(version, body).map(LoginRequest::Authenticate),
        _ => return Err(format!("{} request before the login", api.spec().name)),
    };
    Ok((head, request.map_err(|error| error.to_string())?))
}

pub fn handshake_response(enabled: &[Mechanism], result: &Result<(), Failure>) -> SaslHandshakeResponse {
    SaslHandshakeResponse::default()
        .with_error_code(result.as_ref().err().map_or(0, |failure| failure.code.0))
        .with_mechanisms(enabled.iter().map(|mechanism| text(mechanism.name())).collect())
}

pub fn authenticate_response(version: i16, result: Result<Reply, Failure>) -> SaslAuthenticateResponse {
    let response = SaslAuthenticateResponse::default();
    match result {
        Ok(Reply { message, lifetime_ms, notice }) => {
            let lifetime_ms = lifetime_ms.filter(|_| version >= 1).unwrap_or(0).min(LIFETIME_MS_MAX);
            let response = response.with_error_message(Some(text(notice.unwrap_or_default())));
            response.with_auth_bytes(message.into()).with_session_lifetime_ms(lifetime_ms.cast_signed())
        }
        Err(failure) => {
            response.with_error_code(failure.code.0).with_error_message(Some(text(&failure.message)))
        }
    }
}

impl Api for SaslHandshakeRequest {
    /// Open to every client: it is needed to log in.
    const PERMISSIONS: &[Permission] = &[];
    /// Logins have audit events of their own.
    const AUDIT: Audit<Self> = None;
    const IS_HANDLER_TIMED: bool = false;

    fn restrict(&mut self, _: Scope<'_>) -> Restricted<SaslHandshakeResponse> {
        Restricted::No
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut SaslHandshakeResponse, _: i32) {}

    fn visit_error_codes(response: &SaslHandshakeResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

impl Api for SaslAuthenticateRequest {
    /// Open to every client: it is needed to log in.
    const PERMISSIONS: &[Permission] = &[];
    /// Logins have audit events of their own.
    const AUDIT: Audit<Self> = None;
    const IS_HANDLER_TIMED: bool = false;

    fn restrict(&mut self, _: Scope<'_>) -> Restricted<SaslAuthenticateResponse> {
        Restricted::No
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut SaslAuthenticateResponse, _: i32) {}

    fn visit_error_codes(response: &SaslAuthenticateResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

//! SaslHandshake and SaslAuthenticate after the login: re-authentication (KIP-368). `connection::login` serves them before.

use super::Call;
use crate::shard::connection::sasl;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use ringlog_api::access::Authorized;
use ringlog_api::sasl as api;
use ringlog_machine::cluster::security::sasl::Failure;

const NO_CONNECTION: &str = "the connection is closed";

pub(super) async fn handshake(
    call: &Call,
    request: Authorized<SaslHandshakeRequest>,
) -> SaslHandshakeResponse {
    match call.conn.upgrade() {
        Some(conn) => sasl::handshake(&call.shard, &conn, call.version, &request).await,
        None => api::handshake_response(&[], &Err(Failure::misplaced(NO_CONNECTION))),
    }
}

pub(super) async fn authenticate(
    call: &Call,
    request: Authorized<SaslAuthenticateRequest>,
) -> SaslAuthenticateResponse {
    let result = match call.conn.upgrade() {
        Some(conn) => sasl::authenticate(&call.shard, &conn, &request.auth_bytes).await,
        None => Err(Failure::misplaced(NO_CONNECTION)),
    };
    api::authenticate_response(call.version, result)
}

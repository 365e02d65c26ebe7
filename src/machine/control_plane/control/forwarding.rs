//! The request that carries a command to the active controller.
//!
//! Release 0.2.0 has separate requests for security and balance changes. They carry no origin, so the controller cannot
//! deduplicate them. A node sends them below metadata level 9. It accepts them at every level, because the sender's image may
//! lag.

use super::controller::queries::{BalanceResult, not_controller};
use super::rpc::{self, Code, CommandResponse};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::features::LEVEL_9;
use crate::cluster::metadata::{ApiError, Asked, Command, Reply};
use crate::cluster::security::request as security;
use crate::control_plane::balance;
use crate::control_plane::control::Refused;
use bytes::Bytes;

/// The encoding of a forwarded command and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Command,
    LegacyBalance,
    LegacySecurity,
}

/// Encodes a command so that every controller of a cluster at this metadata level can decode it.
pub(super) fn encode_request(level: i16, asked: &Asked) -> (Format, Bytes) {
    match &asked.command {
        Command::AlterBalance(change) if level < LEVEL_9 => {
            (Format::LegacyBalance, rpc::encode(&balance::Request::Change(change.clone())))
        }
        Command::AlterSecurity(request) if level < LEVEL_9 => (Format::LegacySecurity, rpc::encode(request)),
        _ => (Format::Command, asked.encode()),
    }
}

/// Translates a request of release 0.2.0. Returns `None` unless it is a valid change.
pub(super) fn decode_legacy_request(code: Code, body: &[u8]) -> Option<(Format, Command)> {
    match code {
        Code::Balance => match rpc::decode(body)? {
            balance::Request::Change(change) => Some((Format::LegacyBalance, Command::AlterBalance(change))),
            _ => None,
        },
        Code::Security => Some((Format::LegacySecurity, Command::AlterSecurity(rpc::decode(body)?))),
        _ => None,
    }
}

impl Format {
    pub(super) fn code(self) -> Code {
        match self {
            Format::Command => Code::Command,
            Format::LegacyBalance => Code::Balance,
            Format::LegacySecurity => Code::Security,
        }
    }

    pub(super) fn encode_response(self, response: CommandResponse) -> Bytes {
        match self {
            Format::Command => rpc::encode(&response),
            Format::LegacyBalance => rpc::encode(&match response.result {
                Ok(Reply::BalanceAltered(result)) => result.map(|_| balance::Response::Done),
                other => legacy_error(other),
            }),
            Format::LegacySecurity => {
                let result = match response.result {
                    Ok(Reply::SecurityAltered(result)) => result,
                    other => legacy_error(other),
                };
                rpc::encode(&(response.index, result))
            }
        }
    }

    pub(super) fn decode_response(self, body: &[u8]) -> Option<CommandResponse> {
        let (index, result) = match self {
            Format::Command => return rpc::decode(body),
            Format::LegacyBalance => {
                let result: BalanceResult = rpc::decode(body)?;
                (0, split_retriable(result.map(|_| true)).map(Reply::BalanceAltered))
            }
            Format::LegacySecurity => {
                let (index, result) = rpc::decode(body)?;
                (index, split_retriable(result).map(Reply::SecurityAltered))
            }
        };
        Some(CommandResponse { result, index })
    }
}

/// The error that release 0.2.0 expects for a change that was not decided.
fn legacy_error<T>(result: Result<Reply, Refused>) -> Result<T, ApiError> {
    match result {
        Err(Refused::NotController { .. }) => not_controller(),
        Err(Refused::Busy) => Err(ApiError::bare(ErrorCode::THROTTLING_QUOTA_EXCEEDED)),
        Err(Refused::TooLarge) => Err(security::too_large()),
        Ok(reply) => unreachable!("a command without an origin gets the reply of its kind, not {reply:?}"),
    }
}

/// Separates the errors after which a change is retried from its final results.
fn split_retriable<T>(result: Result<T, ApiError>) -> Result<Result<T, ApiError>, Refused> {
    match result {
        Err(ApiError { code: ErrorCode::NOT_CONTROLLER, .. }) => Err(Refused::NotController { leader: None }),
        Err(ApiError { code: ErrorCode::THROTTLING_QUOTA_EXCEEDED, .. }) => Err(Refused::Busy),
        result => Ok(result),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Origin;
    use crate::control_plane::balance::{Change, PlannedMoves, Query};

    #[test]
    fn changes_travel_in_the_requests_of_0_2_0_below_level_9() {
        let cases: [(Command, u16, &[u8]); 2] = [
            (
                Command::AlterBalance(Change::Recommission { node: 3 }),
                7,
                b"\x81\xa6change\x81\xacrecommission\x81\xa4node\x03",
            ),
            (Command::AlterSecurity(security::Request::DeleteAcls(Vec::new())), 9, b"\x81\xaaDeleteAcls\x90"),
        ];
        for (command, code, bytes) in cases {
            let asked = Asked { origin: Origin { node: 1, ..Origin::anonymous(4) }, command };
            let (format, body) = encode_request(8, &asked);
            assert_eq!((format.code() as u16, &body[..]), (code, bytes));
            assert_eq!(decode_legacy_request(format.code(), bytes), Some((format, asked.command.clone())));
            assert_eq!(decode_legacy_request(format.code(), &bytes[1..]), None);
            assert_eq!(rpc::decode::<Query>(bytes), None);
            let (format, body) = encode_request(9, &asked);
            assert_eq!((format, Asked::decode(&body)), (Format::Command, Ok(asked)));
        }
    }

    #[test]
    fn results_have_the_bytes_of_0_2_0() {
        let cases: [(Format, Reply, u64, &[u8]); 2] = [
            (Format::LegacyBalance, Reply::BalanceAltered(Ok(true)), 0, b"\x81\xa2Ok\xa4done"),
            (
                Format::LegacySecurity,
                Reply::SecurityAltered(Ok(vec![Ok(Vec::new())])),
                5,
                b"\x92\x05\x81\xa2Ok\x91\x81\xa2Ok\x90",
            ),
        ];
        for (format, reply, index, bytes) in cases {
            let response = format.decode_response(bytes).unwrap();
            assert_eq!((&response.result, response.index), (&Ok(reply), index));
            assert_eq!(format.encode_response(response), bytes);
        }
    }

    #[test]
    fn only_retriable_errors_are_retried() {
        for (format, too_large) in [
            (Format::LegacyBalance, Reply::BalanceAltered(Err(security::too_large()))),
            (Format::LegacySecurity, Reply::SecurityAltered(Err(security::too_large()))),
        ] {
            let relay = |result| {
                let body = format.encode_response(CommandResponse { result, index: 1 });
                format.decode_response(&body).unwrap().result
            };
            for refused in [Refused::Busy, Refused::NotController { leader: None }] {
                assert_eq!(relay(Err(refused)), Err(refused));
            }
            assert_eq!(relay(Err(Refused::TooLarge)), Ok(too_large));
        }
    }

    #[test]
    fn queries_have_the_bytes_of_0_2_0() {
        assert_eq!(rpc::encode(&Query::Describe), rpc::encode(&balance::Request::Describe));
        let include_manual = true;
        assert_eq!(
            rpc::encode(&Query::DryRun { include_manual }),
            rpc::encode(&balance::Request::DryRun { include_manual })
        );
    }

    #[test]
    fn a_peer_cannot_send_the_balancers_own_command() {
        assert!(Command::decode(&Command::StartMoves(PlannedMoves::default()).encode()).is_err());
    }
}

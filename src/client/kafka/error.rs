//! What can go wrong between a client and a broker, and which of it is worth another try.

use std::fmt;
use std::io;

use crate::failure::Failure;
use ringlog_machine::base::error::ErrorCode;
use ringlog_transfer::contract::kafka::is_retriable;

/// Result of a client call.
pub type Result<T> = std::result::Result<T, ClientError>;

/// Why a client call failed.
#[derive(Debug)]
pub enum ClientError {
    /// The connection could not be made, broke, or was closed by the broker.
    Io { peer: String, source: io::Error },
    /// No answer within the time given.
    Timeout { peer: String, ms: u64 },
    /// The broker answered with an error code; `what` says for which thing.
    Kafka { code: ErrorCode, what: String, message: Option<String> },
    /// The answer is not one that the protocol allows.
    Malformed { peer: String, what: String },
    /// The broker does not serve the API in a version that this program speaks.
    Unsupported { peer: String, api: String },
    /// The TLS handshake, the login or the first request of a connection failed.
    Setup { peer: String, problem: String, fix: &'static str, is_retriable: bool },
    /// No connection could be opened. `node` is the broker that advertises the address, or `None` for a bootstrap address.
    Unreachable { peer: String, node: Option<i32>, cause: Box<ClientError> },
    /// An operation failed with `cause` while the broker at `peer` had no controller and the brokers `down` were unreachable.
    QuorumLost { peer: String, down: Vec<i32>, cause: Box<ClientError> },
}

pub(super) const NO_TICKET_FIX: &str = "run kinit, or check the keytab, the KDC and the broker's host name";

impl ClientError {
    /// An error code for a named thing, without the broker's own text.
    pub fn kafka(code: i16, what: impl Into<String>) -> ClientError {
        ClientError::Kafka { code: ErrorCode(code), what: what.into(), message: None }
    }

    /// A failure of TLS or SASL that another try would repeat.
    pub fn security(peer: &str, problem: String, fix: &'static str) -> ClientError {
        ClientError::Setup { peer: peer.to_owned(), problem, fix, is_retriable: false }
    }

    /// The code of a broker's refusal.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            ClientError::Kafka { code, .. } => Some(*code),
            ClientError::QuorumLost { cause, .. } => cause.code(),
            _ => None,
        }
    }

    /// Whether the broker lacks the API, or the cluster's metadata level is too low for it.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, ClientError::Unsupported { .. }) || self.code() == Some(ErrorCode::UNSUPPORTED_VERSION)
    }

    /// Whether the same request may succeed a moment later, perhaps at another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            ClientError::Io { .. } | ClientError::Timeout { .. } => true,
            ClientError::Kafka { code, .. } => is_retriable(*code),
            ClientError::Setup { is_retriable, .. } => *is_retriable,
            ClientError::Unreachable { cause, .. } | ClientError::QuorumLost { cause, .. } => {
                cause.is_retriable()
            }
            ClientError::Malformed { .. } | ClientError::Unsupported { .. } => false,
        }
    }

    /// Whether what was asked for may have been done all the same.
    pub fn may_be_done(&self) -> bool {
        match self {
            // Where nothing listens, nobody was asked.
            ClientError::Io { source, .. } => source.kind() != io::ErrorKind::ConnectionRefused,
            ClientError::Timeout { .. } => true,
            ClientError::Kafka { code, .. } => *code == ErrorCode::REQUEST_TIMED_OUT,
            ClientError::QuorumLost { cause, .. } => cause.may_be_done(),
            ClientError::Malformed { .. }
            | ClientError::Unsupported { .. }
            | ClientError::Setup { .. }
            | ClientError::Unreachable { .. } => false,
        }
    }

    /// Whether the connection it came from is of no further use.
    pub fn ends_connection(&self) -> bool {
        match self {
            ClientError::Kafka { .. } | ClientError::Unsupported { .. } => false,
            ClientError::QuorumLost { cause, .. } => cause.ends_connection(),
            _ => true,
        }
    }

    /// What went wrong, without advice.
    pub fn problem(&self) -> String {
        match self {
            ClientError::Io { peer, source } if source.kind() == io::ErrorKind::UnexpectedEof => {
                format!("{peer} closed the connection")
            }
            ClientError::Io { peer, source } => format!("{peer}: {source}"),
            ClientError::Timeout { peer, ms } => format!("no response from {peer} within {ms} ms"),
            ClientError::Kafka { code, what, message } => {
                let number =
                    if code.name() == "UNKNOWN" { format!(" error {}", code.0) } else { String::new() };
                let message = message.as_deref().filter(|text| !text.is_empty());
                let message = message.map(|text| format!(": {text}")).unwrap_or_default();
                format!("{what}: {}{number}{message}", code.name())
            }
            ClientError::Malformed { peer, what } => format!("invalid Kafka response from {peer}: {what}"),
            ClientError::Unsupported { peer, api } => {
                format!("{peer} supports no version of {api} that ringlog can use")
            }
            ClientError::Setup { peer, problem, .. } => format!("cannot connect to {peer}: {problem}"),
            ClientError::Unreachable { peer, node, cause } => {
                let reason = match &**cause {
                    ClientError::Io { source, .. } => match source.kind() {
                        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
                        io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
                        _ => source.to_string(),
                    },
                    ClientError::Timeout { ms, .. } => format!("no response within {ms} ms"),
                    ClientError::Setup { problem, .. } => problem.clone(),
                    _ => "the server is not a Kafka listener".to_owned(),
                };
                match node {
                    None => format!("cannot connect to {peer}: {reason}"),
                    Some(node) => {
                        format!("cannot connect to broker {node} at its advertised address {peer}: {reason}")
                    }
                }
            }
            ClientError::QuorumLost { peer, down, cause } => {
                let nodes: Vec<String> = down.iter().map(ToString::to_string).collect();
                let down = match nodes.is_empty() {
                    true => String::new(),
                    false => format!("; unreachable brokers: {}", nodes.join(", ")),
                };
                format!(
                    "{}; the metadata quorum is lost: {peer} is up but has no controller{down}",
                    cause.problem()
                )
            }
        }
    }

    /// What to do about it.
    fn fix(&self) -> Option<&'static str> {
        match self {
            ClientError::Io { .. } => Some("check that the broker is running, and see its log"),
            ClientError::Timeout { .. } => Some("see the broker's log, or raise --timeout"),
            ClientError::Kafka { code, .. } => advice(*code),
            ClientError::Malformed { .. } | ClientError::Unsupported { .. } => None,
            ClientError::Setup { fix, .. } => Some(fix),
            // The bootstrap broker accepted the same protocol, so an advertised address that closes is more likely wrong.
            ClientError::Unreachable { node, cause, .. } if matches!(**cause, ClientError::Setup { is_retriable, fix, .. } if node.is_none() || !is_retriable || fix == NO_TICKET_FIX) => {
                cause.fix()
            }
            ClientError::Unreachable { node: None, .. } => {
                Some("start the broker, or give its address with --bootstrap or RINGLOG_BOOTSTRAP")
            }
            ClientError::Unreachable { node: Some(_), .. } => Some(
                "if the broker is running, set its --advertise or advertised.listeners to an address that clients can reach",
            ),
            ClientError::QuorumLost { .. } => {
                Some("start or reconnect a majority of the voters, and do not restart the running brokers")
            }
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem())?;
        self.fix().map_or(Ok(()), |fix| write!(f, " ({fix})"))
    }
}

/// What to do about a code. A broker's own text, where it sends one, says no more than what is wrong.
pub fn advice(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => "see `ringlog topic list`",
        ErrorCode::TOPIC_ALREADY_EXISTS => "choose another name, or use --if-not-exists",
        ErrorCode::OFFSET_OUT_OF_RANGE => "the offset is outside the log; see `ringlog topic describe`",
        ErrorCode::NON_EMPTY_GROUP | ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC => "stop the group's members first",
        ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => "see `ringlog transaction list`",
        ErrorCode::GROUP_ID_NOT_FOUND => "see `ringlog group list`",
        ErrorCode::INVALID_RECORD_STATE => {
            "raise the group's share.record.lock.duration.ms, or allow renewals with share.renew.acknowledge.enable"
        }
        ErrorCode::NOT_ENOUGH_REPLICAS => {
            "the ISR is smaller than min.insync.replicas; see `ringlog topic describe`"
        }
        ErrorCode::MESSAGE_TOO_LARGE => "raise the topic's max.message.bytes",
        ErrorCode::KAFKA_STORAGE_ERROR => "check the broker's disk space and its log",
        ErrorCode::LEADER_NOT_AVAILABLE => "there is no leader; see `ringlog cluster status`",
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::GROUP_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "the ACLs do not allow this; an administrator can grant it with `ringlog acl add`"
        }
        ErrorCode::SECURITY_DISABLED => "ACLs are off; turn them on with `ringlog acl mode log`",
        _ => return None,
    })
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::Client(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_it_is_about_and_what_to_do() {
        let error = ClientError::kafka(3, "topic `t`");
        assert!(!error.is_retriable() && !error.ends_connection());
        let text = error.to_string();
        assert!(
            text.starts_with("topic `t`: UNKNOWN_TOPIC_OR_PARTITION (") && text.contains("topic list"),
            "{text}"
        );
    }

    #[test]
    fn the_brokers_own_text_stands_before_what_to_do() {
        let error = ClientError::Kafka {
            code: ErrorCode::MESSAGE_TOO_LARGE,
            what: "t-0".into(),
            message: Some("limit is 5".into()),
        };
        let text = "t-0: MESSAGE_TOO_LARGE: limit is 5 (raise the topic's max.message.bytes)";
        assert_eq!(error.to_string(), text);
    }

    #[test]
    fn only_a_bootstrap_address_is_blamed_on_the_bootstrap_flag() {
        let refused =
            || ClientError::Io { peer: "h:1".into(), source: io::ErrorKind::ConnectionRefused.into() };
        let unreachable =
            |node| ClientError::Unreachable { peer: "h:1".into(), node, cause: Box::new(refused()) };
        assert!(unreachable(None).to_string().contains("--bootstrap"));
        assert!(!refused().to_string().contains("--bootstrap"));
        let text = unreachable(Some(2)).to_string();
        assert!(
            text.starts_with("cannot connect to broker 2 at its advertised address h:1: connection refused")
        );
        assert!(text.contains("--advertise") && !text.contains("--bootstrap"), "{text}");
        assert!(unreachable(Some(2)).is_retriable() && !unreachable(Some(2)).may_be_done());
    }

    #[test]
    fn a_lost_quorum_replaces_the_advice_of_its_cause_and_keeps_its_code() {
        let cause = Box::new(ClientError::kafka(ErrorCode::LEADER_NOT_AVAILABLE.0, "t-0"));
        let error = ClientError::QuorumLost { peer: "h:1".into(), down: vec![2, 3], cause };
        assert_eq!(error.code(), Some(ErrorCode::LEADER_NOT_AVAILABLE));
        let start = "t-0: LEADER_NOT_AVAILABLE; the metadata quorum is lost: h:1 is up but has no controller; \
                     unreachable brokers: 2, 3 (start ";
        assert!(error.to_string().starts_with(start), "{error}");
    }

    #[test]
    fn a_broken_connection_is_tried_again_and_thrown_away() {
        let error = ClientError::Io { peer: "h:1".into(), source: io::ErrorKind::ConnectionReset.into() };
        assert!(error.is_retriable() && error.ends_connection());
        assert!(ClientError::kafka(6, "p").is_retriable());
        assert!(!ClientError::Malformed { peer: "h:1".into(), what: "x".into() }.is_retriable());
    }
}

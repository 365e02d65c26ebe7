//! Why a request failed: an HTTP status, and a message for the user.

use axum::http::StatusCode;

use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;

pub(super) type Result<T> = std::result::Result<T, ApiError>;

/// The ends of the names of Kafka's errors for which the front end has a state of its own.
const STATUSES: [(&str, StatusCode); 3] = [
    ("_AUTHORIZATION_FAILED", StatusCode::FORBIDDEN),
    ("UNKNOWN_TOPIC_OR_PARTITION", StatusCode::NOT_FOUND),
    ("_NOT_FOUND", StatusCode::NOT_FOUND),
];

#[derive(Debug, Clone)]
pub(super) struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> ApiError {
        ApiError { status, message: message.into() }
    }

    /// The parameters are wrong.
    pub fn invalid(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn forbidden(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, message)
    }

    pub fn not_found(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, message)
    }

    pub fn too_large(message: String) -> ApiError {
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    }

    /// A limit of the console is reached.
    pub fn busy(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::TOO_MANY_REQUESTS, message)
    }

    /// The cluster refused or did not respond. Commands report errors as text, so the text selects the status.
    pub fn failed(message: impl Into<String>) -> ApiError {
        let message = message.into();
        let known = STATUSES.iter().find(|(name, _)| message.contains(name));
        ApiError { status: known.map_or(StatusCode::BAD_GATEWAY, |(_, status)| *status), message }
    }
}

impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> ApiError {
        // The advice is left out, because it names flags of the command line.
        ApiError::failed(error.problem())
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> ApiError {
        match failure {
            Failure::Usage(message) => ApiError::invalid(message),
            Failure::Client(error) => error.into(),
            other => ApiError::failed(other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kafka_error_keeps_its_status_and_gets_no_advice_through_a_command() {
        for (code, status) in [(29, 403), (31, 403), (53, 403), (3, 404), (69, 404), (5, 502)] {
            assert_eq!(ApiError::from(ClientError::kafka(code, "x")).status, status);
            let through = ApiError::from(Failure::from(ClientError::kafka(code, "x")));
            assert_eq!(through.status, status);
            assert_eq!(through.message, ClientError::kafka(code, "x").problem());
        }
    }
}

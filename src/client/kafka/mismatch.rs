//! Explains a failure at the start of a connection, where client and listener may disagree about TLS.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

use super::error::ClientError;

const ADD_TLS: &str = "add --tls and --tls-ca, or set security.protocol to SSL or SASL_SSL";
const REMOVE_TLS: &str =
    "if the listener is plaintext, remove the TLS options; otherwise see the broker's log";

/// The error for a response whose length is really the header of a TLS alert.
pub fn tls_alert(peer: &str, length: [u8; 4]) -> Option<ClientError> {
    matches!(length, [0x15, 0x03, 0x00..=0x04, 0x00])
        .then(|| ClientError::security(peer, "the listener uses TLS".to_owned(), ADD_TLS))
}

/// Explains a failed TLS handshake.
pub fn of_handshake(error: ClientError) -> ClientError {
    explain(error, "the server closed the connection during the TLS handshake", REMOVE_TLS)
}

/// Explains a failed first request. With TLS 1.3, that is when a client learns that its certificate was refused.
pub fn of_first_request(error: ClientError, has_tls: bool) -> ClientError {
    let fix = match has_tls {
        true => "see the broker's log; if it requires a client certificate, check --tls-cert and --tls-key",
        false => "if the listener uses TLS, add --tls or --command-config; otherwise see the broker's log",
    };
    explain(error, "the server closed the connection", fix)
}

fn explain(error: ClientError, if_closed: &str, fix_if_closed: &'static str) -> ClientError {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    let ClientError::Io { peer, source } = &error else { return error };
    if let Some(cause) = source.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        let (problem, fix) = describe(cause);
        return ClientError::security(peer, problem, fix);
    }
    if !matches!(source.kind(), BrokenPipe | ConnectionReset | UnexpectedEof) {
        return error;
    }
    // A broker that is stopping closes connections too.
    let (peer, problem) = (peer.clone(), if_closed.to_owned());
    ClientError::Setup { peer, problem, fix: fix_if_closed, is_retriable: true }
}

fn describe(error: &Error) -> (String, &'static str) {
    use AlertDescription as Alert;
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => (
            "the server's certificate is not signed by a trusted CA".to_owned(),
            "give the CA's certificate with --tls-ca or ssl.truststore.location",
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => (error.to_string(), "connect to a name in the certificate, or add this name to it"),
        Error::InvalidCertificate(CertificateError::Other(_)) => {
            (ringlog_platform::tls::explain(error), "this is the server's certificate")
        }
        Error::InvalidCertificate(_) => {
            (error.to_string(), "check the server's certificate and this host's clock")
        }
        Error::AlertReceived(Alert::CertificateRequired) => (
            "the listener requires a client certificate".to_owned(),
            "give one with --tls-cert and --tls-key, or ssl.keystore.location",
        ),
        Error::AlertReceived(
            alert @ (Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::DecryptError
            | Alert::UnsupportedCertificate),
        ) => (
            format!("the server refused the client certificate with the TLS alert {alert:?}"),
            "use a valid certificate from a CA that the listener trusts; the broker's log has the cause",
        ),
        Error::InvalidMessage(_) => ("the server does not speak TLS".to_owned(), REMOVE_TLS),
        _ => (format!("TLS failed: {error}"), "see the broker's log"),
    }
}

//! SASL GSSAPI (RFC 4752). The system's library implements Kerberos.
//!
//! ```text
//! client                                     broker
//!   ticket and authenticator            ->
//!                                       <-   proof of its key    } only if the client requests
//!   empty message                       ->                       } mutual authentication
//!                                       <-   signed offer of security layers
//!   signed choice, authorization id     ->
//! ```
//!
//! | file | what it does |
//! |---|---|
//! | `gssapi` | loads and calls the library |
//! | `initiator` | a command's side |

pub mod gssapi;
pub mod initiator;

/// The library reports an unreadable keytab like an empty one.
pub fn check_readable(keytab: &str) -> Result<(), String> {
    std::fs::File::open(keytab).map(drop).map_err(|error| format!("cannot read the keytab {keytab}: {error}"))
}

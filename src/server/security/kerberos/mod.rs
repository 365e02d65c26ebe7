//! Both sides of SASL GSSAPI (RFC 4752). The system's library implements Kerberos.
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
//! | `acceptor` | the broker's side |
//! | `ticket` | the key version in a client's first token |
//! | `initiator` | a command's side |
//! | `rules` | `sasl.kerberos.principal.to.local.rules` |

pub(crate) mod acceptor;
mod gssapi;
pub mod initiator;
mod rules;
mod ticket;

pub use rules::map_principal;
pub use ticket::with_any_key_version;

/// The library reports an unreadable keytab like an empty one.
fn check_readable(keytab: &str) -> Result<(), String> {
    std::fs::File::open(keytab).map(drop).map_err(|error| format!("cannot read the keytab {keytab}: {error}"))
}

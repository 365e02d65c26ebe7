//! The broker's side of SASL GSSAPI. [`ringlog_platform::kerberos`] describes the exchange, and calls the system's library.
//!
//! | file | what it does |
//! |---|---|
//! | `acceptor` | checks a client's ticket |
//! | `ticket` | the key version in a client's first token |
//! | `rules` | `sasl.kerberos.principal.to.local.rules` |

pub(crate) mod acceptor;
mod rules;
mod ticket;

pub use rules::map_principal;
pub use ticket::with_any_key_version;

//! The decisions of authentication, authorization and quotas, and the state that they rest on.
//!
//! | file | what it does |
//! |---|---|
//! | `principal`, `secret` | the identity and groups of a client, and the principals of ACLs; text that is never printed |
//! | `acl`, `credential`, `quota` | ACLs, SCRAM credentials and quotas as the metadata stores them |
//! | `role` | roles and their members |
//! | `request` | the changes to them that the active controller decides |
//! | `authorizer` | whether the ACLs allow an action |
//! | `sasl`, `scram` | the SASL exchange of one connection; SCRAM's messages and keys |
//! | `admission` | which connections may wait to authenticate |
//! | `overrides` | the connection limits of single hosts |
//! | `throttle` | the usage of a quota over its window, and the throttle that follows |
//! | `mutant` | deliberate bugs for the simulator |

pub mod acl;
pub mod admission;
pub mod authorizer;
pub mod credential;
pub mod mutant;
pub mod overrides;
mod principal;
pub mod quota;
pub mod request;
pub mod role;
pub mod sasl;
pub mod scram;
mod secret;
pub mod throttle;

pub use principal::Principal;
pub use principal::{Groups, Subject};
pub use secret::Secret;

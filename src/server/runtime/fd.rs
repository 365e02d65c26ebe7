//! Readiness of non-blocking descriptors. Wait with the functions here, not with the methods of [`PollableFd`].

pub(crate) use super::reactor::{readable, writable};
pub(crate) use glommio::io::PollableFd;

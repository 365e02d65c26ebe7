//! Client quotas (KIP-546): how long a connection is throttled after a request.

use crate::api::context::RequestContext;

/// Charges requests to the quotas of their clients.
pub(crate) trait Quotas {
    /// Charges a request of `request_bytes`. Returns for how many ms the broker stops reading its connection.
    fn throttle_ms(&self, context: &RequestContext<'_>, request_bytes: usize) -> u32;
}

/// No quotas: the throttle is always zero.
pub(crate) struct Unlimited;

impl Quotas for Unlimited {
    fn throttle_ms(&self, _: &RequestContext<'_>, _: usize) -> u32 {
        0
    }
}

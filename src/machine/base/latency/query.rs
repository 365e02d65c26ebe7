//! The body of a DescribeLatency request.

use serde::{Deserialize, Serialize};

/// The default selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// The name of one API.
    pub api: Option<String>,
    /// One shard, instead of the sum of all executors.
    pub shard: Option<usize>,
    /// For a client that polls: `uptime_ms` of its previous sample, or 0. The response then has the slowest requests and
    /// stalls of each second since, instead of those of the last minutes, and no histograms of single stages.
    pub since_ms: Option<u64>,
    /// Requests the histograms of single stages despite `since_ms`.
    pub with_stages: bool,
    /// Select the requests of one user, and for one topic. The latencies are then those since `since_ms` instead of totals.
    pub user: Option<String>,
    pub topic: Option<String>,
}

impl Query {
    /// Whether it selects a user or a topic.
    #[must_use]
    pub fn is_filtered(&self) -> bool {
        self.user.is_some() || self.topic.is_some()
    }
}

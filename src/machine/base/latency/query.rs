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
}

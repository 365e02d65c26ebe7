//! The body of a DescribeUsage request.

use serde::{Deserialize, Serialize};

/// The most rows that a request may ask for.
pub const ROWS_MAX: usize = 10_000;

/// What one row stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grouping {
    User,
    /// A user and a client id.
    #[default]
    Client,
    Connection,
    Topic,
    Partition,
}

/// The names of a row, or a filter: the names that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Labels {
    pub user: Option<String>,
    pub client: Option<String>,
    /// The client's address and port.
    pub connection: Option<String>,
    pub topic: Option<String>,
    pub partition: Option<i32>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageQuery {
    pub by: Grouping,
    pub filter: Labels,
    /// The cheapest rows beyond this number are summed up in one.
    pub rows_max: usize,
}

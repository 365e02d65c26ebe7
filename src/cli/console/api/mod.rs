//! The routes under `/api/`. Only the console's own front end calls them, so they may change in any release.

mod brokers;
mod cluster;
mod groups;
mod latency;
mod lists;
mod records;
mod roles;
mod schemas;
mod security;
mod settings;
mod top;
mod topics;
mod transactions;

use serde_json::Value;

use super::error::{ApiError, Result};
use super::params::Params;
use super::session::Session;

const TABLE: [&[Route]; 12] = [
    brokers::ROUTES,
    cluster::ROUTES,
    groups::ROUTES,
    latency::ROUTES,
    records::ROUTES,
    roles::ROUTES,
    schemas::ROUTES,
    security::ROUTES,
    settings::ROUTES,
    top::ROUTES,
    topics::ROUTES,
    transactions::ROUTES,
];

/// Runs on a worker thread, and may block.
type Handler = fn(&Session, &Params) -> Result<Value>;

/// `POST /api/NAME`, with a JSON object of parameters.
pub(super) struct Route {
    pub name: &'static str,
    pub handler: Handler,
    /// Set for a change: the parameters that are logged.
    pub logged: Option<&'static [&'static str]>,
}

impl Route {
    /// A route that leaves the cluster as it is.
    const fn read(name: &'static str, handler: Handler) -> Route {
        Route { name, handler, logged: None }
    }

    /// A route that `--read-only` refuses. `logged` must name no password and no record content.
    const fn change(name: &'static str, handler: Handler, logged: &'static [&'static str]) -> Route {
        Route { name, handler, logged: Some(logged) }
    }
}

pub(super) fn find(name: &str) -> Result<&'static Route> {
    let found = TABLE.into_iter().flatten().find(|route| route.name == name);
    found.ok_or_else(|| ApiError::not_found(format!("the console has no route `{name}`; reload the page")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_no_change_logs_a_password() {
        let mut names = std::collections::BTreeSet::from(["login", "login/sso", "logout", "session"]);
        for route in TABLE.into_iter().flatten() {
            assert!(names.insert(route.name), "{}", route.name);
            assert!(!route.logged.unwrap_or_default().contains(&"password"), "{}", route.name);
        }
    }
}

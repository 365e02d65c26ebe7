//! Restores group settings, users and quotas.

use super::{Options, Restored};
use crate::backup::catalog::{Point, StoredCredential, StoredQuota};
use crate::contract::kafka::Resource;
use crate::contract::{Failure, Request};
use crate::sink::{Group, Sequence};
use ringlog_machine::data_plane::export;
use std::collections::BTreeSet;

/// The groups or quotas of one request.
const ITEMS_MAX: usize = 500;

/// The requests that restore them from a point. Counts their items in `report`.
pub(super) fn requests(
    point: &Point,
    groups: &[Group],
    options: &Options,
    report: &mut Restored,
) -> Result<Sequence, Failure> {
    let restored: BTreeSet<_> = groups.iter().map(|group| &group.name).collect();
    let settings: Vec<_> = (point.group_settings.iter())
        .filter(|(group, _)| options.selection.is_all() || restored.contains(group))
        .map(|(group, settings)| {
            let changes: Vec<_> =
                settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
            (Resource::Group(group.clone()), changes)
        })
        .collect();
    let mut requests = Sequence::default();
    let settings = settings.chunks(ITEMS_MAX).map(|chunk| Request::AlterConfigs(chunk.to_vec()));
    requests.push("restore the group settings", settings);
    if !options.restores_security() {
        return Ok(requests);
    }
    let credentials = decode(&point.credentials, StoredCredential::to_change, "a SCRAM credential")?;
    let quotas = decode(&point.quotas, StoredQuota::to_change, "a quota")?;
    report.users = credentials.iter().map(|change| &change.user).collect::<BTreeSet<_>>().len();
    report.quotas = quotas.len();
    for request in export::Request::credentials(credentials) {
        requests.push("restore the users", [Request::Export { node: None, request }]);
    }
    requests.push("restore the quotas", quotas.chunks(ITEMS_MAX).map(|it| Request::AlterQuotas(it.to_vec())));
    Ok(requests)
}

/// Skipping an entry could drop a denial, so an unknown one is an error.
pub(super) fn decode<S, T>(
    stored: &[S],
    convert: fn(&S) -> Option<T>,
    what: &str,
) -> Result<Vec<T>, Failure> {
    stored.iter().map(convert).collect::<Option<_>>().ok_or_else(|| {
        let cause = format!("the restore point has {what} that this release cannot read");
        Failure::new(cause, "use a newer release, or --skip-security")
    })
}

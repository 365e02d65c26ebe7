//! Changes to the settings of groups.

use super::settings::{apply_change, check_changes, difference, invalid_request};
use super::{Context, repeated};
use crate::base::error::ErrorCode;
use crate::cluster::config::groups::{check_group_settings, group_option};
use crate::cluster::config::{BrokerConfig, Settings};
use crate::cluster::metadata::command::{ApiError, SettingChange};
use crate::cluster::metadata::groups::stored_bytes;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;

/// The group ids, names and values of all group settings: about 400,000 settings.
const STORED_BYTES_MAX: usize = 32 << 20;
/// The same for the changes of one command, which are one Raft entry. Kafka allows 10,000 changes.
const CHANGED_BYTES_MAX: usize = 4 << 20;

/// Changes each group completely or not at all. With `replaces`, the settings that the changes do not name are removed.
pub(super) fn alter(
    image: &Image,
    context: &Context<'_>,
    groups: &[(String, Vec<SettingChange>)],
    replaces: bool,
    records: &mut Vec<Record>,
) -> Vec<Result<(), ApiError>> {
    let broker = image.resolve_broker_config(context.node_id, context.settings);
    let twice = repeated(groups.iter().map(|(group, _)| group));
    let (mut stored, mut changed) = (image.groups.bytes, 0);
    let alter_one = |(group, changes): &(String, Vec<SettingChange>)| {
        if group.is_empty() {
            return Err(invalid_request("Default group resources are not allowed."));
        }
        if twice.contains(group) {
            return Err(invalid_request("Each resource must appear at most once."));
        }
        let before = image.group_settings(group);
        let after = apply(if replaces { Settings::new() } else { before.clone() }, changes, &broker)?;
        let difference = difference(before, &after);
        let sizes = difference
            .iter()
            .map(|(name, value)| group.len() + name.len() + value.as_ref().map_or(0, String::len));
        let stored_after = stored + stored_bytes(group, &after) - stored_bytes(group, before);
        let changed_after = changed + sizes.sum::<usize>();
        check_limits(stored_after, changed_after)?;
        (stored, changed) = (stored_after, changed_after);
        records.extend(difference.into_iter().map(|(name, value)| Record::GroupSetting {
            group: group.clone(),
            name,
            value,
        }));
        Ok(())
    };
    groups.iter().map(alter_one).collect()
}

fn apply(
    mut settings: Settings,
    changes: &[SettingChange],
    broker: &BrokerConfig,
) -> Result<Settings, ApiError> {
    check_changes(changes)?;
    for change in changes {
        apply_change(group_option(&change.name), &mut settings, change)?;
    }
    let names: Vec<&str> = changes.iter().map(|change| change.name.as_str()).collect();
    check_group_settings(&settings, &names, broker)
        .map_err(|why| ApiError::new(ErrorCode::INVALID_CONFIG, why))?;
    Ok(settings)
}

fn check_limits(stored_bytes: usize, changed_bytes: usize) -> Result<(), ApiError> {
    let message = if stored_bytes > STORED_BYTES_MAX {
        format!(
            "A cluster stores at most {} MiB of group settings. Delete those of unused groups.",
            STORED_BYTES_MAX >> 20
        )
    } else if changed_bytes > CHANGED_BYTES_MAX {
        format!("A request changes at most {} MiB of group settings.", CHANGED_BYTES_MAX >> 20)
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;
    use crate::cluster::metadata::{AlterOp, Command, Reply};

    const LIMIT: &str = "share.delivery.count.limit";
    const RENEW: &str = "share.renew.acknowledge.enable";

    fn command(groups: &[&str], settings: &[(&str, &str)], replaces: bool, validate_only: bool) -> Command {
        let change = |&(name, value): &(&str, &str)| SettingChange {
            name: name.into(),
            op: AlterOp::Set,
            value: Some(value.into()),
        };
        let groups = groups.iter().map(|group| (group.to_string(), settings.iter().map(change).collect()));
        Command::AlterGroupConfigs { groups: groups.collect(), replaces, validate_only }
    }

    fn set(cluster: &mut Cluster, groups: &[&str], settings: &[(&str, &str)]) -> Vec<ErrorCode> {
        let Reply::GroupsAltered(results) = cluster.run(&command(groups, settings, false, false)) else {
            panic!()
        };
        results
            .into_iter()
            .map(|result| result.map_or_else(|error| error.code, |()| ErrorCode::NONE))
            .collect()
    }

    #[test]
    fn settings_are_merged_or_replaced_and_survive_a_snapshot() {
        let mut cluster = Cluster::of(1);
        set(&mut cluster, &["a", "b"], &[(LIMIT, "+03")]);
        set(&mut cluster, &["a"], &[(RENEW, "FALSE")]);
        cluster.run(&command(&["a"], &[], true, true));
        assert_eq!(cluster.image.group_settings("a").values().collect::<Vec<_>>(), ["3", "false"]);
        assert_eq!(Image::from_snapshot(&cluster.image.to_snapshot().unwrap()), cluster.image);
        cluster.run(&command(&["a"], &[], true, false));
        assert_eq!(cluster.image.groups_with_settings().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn a_refused_change_stores_nothing() {
        let mut cluster = Cluster::of(1);
        assert_eq!(set(&mut cluster, &["", "a", "a"], &[(LIMIT, "3")]), [ErrorCode::INVALID_REQUEST; 3]);
        assert_eq!(set(&mut cluster, &["a"], &[(LIMIT, "3"), (LIMIT, "4")]), [ErrorCode::INVALID_REQUEST]);
        assert_eq!(set(&mut cluster, &["a"], &[(RENEW, "true"), (LIMIT, "11")]), [ErrorCode::INVALID_CONFIG]);
        assert_eq!(cluster.image.groups_with_settings().count(), 0);
    }

    #[test]
    fn a_request_and_the_total_are_limited() {
        let mut cluster = Cluster::of(1);
        let [a, b] = ["a", "b"].map(|letter| letter.repeat(CHANGED_BYTES_MAX / 2));
        assert_eq!(
            set(&mut cluster, &[&a, &b], &[(LIMIT, "3")]),
            [ErrorCode::NONE, ErrorCode::POLICY_VIOLATION]
        );
        std::sync::Arc::make_mut(&mut cluster.image.groups).bytes = STORED_BYTES_MAX;
        assert!(cluster.decide(&command(&["c"], &[(LIMIT, "3")], false, false)).records.is_empty());
        assert_eq!(cluster.decide(&command(&[&a], &[(LIMIT, "4")], false, false)).records.len(), 1);
    }
}

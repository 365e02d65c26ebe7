//! The log start offsets in the store. Without the metadata, only they tell an expired object from a lost one.

use super::names::{self, Prefix, valid};
use super::{Remote, delete, list, put_name};
use crate::tiered::objects::{ObjectName, StoreError};

/// It is outside the partition's directory, so it also shows the loss of that.
fn directory(prefix: Prefix) -> ObjectName {
    valid(&format!("{}/starts/{}", names::directory(prefix.archive), prefix.partition))
}

/// The name that records a log start.
pub fn name(prefix: Prefix, offset: i64) -> ObjectName {
    valid(&format!("{}/{offset:019}", directory(prefix)))
}

/// The inverse of [`name`].
pub fn parse(found: &ObjectName) -> Option<(Prefix, i64)> {
    let parts: Vec<&str> = found.as_str().split('/').collect();
    let [_, archive, _, partition, offset] = parts[..] else { return None };
    let prefix = Prefix { archive: archive.parse().ok()?, partition: partition.parse().ok()? };
    let offset = offset.parse().ok()?;
    (prefix.partition >= 0 && offset >= 0 && name(prefix, offset) == *found).then_some((prefix, offset))
}

/// The recorded offsets, in order.
pub(crate) fn read(remote: &mut Remote<'_>, prefix: Prefix) -> Result<Vec<i64>, StoreError> {
    Ok(list(remote, &directory(prefix), None)?.iter().filter_map(|it| Some(parse(&it.name)?.1)).collect())
}

/// Records a committed log start in place of the lower ones.
pub(crate) fn record(remote: &mut Remote<'_>, prefix: Prefix, offset: i64) -> Result<(), StoreError> {
    let earlier = read(remote, prefix)?;
    if earlier.last() < Some(&offset) && put_name(remote, name(prefix, offset))? {
        delete(remote, earlier.into_iter().map(|offset| name(prefix, offset)).collect())?;
    }
    Ok(())
}

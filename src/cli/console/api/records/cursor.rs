//! Where a search or a tail continues. The browser keeps the cursor, so paging needs no state in the console.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use uuid::Uuid;

use super::{ApiError, Params, Result, query};
use ringlog_client::search::Target;

#[derive(Debug, PartialEq)]
pub(super) struct Cursor {
    /// The offsets mean nothing in another topic of the same name.
    pub topic_id: Uuid,
    /// The offsets that remain in each partition, and [`Target::counted_to`].
    pub partitions: BTreeMap<i32, (Range<i64>, Option<i64>)>,
}

impl Cursor {
    /// The parameter `cursor`.
    pub fn of(params: &Params) -> Result<Option<Cursor>> {
        let invalid = || ApiError::invalid("the cursor is invalid; start at the first page");
        query::text(params, "cursor")?.map(|text| Cursor::parse(&text).ok_or_else(invalid)).transpose()
    }

    fn parse(text: &str) -> Option<Cursor> {
        let entry = |entry: &str| {
            let [partition, start, end, counted_to] = entry.split('.').collect::<Vec<_>>().try_into().ok()?;
            let counted_to = if counted_to.is_empty() { None } else { Some(counted_to.parse().ok()?) };
            Some((partition.parse().ok()?, (start.parse().ok()?..end.parse().ok()?, counted_to)))
        };
        let mut entries = text.split('_');
        Some(Cursor {
            topic_id: entries.next()?.parse().ok()?,
            partitions: entries.map(entry).collect::<Option<_>>()?,
        })
    }

    /// Limits each target to its remaining offsets. A partition that the cursor lacks is read whole.
    pub fn apply(&self, targets: &mut [Target]) {
        for target in targets {
            if let Some((remaining, counted_to)) = self.partitions.get(&target.at.partition) {
                (target.start, target.end, target.counted_to) =
                    (Some(remaining.start), Some(remaining.end), *counted_to);
            }
        }
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.topic_id)?;
        self.partitions.iter().try_for_each(|(partition, (Range { start, end }, counted_to))| {
            write!(
                f,
                "_{partition}.{start}.{end}.{}",
                counted_to.map(|it| it.to_string()).unwrap_or_default()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_keeps_64_bit_offsets_and_refuses_other_text() {
        let topic_id = Uuid::from_u128(7);
        let entries = [(0, (0..7, None)), (12, (i64::MAX - 1..i64::MAX, Some(i64::MAX)))];
        for partitions in [entries.into(), BTreeMap::new()] {
            let cursor = Cursor { topic_id, partitions };
            assert_eq!(Cursor::parse(&cursor.to_string()), Some(cursor));
        }
        assert_eq!(Cursor::parse("0.1.2.3"), None);
        for entry in ["0.1.2", "0.1.2.3.4", "", "0.1.2.x"] {
            assert_eq!(Cursor::parse(&format!("{topic_id}_{entry}")), None);
        }
    }
}

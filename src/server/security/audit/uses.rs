//! Audit lines for the reads, writes and searches of topics, and for offset commits from outside a group.
//!
//! Shards collect each second's [`Use`]s. The log's thread sums them up in an [`Hour`], and writes two lines for each user,
//! API, topic and group: one at once, so that a crash cannot hide the use, and one with all offsets when the hour ends.

use super::event::{Client, line};
use foldhash::fast::RandomState;
use ringlog_api::table::ApiId;
use serde::Serialize;
use std::collections::BTreeMap;

pub(crate) const HOUR_MS: i64 = 3_600_000;
/// An hour with more uses and partitions ends early. That bounds its memory, and drops nothing.
const ENTRIES_MAX: usize = 100_000;

/// What one client has done with one API in one topic.
#[derive(Debug)]
pub(crate) struct Use {
    client: Client,
    api: ApiId,
    topic: String,
    /// Set for commits.
    group: Option<String>,
    first_ms: i64,
    last_ms: i64,
    /// The lowest and the highest offset of each partition.
    offsets: hashbrown::HashMap<i32, (i64, i64), RandomState>,
}

impl Use {
    pub fn new(time_ms: i64, client: Client, api: ApiId, topic: String, group: Option<String>) -> Use {
        Use { client, api, topic, group, first_ms: time_ms, last_ms: time_ms, offsets: Default::default() }
    }

    #[inline]
    pub fn add(&mut self, partition: i32, (first, last): (i64, i64)) {
        let range = self.offsets.entry(partition).or_insert((first, last));
        *range = (range.0.min(first), range.1.max(last));
    }

    fn operation(&self) -> &'static str {
        match self.api {
            _ if self.group.is_some() => "COMMIT",
            ApiId::Produce => "WRITE",
            ApiId::SearchRecords => "SEARCH",
            _ => "READ",
        }
    }

    fn line(&self, node_id: i32, event: &'static str) -> Vec<u8> {
        #[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
        struct Offsets {
            partition: i32,
            first: i64,
            last: i64,
        }
        #[derive(Serialize)]
        struct Event<'a> {
            event: &'static str,
            #[serde(flatten)]
            client: &'a Client,
            api: &'static str,
            operation: &'static str,
            topic: &'a str,
            #[serde(skip_serializing_if = "Option::is_none")]
            group: Option<&'a str>,
            until_ms: i64,
            offsets: Vec<Offsets>,
        }
        let mut offsets: Vec<_> = self
            .offsets
            .iter()
            .map(|(&partition, &(first, last))| Offsets { partition, first, last })
            .collect();
        offsets.sort_unstable();
        let Use { client, topic, last_ms: until_ms, .. } = self;
        let (api, operation, group) = (self.api.spec().name, self.operation(), self.group.as_deref());
        let event = Event { event, client, api, operation, topic, group, until_ms: *until_ms, offsets };
        line(self.first_ms, node_id, &event, None)
    }
}

/// The uses of the current hour.
#[derive(Debug, Default)]
pub(super) struct Hour {
    /// By principal, API, topic and group.
    uses: BTreeMap<(String, u8, String, Option<String>), Use>,
    /// The uses and their partitions.
    entries: usize,
    /// Counted from 1970.
    number: i64,
}

impl Hour {
    /// Adds uses, and returns the lines that are due at `now_ms`. `None` ends the hour.
    pub fn advance(&mut self, node_id: i32, mut uses: Vec<Use>, now_ms: Option<i64>) -> Vec<Vec<u8>> {
        let (mut lines, number) = (Vec::new(), now_ms.map(|ms| ms / HOUR_MS));
        // Several connections' uses of one second share the first line.
        let mut new = Vec::new();
        uses.sort_by_key(|it| it.first_ms);
        if let Some(first) = uses.first().filter(|_| self.uses.is_empty()) {
            self.number = first.first_ms / HOUR_MS;
        }
        for it in uses {
            let key = (it.client.principal.clone(), it.api as u8, it.topic.clone(), it.group.clone());
            if let Some(sum) = self.uses.get_mut(&key) {
                let before = sum.offsets.len();
                it.offsets.into_iter().for_each(|(partition, range)| sum.add(partition, range));
                sum.last_ms = sum.last_ms.max(it.last_ms);
                self.entries += sum.offsets.len() - before;
            } else {
                self.entries += 1 + it.offsets.len();
                self.uses.insert(key.clone(), it);
                new.push(key);
            }
        }
        lines.extend(new.iter().map(|key| self.uses[key].line(node_id, "first_use")));
        if number != Some(self.number) || self.entries > ENTRIES_MAX {
            lines.extend(std::mem::take(self).uses.values().map(|it| it.line(node_id, "use")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn read(time_ms: i64, user: &str, partition: i32, range: (i64, i64)) -> Use {
        let address = [10, 0, 0, 1].into();
        let client = Client { principal: user.into(), address, listener: "L".into(), client_id: None };
        let mut it = Use::new(time_ms, client, ApiId::Fetch, "t".into(), None);
        it.add(partition, range);
        it
    }

    /// The event, the principal and the offsets of each line.
    fn advance(hour: &mut Hour, uses: Vec<Use>, now_ms: Option<i64>) -> Vec<String> {
        let text = |line: Vec<u8>| {
            let line: Value = serde_json::from_slice(&line).unwrap();
            let ranges = line["offsets"].as_array().unwrap().iter();
            let ranges: String =
                ranges.map(|it| format!(" {}:{}-{}", it["partition"], it["first"], it["last"])).collect();
            format!("{} {}{ranges}", line["event"], line["principal"]).replace('"', "")
        };
        hour.advance(1, uses, now_ms).into_iter().map(text).collect()
    }

    #[test]
    fn each_user_has_a_line_at_first_use_and_one_for_the_hour() {
        let hour = &mut Hour::default();
        let first = vec![read(5, "a", 0, (10, 19)), read(6, "a", 1, (0, 0))];
        assert_eq!(advance(hour, first, Some(1_000)), ["first_use a 0:10-19 1:0-0"]);
        let more = vec![read(2_000, "a", 0, (3, 4)), read(2_000, "b", 0, (7, 8))];
        assert_eq!(advance(hour, more, Some(HOUR_MS - 1)), ["first_use b 0:7-8"]);
        assert_eq!(advance(hour, Vec::new(), Some(HOUR_MS)), ["use a 0:3-19 1:0-0", "use b 0:7-8"]);
        assert_eq!(
            advance(hour, vec![read(HOUR_MS, "a", 0, (20, 29))], Some(HOUR_MS)),
            ["first_use a 0:20-29"]
        );
        assert_eq!(advance(hour, Vec::new(), None), ["use a 0:20-29"]);
    }

    #[test]
    fn a_full_hour_ends_early() {
        let (mut hour, mut wide) = (Hour::default(), read(0, "a", 0, (0, 0)));
        (0..ENTRIES_MAX as i32).for_each(|partition| wide.add(partition, (0, 0)));
        assert_eq!((hour.advance(1, vec![wide], Some(0)).len(), hour.entries), (2, 0));
    }
}

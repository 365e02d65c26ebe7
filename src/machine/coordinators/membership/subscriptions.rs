//! The topics that a group's members subscribe to, by name or by pattern.

use super::member::Profile;
use crate::cluster::metadata::Image;
use crate::coordinators::group::MemberBytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The approximate memory of a name in a list and in the index, without its text.
const NAME_BYTES: usize = 96;

/// Topic names, sorted and distinct.
pub(super) type Names = Arc<[String]>;

pub(super) fn names(mut names: Vec<String>) -> Names {
    names.sort_unstable();
    names.dedup();
    names.into()
}

/// The maximum size of names in a record.
pub(super) fn encoded_bytes(names: &[String]) -> usize {
    names.iter().map(|name| name.len() + 3).sum()
}

fn memory_bytes(names: &[String]) -> usize {
    names.iter().map(|name| NAME_BYTES + 2 * name.len()).sum()
}

/// Adds a word to a hash.
pub(super) fn mix(hash: u64, word: u64) -> u64 {
    (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
}

pub(super) fn hash_topics<'a>(image: &Image, names: impl Iterator<Item = &'a str>) -> i64 {
    let words = names.filter_map(|name| image.topic_named(name)).flat_map(|topic| {
        let (high, low) = topic.id.as_u64_pair();
        [high, low, topic.partitions.len() as u64]
    });
    words.fold(0, mix) as i64
}

/// The topics that a pattern matches.
#[derive(Clone, Default)]
pub(super) struct Resolution {
    pub topics: Names,
    /// The `patterns_version` for which they were computed, and when. Both are 0 after a replay.
    pub version: u64,
    pub resolved_ms: u64,
}

pub(super) struct Subscriptions {
    /// The distinct lists, with the number of members and patterns that use each. Most groups have one.
    lists: BTreeMap<Names, usize>,
    /// The number of lists that contain each topic.
    topics: BTreeMap<String, usize>,
    /// The patterns, with their number of members.
    patterns: BTreeMap<Arc<str>, (usize, Resolution)>,
    /// The last result of `hash`, with its `topics_version`.
    hash: Option<(u64, i64)>,
    member_bytes: MemberBytes,
}

impl Subscriptions {
    pub fn new(member_bytes: MemberBytes) -> Subscriptions {
        let (lists, topics, patterns) = Default::default();
        Subscriptions { lists, topics, patterns, hash: None, member_bytes }
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Whether one member subscribes to a topic.
    pub fn includes(&self, profile: &Profile, topic: &str) -> bool {
        let has = |names: &Names| names.binary_search_by(|name| name.as_str().cmp(topic)).is_ok();
        has(&profile.topics) || self.matched_by(profile).is_some_and(has)
    }

    pub fn matched_by(&self, profile: &Profile) -> Option<&Names> {
        Some(&self.resolution(profile.pattern.as_deref()?)?.topics)
    }

    pub fn resolution(&self, pattern: &str) -> Option<&Resolution> {
        self.patterns.get(pattern).map(|(_, resolution)| resolution)
    }

    pub fn patterns(&self) -> impl Iterator<Item = (&Arc<str>, &Names)> {
        self.patterns.iter().map(|(pattern, (_, resolution))| (pattern, &resolution.topics))
    }

    /// Counts a member, and makes it share its list. A new pattern matches nothing until `resolve`.
    pub fn add(&mut self, profile: &mut Profile) {
        self.add_list(&mut profile.topics);
        if let Some(pattern) = &profile.pattern {
            self.patterns.entry(Arc::clone(pattern)).or_default().0 += 1;
        }
    }

    /// Returns the member's pattern if no other member uses it.
    pub fn remove(&mut self, profile: &Profile) -> Option<Arc<str>> {
        self.remove_list(&profile.topics);
        let pattern = profile.pattern.as_ref()?;
        let (members, _) = self.patterns.get_mut(pattern).expect("`add` has counted the pattern");
        *members -= 1;
        if *members > 0 {
            return None;
        }
        let (_, resolution) = self.patterns.remove(pattern)?;
        self.remove_list(&resolution.topics);
        Some(Arc::clone(pattern))
    }

    /// Sets the topics of a pattern that is in use.
    pub fn resolve(&mut self, pattern: &str, mut resolution: Resolution) {
        self.add_list(&mut resolution.topics);
        let (_, stored) = self.patterns.get_mut(pattern).expect("a member uses the pattern");
        let old = std::mem::replace(stored, resolution);
        self.remove_list(&old.topics);
    }

    fn add_list(&mut self, names: &mut Names) {
        if names.is_empty() {
            return;
        }
        let entry = self.lists.entry(Arc::clone(names));
        *names = Arc::clone(entry.key());
        let users = entry.or_default();
        *users += 1;
        if *users == 1 {
            names.iter().for_each(|name| *self.topics.entry(name.clone()).or_default() += 1);
            self.member_bytes.change(0, memory_bytes(names));
            self.hash = None;
        }
    }

    fn remove_list(&mut self, names: &Names) {
        if !names.is_empty() && decrement(&mut self.lists, names) {
            for name in names.iter() {
                decrement(&mut self.topics, name);
            }
            self.member_bytes.change(memory_bytes(names), 0);
            self.hash = None;
        }
    }

    /// A hash of the ids and partition counts of the subscribed topics. It is stored with the group epoch, so that a new
    /// coordinator notices what has changed during the failover.
    pub fn hash(&mut self, image: &Image, topics_version: u64) -> i64 {
        if let Some((_, hash)) = self.hash.filter(|(version, _)| *version == topics_version) {
            return hash;
        }
        self.hash.insert((topics_version, hash_topics(image, self.topics.keys().map(String::as_str)))).1
    }

    pub fn bytes(&self) -> usize {
        self.lists.keys().map(|names| memory_bytes(names)).sum()
    }

    /// Asserts that the counts are those of these members.
    pub fn check<'a>(&self, profiles: impl Iterator<Item = &'a Profile>) {
        let mut expected = Subscriptions::new(MemberBytes::default());
        profiles.for_each(|profile| expected.add(&mut profile.clone()));
        assert!(expected.patterns.keys().eq(self.patterns.keys()), "exactly the patterns in use are kept");
        for (pattern, (members, resolution)) in &self.patterns {
            assert_eq!(expected.patterns[pattern].0, *members);
            expected.resolve(pattern, resolution.clone());
        }
        assert_eq!((&expected.lists, &expected.topics), (&self.lists, &self.topics));
    }
}

/// Returns whether the count has reached zero, which removes the key.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) -> bool {
    let count = counts.get_mut(key).expect("the key was counted");
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}

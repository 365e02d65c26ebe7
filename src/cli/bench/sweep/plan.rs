//! What a sweep measures: the combinations of shards and drives, the brokers' settings, and the loads.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringlog_client::failure::Failure;
use ringlog_client::output::counted;
use ringlog_client::units;

use super::SweepArgs;

/// What `--set` accepts. Other settings could make a broker use files outside the scratch directories, or the network.
const SETTING_PREFIXES: [&str; 5] =
    ["wal.", "ringlog.memory.", "ringlog.cache.", "ringlog.budget.", "ringlog.durability"];
/// Moves would disturb the loads, and the backlog cache would hide the drives from the consumer.
const SETTINGS: [(&str, &str); 2] = [("ringlog.balance.mode", "off"), ("ringlog.cache.backlog.bytes", "0")];

/// The size of one broker.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) shards: usize,
    pub(super) drives: usize,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", counted(self.shards, "shard"), counted(self.drives, "drive"))
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Load {
    Small,
    EndToEnd,
    Produce,
    Consume,
}

impl Load {
    /// In the order in which they run. `Produce` may use up the space, so no later load writes.
    pub(super) const ALL: [Load; 4] = [Load::Small, Load::EndToEnd, Load::Produce, Load::Consume];

    /// Its name in messages, and its JSON key.
    pub(super) fn name(self) -> &'static str {
        match self {
            Load::Small => "small",
            Load::EndToEnd => "e2e",
            Load::Produce => "produce",
            Load::Consume => "consume",
        }
    }

    /// The arguments of `ringlog bench`.
    pub(super) fn arguments(self, args: &SweepArgs, Layout { shards, drives }: Layout) -> String {
        // With a multiple of the shard count, a connection could find all its partitions on its own shard.
        let connections = 2 * shards + 1;
        let load = match self {
            Load::Small => {
                "produce --topic small --records-per-request 1 --record-size 100 --in-flight 32".to_owned()
            }
            Load::EndToEnd => format!("e2e --topic small --records-per-request 1 --rate {}/s", args.rate),
            Load::Produce => format!("produce --topic large --batch-bytes 64KiB --in-flight {}", 8 * drives),
            Load::Consume => return format!("consume --topic large --passes 1 --connections {connections}"),
        };
        let (partitions, SweepArgs { warmup, duration, .. }) = (4 * shards * drives, args);
        format!(
            "{load} --connections {connections} --partitions {partitions} --warmup {warmup}ms --duration {duration}ms"
        )
    }
}

/// All combinations, the smallest first.
pub(super) fn layouts(args: &SweepArgs, default_shards: usize) -> Result<Vec<Layout>, Failure> {
    if let Some(count) = args.drives.iter().find(|count| usize::from(**count) > args.dirs.len()) {
        return Err(Failure::usage(format!("--drives {count} needs {count} directories, one on each drive")));
    }
    let shards = counts(&args.shards, default_shards);
    let with_drives = |drives| shards.iter().map(move |&shards| Layout { shards, drives });
    Ok(counts(&args.drives, args.dirs.len()).into_iter().flat_map(with_drives).collect())
}

/// The given counts, or else `max` and the powers of two below it.
fn counts(given: &[u16], max: usize) -> BTreeSet<usize> {
    match given {
        [] => (0..=max.ilog2()).map(|power| 1 << power).chain([max]).collect(),
        _ => given.iter().copied().map(usize::from).collect(),
    }
}

/// Assumes that reading takes as long as writing.
pub(super) fn estimated_minutes(args: &SweepArgs, layouts: usize) -> u64 {
    let loads = (layouts * Load::ALL.len()) as u64;
    args.warmup.saturating_add(args.duration).saturating_mul(loads).div_ceil(60_000)
}

/// Parses a value of `--set`.
pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = units::name_value(text)?;
    if !SETTING_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
        return Err(format!("the name must start with one of `{}`", SETTING_PREFIXES.join("`, `")));
    }
    Ok((name, value))
}

/// The settings of every broker.
pub(super) fn settings(args: &SweepArgs) -> BTreeMap<&str, &str> {
    let given = args.settings.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    SETTINGS.into_iter().chain(given).collect()
}

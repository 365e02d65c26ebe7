//! The metrics of group membership, from the coordinators, and of share groups' deliveries, from the partition leaders.

use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use ringlog_machine::coordinators::membership::Summary;
use ringlog_machine::coordinators::share::ShareStats;
use std::collections::BTreeMap;
use std::fmt;

/// Kafka's states of each group type. All are exported, so that a series reaches 0 instead of disappearing.
const STATES: [(&str, &[&str]); 4] = [
    ("classic", &["Empty", "PreparingRebalance", "CompletingRebalance", "Stable"]),
    ("consumer", &["Empty", "Assigning", "Reconciling", "Stable"]),
    ("share", &["Empty", "Stable"]),
    ("streams", &["Empty", "NotReady", "Assigning", "Reconciling", "Stable"]),
];

/// One shard's groups.
#[derive(Debug, Default)]
pub(crate) struct GroupSample {
    /// By type and state.
    groups: BTreeMap<(&'static str, &'static str), usize>,
    /// By type.
    members: BTreeMap<&'static str, usize>,
    shares: ShareStats,
}

impl GroupSample {
    pub fn new(shares: ShareStats) -> GroupSample {
        GroupSample { shares, ..GroupSample::default() }
    }

    pub fn add(&mut self, group: Summary) {
        let kind = group.group_type.map_or("classic", |kind| kind.name());
        *self.groups.entry((kind, group.state)).or_default() += 1;
        *self.members.entry(kind).or_default() += group.members;
    }
}

pub(crate) fn encode(encoder: &mut DescriptorEncoder<'_>, samples: &[&GroupSample]) -> fmt::Result {
    let help = "Groups that this broker coordinates.";
    let mut family = encoder.encode_descriptor("groups", help, None, MetricType::Gauge)?;
    for (kind, states) in STATES {
        for &state in states {
            let count: usize = samples.iter().filter_map(|sample| sample.groups.get(&(kind, state))).sum();
            family.encode_family(&[("type", kind), ("state", state)])?.encode_gauge(&count)?;
        }
    }
    let help = "Members of the groups that this broker coordinates.";
    let mut family = encoder.encode_descriptor("group_members", help, None, MetricType::Gauge)?;
    for (kind, _) in STATES {
        let count: usize = samples.iter().filter_map(|sample| sample.members.get(kind)).sum();
        family.encode_family(&[("type", kind)])?.encode_gauge(&count)?;
    }
    encode_deliveries(encoder, samples)
}

fn encode_deliveries(encoder: &mut DescriptorEncoder<'_>, samples: &[&GroupSample]) -> fmt::Result {
    let sum = |field: fn(&ShareStats) -> u64| samples.iter().map(|sample| field(&sample.shares)).sum::<u64>();
    for (name, value, help) in [
        ("share_sessions", sum(|it| it.sessions), "Open share sessions."),
        (
            "share_partitions",
            sum(|it| it.partitions),
            "Pairs of share group and led partition that are loaded.",
        ),
        ("share_locked_records", sum(|it| it.records_locked), "Records that members of share groups hold."),
        (
            "share_dead_letters_pending",
            sum(|it| it.dead_letters_pending),
            "Records that wait for a dead-letter topic.",
        ),
    ] {
        encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
    }
    for (name, value, help) in [
        ("share_dead_letters", sum(|it| it.dead_letters), "Records written to dead-letter topics."),
        (
            "share_dead_letter_failures",
            sum(|it| it.dead_letter_failures),
            "Failed attempts to write dead letters.",
        ),
    ] {
        encoder
            .encode_descriptor(name, help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    let help = "Deliveries of records to share groups, and their results.";
    let mut family = encoder.encode_descriptor("share_records", help, None, MetricType::Counter)?;
    for (event, value) in [
        ("acquired", sum(|it| it.acquired)),
        ("accepted", sum(|it| it.accepted)),
        ("released", sum(|it| it.released)),
        ("rejected", sum(|it| it.rejected)),
        ("expired", sum(|it| it.expired)),
        ("exhausted", sum(|it| it.exhausted)),
    ] {
        family.encode_family(&[("event", event)])?.encode_counter::<NoLabelSet, _, u64>(&value, None)?;
    }
    Ok(())
}

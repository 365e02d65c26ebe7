//! What the control executor tells of the cluster: consensus, the peers, the brokers. It is the only writer.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::balance::BalanceMetrics;
use super::directories::path_label;
use super::latency::Latency;
use super::metrics::{Counter, Gauge};
use super::requests::RequestTimes;
use crate::runtime::stalls::PAUSES;
use ringlog_machine::cluster::metadata::{Cause, Image};

macro_rules! cluster_counters {
    ($($name:ident: $kind:ident = $help:literal,)*) => {
        /// What the control executor counts. In Prometheus `ringlog_<field>`, counters ending in `_total`.
        #[derive(Debug, Default)]
        pub struct ClusterCounters {
            $(#[doc = $help] pub $name: $kind,)*
            /// Partitions that were given a leader, by [`Cause`].
            elections: [Counter; Cause::ALL.len()],
            /// The part in the group: an index of [`STATES`].
            pub raft_state: Gauge,
            /// Time of the last snapshot, microseconds.
            pub raft_snapshot_us: Gauge,
            /// Where the time goes of changes of the metadata, entries of its log, and failovers.
            pub times: RequestTimes,
            /// Entries of the metadata log that each peer lacks; none where this broker does not lead.
            lags: Mutex<Vec<(i32, u64)>>,
            /// The labels of each degraded broker and data directory.
            degraded: Mutex<BTreeSet<[(&'static str, String); 3]>>,
            pub(crate) balance: BalanceMetrics,
        }

        impl ClusterCounters {
            fn encode_plain(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
                $(
                    let kind = self.$name.metric_type();
                    self.$name.encode(encoder.encode_descriptor(stringify!($name), $help, None, kind)?)?;
                )*
                Ok(())
            }
        }
    };
}

cluster_counters! {
    raft_term: Gauge = "Current Raft term of the metadata quorum.",
    raft_has_leader: Gauge = "1 if this broker knows the leader of the metadata quorum (the active controller).",
    raft_commit_index: Gauge = "Index of the last committed entry of the metadata log.",
    raft_applied_index: Gauge = "Index of the last applied entry of the metadata log.",
    raft_last_index: Gauge = "Index of the last entry of the metadata log.",
    raft_snapshot_index: Gauge = "Index of the last entry in the metadata snapshot.",
    raft_snapshot_bytes: Gauge = "Size of the latest metadata snapshot.",
    raft_snapshots: Counter = "Metadata snapshots taken.",
    raft_writes_in_flight: Gauge = "Writes to the metadata log in flight.",
    raft_voters: Gauge = "Voters in the metadata quorum.",
    raft_learners: Gauge = "Learners (non-voting members) of the metadata quorum.",
    raft_elections: Counter = "Raft elections in which this broker was a candidate.",
    raft_leader_changes: Counter = "Changes of the Raft leader seen by this broker.",
    raft_proposals_applied: Counter = "Proposals of this broker that were applied.",
    raft_proposals_lost: Counter = "Proposals of this broker that a new leader overwrote.",
    raft_proposals_refused: Counter = "Proposals that Raft refused.",
    brokers_registered: Gauge = "Registered brokers.",
    brokers_unfenced: Gauge = "Registered brokers that are not fenced.",
    raft_proposal_seconds: Latency = "Time from proposing a metadata change to applying it.",
    failover_seconds: Latency = "Time from a broker's last heartbeat to the election of new leaders for its partitions.",
    partitions_leaderless: Gauge = "Partitions without a leader, in the whole cluster.",
    backup_last_success_timestamp_seconds: Gauge = "When the last backup of the cluster finished, or 0.",
}

/// Parts in the group, as the label `state` has them.
pub const STATES: [&str; 4] = ["follower", "pre_candidate", "candidate", "leader"];

impl ClusterCounters {
    /// Takes over how many entries of the metadata log each peer lacks.
    pub fn set_lags(&self, lags: Vec<(i32, u64)>) {
        *self.lags.lock().unwrap_or_else(PoisonError::into_inner) = lags;
    }

    pub(crate) fn set_degraded(&self, image: &Image) {
        let labels = image.health().degraded().iter().map(|(subject, it)| {
            [
                ("broker", subject.node.to_string()),
                ("directory", path_label(&image.health().subject_path(*subject).unwrap_or_default())),
                ("symptom", it.symptom.name().to_owned()),
            ]
        });
        *self.degraded.lock().unwrap_or_else(PoisonError::into_inner) = labels.collect();
    }

    fn encode_health(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Time in which this whole process did not run.";
        encoder
            .encode_descriptor("paused_seconds", help, None, MetricType::Counter)?
            .encode_counter::<NoLabelSet, _, u64>(&(PAUSES.total_ms() as f64 / 1e3), None)?;
        let degraded = self.degraded.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let help = "1 for each degraded broker or data directory, in the whole cluster.";
        let mut family = encoder.encode_descriptor("degraded", help, None, MetricType::Gauge)?;
        degraded.iter().try_for_each(|labels| family.encode_family(labels)?.encode_gauge(&1_u64))
    }

    fn encode_state(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Raft role of this broker: 1 for the current role, 0 for the others.";
        let mut family = encoder.encode_descriptor("raft_state", help, None, MetricType::Gauge)?;
        for (number, state) in (0_u64..).zip(STATES) {
            let is = u64::from(self.raft_state.get() == number);
            family.encode_family(&[("state", state)])?.encode_gauge(&is)?;
        }
        Ok(())
    }

    /// A partition was given a leader.
    pub fn elected(&self, cause: Cause) {
        self.elections[cause as usize].increment();
    }

    fn encode_elections(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Partition leader elections in the whole cluster, by cause.";
        let mut family = encoder.encode_descriptor("leader_elections", help, None, MetricType::Counter)?;
        for cause in Cause::ALL {
            let count = &self.elections[cause as usize];
            count.encode(family.encode_family(&[("cause", cause.name())])?)?;
        }
        Ok(())
    }

    fn encode_lags(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let lags = self.lags.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let help = "Metadata log entries by which the peer is behind. Only the Raft leader exports this.";
        let mut family = encoder.encode_descriptor("raft_peer_lag_entries", help, None, MetricType::Gauge)?;
        for (peer, lag) in lags {
            family.encode_family(&[("peer", peer.to_string())])?.encode_gauge(&lag)?;
        }
        Ok(())
    }
}

/// Shows [`ClusterCounters`].
#[derive(Debug)]
pub struct Cluster(pub Arc<ClusterCounters>);

impl Collector for Cluster {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let counters = &self.0;
        counters.encode_plain(&mut encoder)?;
        counters.encode_state(&mut encoder)?;
        counters.encode_elections(&mut encoder)?;
        counters.encode_health(&mut encoder)?;
        let mut snapshot = encoder.encode_descriptor(
            "raft_snapshot_seconds",
            "Duration of the latest metadata snapshot.",
            None,
            MetricType::Gauge,
        )?;
        snapshot.encode_gauge(&(counters.raft_snapshot_us.get() as f64 / 1e6))?;
        counters.balance.encode(&mut encoder)?;
        counters.encode_lags(&mut encoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;
    use ringlog_machine::cluster::metadata::Record;
    use ringlog_machine::cluster::metadata::degraded::{Degradation, HealthChange, Subject, Symptom};

    fn text(counters: &Arc<ClusterCounters>) -> String {
        let mut registry = Registry::with_prefix("ringlog");
        registry.register_collector(Box::new(Cluster(Arc::clone(counters))));
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text
    }

    #[test]
    fn what_is_set_is_shown() {
        let counters = Arc::new(ClusterCounters::default());
        counters.raft_term.set(7);
        counters.raft_state.set(3);
        counters.raft_elections.increment();
        counters.raft_proposal_seconds.record(400);
        counters.raft_proposal_seconds.record(9_000_000);
        counters.set_lags(vec![(2, 5)]);
        let text = text(&counters);
        for line in [
            "ringlog_raft_term 7",
            "ringlog_raft_state{state=\"leader\"} 1",
            "ringlog_raft_state{state=\"follower\"} 0",
            "ringlog_raft_elections_total 1",
            "ringlog_raft_proposal_seconds_count 2",
            "ringlog_raft_proposal_seconds_bucket{le=\"0.00025\"} 0",
            "ringlog_raft_proposal_seconds_bucket{le=\"0.0005\"} 1",
            "ringlog_raft_proposal_seconds_bucket{le=\"+Inf\"} 2",
            "ringlog_raft_peer_lag_entries{peer=\"2\"} 5",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
        }
        assert!(!text.contains("lag_entries{peer=\"3\"}"), "nothing is known of it");
    }

    #[test]
    fn a_broker_has_a_series_only_while_it_is_degraded() {
        let (counters, mut image) = (Arc::new(ClusterCounters::default()), Image::default());
        let subject = Subject { node: 2, directory: None };
        let slow = Degradation {
            symptom: Symptom::DriveStalls,
            lost_ms: 300,
            peers_lost_ms: 2,
            since_ms: 0,
            probation_ms: 10_000,
            is_demoted: true,
        };
        for degradation in [Some(slow), None] {
            image.apply_record(&Record::Health(HealthChange { subject, degradation }));
            counters.set_degraded(&image);
            let series = r#"ringlog_degraded{broker="2",directory="",symptom="drive_stalls"} 1"#;
            assert_eq!(text(&counters).contains(series), degradation.is_some());
        }
    }
}

//! The balancer's metrics. Only the control executor writes them.

use super::metrics::Counter;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use ringlog_machine::cluster::metadata::balancing::Reason;
use ringlog_machine::control_plane::balance::{Event, Gauges};
use std::fmt;
use std::sync::{Mutex, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct BalanceMetrics {
    gauges: Mutex<Gauges>,
    /// By [`Reason`].
    started: [Counter; Reason::ALL.len()],
    completed: Counter,
    cancelled: Counter,
}

impl BalanceMetrics {
    pub fn on_event(&self, event: &Event) {
        match event {
            Event::Started(step) => self.started[step.reason as usize].increment(),
            Event::Completed(_) => self.completed.increment(),
            Event::Cancelled(_) => self.cancelled.increment(),
            Event::Gauges(gauges) => *self.gauges.lock().unwrap_or_else(PoisonError::into_inner) = *gauges,
            Event::Changed(_) | Event::Blocked(_) => {}
        }
    }

    pub fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges = *self.gauges.lock().unwrap_or_else(PoisonError::into_inner);
        for (name, value, help) in [
            ("balance_moves", gauges.moves, "Partition reassignments in progress."),
            (
                "balance_queued_steps",
                gauges.queued_steps,
                "Steps that the balancer has planned and not started.",
            ),
            (
                "balance_bytes_left",
                gauges.bytes_left,
                "Bytes that running and planned moves have yet to copy.",
            ),
            (
                "balance_blocked_partitions",
                gauges.blocked_partitions,
                "Partitions that must move or get more replicas, and cannot.",
            ),
            (
                "balance_replica_imbalance",
                gauges.replica_imbalance,
                "Largest distance of a broker from its share of the replicas.",
            ),
            (
                "balance_leader_imbalance",
                gauges.leader_imbalance,
                "Largest distance of a broker from its share of the preferred leaders.",
            ),
            (
                "balance_repair_suspended",
                u64::from(gauges.is_repair_suspended),
                "1 if too many brokers are down for the balancer to replace any.",
            ),
        ] {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        for (name, counter, help) in [
            (
                "balance_moves_completed",
                &self.completed,
                "Reassignments that have ended with their new replicas.",
            ),
            (
                "balance_moves_cancelled",
                &self.cancelled,
                "Reassignments that have ended with their original replicas.",
            ),
        ] {
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        let help = "Replica and leader moves that the balancer has started, by reason.";
        let mut family =
            encoder.encode_descriptor("balance_moves_started", help, None, MetricType::Counter)?;
        for (reason, name) in Reason::ALL.into_iter().filter(|(reason, _)| *reason != Reason::Manual) {
            self.started[reason as usize].encode(family.encode_family(&[("reason", name)])?)?;
        }
        Ok(())
    }
}

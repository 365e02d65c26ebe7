//! The metrics of logins, ACLs, TLS, quotas and the audit log. Any thread may update them.
//!
//! No label holds a user name or a client id: clients choose those, so their number has no limit.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::Gauge;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// The values of the label `quota`, in the order of [`SecurityMetrics::throttle_ms`].
const QUOTA_LABELS: [&str; 5] = ["produce", "fetch", "request", "mutation", "connection"];

#[derive(Debug, Default)]
pub(crate) struct SecurityMetrics {
    pub logins_succeeded: Counter,
    pub logins_failed: Counter,
    /// Actions that the ACLs refused.
    pub denials_enforced: Counter,
    /// Actions that the ACLs would have refused, in the mode `log`.
    pub denials_logged: Counter,
    pub connections_rejected: Counter,
    pub unauthenticated_connections: Gauge,
    pub unauthenticated_evictions: Counter,
    pub tls_handshake_failures: Counter,
    pub tls_reload_failures: Counter,
    /// By `QuotaKey`.
    pub throttle_ms: [Counter; QUOTA_LABELS.len()],
    pub quota_overflows: Counter,
    pub audit_dropped_lines: Counter,
    /// Unix time by certificate. The names come from the configuration, which limits their number.
    certificate_expiry: Mutex<BTreeMap<String, i64>>,
}

impl SecurityMetrics {
    /// Sets when the certificate of a port expires. `name` becomes a label value, so it must need no escaping.
    pub fn set_certificate_expiry(&self, name: &str, unix_s: i64) {
        let mut expiry = self.certificate_expiry.lock().unwrap_or_else(PoisonError::into_inner);
        expiry.insert(name.to_owned(), unix_s);
    }

    fn encode_labelled(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, label, series) in [
            (
                "logins",
                "Logins with SASL or a client certificate, by result.",
                "result",
                [("success", &self.logins_succeeded), ("failure", &self.logins_failed)],
            ),
            (
                "acl_denials",
                "Actions that the ACLs do not allow, by ACL mode.",
                "mode",
                [("enforce", &self.denials_enforced), ("log", &self.denials_logged)],
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (value, counter) in series {
                counter.encode(family.encode_family(&[(label, value)])?)?;
            }
        }
        let help = "Time for which connections were throttled, by quota.";
        let mut family = encoder.encode_descriptor("throttle_seconds", help, None, MetricType::Counter)?;
        for (quota, ms) in QUOTA_LABELS.into_iter().zip(&self.throttle_ms) {
            let seconds = ConstCounter::new(ms.get() as f64 / 1000.0);
            seconds.encode(family.encode_family(&[("quota", quota)])?)?;
        }
        let expiry = self.certificate_expiry.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, help) = ("tls_certificate_expiry_seconds", "Unix time at which a certificate expires.");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (certificate, unix_s) in expiry.iter() {
            family.encode_family(&[("certificate", certificate.as_str())])?.encode_gauge(unix_s)?;
        }
        Ok(())
    }
}

impl Collector for SecurityMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let plain: [(&str, &dyn EncodeMetric, &str); 7] = [
            (
                "connections_rejected",
                &self.connections_rejected,
                "Client connections closed at once because of a limit or a quota.",
            ),
            (
                "unauthenticated_connections",
                &self.unauthenticated_connections,
                "Client connections in their TLS handshake or SASL exchange.",
            ),
            (
                "unauthenticated_evictions",
                &self.unauthenticated_evictions,
                "Stalled logins closed to make room for others.",
            ),
            ("tls_handshake_failures", &self.tls_handshake_failures, "TLS handshakes that failed."),
            (
                "tls_reload_failures",
                &self.tls_reload_failures,
                "Changed certificate or key files that could not be loaded.",
            ),
            (
                "quota_overflows",
                &self.quota_overflows,
                "Times that a client had to share a token bucket because the table of buckets was full.",
            ),
            ("audit_dropped_lines", &self.audit_dropped_lines, "Lines missing from the audit log."),
        ];
        for (name, metric, help) in plain {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)?;
        }
        self.encode_labelled(&mut encoder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Metrics;
    use std::sync::Arc;

    #[test]
    fn series_have_their_labels_and_units() {
        let security = Arc::new(SecurityMetrics::default());
        let metrics = Metrics::new(Vec::new(), &Arc::default()).with_collector(Arc::clone(&security));
        security.logins_failed.inc();
        security.throttle_ms[1].inc_by(1_500);
        security.set_certificate_expiry("peer", 1);
        security.set_certificate_expiry("peer", 1_900_000_000);
        let text = metrics.encode();
        for line in [
            "ringlog_logins_total{result=\"failure\"} 1",
            "ringlog_throttle_seconds_total{quota=\"fetch\"} 1.5",
            "ringlog_tls_certificate_expiry_seconds{certificate=\"peer\"} 1900000000",
            "ringlog_audit_dropped_lines_total 0",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
        }
    }
}

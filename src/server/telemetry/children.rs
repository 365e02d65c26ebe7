//! The metrics of the child processes of `ringlog start`: the registry and the console.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// By the child's name. A child that was not requested has no series.
#[derive(Debug, Default)]
pub struct ChildMetrics(Mutex<BTreeMap<&'static str, Child>>);

#[derive(Debug, Default)]
struct Child {
    is_up: bool,
    restarts: u64,
}

impl ChildMetrics {
    pub fn set_up(&self, name: &'static str, is_up: bool) {
        self.lock().entry(name).or_default().is_up = is_up;
    }

    pub fn count_restart(&self, name: &'static str) {
        self.lock().entry(name).or_default().restarts += 1;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Child>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Collector for ChildMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let children = self.lock();
        let help = "Whether the process of the registry or the console is running.";
        let mut family = encoder.encode_descriptor("child_up", help, None, MetricType::Gauge)?;
        for (name, child) in children.iter() {
            family.encode_family(&[("child", *name)])?.encode_gauge(&u64::from(child.is_up))?;
        }
        let help = "Restarts of the registry or the console.";
        let mut family = encoder.encode_descriptor("child_restarts", help, None, MetricType::Counter)?;
        for (name, child) in children.iter() {
            family
                .encode_family(&[("child", *name)])?
                .encode_counter::<NoLabelSet, _, u64>(&child.restarts, None)?;
        }
        Ok(())
    }
}

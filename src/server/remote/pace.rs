//! The [`UploadPace`] that the jobs of one shard share. Only their threads lock it.

use crate::clock::monotonic_ns;
use crate::device::Device;
use crate::telemetry::counters::ShardCounters;
use ringlog_machine::data_plane::replica::archive::UploadPace;
use ringlog_platform::objects::Pace;
use ringlog_storage::background::Debt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct SharedPace(Arc<Mutex<UploadPace>>);

impl SharedPace {
    /// The job does not wait while the broker is idle.
    pub fn for_job(&self, counters: Arc<ShardCounters>, devices: Vec<Arc<Device>>, debt: Debt) -> Pace {
        let pace = Arc::clone(&self.0);
        Arc::new(move |bytes| {
            if !devices.iter().any(|device| device.is_busy()) {
                return Duration::ZERO;
            }
            let (mut pace, now_ns) = (pace.lock().unwrap_or_else(PoisonError::into_inner), monotonic_ns());
            pace.observe(now_ns, counters.produce_bytes.get());
            Duration::from_nanos(pace.charge(now_ns, bytes as u64, debt))
        })
    }
}

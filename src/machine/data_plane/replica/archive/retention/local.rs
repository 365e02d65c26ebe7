//! Local retention: every replica deletes its own archived segments.

use crate::cluster::config::BalanceConfig;
use crate::data_plane::replica::archive::Context;
use crate::data_plane::replica::retention::{expired_before, retained_from};
use crate::data_plane::replica::{Effect, Host, Partition, Until};
use crate::tiered::archive::mutant::{self, Mutant};
use ringlog_storage::store::{StartCause, VolumeIx};

/// The volumes that keep no archived segment, because they are over the balancer's limit.
pub(super) fn full_volumes<H: Host>(cx: &Context<'_, H>) -> Vec<VolumeIx> {
    let identity = &cx.metadata.identity;
    let layers = cx.metadata.image.layers(identity.node_id, &identity.static_settings);
    let percent_max = BalanceConfig::resolve(layers, false).disk_percent_max;
    let is_full =
        |volume: &VolumeIx| cx.host.is_disk_low(*volume) || cx.host.disk_used_percent(*volume) > percent_max;
    cx.logs.store.volumes().filter(is_full).collect()
}

/// Deletes expired segments below `confirmed_end`. Returns the local start that retention wants beyond that.
pub(super) fn apply<H: Host>(
    cx: &mut Context<'_, H>,
    partition: &Partition,
    full_volumes: &[VolumeIx],
    confirmed_end: i64,
) -> Option<i64> {
    let (ix, config) = (partition.ix, &partition.config);
    let archived = cx.logs.archive(partition)?;
    // Invariant D.
    let is_match = cx.logs.matches_archive(partition) || mutant::on(Mutant::DropsUnmatched);
    let (end, confirmed_end) = if mutant::on(Mutant::DropsUnarchived) {
        (i64::MAX, i64::MAX)
    } else {
        (archived.end, confirmed_end.max(archived.log_start))
    };
    if !cx.is_owner || !is_match || config.remote_copy_disabled || cx.logs.store.is_paused(ix) {
        return None;
    }
    let limit = end.min(cx.logs.offset(partition, Until::HighWatermark));
    let before = expired_before(cx.now, config.local_retention_ms);
    let is_full = full_volumes.contains(&cx.logs.store.volume_of(ix));
    let (bytes, cause) = if is_full {
        // Files that are kept for reuse would free no space.
        (Some(0), StartCause::Deletion)
    } else {
        (config.local_retention_bytes, StartCause::Retention)
    };
    let mut segments = cx.logs.store.segments(ix);
    for segment in segments.iter_mut().filter(|segment| segment.appended_ms >= 0) {
        // A timestamp in the future must not keep a segment on the disk.
        segment.max_timestamp = segment.max_timestamp.min(segment.appended_ms);
    }
    let start = retained_from(&segments, before, bytes, limit);

    // Closing a partly archived segment starts an upload, which leaves the next segment partly archived. So a full disk,
    // which is checked each second, waits for the size or the age that would have caused an upload anyway.
    let upload_before = expired_before(cx.now, Some(cx.metadata.config.remote.upload_interval_ms));
    let roll_before = before.max(upload_before.filter(|_| is_full));
    // A slow producer would keep the active segment young until it is full.
    if let Some(active) = segments.last()
        && active.base < limit
        && (start == Some(active.end)
            || roll_before.is_some_and(|before| active.created_ms < before)
            || config.local_retention_bytes.is_some_and(|bytes| active.bytes > bytes)
            || (is_full && active.bytes >= cx.options.object_bytes as u64))
    {
        cx.logs.store.roll(ix);
        cx.out.push(Effect::Reschedule);
    }
    let confirmed = retained_from(&segments, before, bytes, limit.min(confirmed_end));
    if let Some(start) = confirmed.filter(|start| *start > cx.logs.store.start_offset(ix)) {
        cx.logs.advance_start(partition, start, cause);
        cx.out.push(Effect::Reschedule);
    }
    start.filter(|start| *start > cx.logs.store.start_offset(ix))
}

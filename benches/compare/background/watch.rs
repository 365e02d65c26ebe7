//! Runs background work, and finds the time in which it uses the disk.
//!
//! Retention waits for its next check, a compacted segment for a checkpoint, and a discard for a journal commit.
//! Counting those calm waits would hide the disturbance.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;

use super::work::Work;
use crate::moves::connect;
use crate::process::{io_bytes, seconds_since};
use crate::run::Setup;
use crate::server::Server;
use crate::{Outcome, disk};

pub const WORK_SECONDS_MAX: f64 = 150.0;
const POLL: Duration = Duration::from_millis(100);
/// An idle broker is done much sooner, and has no producers to disturb.
const IDLE_POLL: Duration = Duration::from_millis(10);
/// The wait for late discards. ext4 commits its journal every 5 s, and does so sooner for an fsync.
const DISCARD_WAIT_SECONDS: f64 = 5.5;
/// Less I/O than this between two polls is not the work's.
const NOISE_BYTES: u64 = 1 << 20;
/// Work that reads must get this share of its bytes from the device.
const COLD_SHARE_MIN: f64 = 0.8;

pub struct Activity {
    pub bytes: f64,
    /// When the work ran, in seconds since it was started.
    spans: Vec<Range<f64>>,
}

impl Activity {
    /// Starts the works, and returns when all are done.
    pub fn watch(setup: &Setup, server: &Server, mut works: Vec<Work>) -> Outcome<Activity> {
        let (began_ns, options) = (monotonic_ns(), &setup.args.headline);
        let mut activity = Activity { bytes: works.iter().map(|work| work.bytes).sum(), spans: Vec::new() };
        let cold_bytes: f64 = works.iter().filter(|work| work.kind.reads()).map(|work| work.bytes).sum();
        let deletes = works.iter().any(|work| work.kind.deletes());
        let read = || io_bytes(server.pids[0], "read_bytes");
        let traffic = || read().map(|bytes| bytes + disk::discarded_bytes(&server.dir));
        let doomed = |works: &[Work]| works.iter().map(|work| work.doomed.len()).sum::<usize>();
        let (read_before, mut client) = (read()?, connect(server));
        let (mut last_s, mut last_traffic, mut had_trash, mut end_s) = (0.0, traffic()?, false, None);
        works.iter_mut().try_for_each(|work| work.start(server))?;
        while end_s.is_none_or(|end_s| last_s < end_s) {
            if last_s > WORK_SECONDS_MAX || setup.is_interrupted() {
                let kinds: Vec<_> = works.iter().map(|work| work.kind).collect();
                return Err(
                    format!("not done after {last_s:.0} s: {kinds:?}, trash left: {had_trash}").into()
                );
            }
            thread::sleep(if options.idle { IDLE_POLL } else { POLL });
            let (was_running, doomed_before) =
                (works.iter().any(|work| !work.kind.deletes()), doomed(&works));
            let (now_s, now_traffic) = (seconds_since(began_ns), traffic()?);
            for mut work in std::mem::take(&mut works) {
                if !work.poll(&mut client)? {
                    works.push(work);
                } else if options.verbose {
                    println!("  {:?}: done after {now_s:.1} s, apart from the trash", work.kind);
                }
            }
            let has_trash = deletes && end_s.is_none() && has_trash(server, works.is_empty());
            let has_progress = doomed(&works) < doomed_before || now_traffic >= last_traffic + NOISE_BYTES;
            if was_running || has_progress || had_trash || has_trash {
                activity.spans.push(last_s..now_s);
            }
            if works.is_empty() && !has_trash {
                end_s.get_or_insert(
                    now_s + if deletes { setup.scale.timed(DISCARD_WAIT_SECONDS) } else { 0.0 },
                );
            }
            (last_s, last_traffic, had_trash) = (now_s, now_traffic, has_trash);
        }
        let read = (read()? - read_before) as f64;
        if options.verbose {
            println!("  read from the device: {:.0} MB", read / 1e6);
        }
        // A shrunken topic may be replayed from the WAL into memory.
        if read < COLD_SHARE_MIN * cold_bytes && setup.scale.size_factor >= 1.0 {
            return Err(format!("only {read} of {cold_bytes} bytes were read from the device").into());
        }
        Ok(activity)
    }

    pub fn overlaps(&self, other: &Range<f64>) -> bool {
        self.spans.iter().any(|span| span.start < other.end && other.start < span.end)
    }

    /// The time in which the work ran.
    pub fn seconds(&self) -> f64 {
        self.spans.iter().map(|span| span.end - span.start).sum()
    }

    /// From the work's first activity to its last, including pauses.
    pub fn mb_per_s(&self) -> f64 {
        let ends = self.spans.first().zip(self.spans.last());
        ends.map_or(f64::NAN, |(first, last)| self.bytes / 1e6 / (last.end - first.start))
    }
}

/// The gauge is only used to confirm the end, because a scrape delays the shards.
fn has_trash(server: &Server, is_end: bool) -> bool {
    !disk::files(&server.dir.join("node0/checkpoint/trash.tmp")).is_empty()
        || (is_end && server.metrics(["ringlog_trash_bytes"])[0] > 0.0)
}

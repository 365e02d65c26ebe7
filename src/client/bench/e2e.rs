//! `ringlog bench e2e`: writes at a fixed rate, and reads it at the same time. The latency of a batch counts from when it was due
//! to be written until a consumer has it.
//!
//! Nothing is put into the records for that. Requests are due at times known before, and each connection's partitions take
//! turns: a batch's offset tells which request it was.

use std::thread;

use super::consume::{self, Batch, Cursor, Wanted, fetch_all};
use super::meter::Watch;
use super::produce::{self, Load, OpenEnds, Plan, title};
use super::report::Report;
use super::stats::{Counts, Pace, Stats};
use super::{ProduceArgs, Share, deal, leaders_of, prepare_topic};
use crate::ConnectArgs;
use crate::failure::Failure;
use crate::kafka::TopicPartition;
use crate::kafka::stream::Stream;
use crate::output::progress;
use crate::stop::Stop;
use crate::units::Rate;
use ringlog_platform::clock::monotonic_ns;

/// Bytes of one answer at most, and of one partition in it: as consumers ask by default.
const MAX_BYTES: (i32, i32) = (50 << 20, 1 << 20);

/// Runs the benchmark and prints what it found.
pub fn run(connect: &ConnectArgs, args: &ProduceArgs) -> Result<(), Failure> {
    let rate = match args.rate.0[..] {
        [rate] if rate != Rate::Max => rate,
        _ => return Err(Failure::usage("`bench e2e` needs a fixed rate, such as --rate 50MB/s")),
    };
    if args.partitions_per_request != 1 {
        return Err(Failure::usage("`bench e2e` does not support --partitions-per-request"));
    }
    let stop = Stop::install()?;
    let mut client = connect.client()?;
    let topic = &args.common.topic;
    let partitions = prepare_topic(&mut client, topic, args.partitions)?;
    let shares = deal(&leaders_of(&mut client, &partitions)?, usize::from(args.common.connections));
    if shares.iter().map(|share| share.partitions.len()).sum::<usize>() > partitions.len() {
        return Err(Failure::usage(
            "`bench e2e` needs a partition for each connection; lower --connections or raise --partitions",
        ));
    }
    let starts = client.retry(|client| client.latest(&partitions))?;
    let streams = consume::open(&client, &shares)?;
    let Load { plan, workers, paces } = Load::prepare(&client, args, rate, &shares, stop)?;
    let lines: Vec<Line> = shares
        .iter()
        .zip(&paces)
        .map(|(share, pace)| {
            let start = |partition: &i32| starts[&TopicPartition::new(topic, *partition)];
            let starts = share.partitions.iter().map(start).collect();
            let pace = pace.expect("the loop is open");
            Line { pace, share, starts, records: plan.records as i64 }
        })
        .collect();
    let stats = || -> Vec<Stats> { shares.iter().map(|_| Stats::new(plan.window)).collect() };
    let (written, read) = (stats(), stats());
    let ends: Vec<OpenEnds> = shares.iter().map(|_| OpenEnds::default()).collect();
    let title = format!("produce to and consume from {}", title(args, &plan, shares.len()));
    let client_id = &client.profile().client_id;
    let wanted = Wanted { client_id, topic, max_bytes: MAX_BYTES.0, partition_max_bytes: MAX_BYTES.1 };
    let bar = progress(Some(args.duration / 1000), "{elapsed} [{bar:30}] {pos}/{len} s  {msg}");
    let measured = thread::scope(|scope| {
        let mut threads = produce::spawn(scope, &plan, workers, &paces, (&written, &ends));
        for (((stream, line), stats), written) in streams.into_iter().zip(&lines).zip(&read).zip(&written) {
            let plan = &plan;
            threads.push(scope.spawn(move || line.read(stream, wanted, plan, stats, written)));
        }
        let watch = Watch {
            stats: &read,
            window: plan.window,
            broker_pids: &args.common.broker_pids,
            hdr: args.common.hdr.as_deref(),
            workload: &title,
            stop: &plan.stop,
            bar: &bar,
        };
        watch.run(&threads)
    });
    bar.finish_and_clear();
    let (mut counts, mut measured) = (Counts::sum(read.iter().map(Stats::counts)), measured?);
    let written = Counts::sum(written.iter().map(Stats::counts));
    if written.errors > 0 {
        // After a failed write, offsets no longer identify requests: the latencies are wrong, and the batches that the
        // consumers miss are those that failed.
        measured.latency.reset();
        let write_errors = Counts { requests: 0, records: 0, bytes: 0, ..written };
        counts = Counts::sum([write_errors, Counts { unanswered: 0, ..counts }]);
    }
    Report { title, settings: produce::settings("e2e", args, &plan), counts, measured }.print(connect.json)
}

/// What one connection writes and another one reads.
struct Line<'a> {
    pace: Pace,
    share: &'a Share,
    /// Where each partition ended before.
    starts: Vec<i64>,
    /// Records of each request.
    records: i64,
}

impl Line<'_> {
    /// When the batch with this offset was due.
    fn due_ns(&self, partition: i32, offset: i64) -> u64 {
        let at = self.share.partitions.iter().position(|own| *own == partition);
        let at = at.expect("only these are fetched");
        let turn = (offset - self.starts[at]) / self.records;
        self.pace.due_ns(turn as u64 * self.starts.len() as u64 + at as u64)
    }

    /// The partitions, up to what is due before `end_ns`.
    fn cursors(&self, end_ns: u64) -> Vec<Cursor> {
        let (total, count) = (self.pace.count_before(end_ns), self.starts.len() as u64);
        let cursor = |(at, (partition, start)): (u64, (&i32, &i64))| {
            let turns = (total + count - 1 - at) / count;
            Cursor { partition: *partition, next: *start, end: start + turns as i64 * self.records }
        };
        (0..).zip(self.share.partitions.iter().zip(&self.starts)).map(cursor).collect()
    }

    /// Reads all that is written.
    fn read(&self, stream: Stream, wanted: Wanted<'_>, plan: &Plan, stats: &Stats, written: &Stats) {
        // A batch whose write failed never arrives.
        let is_futile = || monotonic_ns() >= plan.window.to_ns && written.counts().errors > 0;
        let is_over = || plan.stop.asked() || monotonic_ns() >= plan.give_up_ns || is_futile();
        let take = |_, batches: &[Batch]| {
            let now = monotonic_ns();
            for batch in batches {
                let due_ns = self.due_ns(batch.partition, batch.base_offset);
                stats.answered(due_ns, now, batch.records, batch.bytes);
            }
        };
        let mut cursors = self.cursors(plan.window.to_ns);
        if let Err(error) = fetch_all(stream, wanted, &mut cursors, is_over, take) {
            stats.aborted(&error);
        }
        // What did not arrive took at least until now. After Ctrl-C nobody waits for the rest.
        let now = monotonic_ns();
        for cursor in cursors.iter().filter(|_| !plan.stop.asked()) {
            for offset in (cursor.next..cursor.end).step_by(self.records as usize) {
                stats.gave_up(self.due_ns(cursor.partition, offset), now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_tell_when_a_batch_was_due() {
        let share = Share { peer: String::new(), partitions: vec![0, 2, 4] };
        let pace = Pace { start_ns: 1_000, interval_ns: 100.0 };
        let line = Line { pace, share: &share, starts: vec![50, 0, 7], records: 10 };
        // Seven requests: to 0, 2, 4, 0, 2, 4, 0.
        let cursors = line.cursors(1_700);
        let ends: Vec<_> = cursors.iter().map(|cursor| (cursor.next, cursor.end)).collect();
        assert_eq!(ends, [(50, 80), (0, 20), (7, 27)]);
        let due = [(0, 50), (2, 0), (4, 7), (0, 60), (2, 10), (4, 17), (0, 70)];
        assert!(
            due.iter()
                .map(|(partition, offset)| line.due_ns(*partition, *offset))
                .eq((1_000..1_700).step_by(100))
        );
    }
}

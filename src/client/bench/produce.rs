//! `ringlog bench produce`.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use serde_json::{Map, Value, json};

use super::answers::Answers;
use super::frames::Frames;
use super::meter::{self, Measured, Watch};
use super::report::Report;
use super::request;
use super::stats::{Counts, Pace, Stats, Window};
use super::{ProduceArgs, Share, deal, leaders_of, prepare_topic, steps};
use crate::ConnectArgs;
use crate::failure::Failure;
use crate::kafka::Client;
use crate::kafka::connection::Connection;
use crate::kafka::error::ClientError;
use crate::kafka::stream::Stream;
use crate::output::{counted, progress};
use crate::stop::Stop;
use crate::units::Rate;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};

/// After the measured time answers are waited for so long.
const DRAIN_NS: u64 = 30_000_000_000;
/// Between connecting and the first request, so that all threads stand ready.
const READY_NS: u64 = 20_000_000;

/// What all connections share.
pub struct Plan {
    /// The time that is measured.
    pub window: Window,
    /// What is offered.
    rate: Rate,
    /// When the last answers are given up.
    pub give_up_ns: u64,
    in_flight: usize,
    acks: i16,
    /// Records of each request.
    pub records: u64,
    /// Bytes of its batches.
    batch_bytes: u64,
    /// Partitions that it writes to.
    partitions: usize,
    topic: String,
    /// Asks for an early end.
    pub stop: Stop,
}

/// Connections that stand ready to write.
pub struct Load {
    /// What they share.
    pub plan: Plan,
    /// One a connection.
    pub workers: Vec<Worker>,
    /// When the requests of each are due; none in a closed loop. Its partitions take turns.
    pub paces: Vec<Option<Pace>>,
}

/// One connection and its prepared frames.
pub struct Worker {
    stream: Stream,
    frames: Frames,
}

/// Runs the benchmark and prints what it found.
pub fn run(connect: &ConnectArgs, args: &ProduceArgs) -> Result<(), Failure> {
    let stop = Stop::install()?;
    match args.rate.0[..] {
        [rate] if args.until.is_none() => measure(connect, args, rate, stop)?.print(connect.json),
        [_] => Err(Failure::usage("--until needs a range of rates, such as --rate 50..400MB/sx1.5")),
        _ if args.common.hdr.is_some() => Err(Failure::usage("--hdr needs a single rate, not a range")),
        _ => steps::run(connect, args, &stop),
    }
}

/// Writes at one rate.
pub fn measure(connect: &ConnectArgs, args: &ProduceArgs, rate: Rate, stop: Stop) -> Result<Report, Failure> {
    let mut client = connect.client()?;
    let partitions = prepare_topic(&mut client, &args.common.topic, args.partitions)?;
    let shares = deal(&leaders_of(&mut client, &partitions)?, usize::from(args.common.connections));
    let Load { plan, workers, paces } = Load::prepare(&client, args, rate, &shares, stop)?;
    let title = format!("produce to {}", title(args, &plan, shares.len()));
    let (counts, measured) = drive(args, &plan, workers, &paces, &title)?;
    Ok(Report { title, settings: settings("produce", args, &plan), counts, measured })
}

impl Load {
    /// Connects, and sets when it begins.
    pub fn prepare(
        client: &Client,
        args: &ProduceArgs,
        rate: Rate,
        shares: &[Share],
        stop: Stop,
    ) -> Result<Load, Failure> {
        let topic = &args.common.topic;
        let record_bytes = args.record_size as usize;
        let records = match args.records_per_request {
            Some(records) => records as usize,
            None => request::records_that_fit(record_bytes, args.batch_bytes as usize),
        };
        if records.saturating_mul(record_bytes) > 1 << 30 {
            return Err(Failure::usage("a request would exceed 1 GiB; use fewer or smaller records"));
        }
        let together = usize::from(args.partitions_per_request);
        if shares.iter().any(|share| share.partitions.len() < together) {
            return Err(Failure::usage(format!(
                "each connection needs at least {together} partitions for --partitions-per-request; raise --partitions \
                 or lower --connections"
            )));
        }
        meter::sharpen_sleep();
        let acks = args.acks.code();
        let mut workers = Vec::new();
        for share in shares {
            let connection = Connection::open(&share.peer, client.profile(), client.timeout_ms())?;
            if connection.version::<ProduceRequest>(request::PRODUCE_VERSION)? != request::PRODUCE_VERSION {
                let (peer, api) = (share.peer.clone(), "Produce 8".into());
                return Err(ClientError::Unsupported { peer, api }.into());
            }
            let frames =
                Frames::new(&client.profile().client_id, topic, share, together, acks, records, record_bytes);
            workers.push(Worker { stream: connection.into_stream(), frames });
        }
        let start_ns = monotonic_ns() + READY_NS;
        let from_ns = start_ns + args.warmup * 1_000_000;
        let window = Window { from_ns, to_ns: from_ns + args.duration * 1_000_000 };
        let plan = Plan {
            window,
            rate,
            give_up_ns: window.to_ns + DRAIN_NS,
            in_flight: usize::from(args.in_flight),
            acks,
            records: (together * records) as u64,
            batch_bytes: (together * request::random_batch(records, record_bytes, 1).len()) as u64,
            partitions: together,
            topic: topic.clone(),
            stop,
        };
        let paces = paces(rate, &plan, start_ns, workers.len());
        Ok(Load { plan, workers, paces })
    }
}

/// The due times of each connection's requests, interleaved; none in a closed loop.
fn paces(rate: Rate, plan: &Plan, start_ns: u64, connections: usize) -> Vec<Option<Pace>> {
    let requests_per_s = match rate {
        Rate::Max => return vec![None; connections],
        Rate::Bytes(bytes) => bytes / plan.batch_bytes as f64,
        Rate::Records(records) => records / plan.records as f64,
    };
    let apart_ns = 1e9 / requests_per_s;
    let pace = |index: usize| Pace {
        start_ns: start_ns + (apart_ns * index as f64) as u64,
        interval_ns: apart_ns * connections as f64,
    };
    (0..connections).map(|index| Some(pace(index))).collect()
}

fn drive(
    args: &ProduceArgs,
    plan: &Plan,
    workers: Vec<Worker>,
    paces: &[Option<Pace>],
    workload: &str,
) -> Result<(Counts, Measured), Failure> {
    let stats: Vec<Stats> = workers.iter().map(|_| Stats::new(plan.window)).collect();
    let bar = progress(Some(args.duration / 1000), "{elapsed} [{bar:30}] {pos}/{len} s  {msg}");
    let ends: Vec<OpenEnds> = workers.iter().map(|_| OpenEnds::default()).collect();
    let measured = thread::scope(|scope| {
        let threads = spawn(scope, plan, workers, paces, (&stats, &ends));
        let watch = Watch {
            stats: &stats,
            window: plan.window,
            broker_pids: &args.common.broker_pids,
            hdr: args.common.hdr.as_deref(),
            workload,
            stop: &plan.stop,
            bar: &bar,
        };
        watch.run(&threads)
    });
    bar.finish_and_clear();
    Ok((Counts::sum(stats.iter().map(Stats::counts)), measured?))
}

/// Starts the threads that write and read the answers.
pub fn spawn<'scope>(
    scope: &'scope Scope<'scope, '_>,
    plan: &'scope Plan,
    workers: Vec<Worker>,
    paces: &[Option<Pace>],
    (stats, ends): (&'scope [Stats], &'scope [OpenEnds]),
) -> Vec<ScopedJoinHandle<'scope, ()>> {
    let mut threads = Vec::new();
    for (((worker, stats), pace), ends) in workers.into_iter().zip(stats).zip(paces).zip(ends) {
        match *pace {
            None => threads.push(scope.spawn(move || closed_loop(worker, plan, stats))),
            Some(pace) => {
                let reader = worker.stream.try_clone();
                if plan.acks != 0 {
                    threads.push(scope.spawn(move || open_reader(reader, plan, pace, stats, ends)));
                }
                threads.push(scope.spawn(move || open_writer(worker, plan, pace, stats, ends)));
            }
        }
    }
    threads
}

/// What the writer of an open loop tells the reader.
#[derive(Default)]
pub struct OpenEnds {
    sent: AtomicU64,
    writer_ended: AtomicBool,
}

/// Kafka's name for an error code, with the number if this program does not know the code.
fn error_name(code: i16) -> String {
    match ErrorCode(code).name() {
        "UNKNOWN" => format!("error code {code}"),
        name => name.to_owned(),
    }
}

/// Counts one answer.
fn take(plan: &Plan, stats: &Stats, answer: &[u8], due_ns: u64, now_ns: u64) {
    match request::produce_error(answer, &plan.topic, plan.partitions) {
        Some(0) => stats.answered(due_ns, now_ns, plan.records, plan.batch_bytes),
        Some(code) => stats.failed(&error_name(code)),
        None => stats.failed("truncated response"),
    }
}

/// One thread sends and receives: it waits for an answer, then sends as many as were answered.
fn closed_loop(mut worker: Worker, plan: &Plan, stats: &Stats) {
    let mut in_flight = VecDeque::with_capacity(plan.in_flight);
    let result = closed_loop_io(&mut worker, plan, stats, &mut in_flight);
    let now = monotonic_ns();
    if let Err(error) = result {
        stats.aborted(&error);
    }
    in_flight.into_iter().for_each(|sent_ns| stats.gave_up(sent_ns, now));
}

fn closed_loop_io(
    worker: &mut Worker,
    plan: &Plan,
    stats: &Stats,
    in_flight: &mut VecDeque<u64>,
) -> io::Result<()> {
    let mut answers = Answers::new(worker.stream.try_clone()?)?;
    worker.stream.set_write_timeout(Duration::from_nanos(DRAIN_NS))?;
    loop {
        if monotonic_ns() < plan.window.to_ns && !plan.stop.asked() {
            while in_flight.len() < plan.in_flight {
                let now = monotonic_ns();
                worker.frames.send(&mut worker.stream)?;
                in_flight.push_back(now);
            }
            worker.frames.flush(&mut worker.stream)?;
        } else if in_flight.is_empty() || monotonic_ns() >= plan.give_up_ns {
            return Ok(());
        }
        if plan.acks == 0 {
            let now = monotonic_ns();
            let sent = in_flight.drain(..);
            sent.for_each(|sent_ns| stats.answered(sent_ns, now, plan.records, plan.batch_bytes));
            continue;
        }
        if answers.wait()? {
            let now = monotonic_ns();
            while let Some(answer) = answers.ready()? {
                let unasked = || io::Error::new(io::ErrorKind::InvalidData, "response without a request");
                let sent_ns = in_flight.pop_front().ok_or_else(unasked)?;
                take(plan, stats, answer, sent_ns, now);
            }
        }
    }
}

/// Sends every request when it is due, or as soon after that as the socket takes it.
fn open_writer(mut worker: Worker, plan: &Plan, pace: Pace, stats: &Stats, ends: &OpenEnds) {
    if let Err(error) = open_writer_io(&mut worker, plan, pace, stats, ends) {
        stats.aborted(&error);
    }
    ends.writer_ended.store(true, Ordering::Release);
}

fn open_writer_io(
    worker: &mut Worker,
    plan: &Plan,
    pace: Pace,
    stats: &Stats,
    ends: &OpenEnds,
) -> io::Result<()> {
    worker.stream.set_write_timeout(Duration::from_nanos(DRAIN_NS))?;
    let total = pace.count_before(plan.window.to_ns);
    let mut index = 0;
    while index < total && !plan.stop.asked() {
        sleep_until_ns(pace.due_ns(index));
        let now = monotonic_ns();
        if now >= plan.give_up_ns {
            return Ok(());
        }
        let first = index;
        while index < total && pace.due_ns(index) <= now && index - first < 256 {
            worker.frames.send(&mut worker.stream)?;
            index += 1;
        }
        worker.frames.flush(&mut worker.stream)?;
        ends.sent.store(index, Ordering::Release);
        if plan.acks == 0 {
            let now = monotonic_ns();
            (first..index).for_each(|i| stats.answered(pace.due_ns(i), now, plan.records, plan.batch_bytes));
        }
    }
    Ok(())
}

/// Reads the answers; each one's due time follows from its place in the order.
fn open_reader(stream: io::Result<Stream>, plan: &Plan, pace: Pace, stats: &Stats, ends: &OpenEnds) {
    let mut index = 0;
    if let Err(error) = open_reader_io(stream, plan, pace, stats, ends, &mut index) {
        stats.aborted(&error);
    }
    // What was due and is not answered took at least until now. After Ctrl-C nobody waits for the rest.
    let now = monotonic_ns();
    let due = if plan.stop.asked() {
        ends.sent.load(Ordering::Acquire)
    } else {
        pace.count_before(plan.window.to_ns)
    };
    (index..due).for_each(|i| stats.gave_up(pace.due_ns(i), now));
}

fn open_reader_io(
    stream: io::Result<Stream>,
    plan: &Plan,
    pace: Pace,
    stats: &Stats,
    ends: &OpenEnds,
    index: &mut u64,
) -> io::Result<()> {
    let mut answers = Answers::new(stream?)?;
    let total = pace.count_before(plan.window.to_ns);
    while *index < total && monotonic_ns() < plan.give_up_ns {
        let all_read =
            ends.writer_ended.load(Ordering::Acquire) && *index >= ends.sent.load(Ordering::Acquire);
        if all_read {
            return Ok(());
        }
        if answers.wait()? {
            let now = monotonic_ns();
            while let Some(answer) = answers.ready()? {
                take(plan, stats, answer, pace.due_ns(*index), now);
                *index += 1;
            }
        }
    }
    Ok(())
}

/// What is offered, to which topic.
pub fn title(args: &ProduceArgs, plan: &Plan, connections: usize) -> String {
    let load = match plan.rate {
        Rate::Max => format!("closed loop, {} in flight", plan.in_flight),
        Rate::Bytes(bytes) => format!("open loop at {:.1} MB/s", bytes / 1e6),
        Rate::Records(records) => format!("open loop at {records} records/s"),
    };
    let acks = if plan.acks == -1 { "all".to_owned() } else { plan.acks.to_string() };
    let to = if plan.partitions > 1 { format!(" to {} partitions", plan.partitions) } else { String::new() };
    format!(
        "{}: {}, {}, {} of {} bytes per request ({} bytes{to}), acks {acks}, {load}",
        args.common.topic,
        counted(args.partitions, "partition"),
        counted(connections, "connection"),
        counted(plan.records, "record"),
        args.record_size,
        plan.batch_bytes
    )
}

/// The same as JSON fields.
pub fn settings(bench: &str, args: &ProduceArgs, plan: &Plan) -> Map<String, Value> {
    let settings = json!({
        "bench": bench,
        "topic": args.common.topic,
        "partitions": args.partitions,
        "connections": args.common.connections,
        "in_flight": if plan.rate == Rate::Max { Some(args.in_flight) } else { None },
        "rate": plan.rate.to_string(),
        "acks": plan.acks,
        "record_bytes": args.record_size,
        "records_per_request": plan.records,
        "partitions_per_request": plan.partitions,
        "batch_bytes": plan.batch_bytes,
        "warmup_s": args.warmup as f64 / 1e3,
    });
    let Value::Object(settings) = settings else { unreachable!("it was written as an object") };
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_take_turns_at_the_whole_rate() {
        let plan = Plan {
            rate: Rate::Max,
            window: Window { from_ns: 0, to_ns: 1_000_000_000 },
            give_up_ns: 0,
            in_flight: 1,
            acks: -1,
            records: 10,
            batch_bytes: 1_000,
            partitions: 1,
            topic: String::new(),
            stop: Stop::install().unwrap(),
        };
        for rate in [Rate::Bytes(1e6), Rate::Records(1e4)] {
            let paces: Vec<Pace> = paces(rate, &plan, 0, 4).into_iter().map(Option::unwrap).collect();
            let total: u64 = paces.iter().map(|pace| pace.count_before(1_000_000_000)).sum();
            assert_eq!(total, 1_000);
            assert_eq!(
                paces.iter().map(|pace| pace.due_ns(0)).collect::<Vec<_>>(),
                [0, 1_000_000, 2_000_000, 3_000_000]
            );
        }
        assert!(paces(Rate::Max, &plan, 0, 2).iter().all(Option::is_none));
    }
}

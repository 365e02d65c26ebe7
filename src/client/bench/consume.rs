//! `ringlog bench consume`: reads a topic from its start to its end, several times over, with raw fetches.
//! Records are counted from the headers of their batches; nothing is decoded or copied.

use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use serde_json::{Map, Value, json};

use super::answers::Answers;
use super::meter::{self, Watch};
use super::report::Report;
use super::request;
use super::stats::{Counts, Stats, Window};
use super::{ConsumeArgs, Share, deal, leaders_of};
use crate::ConnectArgs;
use crate::failure::Failure;
use crate::kafka::connection::Connection;
use crate::kafka::error::ClientError;
use crate::kafka::metadata::partitions_of;
use crate::kafka::offsets::Offsets;
use crate::kafka::records::BatchHeader;
use crate::kafka::stream::Stream;
use crate::kafka::{Client, TopicPartition};
use crate::output::{counted, print_json, progress};
use crate::stop::Stop;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ns;
use ringlog_wire::Reader;

/// A fetch that is not answered for so long ends its connection.
const ANSWER_NS: u64 = 30_000_000_000;

/// How far one partition is read.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Cursor {
    /// Its number.
    pub partition: i32,
    /// The next offset.
    pub next: i64,
    /// The first offset that is not wanted.
    pub end: i64,
}

/// What is asked for.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The client id of the requests.
    pub client_id: &'a str,
    /// Of this topic.
    pub topic: &'a str,
    /// Bytes of one answer at most.
    pub max_bytes: i32,
    /// Bytes of one partition in it at most.
    pub partition_max_bytes: i32,
}

/// Runs the passes and prints them.
pub fn run(connect: &ConnectArgs, args: &ConsumeArgs) -> Result<(), Failure> {
    let stop = Stop::install()?;
    let mut client = connect.client()?;
    let partitions = partitions_of(&mut client, &args.common.topic, &[])?;
    let (first, last) =
        client.retry(|client| Ok((client.earliest(&partitions)?, client.latest(&partitions)?)))?;
    let full: Vec<TopicPartition> = partitions.into_iter().filter(|at| first[at] < last[at]).collect();
    if full.is_empty() {
        return Err(Failure::failed(format!(
            "topic `{}` is empty; fill it with `ringlog bench produce`",
            args.common.topic
        )));
    }
    let shares = deal(&leaders_of(&mut client, &full)?, usize::from(args.common.connections).min(full.len()));
    meter::sharpen_sleep();
    let mut passes = Vec::new();
    for pass in 1..=args.passes {
        if stop.asked() {
            break;
        }
        let report = one_pass(&client, args, &shares, &(&first, &last), pass, &stop)?;
        if !connect.json {
            report.print(false)?;
        }
        let has_failed = report.counts.failures() > 0;
        passes.push(report);
        if has_failed {
            break;
        }
    }
    match passes.last() {
        Some(last) if connect.json => {
            let mut document = last.document();
            document["passes"] = passes.iter().map(Report::document).collect();
            let printed = print_json(&document);
            last.check_errors().and(printed)
        }
        _ => Ok(()),
    }
}

fn one_pass(
    client: &Client,
    args: &ConsumeArgs,
    shares: &[Share],
    bounds: &(&Offsets, &Offsets),
    pass: u16,
    stop: &Stop,
) -> Result<Report, Failure> {
    let streams = open(client, shares)?;
    let window = Window { from_ns: monotonic_ns(), to_ns: u64::MAX };
    let stats: Vec<Stats> = shares.iter().map(|_| Stats::new(window)).collect();
    let title = format!(
        "consume {} from the start, pass {pass}: {}, responses of up to {} bytes",
        args.common.topic,
        counted(shares.len(), "connection"),
        args.max_bytes
    );
    let wanted = Wanted {
        client_id: &client.profile().client_id,
        topic: &args.common.topic,
        max_bytes: args.max_bytes,
        partition_max_bytes: args.partition_max_bytes,
    };
    let bar = progress(None, "{elapsed} {spinner} {msg}");
    let measured = thread::scope(|scope| {
        let spawn = |((stream, share), stats): ((Stream, &Share), _)| {
            let cursors = cursors(&args.common.topic, share, bounds);
            scope.spawn(move || read(stream, wanted, cursors, stats, stop))
        };
        let threads: Vec<_> = streams.into_iter().zip(shares).zip(&stats).map(spawn).collect();
        let watch = Watch {
            stats: &stats,
            window,
            broker_pids: &args.common.broker_pids,
            hdr: args.common.hdr.as_deref(),
            workload: &title,
            stop,
            bar: &bar,
        };
        let measured = watch.run(&threads);
        // Exact where the watch, which looks now and then, is not.
        let ended_ns =
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| monotonic_ns())).max();
        measured.map(|measured| (measured, ended_ns.unwrap_or_default()))
    })
    .map(|(mut measured, ended_ns)| {
        measured.window_ns = ended_ns.saturating_sub(window.from_ns);
        measured
    })?;
    bar.finish_and_clear();
    let settings = settings(args, shares.len(), pass);
    Ok(Report { title, settings, counts: Counts::sum(stats.iter().map(Stats::counts)), measured })
}

/// Connections to fetch on, one a share.
pub fn open(client: &Client, shares: &[Share]) -> Result<Vec<Stream>, Failure> {
    let open = |share: &Share| {
        let connection = Connection::open(&share.peer, client.profile(), client.timeout_ms())?;
        if connection.version::<FetchRequest>(request::FETCH_VERSION)? != request::FETCH_VERSION {
            return Err(ClientError::Unsupported { peer: share.peer.clone(), api: "Fetch 4".into() }.into());
        }
        Ok(connection.into_stream())
    };
    shares.iter().map(open).collect()
}

fn cursors(topic: &str, share: &Share, bounds: &(&Offsets, &Offsets)) -> Vec<Cursor> {
    let cursor = |partition: &i32| {
        let at = TopicPartition::new(topic, *partition);
        Cursor { partition: *partition, next: bounds.0[&at], end: bounds.1[&at] }
    };
    share.partitions.iter().map(cursor).collect()
}

fn settings(args: &ConsumeArgs, connections: usize, pass: u16) -> Map<String, Value> {
    let settings = json!({
        "bench": "consume",
        "topic": args.common.topic,
        "connections": connections,
        "pass": pass,
        "max_bytes": args.max_bytes,
        "partition_max_bytes": args.partition_max_bytes,
    });
    let Value::Object(settings) = settings else { unreachable!("it was written as an object") };
    settings
}

/// Reads until every partition is at its end. Returns when that was.
fn read(stream: Stream, wanted: Wanted<'_>, mut cursors: Vec<Cursor>, stats: &Stats, stop: &Stop) -> u64 {
    let count = |sent_ns, batches: &[Batch]| {
        let sum = |of: fn(&Batch) -> u64| batches.iter().map(of).sum();
        stats.answered(sent_ns, monotonic_ns(), sum(|batch| batch.records), sum(|batch| batch.bytes));
    };
    if let Err(error) = fetch_all(stream, wanted, &mut cursors, || stop.asked(), count) {
        stats.aborted(&error);
    }
    monotonic_ns()
}

/// Fetches until every partition is at its end, or it is time to stop. `take` gets the batches of each answer, and when it was
/// asked for.
pub fn fetch_all(
    mut stream: Stream,
    wanted: Wanted<'_>,
    cursors: &mut Vec<Cursor>,
    is_over: impl Fn() -> bool,
    take: impl Fn(u64, &[Batch]),
) -> io::Result<()> {
    let mut answers = Answers::new(stream.try_clone()?)?;
    stream.set_write_timeout(Duration::from_nanos(ANSWER_NS))?;
    for id in 0.. {
        // Partitions take turns at the front: a broker fills its answer in the order of the request.
        cursors.retain(|cursor| cursor.next < cursor.end);
        if cursors.is_empty() || is_over() {
            return Ok(());
        }
        cursors.rotate_left(1);
        let at: Vec<(i32, i64)> = cursors.iter().map(|cursor| (cursor.partition, cursor.next)).collect();
        let mut frame =
            request::fetch(wanted.client_id, wanted.topic, &at, wanted.max_bytes, wanted.partition_max_bytes);
        request::patch(&mut frame, id);
        let sent_ns = monotonic_ns();
        stream.write_all(&frame)?;
        let answer = loop {
            if let Some(answer) = answers.ready()? {
                break parse(answer, cursors);
            }
            if !answers.wait()? && monotonic_ns() > sent_ns + ANSWER_NS {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "no fetch response within 30 s"));
            }
        };
        match answer {
            Ok(batches) => take(sent_ns, &batches),
            Err(what) => return Err(io::Error::new(io::ErrorKind::InvalidData, what)),
        }
    }
    unreachable!("the ids do not end")
}

/// A batch that was fetched.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Batch {
    /// Where it lies.
    pub partition: i32,
    /// Offset of its first record.
    pub base_offset: i64,
    /// How many it has.
    pub records: u64,
    /// Its size.
    pub bytes: u64,
}

/// Walks an answer (Fetch version 4, from its correlation id on) and moves the cursors.
fn parse(answer: &[u8], cursors: &mut [Cursor]) -> Result<Vec<Batch>, String> {
    let (mut reader, truncated) = (Reader::new(answer), |_| "truncated response");
    let mut batches = Vec::new();
    reader.take(8).map_err(truncated)?;
    for _ in 0..reader.i32().map_err(truncated)? {
        let name = reader.i16().map_err(truncated)?;
        reader.take(usize::try_from(name).unwrap_or(0)).map_err(truncated)?;
        for _ in 0..reader.i32().map_err(truncated)? {
            let partition = reader.i32().map_err(truncated)?;
            let code = reader.i16().map_err(truncated)?;
            if code != 0 {
                return Err(format!("partition {partition}: {}", ErrorCode(code)));
            }
            reader.take(16).map_err(truncated)?;
            let aborted = reader.i32().map_err(truncated)?;
            reader.take(usize::try_from(aborted).unwrap_or(0) * 16).map_err(truncated)?;
            let size = reader.i32().map_err(truncated)?;
            let mut records = reader.take(usize::try_from(size).unwrap_or(0)).map_err(truncated)?;
            while let Some(batch) = BatchHeader::parse(records)? {
                batches.push(Batch {
                    partition,
                    base_offset: batch.base_offset,
                    records: u64::try_from(batch.count).unwrap_or(0),
                    bytes: batch.size as u64,
                });
                records = &records[batch.size..];
                if let Some(cursor) = cursors.iter_mut().find(|cursor| cursor.partition == partition) {
                    cursor.next = batch.next_offset().max(cursor.next);
                }
            }
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{BufMut, Bytes, BytesMut};
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::protocol::Encodable;
    use proptest::prelude::*;

    fn answer(partitions: Vec<PartitionData>) -> BytesMut {
        let topic = FetchableTopicResponse::default()
            .with_topic(crate::kafka::topic_name("t"))
            .with_partitions(partitions);
        let mut out = BytesMut::new();
        out.put_i32(0);
        FetchResponse::default()
            .with_responses(vec![topic])
            .encode(&mut out, request::FETCH_VERSION)
            .unwrap();
        out
    }

    fn batch_at(offset: i64, count: usize) -> Vec<u8> {
        let mut batch = request::random_batch(count, 10, 1).to_vec();
        batch[..8].copy_from_slice(&offset.to_be_bytes());
        batch
    }

    #[test]
    fn whole_batches_are_counted_and_stepped_over() {
        let (one, two, cut) = (batch_at(5, 3), batch_at(8, 2), batch_at(10, 4));
        let bytes = [&one[..], &two, &cut[..70]].concat();
        let data = PartitionData::default().with_partition_index(1).with_records(Some(Bytes::from(bytes)));
        let empty = PartitionData::default().with_partition_index(0).with_records(None);
        let mut cursors =
            [Cursor { partition: 0, next: 7, end: 9 }, Cursor { partition: 1, next: 5, end: 99 }];
        let found = parse(&answer(vec![data, empty]), &mut cursors).unwrap();
        let batch = |base_offset, records, bytes: &[u8]| Batch {
            partition: 1,
            base_offset,
            records,
            bytes: bytes.len() as u64,
        };
        assert_eq!(found, [batch(5, 3, &one), batch(8, 2, &two)]);
        assert_eq!((cursors[0].next, cursors[1].next), (7, 10));
    }

    #[test]
    fn an_error_is_not_taken_for_an_empty_partition() {
        let data = PartitionData::default().with_error_code(1).with_records(None);
        assert!(parse(&answer(vec![data]), &mut []).unwrap_err().contains("OFFSET_OUT_OF_RANGE"));
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), cut in 0usize..400) {
            let _ = parse(&bytes, &mut []);
            let whole = answer(vec![PartitionData::default().with_records(Some(Bytes::from(batch_at(0, 2))))]);
            let _ = parse(&whole[..cut.min(whole.len())], &mut []);
        }
    }
}

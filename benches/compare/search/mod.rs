//! The steps of `--search`, and their tables. Each step runs its own rounds.

mod orders;

use std::fs;
use std::hint::black_box;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ringlog_platform::clock::monotonic_ns;
use ringlog_storage::batch::HEADER_BYTES;
use ringlog_storage::compression::Codec;

use crate::feature_page::{pair, sections};
use crate::generator::Topic;
use crate::process::{memory_mib, seconds_since};
use crate::results::Results;
use crate::run::Turn;
use crate::server::{Layout, Server, ringlog};
use crate::{Outcome, disk};
use orders::{BATCH_RECORDS, RECORD_BYTES};

const PARTITIONS: i32 = 12;
const KEYED_BYTES: f64 = (10_u64 << 30) as f64;
const SCANNED_BYTES: f64 = 3e9;
const DECOMPRESSED_BATCHES: usize = 64;
const UNCACHED: Layout = Layout::Uncached { brokers: 1, shards: 1 };

/// One record among all, with and without the key index.
pub fn key(turn: &mut Turn) -> Outcome<()> {
    let server = Server::start(turn.setup, turn.peer, UNCACHED)?;
    let (topic, records) = write(turn, &server, Codec::None, KEYED_BYTES)?;
    let search = |key: &str| cold_seconds(&server, command(&topic, "--key", key), 1);
    let before_mib = memory_mib(&server.pids, "RssAnon:")?;
    turn.record("first", "seconds", search(&orders::key(0))?);
    turn.record("first", "mib", memory_mib(&server.pids, "RssAnon:")? - before_mib);
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        let key = orders::key(records / (round + 1));
        let indexed_s = search(&key)?;
        let mut download = Command::new("sh");
        // With its default queue, librdkafka sleeps for most of the time.
        let kcat = "kcat -C -e -q -K: -X queued.min.messages=10000000 -X queued.max.messages.kbytes=1048576";
        download.arg("-c").arg(format!("{kcat} -b {} -t {} | grep -F {key}", server.bootstrap, topic.name));
        turn.record_pair(indexed_s * 1e3, cold_seconds(&server, download, 1)? * 1e3);
    }
    let index_mb = disk::used_bytes(&server.dir.join("node0/search")) as f64 / 1e6;
    turn.record("first", "percent", 100.0 * index_mb / mb(&disk::segments(&server.dir)));
    Ok(())
}

/// A text scan. All rates count uncompressed bytes.
pub fn scan(turn: &mut Turn, codec: Codec) -> Outcome<()> {
    let server = Server::start(turn.setup, turn.peer, UNCACHED)?;
    let (topic, records) = write(turn, &server, codec, SCANNED_BYTES)?;
    let total_mb = (records * RECORD_BYTES) as f64 / 1e6;
    // The first pass also fills the caches below the file system, such as those of a virtual disk.
    cold_seconds(&server, scan_command(&topic), 0)?;
    for round in 1..=turn.setup.args.rounds {
        turn.round = round;
        let read_s = disk::direct_read_seconds(&disk::segments(&server.dir))?;
        let decompress_s = if codec == Codec::None { 0.0 } else { decompress_seconds(codec, records)? };
        let scan_s = cold_seconds(&server, scan_command(&topic), 0)?;
        turn.record_pair(total_mb / read_s.max(decompress_s), total_mb / scan_s);
    }
    Ok(())
}

/// Searches for a text that no record has.
pub fn scan_command(topic: &Topic) -> Command {
    command(topic, "--contains", "refunded")
}

fn command(topic: &Topic, flag: &str, value: &str) -> Command {
    let mut command = Command::new(ringlog());
    command.args(["search", &topic.name, flag, value, "--bootstrap", &topic.server.bootstrap]);
    command
}

fn write<'a>(turn: &Turn, server: &'a Server, codec: Codec, bytes: f64) -> Outcome<(Topic<'a>, usize)> {
    let (topic, records) =
        (Topic::new(server, "orders"), turn.setup.scale.sized(bytes) as usize / RECORD_BYTES);
    topic.create_on_first_broker(PARTITIONS, &[])?;
    topic.send(PARTITIONS, orders::batches(codec, records))?;
    Ok((topic, records))
}

/// Times a whole command with none of the broker's files in the page cache, and checks the number of matches.
fn cold_seconds(server: &Server, mut command: Command, matches: usize) -> Outcome<f64> {
    server.await_idle()?;
    disk::evict(&disk::files(&server.dir));
    let began_ns = monotonic_ns();
    let output = command.stdin(Stdio::null()).output()?;
    let seconds = seconds_since(began_ns);
    if !output.status.success() || String::from_utf8_lossy(&output.stdout).lines().count() != matches {
        return Err(format!("{command:?} did not find {matches} records: {output:?}").into());
    }
    Ok(seconds)
}

/// The time of the library alone, for lz4 or zstd.
fn decompress_seconds(codec: Codec, records: usize) -> Outcome<f64> {
    let batches: Vec<_> = orders::batches(codec, records).take(DECOMPRESSED_BATCHES).collect();
    let (mut zstd, mut plain) = (zstd::bulk::Decompressor::new()?, Vec::with_capacity(1 << 20));
    let began_ns = monotonic_ns();
    for batch in batches.iter().cycle().take(records / BATCH_RECORDS) {
        plain.clear();
        let body = &batch[HEADER_BYTES..];
        match codec {
            Codec::Zstd => zstd.decompress_to_buffer(body, &mut plain)?,
            _ => lz4::Decoder::new(body)?.read_to_end(&mut plain)?,
        };
        black_box(&plain);
    }
    Ok(seconds_since(began_ns))
}

fn mb(files: &[PathBuf]) -> f64 {
    files.iter().flat_map(fs::metadata).map(|file| file.len() as f64 / 1e6).sum()
}

/// All sections with figures.
pub fn tables(results: &Results) -> String {
    let scan = pair("the slower of direct reads and decompression", "ringlog search");
    let first =
        [("seconds", "time, s"), ("mib", "added broker memory, MiB"), ("percent", "index, % of the log")];
    sections(
        results,
        &[
            ("The first key search", "first", &first),
            ("A later key search, ms", "key", &pair("ringlog search", "kcat and grep")),
            ("A text scan, MB/s", "scan", &scan),
            ("A text scan of lz4 batches, MB/s", "scan-lz4", &scan),
            ("A text scan of zstd batches, MB/s", "scan-zstd", &scan),
        ],
    )
}

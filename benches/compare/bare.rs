//! The floor: a bare program that does with every Produce request what any broker must that has a record on the disk before it
//! says so: receive, check the CRC, copy, write synced, answer in order.
//!
//! It keeps nothing: no partitions, no offsets, no recovery, no consumers. What it cannot do on a machine, no broker can.

use std::collections::{BTreeMap, HashMap};
use std::fs::OpenOptions;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Arc, Condvar, LazyLock, Mutex, MutexGuard};
use std::thread;

use crc_fast::CrcParams;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse,
    RequestHeader, ResponseHeader, TopicName, api_versions_response::ApiVersion,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes, buf::ByteBuf};
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::disk::{BLOCK, block_ceil};

use super::Outcome;

/// Bytes of a commit at most.
const COMMIT_BYTES: usize = 1 << 20;
/// Commits at the disk at once.
const COMMITS: usize = 4;
/// The log goes round in so many bytes, which are written once before it starts.
const LOG_BYTES: u64 = 64 << 20;
/// What is read from a connection at a time. Larger than any request that the harness sends.
const READ_BYTES: usize = 4 << 20;

/// What it serves, with the highest versions; from 0 on.
const APIS: [(ApiKey, i16); 6] = [
    (ApiKey::Produce, 8),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 8),
    (ApiKey::ApiVersions, 3),
    (ApiKey::CreateTopics, 4),
    (ApiKey::DeleteTopics, 3),
];

/// An answer and where it goes.
type Answer = (Arc<TcpStream>, Vec<u8>);

/// The commit that is being filled, and those at the disk.
struct Filling {
    buffer: AlignedBuffer,
    len: usize,
    answers: Vec<Answer>,
    position: u64,
    next: u64,
    answered: u64,
    /// Written, but not all before them.
    written: BTreeMap<u64, Vec<Answer>>,
    free: Vec<AlignedBuffer>,
}

struct Bare {
    address: String,
    log: std::fs::File,
    filling: Mutex<Filling>,
    work: Condvar,
    room: Condvar,
    sending: Mutex<()>,
    topics: Mutex<HashMap<String, i32>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("whoever panics ends the program's use")
}

/// Serves until the process is ended.
pub fn run(address: &str, dir: &Path) -> Outcome<()> {
    std::fs::create_dir_all(dir)?;
    let flags = libc::O_DIRECT | libc::O_DSYNC;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).custom_flags(flags);
    let log = options.open(dir.join("log"))?;
    let zeros = AlignedBuffer::zeroed(COMMIT_BYTES);
    for at in (0..LOG_BYTES).step_by(COMMIT_BYTES) {
        log.write_all_at(&zeros, at)?;
    }
    let bare = Arc::new(Bare {
        address: address.to_owned(),
        log,
        filling: Mutex::new(Filling {
            buffer: zeros,
            len: 0,
            answers: Vec::new(),
            position: 0,
            next: 0,
            answered: 0,
            written: BTreeMap::new(),
            free: (0..COMMITS).map(|_| AlignedBuffer::zeroed(COMMIT_BYTES)).collect(),
        }),
        work: Condvar::new(),
        room: Condvar::new(),
        sending: Mutex::new(()),
        topics: Mutex::default(),
    });
    for _ in 0..COMMITS {
        let bare = Arc::clone(&bare);
        thread::spawn(move || bare.commit());
    }
    let listener = TcpListener::bind(address)?;
    println!("ready");
    for stream in listener.incoming() {
        let (stream, bare) = (stream?, Arc::clone(&bare));
        stream.set_nodelay(true)?;
        // A client that goes away ends it.
        thread::spawn(move || bare.serve(stream));
    }
    Ok(())
}

impl Bare {
    /// Puts batches into the log, as many commits as they need, and leaves the answer with the last one.
    fn append(&self, batches: &[&[u8]], answer: Answer) {
        let mut filling = lock(&self.filling);
        for batch in batches {
            let mut rest = *batch;
            while !rest.is_empty() {
                if filling.len == COMMIT_BYTES {
                    filling = self.room.wait(filling).expect("whoever panics ends the program's use");
                    continue;
                }
                let (from, n) = (filling.len, rest.len().min(COMMIT_BYTES - filling.len));
                filling.buffer[from..from + n].copy_from_slice(&rest[..n]);
                filling.len += n;
                rest = &rest[n..];
                self.work.notify_one();
            }
        }
        filling.answers.push(answer);
    }

    /// One of several that write commits. Answers leave in the order of the log.
    fn commit(&self) {
        loop {
            let mut filling = lock(&self.filling);
            while filling.len == 0 || filling.free.is_empty() {
                filling = self.work.wait(filling).expect("whoever panics ends the program's use");
            }
            let empty = filling.free.pop().expect("looked at just above");
            let buffer = std::mem::replace(&mut filling.buffer, empty);
            let len = block_ceil(std::mem::take(&mut filling.len) as u64);
            let answers = std::mem::take(&mut filling.answers);
            let number = filling.next;
            filling.next += 1;
            if filling.position + len > LOG_BYTES {
                filling.position = 0;
            }
            let at = filling.position;
            filling.position += len;
            self.room.notify_all();
            drop(filling);
            self.log.write_all_at(&buffer[..len as usize], at).expect("the disk takes what is written");
            let mut filling = lock(&self.filling);
            filling.free.push(buffer);
            filling.written.insert(number, answers);
            let mut due = Vec::new();
            while let Some(answers) = {
                let next = filling.answered;
                filling.written.remove(&next)
            } {
                filling.answered += 1;
                due.extend(answers);
            }
            // Taken before the log is let go of: nobody overtakes.
            let sending = lock(&self.sending);
            self.work.notify_one();
            drop(filling);
            send(due);
            drop(sending);
        }
    }

    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let (mut reader, stream) = (stream.try_clone()?, Arc::new(stream));
        let mut buffer = vec![0; READ_BYTES];
        let (mut start, mut end) = (0, 0);
        loop {
            while let Some(length) = buffer[start..end].first_chunk::<4>() {
                let size = u32::from_be_bytes(*length) as usize;
                let Some(frame) = buffer[start + 4..end].get(..size) else { break };
                self.answer(frame, &stream)?;
                start += 4 + size;
            }
            buffer.copy_within(start..end, 0);
            (start, end) = (0, end - start);
            match reader.read(&mut buffer[end..])? {
                0 => return Ok(()),
                n => end += n,
            }
        }
    }

    fn answer(&self, frame: &[u8], to: &Arc<TcpStream>) -> io::Result<()> {
        if frame.starts_with(&[0, 0]) {
            let produced = produce(frame).ok_or(io::ErrorKind::InvalidData)?;
            self.append(&produced.batches, (Arc::clone(to), produced.answer));
            return Ok(());
        }
        let answer = self.control(frame).map_err(|error| io::Error::other(error.to_string()))?;
        (&**to).write_all(&answer)
    }

    /// What the generator asks for besides.
    fn control(&self, frame: &[u8]) -> Outcome<Vec<u8>> {
        let mut body = bytes::Bytes::copy_from_slice(frame);
        let (key, version) = (body.peek_bytes(0..2), body.peek_bytes(2..4));
        let (key, version) =
            (i16::from_be_bytes([key[0], key[1]]), i16::from_be_bytes([version[0], version[1]]));
        let key = ApiKey::try_from(key).map_err(|()| "unknown API key")?;
        let id = RequestHeader::decode(&mut body, key.request_header_version(version))?.correlation_id;
        let mut topics = lock(&self.topics);
        match key {
            ApiKey::ApiVersions => {
                let api = |(key, max): &(ApiKey, i16)| {
                    ApiVersion::default().with_api_key(*key as i16).with_max_version(*max)
                };
                let apis = APIS.iter().map(api).collect();
                encoded(id, version, &ApiVersionsResponse::default().with_api_keys(apis))
            }
            ApiKey::Metadata => {
                let asked = MetadataRequest::decode(&mut body, version)?.topics.unwrap_or_default();
                let names = asked.into_iter().filter_map(|asked| asked.name).collect();
                encoded(id, version, &self.metadata(&topics, names)?)
            }
            ApiKey::CreateTopics => {
                let created =
                    CreateTopicsRequest::decode(&mut body, version)?.topics.into_iter().map(|topic| {
                        topics.insert(topic.name.to_string(), topic.num_partitions);
                        CreatableTopicResult::default().with_name(topic.name)
                    });
                encoded(id, version, &CreateTopicsResponse::default().with_topics(created.collect()))
            }
            ApiKey::DeleteTopics => {
                let deleted =
                    DeleteTopicsRequest::decode(&mut body, version)?.topic_names.into_iter().map(|name| {
                        topics.remove(name.as_str());
                        DeletableTopicResult::default().with_name(Some(name))
                    });
                encoded(id, version, &DeleteTopicsResponse::default().with_responses(deleted.collect()))
            }
            ApiKey::ListOffsets => {
                let topics =
                    ListOffsetsRequest::decode(&mut body, version)?.topics.into_iter().map(|topic| {
                        let partitions = topic.partitions.iter().map(|partition| {
                            let index = partition.partition_index;
                            ListOffsetsPartitionResponse::default().with_partition_index(index).with_offset(0)
                        });
                        let partitions = partitions.collect();
                        ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
                    });
                encoded(id, version, &ListOffsetsResponse::default().with_topics(topics.collect()))
            }
            other => Err(format!("the bare path does not support {other:?}").into()),
        }
    }

    /// One broker that leads everything.
    fn metadata(&self, topics: &HashMap<String, i32>, names: Vec<TopicName>) -> Outcome<MetadataResponse> {
        let (host, port) = self.address.rsplit_once(':').ok_or("the address has no port")?;
        let broker = MetadataResponseBroker::default()
            .with_node_id(BrokerId(1))
            .with_host(StrBytes::from_string(host.to_owned()))
            .with_port(port.parse()?);
        let partition = |index| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(1))
                .with_replica_nodes(vec![BrokerId(1)])
                .with_isr_nodes(vec![BrokerId(1)])
        };
        let topic = |name: TopicName| {
            let count = topics.get(name.as_str()).copied().unwrap_or(1);
            let partitions = (0..count).map(partition).collect();
            MetadataResponseTopic::default().with_name(Some(name)).with_partitions(partitions)
        };
        Ok(MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_controller_id(BrokerId(1))
            .with_topics(names.into_iter().map(topic).collect()))
    }
}

/// Sends answers, those of a connection that follow each other together. Who went away gets none.
fn send(answers: Vec<Answer>) {
    let mut answers = answers.into_iter().peekable();
    while let Some((to, mut bytes)) = answers.next() {
        while let Some((_, more)) = answers.next_if(|(next, _)| Arc::ptr_eq(next, &to)) {
            bytes.extend_from_slice(&more);
        }
        let _ = (&*to).write_all(&bytes);
    }
}

fn encoded<R: Encodable + HeaderVersion>(id: i32, version: i16, response: &R) -> Outcome<Vec<u8>> {
    let mut frame = bytes::BytesMut::zeroed(4);
    ResponseHeader::default().with_correlation_id(id).encode(&mut frame, R::header_version(version))?;
    response.encode(&mut frame, version)?;
    let length = u32::try_from(frame.len() - 4)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame.to_vec())
}

/// What a Produce request of version 8 holds, and the answer to it.
struct Produced<'a> {
    batches: Vec<&'a [u8]>,
    answer: Vec<u8>,
}

/// Takes a Produce request apart. `None` where it is none, or a batch is not what its CRC says.
fn produce(frame: &[u8]) -> Option<Produced<'_>> {
    let mut rest = frame.get(4..)?;
    let mut answer = vec![0; 4];
    answer.extend_from_slice(take(&mut rest, 4)?);
    // Client id, no transaction, acks and timeout.
    string(&mut rest)?;
    take(&mut rest, 2 + 2 + 4)?;
    let topics = number(&mut rest)?;
    answer.extend_from_slice(&topics.to_be_bytes());
    let mut batches = Vec::new();
    for _ in 0..topics {
        answer.extend_from_slice(string(&mut rest)?);
        let partitions = number(&mut rest)?;
        answer.extend_from_slice(&partitions.to_be_bytes());
        for _ in 0..partitions {
            let partition = number(&mut rest)?;
            let size = usize::try_from(number(&mut rest)?).ok()?;
            let batch = take(&mut rest, size)?;
            let (crc, checked) = (batch.get(17..21)?, batch.get(21..)?);
            if crc32c(checked).to_be_bytes() != crc {
                return None;
            }
            batches.push(batch);
            // No error; offset, append time and log start; no errors of records, no message.
            answer.extend_from_slice(&partition.to_be_bytes());
            answer.extend_from_slice(&[0; 2 + 8 + 8 + 8 + 4]);
            answer.extend_from_slice(&[0xff; 2]);
        }
    }
    answer.extend_from_slice(&[0; 4]);
    let length = answer.len() as u32 - 4;
    answer[..4].copy_from_slice(&length.to_be_bytes());
    Some(Produced { batches, answer })
}

/// Unlike `crc_fast::checksum`, this call is not inlined, so it is fast in an unoptimized build of the benchmark too.
pub fn crc32c(bytes: &[u8]) -> u32 {
    static PARAMS: LazyLock<CrcParams> = LazyLock::new(|| {
        CrcParams::new("CRC-32C", 32, 0x1edc_6f41, 0xffff_ffff, true, 0xffff_ffff, 0xe306_9283)
    });
    crc_fast::checksum_with_params(*PARAMS, bytes) as u32
}

fn take<'a>(rest: &mut &'a [u8], size: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(size)?;
    *rest = left;
    Some(taken)
}

fn number(rest: &mut &[u8]) -> Option<i32> {
    take(rest, 4)?.first_chunk::<4>().map(|bytes| i32::from_be_bytes(*bytes))
}

/// A string with its length.
fn string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::from(u16::from_be_bytes(*rest.first_chunk::<2>()?));
    take(rest, 2 + length)
}

const _: () = assert!(COMMIT_BYTES.is_multiple_of(BLOCK) && LOG_BYTES.is_multiple_of(COMMIT_BYTES as u64));

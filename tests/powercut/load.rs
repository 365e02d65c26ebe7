//! Producers that append until the broker is gone, and remember what it has acknowledged.

use crate::model::{COMPACTED, LARGE, MANY, REUSING, ROLLING, SPREAD, Sent, Topic};
use crate::mover::{Mover, Moves};
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::client::{Client, decode, frame, read_frame};
use ringlog_tests::drive::disk::Disk;
use ringlog_tests::requests::{PRODUCE, batch, produce, produced};
use ringlog_tests::rng::Rng;
use std::collections::VecDeque;
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::thread::{self, JoinHandle};

const RECORD_BYTES: usize = 1024;
/// A batch counts as this many more bytes of progress, so that a load of small batches ends too.
const BATCH_WEIGHT: usize = 16 << 10;

/// Each record is a slice of this from a random position, so that stale or misplaced sectors differ from the right ones.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| Rng::new(0).bytes(1 << 20));

/// The requests of one producer.
pub struct Shape {
    topic: &'static Topic,
    /// Records per batch: one of these ranges, then a number in it.
    records: &'static [Range<usize>],
    partitions_per_request_max: usize,
    in_flight_max: usize,
}

/// Mostly large batches. The small ones in between share blocks with them.
const STREAM: Shape = Shape {
    topic: &LARGE,
    records: &[1..4, 256..400, 256..900, 890..893],
    partitions_per_request_max: 1,
    in_flight_max: 5,
};
const OVERWRITE: Shape = Shape { topic: &REUSING, ..STREAM };
/// Medium batches, with several MiB in flight.
const DEEP: Shape =
    Shape { topic: &LARGE, records: &[60..70, 64..128], partitions_per_request_max: 2, in_flight_max: 64 };
const ANY_SIZE: Shape = Shape {
    topic: &ROLLING,
    records: &[1..2, 2..16, 16..128, 128..400],
    partitions_per_request_max: 2,
    in_flight_max: 3,
};
const SMALL: Shape =
    Shape { topic: &ROLLING, records: &[1..2, 1..16], partitions_per_request_max: 3, in_flight_max: 5 };
const WIDE: Shape =
    Shape { topic: &MANY, records: &[1..2, 1..4], partitions_per_request_max: 30, in_flight_max: 2 };
/// Small and medium batches for many partitions, with enough in flight to saturate a slow drive.
pub const SATURATING: Shape = Shape {
    topic: &SPREAD,
    records: &[1..4, 1..4, 8..24],
    partitions_per_request_max: 16,
    in_flight_max: 16,
};
const KEYED: Shape = Shape {
    topic: &COMPACTED,
    records: &[1..4, 16..128, 256..400],
    partitions_per_request_max: 2,
    in_flight_max: 3,
};

/// A name, and producers that run together. A topic has one at most, so that the order of its batches is known.
pub type Mix = (&'static str, &'static [Shape]);

pub const ONLY_LARGE: Mix = ("large", &[STREAM]);
pub const MIXES: &[Mix] = &[
    ONLY_LARGE,
    ("large+small", &[STREAM, SMALL]),
    ("large+any", &[STREAM, ANY_SIZE]),
    ("large+any+wide", &[STREAM, ANY_SIZE, WIDE]),
    ("deep+small", &[DEEP, SMALL]),
    ("small+wide", &[SMALL, WIDE]),
    ("reusing", &[OVERWRITE]),
    ("reusing+small", &[OVERWRITE, SMALL]),
    ("reusing+any", &[OVERWRITE, ANY_SIZE]),
    ("reusing+large", &[OVERWRITE, STREAM]),
];
pub const ONLY_KEYED: Mix = ("keyed", &[KEYED]);
pub const KEYED_MIXES: &[Mix] =
    &[ONLY_KEYED, ("keyed+large", &[KEYED, STREAM]), ("keyed+small", &[KEYED, SMALL])];
pub const MOVING_MIXES: &[Mix] = &[
    ONLY_LARGE,
    ("large+any+wide", &[STREAM, ANY_SIZE, WIDE]),
    ("deep+small", &[DEEP, SMALL]),
    ("reusing+small", &[OVERWRITE, SMALL]),
    ("keyed+any", &[KEYED, ANY_SIZE]),
    ("keyed+wide", &[KEYED, WIDE]),
];

/// Whether a mix writes to the compacted topic.
pub fn is_keyed((_, shapes): &Mix) -> bool {
    shapes.iter().any(|shape| shape.topic.name == COMPACTED.name)
}

/// Whether a mix writes to the topic that reuses its segments.
pub fn is_reusing((_, shapes): &Mix) -> bool {
    shapes.iter().any(|shape| shape.topic.name == REUSING.name)
}

/// Produces one large batch to that topic.
pub fn produce_for_reuse(client: &mut Client, rng: &mut Rng) -> Result<Sent, String> {
    const BYTES: usize = 800 << 10;
    let batch =
        batch(&[&NOISE[rng.below(NOISE.len() - BYTES)..][..BYTES]], ringlog_platform::clock::wall_ms(), None);
    match client.produce(REUSING.name, 0, batch.clone()) {
        (0, offset) => Ok(Sent { topic: REUSING.name, partition: 0, batch, offset: Some(offset) }),
        (code, _) => Err(format!("{}-0: produce fails with error {code}", REUSING.name)),
    }
}

#[derive(Default)]
struct Shared {
    progress: AtomicUsize,
    is_draining: AtomicBool,
    moves: Moves,
}

/// Running producers.
pub struct Load {
    shared: Arc<Shared>,
    sockets: Vec<TcpStream>,
    threads: Vec<JoinHandle<Result<Vec<Sent>, String>>>,
}

impl Load {
    pub fn start(address: &str, shapes: &'static [Shape], disk: &Disk, rng: &mut Rng) -> Load {
        let mut load = Load { shared: Arc::default(), sockets: Vec::new(), threads: Vec::new() };
        for shape in shapes {
            let mut client = Client::connect(address);
            let is_idempotent = shape.topic.name != MANY.name && rng.below(2) == 0;
            load.sockets.push(client.stream.try_clone().expect("a socket can be cloned"));
            let producer = Producer {
                shape,
                id: is_idempotent.then(|| client.producer_id()),
                sequences: vec![0; shape.topic.partitions],
                client,
                rng: Rng::new(rng.next_u64()),
                sent: Vec::new(),
                in_flight: VecDeque::new(),
            };
            let (shared, disk) = (Arc::clone(&load.shared), disk.clone());
            load.threads.push(thread::spawn(move || producer.run(&shared, &disk)));
        }
        load
    }

    /// Also moves the partitions of these producers between the data directories.
    pub fn start_mover(&mut self, address: &str, shapes: &[Shape], disk: &Disk, rng: &mut Rng) {
        let client = Client::connect(address);
        self.sockets.push(client.stream.try_clone().expect("a socket can be cloned"));
        let topics = shapes.iter().map(|shape| shape.topic).collect();
        let mover = Mover { client, topics, rng: Rng::new(rng.next_u64()) };
        let (shared, disk) = (Arc::clone(&self.shared), disk.clone());
        let run = move || mover.run(&shared.moves, &shared.is_draining, &disk).map(|()| Vec::new());
        self.threads.push(thread::spawn(run));
    }

    pub fn completed_moves(&self) -> usize {
        self.shared.moves.completed.load(Relaxed)
    }

    pub fn is_moving(&self) -> bool {
        self.shared.moves.is_moving.load(Relaxed)
    }

    /// Whether any thread has ended.
    pub fn is_broken(&self) -> bool {
        self.running() < self.threads.len()
    }

    /// Acknowledged bytes, plus [`BATCH_WEIGHT`] for each batch.
    pub fn progress(&self) -> usize {
        self.shared.progress.load(Relaxed)
    }

    /// The number of threads that have not ended.
    pub fn running(&self) -> usize {
        self.threads.iter().filter(|thread| !thread.is_finished()).count()
    }

    /// Sends no more requests. Each producer ends with its last response.
    pub fn drain(&self) {
        self.shared.is_draining.store(true, Relaxed);
    }

    /// Ends the producers once they have read the responses that have arrived.
    pub fn finish(self) -> Result<Vec<Sent>, String> {
        for socket in &self.sockets {
            let _ = socket.shutdown(Shutdown::Both);
        }
        let mut sent = Vec::new();
        for thread in self.threads {
            sent.extend(thread.join().expect("the producer does not panic")?);
        }
        Ok(sent)
    }
}

struct Producer {
    shape: &'static Shape,
    /// Id and epoch, if it is idempotent.
    id: Option<(i64, i16)>,
    sequences: Vec<i32>,
    client: Client,
    rng: Rng,
    sent: Vec<Sent>,
    /// The batches of each request without a response, as indexes into `sent`.
    in_flight: VecDeque<Range<usize>>,
}

impl Producer {
    fn run(mut self, shared: &Shared, disk: &Disk) -> Result<Vec<Sent>, String> {
        let mut is_open = true;
        loop {
            while is_open && self.in_flight.len() < self.shape.in_flight_max {
                is_open = !shared.is_draining.load(Relaxed) && self.send();
            }
            let Some(request) = self.in_flight.pop_front() else { break };
            let Ok(response) = read_frame(&mut self.client.stream) else { break };
            let results = produced(&decode::<ProduceRequest>(response, PRODUCE).1);
            assert_eq!(results.len(), request.len(), "one result for each batch");
            for (sent, (code, offset)) in self.sent[request].iter_mut().zip(results) {
                if code == 0 {
                    sent.offset = Some(offset);
                    shared.progress.fetch_add(sent.batch.len() + BATCH_WEIGHT, Relaxed);
                } else if disk.is_on() {
                    return Err(format!(
                        "{}-{}: produce fails with error {code}",
                        sent.topic, sent.partition
                    ));
                }
            }
        }
        Ok(self.sent)
    }

    /// Sends one request, and returns whether the connection is still open.
    fn send(&mut self) -> bool {
        let Shape { topic, records, partitions_per_request_max, .. } = self.shape;
        let (first_batch, first_partition) = (self.sent.len(), self.rng.below(topic.partitions));
        let mut parts = Vec::new();
        for step in 0..=self.rng.below(*partitions_per_request_max) {
            let partition = (first_partition + step) % topic.partitions;
            let range = &records[self.rng.below(records.len())];
            let count = range.start + self.rng.below(range.len());
            let value = |_| &NOISE[self.rng.below(NOISE.len() - RECORD_BYTES)..][..RECORD_BYTES];
            let values: Vec<&[u8]> = (0..count).map(value).collect();
            let producer = self.id.map(|(id, epoch)| (id, epoch, self.sequences[partition]));
            self.sequences[partition] += count as i32;
            let batch = if topic.name == COMPACTED.name {
                keyed_batch(&values, producer, &mut self.rng)
            } else {
                batch(&values, ringlog_platform::clock::wall_ms(), producer)
            };
            parts.push((topic.name, partition as i32, batch.clone()));
            self.sent.push(Sent { topic: topic.name, partition, batch, offset: None });
        }
        self.in_flight.push_back(first_batch..self.sent.len());
        self.client.send_raw(&frame(&produce(-1, &parts), PRODUCE, 0)).is_ok()
    }
}

/// A fifth of the records are tombstones. Low keys change all the time, and high ones stay in old segments.
fn keyed_batch(values: &[&[u8]], producer: Option<(i64, i16, i32)>, rng: &mut Rng) -> Bytes {
    let mut batch = BatchBuilder::new(if values.len() < 32 { Codec::Lz4 } else { Codec::None });
    if let Some((id, epoch, sequence)) = producer {
        batch = batch.producer(id, epoch, sequence);
    }
    for value in values {
        let keys = 4 << rng.below(11);
        let key = rng.below(keys).to_be_bytes();
        batch.push(ringlog_platform::clock::wall_ms(), Some(&key), (rng.below(5) > 0).then_some(*value), &[]);
    }
    batch.build(0, -1).into()
}

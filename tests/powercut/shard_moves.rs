//! Makes the balancer move a partition between shards, and cuts the power during the move or soon after it.

use crate::broker::Broker;
use crate::model::{MANY, Sent};
use kafka_protocol::messages::ProduceRequest;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use ringlog_tests::broker::PATIENCE;
use ringlog_tests::client::{Client, decode, frame};
use ringlog_tests::drive::disk::{Disk, Trigger};
use ringlog_tests::requests::{PRODUCE, batch, produce, produced};
use ringlog_tests::rng::Rng;

pub const SHARDS: usize = 3;
pub const SETTINGS: [&str; 3] =
    ["ringlog.balance.delay.ms=0", "ringlog.balance.rest.ms=0", "ringlog.balance.shard.cpu.percent=0"];
const NOT_LEADER: i16 = 6;
/// Somewhat more than a move takes.
const FLUSHES_MAX: usize = 24;

/// Writes to partitions of the first shard until the power fails. Returns the batches, and whether a move was in progress then.
pub fn load(broker: &Broker<'_>, disk: &Disk, rng: &mut Rng) -> Result<(Vec<Sent>, bool), String> {
    let mut client = Client::connect(&broker.address);
    let ((id, epoch), deadline_ms) = (client.producer_id(), monotonic_ms() + PATIENCE.as_millis() as u64);
    let (mut busy, mut sequences, mut sent) = (Vec::new(), vec![0; MANY.partitions], Vec::new());
    let (mut is_armed, mut appended) = (false, 0.0);
    loop {
        let partition =
            if busy.len() < SHARDS { rng.below(MANY.partitions) } else { busy[sent.len() % SHARDS] };
        let batch = batch(&[&rng.bytes(1_500)], wall_ms(), Some((id, epoch, sequences[partition])));
        let request = frame(&produce(-1, &[(MANY.name, partition as i32, batch.clone())]), PRODUCE, 0);
        let mut is_moving = false;
        let offset = loop {
            let response = client.send_raw(&request).and_then(|()| client.read_frame());
            match response.map(|it| produced(&decode::<ProduceRequest>(it, PRODUCE).1)[0]) {
                _ if monotonic_ms() > deadline_ms => return Err("no partition changes its shard".to_owned()),
                Ok((0, offset)) => break Some(offset),
                _ if !disk.is_on() => break None,
                Ok((NOT_LEADER, _)) => is_moving = true,
                other => return Err(format!("{}-{partition}: produce fails with {other:?}", MANY.name)),
            }
            if !std::mem::replace(&mut is_armed, true) {
                disk.arm(Trigger::Flush { skip: rng.below(FLUSHES_MAX), bytes: 1 });
            }
        };
        sent.push(Sent { topic: MANY.name, partition, batch, offset });
        sequences[partition] += 1;
        if offset.is_none() {
            return Ok((sent, is_moving));
        }
        if busy.len() < SHARDS && !is_armed {
            let now = broker.metric("ringlog_produce_records_total{shard=\"0\"}").unwrap_or(0.0);
            if now > std::mem::replace(&mut appended, now) && !busy.contains(&partition) {
                busy.push(partition);
            }
        }
    }
}

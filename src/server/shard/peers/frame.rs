//! The frames of a replication connection. Numbers are little-endian, except inside share and repair calls.
//!
//! ```text
//! frame                                                  entries, by kind
//!   0  length  u32, bytes behind this head                 1 fetch    slot u64, partition i32, topic 16 bytes,
//!   4  kind    u32                                                    leader epoch i32, last epoch i32,
//!   8  crc     u32, CRC-32 of bytes 0..8 and of what                  offset i64, durable end i64
//!              follows, but not of records: they have      2 leave    slot u64
//!              their own                                   3 ends     taken u64; then slot u64, end i64
//!  12  entries ...                                         4 marks    slot u64, watermark i64, log start i64
//!                                                          5 parted   slot u64, epoch i32, end i64, log start i64, log end i64
//!                                                          6 range    slot u64, log start i64, log end i64
//!                                                          7 refused  slot u64
//!                                                          8 records  one mark, then whole batches
//!                                                          9 damaged  slot u64, offset i64
//!                                                         10 starts   slot u64, log start i64
//!                                                         11 purge    slot u64, purge offset i64
//!                                                         12 call     see `call`
//!                                                         13 query    topic 16 bytes, partition i32
//!                                                         14 offsets  the same, then log start i64, watermark i64
//!                                                         15 share    see `ShareCall::encode`
//!                                                         16 seed     slot u64, offset i64, last epoch i32, producers
//!                                                         17 receipts slot u64, end i64
//!                                                         18 forward  shard u32, kind u32 (12, 15 or 19), its body
//!                                                         19 repair   see `RepairCall::encode`
//! ```

mod call;

use crate::telemetry::consumer_lag::OffsetRange;
use bytes::Bytes;
use ringlog_machine::base::limits::MESSAGE_BYTES_MAX;
use ringlog_machine::data_plane::call::Call;
use ringlog_machine::data_plane::call::repair::RepairCall;
use ringlog_machine::data_plane::call::share::ShareCall;
use ringlog_machine::data_plane::partition::{
    Ask, Broken, DurableEnd, FetchFrom, Head, Mark, PurgeOffset, Receipt, SeedResponse, Tell,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::seed::Seed;
use uuid::Uuid;
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes before the entries.
const HEAD_BYTES: usize = 12;
/// The most entries in one frame. A longer message is split.
pub(super) const ENTRIES_MAX: usize = 10_000;
/// The largest frame body: one batch of the largest size, or one read of smaller batches.
const LENGTH_MAX: usize = MESSAGE_BYTES_MAX as usize + (1 << 20);

const _: () = assert!(size_of::<Fetch>() * ENTRIES_MAX < LENGTH_MAX);

macro_rules! entry {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
        #[repr(C)]
        struct $name { $($field: $type),* }
    };
}

entry!(Fetch {
    slot: U64,
    partition: I32,
    topic: [u8; 16],
    leader_epoch: I32,
    last_epoch: I32,
    offset: I64,
    durable_end: I64
});
entry!(End { slot: U64, end: I64 });
entry!(Marked { slot: U64, high_watermark: I64, log_start: I64 });
entry!(Parted { slot: U64, epoch: I32, end: I64, log_start: I64, log_end: I64 });
entry!(Range { slot: U64, start: I64, end: I64 });
entry!(SeedHead { slot: U64, start: I64, last_epoch: I32 });
entry!(ForwardHead { shard: U32, kind: U32 });
entry!(Key { topic: [u8; 16], partition: I32 });
entry!(Offsets { key: Key, log_start: I64, high_watermark: I64 });

impl Key {
    fn of(key: &PartitionKey) -> Key {
        Key { topic: key.topic.into_bytes(), partition: key.partition.into() }
    }

    fn get(&self) -> PartitionKey {
        PartitionKey { topic: Uuid::from_bytes(self.topic), partition: self.partition.get() }
    }
}

impl Offsets {
    fn of((key, range): &(PartitionKey, OffsetRange)) -> Offsets {
        Offsets {
            key: Key::of(key),
            log_start: range.log_start.into(),
            high_watermark: range.high_watermark.into(),
        }
    }

    fn get(&self) -> (PartitionKey, OffsetRange) {
        let range =
            OffsetRange { log_start: self.log_start.get(), high_watermark: self.high_watermark.get() };
        (self.key.get(), range)
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Fetch = 1,
    Leave = 2,
    Ends = 3,
    Marks = 4,
    Parted = 5,
    Range = 6,
    Refused = 7,
    Records = 8,
    Damaged = 9,
    Starts = 10,
    PurgeOffset = 11,
    Call = 12,
    OffsetsRequest = 13,
    OffsetsResponse = 14,
    ShareCall = 15,
    Seed = 16,
    Receipts = 17,
    Forward = 18,
    RepairCall = 19,
}

/// The content of a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// From a follower.
    Ask(Ask),
    /// From a follower.
    Receipts(Vec<Receipt>),
    /// From a leader.
    Tell(Tell),
    /// From a leader: whole batches.
    Records(Head, &'a [u8]),
    /// From a leader.
    PurgeOffset(PurgeOffset),
    /// From a leader.
    Seed(SeedResponse),
    /// From the shard that has opened the connection.
    Call(Call),
    /// The same for another shard of the receiver.
    Forward(usize, Call),
    /// From a group coordinator: at most [`ENTRIES_MAX`] partitions.
    OffsetsRequest(Vec<PartitionKey>),
    /// The ranges of the requested partitions that the sender leads.
    OffsetsResponse(Vec<(PartitionKey, OffsetRange)>),
}

fn crc(length_and_kind: &[u8], entries: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(length_and_kind);
    hasher.update(entries);
    hasher.finalize()
}

/// Appends a frame whose body `write` appends, before `more` bytes of records.
fn put_frame(out: &mut Vec<u8>, kind: Kind, more: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD_BYTES]);
    write(out);
    let (head, body) = out[start..].split_at_mut(HEAD_BYTES);
    let length = u32::try_from(body.len() + more).expect("frames are bounded");
    head[..4].copy_from_slice(&length.to_le_bytes());
    head[4..8].copy_from_slice(&(kind as u32).to_le_bytes());
    let sum = crc(&head[..8], body);
    head[8..].copy_from_slice(&sum.to_le_bytes());
}

/// A frame with this body, before `more` bytes of records.
fn frame(kind: Kind, body: &[u8], more: usize) -> Bytes {
    let mut out = Vec::with_capacity(HEAD_BYTES + body.len());
    put_frame(&mut out, kind, more, |out| out.extend_from_slice(body));
    out.into()
}

/// As many frames as the entries need, in one buffer. Each begins with `prefix`.
fn frames<T: IntoBytes + Immutable>(
    kind: Kind,
    prefix: &[u8],
    mut entries: impl ExactSizeIterator<Item = T>,
) -> Bytes {
    let count = entries.len().div_ceil(ENTRIES_MAX).max(1);
    // `Bytes` allocates again for a vector with spare capacity.
    let mut out = Vec::with_capacity(count * (HEAD_BYTES + prefix.len()) + entries.len() * size_of::<T>());
    for _ in 0..count {
        put_frame(&mut out, kind, 0, |out| {
            out.extend_from_slice(prefix);
            entries.by_ref().take(ENTRIES_MAX).for_each(|entry| out.extend_from_slice(entry.as_bytes()));
        });
    }
    out.into()
}

/// Encodes a follower's message.
pub(super) fn ask(ask: &Ask) -> Bytes {
    match ask {
        Ask::Fetch(fetches) => {
            let entry = |fetch: &FetchFrom| Fetch {
                slot: fetch.slot.into(),
                partition: fetch.key.partition.into(),
                topic: fetch.key.topic.into_bytes(),
                leader_epoch: fetch.leader_epoch.into(),
                last_epoch: fetch.last_epoch.into(),
                offset: fetch.offset.into(),
                durable_end: fetch.durable_end.into(),
            };
            frames(Kind::Fetch, &[], fetches.iter().map(entry))
        }
        Ask::Leave(slots) => frames(Kind::Leave, &[], slots.iter().map(|slot| U64::from(*slot))),
        Ask::Damaged { slot, offset } => slot_offsets(Kind::Damaged, &[(*slot, *offset)]),
        Ask::Starts(starts) => slot_offsets(Kind::Starts, starts),
        Ask::Ends { taken, ends } => {
            let entry = |end: &DurableEnd| End { slot: end.slot.into(), end: end.end.into() };
            frames(Kind::Ends, U64::from(*taken).as_bytes(), ends.iter().map(entry))
        }
    }
}

pub(super) fn receipts(receipts: &[Receipt]) -> Bytes {
    slot_offsets(Kind::Receipts, receipts)
}

fn slot_offsets(kind: Kind, offsets: &[(u64, i64)]) -> Bytes {
    frames(kind, &[], offsets.iter().map(|&(slot, end)| End { slot: slot.into(), end: end.into() }))
}

fn decode_slot_offsets(body: &[u8]) -> Result<Vec<(u64, i64)>, Broken> {
    Ok(all::<End>(body)?.iter().map(|entry| (entry.slot.get(), entry.end.get())).collect())
}

fn marked(slot: u64, mark: Mark) -> Marked {
    Marked { slot: slot.into(), high_watermark: mark.high_watermark.into(), log_start: mark.log_start.into() }
}

/// Encodes a leader's message.
pub(super) fn tell(tell: &Tell) -> Bytes {
    match tell {
        Tell::Marks(marks) => frames(Kind::Marks, &[], marks.iter().map(|(slot, mark)| marked(*slot, *mark))),
        Tell::Parted { slot, epoch, end, log: (start, log_end) } => {
            let entry = Parted {
                slot: (*slot).into(),
                epoch: (*epoch).into(),
                end: (*end).into(),
                log_start: (*start).into(),
                log_end: (*log_end).into(),
            };
            frame(Kind::Parted, entry.as_bytes(), 0)
        }
        Tell::OutOfRange { slot, start, end } => {
            let entry = Range { slot: (*slot).into(), start: (*start).into(), end: (*end).into() };
            frame(Kind::Range, entry.as_bytes(), 0)
        }
        Tell::Refused { slot } => frame(Kind::Refused, U64::from(*slot).as_bytes(), 0),
    }
}

pub(super) fn purge_offset(PurgeOffset { slot, offset }: PurgeOffset) -> Bytes {
    frame(Kind::PurgeOffset, End { slot: slot.into(), end: offset.into() }.as_bytes(), 0)
}

pub(super) fn seed(SeedResponse { slot, seed }: &SeedResponse) -> Bytes {
    let head =
        SeedHead { slot: (*slot).into(), start: seed.start.into(), last_epoch: seed.last_epoch.into() };
    frame(Kind::Seed, &[head.as_bytes(), &seed.producers].concat(), 0)
}

fn decode_seed(body: &[u8]) -> Result<SeedResponse, Broken> {
    let (head, producers) = SeedHead::ref_from_prefix(body).map_err(|_| Broken)?;
    let seed =
        Seed { start: head.start.get(), last_epoch: head.last_epoch.get(), producers: producers.to_vec() };
    Ok(SeedResponse { slot: head.slot.get(), seed })
}

pub(super) fn call(call: &Call) -> Bytes {
    let (kind, body) = encode_call(call);
    frame(kind, &body, 0)
}

pub(super) fn forward(shard: usize, call: &Call) -> Bytes {
    let (kind, body) = encode_call(call);
    let head = ForwardHead {
        shard: u32::try_from(shard).expect("shards are few").into(),
        kind: (kind as u32).into(),
    };
    frame(Kind::Forward, &[head.as_bytes(), &body].concat(), 0)
}

fn encode_call(call: &Call) -> (Kind, Vec<u8>) {
    match call {
        Call::Share(call) => (Kind::ShareCall, call.encode().into()),
        Call::Repair(call) => (Kind::RepairCall, call.encode()),
        _ => (Kind::Call, call::encode(call)),
    }
}

fn decode_call(kind: u32, body: &[u8]) -> Result<Call, Broken> {
    match kind {
        12 => call::decode(body).ok_or(Broken),
        15 => ShareCall::decode(body).map(Call::Share).map_err(|_| Broken),
        19 => RepairCall::decode(body).map(Call::Repair).ok_or(Broken),
        _ => Err(Broken),
    }
}

pub(super) fn offsets_request(keys: &[PartitionKey]) -> Bytes {
    frame(Kind::OffsetsRequest, keys.iter().map(Key::of).collect::<Vec<_>>().as_bytes(), 0)
}

pub(super) fn offsets_response(ranges: &[(PartitionKey, OffsetRange)]) -> Bytes {
    frame(Kind::OffsetsResponse, ranges.iter().map(Offsets::of).collect::<Vec<_>>().as_bytes(), 0)
}

/// Encodes the header of a frame with this many bytes of records.
pub(super) fn records(head: Head, bytes: usize) -> Bytes {
    frame(Kind::Records, marked(head.slot, head.mark).as_bytes(), bytes)
}

/// Decodes the first frame and returns its size too. If the frame is incomplete, returns the size that it needs.
pub(super) fn next(bytes: &[u8]) -> Result<Result<(Message<'_>, usize), usize>, Broken> {
    let Some(head) = bytes.get(..HEAD_BYTES) else { return Ok(Err(HEAD_BYTES)) };
    let word = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
    let (length, kind, sum) = (word(0) as usize, word(4), word(8));
    if length > LENGTH_MAX {
        return Err(Broken);
    }
    let size = HEAD_BYTES + length;
    let Some(body) = bytes.get(HEAD_BYTES..size) else { return Ok(Err(size)) };
    let entries = if kind == Kind::Records as u32 { size_of::<Marked>().min(length) } else { length };
    if crc(&head[..8], &body[..entries]) != sum {
        return Err(Broken);
    }
    Ok(Ok((open(kind, body)?, size)))
}

/// Decodes the first frame and encodes it again, for the fuzz target. `None` if it is incomplete or malformed.
#[must_use]
pub fn reencode_replication_frame(bytes: &[u8]) -> Option<Vec<u8>> {
    let frame = match next(bytes).ok()?.ok()?.0 {
        Message::Ask(message) => ask(&message),
        Message::Receipts(message) => receipts(&message),
        Message::Tell(message) => tell(&message),
        Message::PurgeOffset(message) => purge_offset(message),
        Message::Seed(response) => seed(&response),
        Message::Call(message) => call(&message),
        Message::Forward(shard, message) => forward(shard, &message),
        Message::OffsetsRequest(keys) => offsets_request(&keys),
        Message::OffsetsResponse(ranges) => offsets_response(&ranges),
        Message::Records(head, batches) => return Some([&records(head, batches.len()), batches].concat()),
    };
    Some(frame.into())
}

fn all<T: FromBytes + Immutable + Unaligned>(bytes: &[u8]) -> Result<&[T], Broken>
where
    [T]: KnownLayout + FromBytes,
{
    <[T]>::ref_from_bytes(bytes).map_err(|_| Broken)
}

fn one<T: FromBytes + Immutable + KnownLayout + Unaligned>(bytes: &[u8]) -> Result<&T, Broken> {
    T::ref_from_bytes(bytes).map_err(|_| Broken)
}

fn mark(entry: &Marked) -> Mark {
    Mark { high_watermark: entry.high_watermark.get(), log_start: entry.log_start.get() }
}

fn open(kind: u32, body: &[u8]) -> Result<Message<'_>, Broken> {
    Ok(match kind {
        1 => {
            let fetch = |entry: &Fetch| FetchFrom {
                slot: entry.slot.get(),
                key: PartitionKey { topic: Uuid::from_bytes(entry.topic), partition: entry.partition.get() },
                leader_epoch: entry.leader_epoch.get(),
                offset: entry.offset.get(),
                last_epoch: entry.last_epoch.get(),
                durable_end: entry.durable_end.get(),
            };
            Message::Ask(Ask::Fetch(all::<Fetch>(body)?.iter().map(fetch).collect()))
        }
        2 => Message::Ask(Ask::Leave(all::<U64>(body)?.iter().map(|slot| slot.get()).collect())),
        3 => {
            let (taken, ends) = body.split_at_checked(size_of::<U64>()).ok_or(Broken)?;
            let end = |entry: &End| DurableEnd { slot: entry.slot.get(), end: entry.end.get() };
            let ends = all::<End>(ends)?.iter().map(end).collect();
            Message::Ask(Ask::Ends { taken: one::<U64>(taken)?.get(), ends })
        }
        4 => {
            let marks = all::<Marked>(body)?.iter().map(|entry| (entry.slot.get(), mark(entry)));
            Message::Tell(Tell::Marks(marks.collect()))
        }
        5 => {
            let entry = one::<Parted>(body)?;
            Message::Tell(Tell::Parted {
                slot: entry.slot.get(),
                epoch: entry.epoch.get(),
                end: entry.end.get(),
                log: (entry.log_start.get(), entry.log_end.get()),
            })
        }
        6 => {
            let entry = one::<Range>(body)?;
            let (start, end) = (entry.start.get(), entry.end.get());
            Message::Tell(Tell::OutOfRange { slot: entry.slot.get(), start, end })
        }
        7 => Message::Tell(Tell::Refused { slot: one::<U64>(body)?.get() }),
        8 => {
            let (entry, records) = body.split_at_checked(size_of::<Marked>()).ok_or(Broken)?;
            if records.is_empty() {
                return Err(Broken);
            }
            let entry = one::<Marked>(entry)?;
            Message::Records(Head { slot: entry.slot.get(), mark: mark(entry) }, records)
        }
        9 => {
            let entry = one::<End>(body)?;
            Message::Ask(Ask::Damaged { slot: entry.slot.get(), offset: entry.end.get() })
        }
        10 => Message::Ask(Ask::Starts(decode_slot_offsets(body)?)),
        11 => {
            let entry = one::<End>(body)?;
            Message::PurgeOffset(PurgeOffset { slot: entry.slot.get(), offset: entry.end.get() })
        }
        12 | 15 | 19 => Message::Call(decode_call(kind, body)?),
        13 if body.len() <= size_of::<Key>() * ENTRIES_MAX => {
            Message::OffsetsRequest(all::<Key>(body)?.iter().map(Key::get).collect())
        }
        14 => Message::OffsetsResponse(all::<Offsets>(body)?.iter().map(Offsets::get).collect()),

        16 => Message::Seed(decode_seed(body)?),
        17 => Message::Receipts(decode_slot_offsets(body)?),
        18 => {
            let (head, body) = ForwardHead::ref_from_prefix(body).map_err(|_| Broken)?;
            Message::Forward(head.shard.get() as usize, decode_call(head.kind.get(), body)?)
        }
        _ => return Err(Broken),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ringlog_machine::data_plane::call::Address;
    use ringlog_machine::data_plane::call::share::{Load, Route};

    const BATCHES: &[u8] = b"batches";

    fn words() -> Vec<(Vec<Bytes>, Message<'static>)> {
        let key = PartitionKey { topic: Uuid::from_u128(7), partition: 3 };
        let fetch =
            FetchFrom { slot: 1, key, leader_epoch: 4, offset: 1 << 40, last_epoch: -1, durable_end: -1 };
        let mark = Mark { high_watermark: 9, log_start: 2 };
        let asks = [
            Ask::Fetch(vec![fetch, FetchFrom { slot: 2, ..fetch }]),
            Ask::Leave(vec![1, 2]),
            Ask::Damaged { slot: 1, offset: 8 },
            Ask::Ends { taken: 5, ends: vec![] },
            Ask::Ends { taken: 5, ends: vec![DurableEnd { slot: 1, end: 8 }] },
            Ask::Starts(vec![(1, 2), (2, 1 << 40)]),
        ];
        let tells = [
            Tell::Marks(vec![(1, mark), (2, mark)]),
            Tell::Parted { slot: 1, epoch: 3, end: 8, log: (2, 9) },
            Tell::OutOfRange { slot: 1, start: 2, end: 9 },
            Tell::Refused { slot: 1 },
        ];
        let head = Head { slot: 6, mark };
        let sent = vec![records(head, BATCHES.len()), Bytes::from_static(BATCHES)];
        let asks = asks.into_iter().map(|word| (vec![ask(&word)], Message::Ask(word)));
        let tells = tells.into_iter().map(|word| (vec![tell(&word)], Message::Tell(word)));
        let ranges = vec![(key, OffsetRange { log_start: 2, high_watermark: 1 << 40 })];
        let route = Route { from: Address { node: 1, shard: 2 }, coordinator: 3, group: "g".into() };
        let load = Call::Share(ShareCall::Load(route, vec![Load { key, leader_epoch: 4, ticket: 5 }]));
        let response =
            SeedResponse { slot: 1, seed: Seed { start: 9, last_epoch: 2, producers: vec![3; 6] } };
        let others = [
            (vec![seed(&response)], Message::Seed(response)),
            (vec![forward(3, &load)], Message::Forward(3, load.clone())),
            (vec![call(&load)], Message::Call(load)),
            (vec![receipts(&[(1, 2)])], Message::Receipts(vec![(1, 2)])),
            (vec![offsets_request(&[key])], Message::OffsetsRequest(vec![key])),
            (vec![offsets_response(&ranges)], Message::OffsetsResponse(ranges)),
        ];
        asks.chain(tells).chain(others).chain([(sent, Message::Records(head, BATCHES))]).collect()
    }

    #[test]
    fn what_is_said_is_heard_however_it_comes() {
        for (frames, word) in words() {
            let all = frames.concat();
            for there in 0..all.len() {
                let need = next(&all[..there]).unwrap().unwrap_err();
                assert!(need > there && need <= all.len());
            }
            assert_eq!(next(&all).unwrap().unwrap(), (word, all.len()));
        }
    }

    #[test]
    fn much_is_said_in_several_frames() {
        let slots: Vec<u64> = (0..25_000).collect();
        let (bytes, mut at, mut heard) = (ask(&Ask::Leave(slots.clone())), 0, Vec::new());
        assert_eq!(bytes.len(), 3 * HEAD_BYTES + size_of_val(&slots[..]));
        while let Ok((Message::Ask(Ask::Leave(some)), size)) = next(&bytes[at..]).unwrap() {
            heard.extend(some);
            at += size;
        }
        assert_eq!(heard, slots);
    }

    proptest! {
        #[test]
        fn damage_is_found_or_does_no_harm(which in 0..15usize, at in 0..64usize, flip in 1..255u8) {
            let (frames, word) = words().swap_remove(which);
            let mut all = frames.concat();
            let entries = frames[0].len();
            let at = at % entries;
            all[at] ^= flip;
            // More may be waited for, nothing is heard.
            let heard = next(&all);
            prop_assert!(!matches!(heard, Ok(Ok(_))), "{word:?} was heard as {heard:?}");
        }
    }
}

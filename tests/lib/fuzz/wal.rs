//! The WAL: frames, file and commit headers, and the scan that decides where a damaged log ends.

use super::{put_crc_of_rest, put_u32, seed};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::HEADER_BYTES;
use ringlog_storage::disk::BLOCK;
use ringlog_storage::wal::Frame;
use ringlog_storage::wal::format::{
    COMMIT_HEAD, CommitInfo, FileUse, open_commit, open_own_commit, seal_commit, seal_frames,
};
use ringlog_storage::wal::scan::{Found, decide, find_commits};
use uuid::Uuid;

/// The values of the input's first byte.
const FRAMES: u8 = 0;
const FILE_HEAD: u8 = 1;
const COMMIT: u8 = 2;
const SCAN: u8 = 3;

const FILE: FileUse =
    FileUse { generation: 1, use_id: 2, sequence: 3, file_bytes: 1 << 20, first_lsn: 1, shard: 0 };
const POSITION: u64 = BLOCK as u64;
const CRC_AT: usize = 8;
const SCAN_COMMITS_MAX: usize = 12;

pub(super) fn run(input: &[u8]) -> bool {
    let [part, bytes @ ..] = input else { return false };
    match part % 4 {
        FRAMES => frames(bytes),
        FILE_HEAD => file_head(bytes),
        COMMIT => commit(bytes),
        _ => scan(bytes),
    }
}

/// The body of a commit.
fn frames(body: &[u8]) -> bool {
    let frames: Vec<_> = Frame::decode_all(body).collect();
    assert!(frames.iter().map(|(_, frame)| frame.encoded_len()).sum::<usize>() <= body.len());
    for (key, frame) in &frames {
        assert!(Frame::decode_all(&encode(key, frame)).eq([(*key, *frame)]));
    }
    // This form of commit leaves large batches to their own checksums, so it parses the frames to find them.
    let (mut commit, info) = unsealed(body, frames.len() as u32);
    seal_frames(&mut commit, &FILE, &info);
    assert!(open_commit(&commit, &FILE, POSITION).is_none_or(|opened| opened == info));
    !frames.is_empty()
}

fn encode(key: &PartitionKey, frame: &Frame<'_>) -> Vec<u8> {
    let mut bytes = vec![0; frame.encoded_len()];
    frame.encode(key, &mut bytes);
    bytes
}

fn unsealed(body: &[u8], frames: u32) -> (Vec<u8>, CommitInfo) {
    let info =
        CommitInfo { position: POSITION, first_lsn: 1, durable_lsn: 0, body_len: body.len() as u32, frames };
    (seed(&[0; COMMIT_HEAD], body), info)
}

fn file_head(bytes: &[u8]) -> bool {
    let mut head = bytes.to_vec();
    if let Some(head) = head.get_mut(..COMMIT_HEAD) {
        put_crc_of_rest(head, CRC_AT);
    }
    let Some(file) = FileUse::decode(&head) else { return false };
    assert_eq!(FileUse::decode(&file.encode()), Some(file));
    true
}

/// A commit with any header.
fn commit(bytes: &[u8]) -> bool {
    let mut commit = bytes.to_vec();
    if let Some((head, rest)) = bytes.split_first_chunk::<COMMIT_HEAD>() {
        let body_len = u32::from_le_bytes([head[56], head[57], head[58], head[59]]) as usize;
        let covered = [&head[24..32], &head[CRC_AT + 4..], &rest[..body_len.min(rest.len())]].concat();
        put_u32(&mut commit, CRC_AT, crc32fast::hash(&covered));
    }
    let Some(info) = open_own_commit(&commit, FILE.generation, POSITION) else { return false };
    let last = COMMIT_HEAD + info.body_len as usize - 1;
    commit[last] ^= 1;
    assert_eq!(open_own_commit(&commit, FILE.generation, POSITION), None, "damage is detected");
    true
}

/// Writes a log, damages it, and compares the scan with a model. Three bytes describe a commit: its number of frames, how
/// far durability lagged, and which byte of its header is damaged, if it has such a byte.
fn scan(bytes: &[u8]) -> bool {
    let mut file = FILE.encode();
    let (mut next_lsn, mut durable, mut first_lost) = (1u64, 0, None);
    for [frames, lag, damaged] in bytes.as_chunks::<3>().0.iter().take(SCAN_COMMITS_MAX) {
        let info = CommitInfo {
            position: file.len() as u64,
            first_lsn: next_lsn,
            durable_lsn: (next_lsn - 1).saturating_sub(u64::from(lag % 8)),
            body_len: 0,
            frames: u32::from(frames % 4),
        };
        let mut block = vec![0; BLOCK];
        seal_commit(&mut block, &FILE, &info);
        match block[..COMMIT_HEAD].get_mut(usize::from(*damaged)) {
            Some(byte) => {
                *byte ^= 1;
                first_lost = first_lost.or((info.frames > 0).then_some(next_lsn));
            }
            None => durable = durable.max(info.durable_lsn),
        }
        file.extend_from_slice(&block);
        next_lsn += u64::from(info.frames);
    }
    let end = first_lost.unwrap_or(next_lsn) - 1;
    let expected = if end < durable { Err(end + 1) } else { Ok(end) };
    let found = find_commits(&file, &FILE).into_iter().map(|info| Found { file: 0, info }).collect();
    let result = decide(found, 0, 0).map(|replay| replay.end).map_err(|damage| damage.first_missing);
    assert_eq!(result, expected, "a torn tail is truncated, and lost durable frames are reported");
    result.is_ok()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let key = PartitionKey { topic: Uuid::from_u128(7), partition: 1 };
    let header = &[2; HEADER_BYTES];
    let frames = [
        Frame::Append { segment: 0, position: 0, batch: (header, &[3; 1_100]) },
        Frame::LogStart { start: 1 },
        Frame::Delete,
        Frame::BlockImage { segment: 0, position: 4_096, bytes: b"image" },
        Frame::Roll { segment: 8 },
        Frame::Truncate { segment: 8, position: 3, end: 17, max_timestamp: -1, producers: b"" },
        Frame::Restart { start: 20 },
        Frame::Seed { start: 20, last_epoch: 0, producers: &[1, 0, 0, 0, 0, 0] },
        Frame::EpochStart { epoch: 7, start: 20 },
        Frame::HighWatermark { offset: 21 },
        Frame::Reference { segment: 8, position: 5, crc: 77, header },
        Frame::InMemory { counts: true },
        Frame::QuorumDurability,
        Frame::Direct { segment: 0, position: 0, headers: header, last_block: b"last block" },
        Frame::Direct { segment: 0, position: 0, headers: &[2; 2 * HEADER_BYTES], last_block: b"last block" },
        Frame::PurgeOffset { offset: 9 },
    ];
    let mut bodies: Vec<Vec<u8>> = frames.iter().map(|frame| encode(&key, frame)).collect();
    bodies.push(bodies[1..].concat());

    let mut seeds: Vec<Vec<u8>> = bodies.iter().map(|body| seed(&[FRAMES], body)).collect();
    let (mut commit, info) = unsealed(&bodies[1], 1);
    seal_frames(&mut commit, &FILE, &info);
    seeds.push(seed(&[COMMIT], &commit));
    seeds.push(seed(&[FILE_HEAD], &FILE.encode()[..COMMIT_HEAD]));
    seeds.push(seed(&[SCAN], &[1, 0, 255, 2, 0, 255, 0, 0, 255, 3, 0, 9, 1, 3, 255]));
    seeds
}

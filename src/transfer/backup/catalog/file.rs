//! The catalog's files: one line of text, and then JSON.
//!
//! ```text
//! ringlog-backup <format version> <CRC-32 of the file's name and the JSON, 8 hex digits>
//! ```

use super::PointInfo;
use aws_lc_rs::digest;
use ringlog_machine::tiered::objects::{FormatError, ObjectId, ObjectName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const MAGIC: &str = "ringlog-backup ";
const FORMAT_VERSION: u16 = 1;
const COMMITS: &str = "commits";
/// Keeps arithmetic on commit numbers from overflowing.
const COMMIT_MAX: u64 = 1 << 60;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Commit {
    /// Random, so that a writer recognizes its own commit after a lost response.
    pub writer: u64,
    pub cluster_id: String,
    /// Lists of the points before `points`, oldest first.
    pub pages: Vec<ObjectId>,
    pub points: Vec<PointInfo>,
    pub progress: Option<ObjectId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Root {
    /// A `Point` without its partitions.
    pub metadata: ObjectId,
    /// The number of partitions of each topic.
    pub counts: Vec<usize>,
    /// Lists of the partitions, in the order of the topics.
    pub partitions: Vec<ObjectId>,
}

/// Where a commit is stored.
#[must_use]
pub fn commit_name(version: u64) -> ObjectName {
    ObjectName::new(&format!("{COMMITS}/{version:020}")).expect("digits are valid")
}

pub(super) fn commit_directory() -> ObjectName {
    ObjectName::new(COMMITS).expect("letters are valid")
}

pub(super) fn commit_version(name: &ObjectName) -> Option<u64> {
    let version = name.as_str().rsplit_once('/')?.1.parse().ok()?;
    (version <= COMMIT_MAX && commit_name(version) == *name).then_some(version)
}

pub(super) fn to_json(value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}

/// The file with this name and JSON.
#[must_use]
pub fn seal(name: &ObjectName, json: &[u8]) -> Vec<u8> {
    [header(name, json).as_bytes(), json].concat()
}

/// Returns the value and its [`digest_of`].
pub(super) fn decode<T: DeserializeOwned>(
    name: &ObjectName,
    bytes: &[u8],
) -> Result<(T, Vec<u8>), FormatError> {
    let json = open(name, bytes)?;
    let value = serde_json::from_slice(json).map_err(|_| FormatError::Damaged("its contents are invalid"))?;
    Ok((value, digest_of(json)))
}

pub(super) fn digest_of(json: &[u8]) -> Vec<u8> {
    digest::digest(&digest::SHA256, json).as_ref().to_vec()
}

fn header(name: &ObjectName, json: &[u8]) -> String {
    let mut crc = crc32fast::Hasher::new();
    crc.update(name.as_str().as_bytes());
    crc.update(json);
    format!("{MAGIC}{FORMAT_VERSION} {:08x}\n", crc.finalize())
}

fn open<'a>(name: &ObjectName, bytes: &'a [u8]) -> Result<&'a [u8], FormatError> {
    let (first, json) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let version = || str::from_utf8(first).ok()?.strip_prefix(MAGIC)?.split_whitespace().next()?.parse().ok();
    match version() {
        None => Err(FormatError::Damaged("its header is missing")),
        Some(version) if version > FORMAT_VERSION => Err(FormatError::Newer(version)),
        Some(_) if first == header(name, json).as_bytes() => Ok(json),
        Some(_) => Err(FormatError::Damaged("its checksum does not match")),
    }
}

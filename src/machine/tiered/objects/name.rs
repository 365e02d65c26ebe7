//! The names of objects.

use std::fmt;

use serde::{Deserialize, Serialize};

const NAME_BYTES_MAX: usize = 255;
const DATA_DIRECTORY: &str = "data";

/// A path below the store's URL, which cannot leave it.
///
/// Its segments consist of `a-z`, `0-9`, `_`, `-` and `.`, and do not start with a dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName(String);

impl ObjectName {
    /// Returns `None` for an invalid name.
    pub fn new(name: &str) -> Option<ObjectName> {
        let is_valid = |segment: &str| {
            !segment.is_empty()
                && !segment.starts_with('.')
                && segment.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'.'))
        };
        (name.len() <= NAME_BYTES_MAX && name.split('/').all(is_valid)).then(|| ObjectName(name.to_owned()))
    }

    /// The name, with `/` between its segments.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Identifies anything that a commit introduces and garbage collection deletes. Ids sort as their names do.
///
/// It is serialized as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ObjectId {
    /// The version that the writer intends to replace. Only commit `version + 1` may introduce the object.
    pub version: u64,
    /// Distinguishes the objects of one version, also those of competing writers.
    pub random: u64,
}

impl ObjectId {
    /// The directory of all objects that have an id.
    pub fn directory() -> ObjectName {
        ObjectName(DATA_DIRECTORY.to_owned())
    }

    /// Where the object is stored.
    pub fn name(self) -> ObjectName {
        ObjectName(self.to_string())
    }

    /// The inverse of [`ObjectId::name`].
    pub fn parse(name: &str) -> Option<ObjectId> {
        let (version, random) = name.strip_prefix(DATA_DIRECTORY)?.strip_prefix('/')?.split_once('/')?;
        let id = ObjectId { version: version.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        (id.to_string() == name).then_some(id)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{DATA_DIRECTORY}/{:020}/{:016x}", self.version, self.random)
    }
}

impl From<ObjectId> for String {
    fn from(id: ObjectId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for ObjectId {
    type Error = &'static str;

    fn try_from(name: String) -> Result<ObjectId, Self::Error> {
        ObjectId::parse(&name).ok_or("invalid object name")
    }
}

/// Issues distinct ids.
#[derive(Debug)]
pub struct IdSource(u64);

impl IdSource {
    /// Every writer needs a different `seed`.
    pub fn new(seed: u64) -> IdSource {
        IdSource(seed)
    }

    /// An id for an object that commit `version + 1` will introduce.
    pub fn issue(&mut self, version: u64) -> ObjectId {
        // An odd step visits every value once. A large one keeps close seeds apart, and spreads names over S3's partitions.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        ObjectId { version, random: self.0 }
    }
}

//! Where archives are in the store.
//!
//! ```text
//! archives/<archive id>/<partition>/data/<version>/<random>    objects, pages and manifests
//! ```

use super::Remote;
use crate::objects::{Listed, ObjectId, ObjectName, StoreError, StoreReply, StoreRequest};
use std::fmt;
use uuid::Uuid;

const ARCHIVES: &str = "archives";

/// The directory of all archives.
pub fn all_archives() -> ObjectName {
    valid(ARCHIVES)
}

/// The directory of all partitions with this archive id.
pub fn directory(archive: Uuid) -> ObjectName {
    valid(&format!("{ARCHIVES}/{archive}"))
}

/// The inverse of [`Prefix::name`]. `None` for a name that Ringlog does not write.
pub fn parse(name: &ObjectName) -> Option<(Prefix, ObjectId)> {
    let mut parts = name.as_str().splitn(4, '/').skip(1);
    let prefix = Prefix { archive: parts.next()?.parse().ok()?, partition: parts.next()?.parse().ok()? };
    let id = ObjectId::parse(parts.next()?)?;
    (prefix.partition >= 0 && prefix.name(id) == *name).then_some((prefix, id))
}

pub(super) fn valid(name: &str) -> ObjectName {
    ObjectName::new(name).expect("ids and numbers make a valid name")
}

/// The directory of one partition's archive. The names in [`objects`](crate::objects) are relative to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    /// The archive id.
    pub archive: Uuid,
    /// The partition's index.
    pub partition: i32,
}

impl Prefix {
    /// The full name of an object, a page or a manifest.
    pub fn name(self, id: ObjectId) -> ObjectName {
        valid(&format!("{self}/{id}"))
    }

    /// Makes the relative names of a request full ones.
    pub fn request(self, mut request: StoreRequest) -> StoreRequest {
        let extend = |name: &mut ObjectName| *name = valid(&format!("{self}/{name}"));
        match &mut request {
            StoreRequest::Put { name, .. }
            | StoreRequest::PutIfAbsent { name, .. }
            | StoreRequest::Get { name, .. } => extend(name),
            StoreRequest::List { directory, after, .. } => {
                after.iter_mut().chain([directory]).for_each(extend)
            }
            StoreRequest::Delete { names } => names.iter_mut().for_each(extend),
        }
        request
    }

    /// Executes a request. Its names, and those of a listing, are relative.
    pub fn execute(self, remote: &mut Remote<'_>, request: StoreRequest) -> Result<StoreReply, StoreError> {
        let reply = remote(self.request(request))?;
        let StoreReply::Listed(page) = reply else { return Ok(reply) };
        let prefix = format!("{self}/");
        let relative = |listed: Listed| {
            Some(Listed { name: ObjectName::new(listed.name.as_str().strip_prefix(&prefix)?)?, ..listed })
        };
        Ok(StoreReply::Listed(page.into_iter().filter_map(relative).collect()))
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{ARCHIVES}/{}/{}", self.archive, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_spelling_that_ringlog_writes_is_parsed() {
        let prefix = Prefix { archive: Uuid::from_u128(1), partition: 7 };
        let id = ObjectId { version: 2, random: 3 };
        assert_eq!(parse(&prefix.name(id)), Some((prefix, id)));
        for (from, to) in [("archives", "other"), ("-", ""), ("/7/", "/07/"), ("/7/", "/-7/"), ("3", "3.bak")]
        {
            assert_eq!(parse(&valid(&prefix.name(id).as_str().replace(from, to))), None, "{to}");
        }
    }
}

//! Where archives are in the store.
//!
//! ```text
//! archives/<archive id>/<partition>/data/<version>/<random>    objects, pages and manifests
//! ```
//!
//! A version is three directories: millions, thousands and units. A file system cannot list from a name on, so with one
//! level every listing would read all versions.

use crate::tiered::objects::{ObjectId, ObjectName, StoreRequest};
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
    let parts: Vec<&str> = name.as_str().split('/').collect();
    let [_, archive, partition, _, ref version @ .., random] = parts[..] else { return None };
    let prefix = Prefix { archive: archive.parse().ok()?, partition: partition.parse().ok()? };
    let id =
        ObjectId { version: version.concat().parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
    (prefix.partition >= 0 && prefix.name(id) == *name).then_some((prefix, id))
}

pub(super) fn valid(name: &str) -> ObjectName {
    ObjectName::new(name).expect("ids and numbers make a valid name")
}

/// The directory of one partition's archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    /// The archive id.
    pub archive: Uuid,
    /// The partition's index.
    pub partition: i32,
}

impl Prefix {
    /// The full name of an object, a page or a manifest.
    pub fn name(self, ObjectId { version, random }: ObjectId) -> ObjectName {
        let (millions, thousands, units) = (version / 1_000_000, version / 1_000 % 1_000, version % 1_000);
        valid(&format!("{self}/data/{millions:014}/{thousands:03}/{units:03}/{random:016x}"))
    }

    /// Replaces the names that [`objects`](crate::tiered::objects) uses in a request by full ones.
    pub fn request(self, mut request: StoreRequest) -> StoreRequest {
        let extend = |name: &mut ObjectName| {
            *name = match ObjectId::parse(name.as_str()) {
                Some(id) => self.name(id),
                None => valid(&format!("{self}/{name}")),
            };
        };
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
    fn names_sort_by_version_and_a_directory_has_at_most_a_thousand_versions() {
        let prefix = Prefix { archive: Uuid::from_u128(1), partition: 7 };
        let ids =
            [0, 999, 1_000, 999_999, 1_002_003, u64::MAX].map(|version| ObjectId { version, random: 10 });
        let names = ids.map(|id| prefix.name(id));
        assert!(names.is_sorted());
        assert_eq!(names[4].as_str(), format!("{prefix}/data/00000000000001/002/003/000000000000000a"));
        assert_eq!(names.map(|name| parse(&name)), ids.map(|id| Some((prefix, id))));
    }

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

//! Object stores: a directory, or a bucket in a cloud. Every call blocks and makes one attempt, so none may run on a shard.

mod bucket;
mod directory;
mod location;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_machine::tiered::objects::{
    GET_BYTES_MAX, LIST_PAGE_MAX, Listed, ObjectName, Payload, StoreError, StoreErrorKind, StoreReply,
    StoreRequest,
};

pub use bucket::parse_s3_text;
pub use bucket::{Addressing, BucketOptions, Checksum, Credentials};
pub use location::{Cloud, Location};

/// Long copies, checksums and writes run in steps of this size. A shard that wakes on the same core waits for one.
pub const STEP_BYTES: usize = 256 << 10;

/// Takes the bytes of a step, and returns how long to wait before it.
pub type Pace = Arc<dyn Fn(usize) -> Duration + Send + Sync>;

/// Takes a transient error and the number of earlier retries. Waits, and returns whether to repeat the request.
type Retry<'a> = &'a dyn Fn(&StoreError, usize) -> bool;

/// Repeats one request for as long as `retry` allows.
pub fn retrying<T>(retry: Retry<'_>, request: impl Fn() -> Result<T, StoreError>) -> Result<T, StoreError> {
    let mut retries = 0;
    loop {
        match request() {
            Err(error) if error.is_retriable() && retry(&error, retries) => retries += 1,
            result => return result,
        }
    }
}

/// What the caller will do with a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Only read. Opening writes nothing.
    Read,
    /// Also write and delete. Opening writes nothing, because the store may be full.
    Prune,
    /// The same, and opening tests a write.
    Write,
    /// The same, and a missing directory is created if its parent exists.
    Create,
}

/// The operations of [`StoreRequest`], which has their contract.
trait Backend: Send + Sync {
    fn put(&self, name: &ObjectName, payload: &Payload, pace: Option<&Pace>) -> Result<(), StoreError>;
    fn put_if_absent(&self, name: &ObjectName, payload: &Payload) -> Result<(), StoreError>;
    fn get(&self, name: &ObjectName, range: Option<Range<u64>>) -> Result<Bytes, StoreError>;
    fn list(
        &self,
        directory: &ObjectName,
        after: Option<&ObjectName>,
        limit: usize,
    ) -> Result<Vec<Listed>, StoreError>;
    fn delete(&self, names: &[ObjectName]) -> Result<(), StoreError>;
    fn check_conditional_writes(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// An open store, which threads can share.
#[derive(Clone)]
pub struct Store {
    backend: Arc<dyn Backend>,
    url: Arc<str>,
    pace: Option<Pace>,
}

impl Store {
    /// Checks that the store exists, accepts the credentials and has the features that `access` needs.
    pub fn open(location: &Location, options: &BucketOptions, access: Access) -> Result<Store, StoreError> {
        Store::open_retrying(location, options, access, &|_, _| false)
    }

    /// Like [`Store::open`], but a failed request is repeated, without those before it.
    pub fn open_retrying(
        location: &Location,
        options: &BucketOptions,
        access: Access,
        retry: Retry<'_>,
    ) -> Result<Store, StoreError> {
        let backend: Arc<dyn Backend> = match location {
            Location::Directory(path) => {
                Arc::new(retrying(retry, || directory::Directory::open(path, access))?)
            }
            Location::Bucket { cloud, bucket, prefix } => {
                Arc::new(bucket::Bucket::open(*cloud, bucket, prefix, options, access, retry)?)
            }
        };
        Ok(Store { backend, url: location.to_string().into(), pace: None })
    }

    /// The same store, with a pace for large puts.
    pub fn paced(self, pace: Pace) -> Store {
        Store { pace: Some(pace), ..self }
    }

    /// Runs the check that otherwise precedes the first `PutIfAbsent`. After it, every write to a bucket is conditional.
    pub fn check_conditional_writes(&self) -> Result<(), StoreError> {
        self.backend.check_conditional_writes()
    }

    /// The URL, for messages.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Makes one attempt at a request.
    pub fn execute(&self, request: &StoreRequest) -> Result<StoreReply, StoreError> {
        let (backend, done) = (&self.backend, |()| StoreReply::Done);
        match request {
            StoreRequest::Put { name, payload } => {
                let pace = self.pace.as_ref().filter(|_| payload.bytes() > STEP_BYTES as u64);
                backend.put(name, payload, pace).map(done)
            }
            StoreRequest::PutIfAbsent { name, payload } => backend.put_if_absent(name, payload).map(done),
            StoreRequest::Get { range: Some(range), .. } if range.is_empty() => {
                Ok(StoreReply::Data(Bytes::new()))
            }
            StoreRequest::Get { name, range } => backend.get(name, range.clone()).map(StoreReply::Data),
            StoreRequest::List { directory, after, limit } => {
                backend.list(directory, after.as_ref(), LIST_PAGE_MAX.min(*limit)).map(StoreReply::Listed)
            }
            StoreRequest::Delete { names } => backend.delete(names).map(done),
        }
    }
}

fn invalid(message: impl Into<String>) -> StoreError {
    StoreError::new(StoreErrorKind::Invalid, message)
}

/// An empty buffer for reading `bytes` of an object.
fn read_buffer(name: &ObjectName, bytes: u64) -> Result<Vec<u8>, StoreError> {
    if bytes > GET_BYTES_MAX {
        return Err(invalid(format!("{name} has {bytes} bytes, above the limit of {GET_BYTES_MAX}")));
    }
    Ok(Vec::with_capacity(bytes as usize))
}

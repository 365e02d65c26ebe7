//! A store in a bucket of S3, Google Cloud Storage or Azure Blob Storage, through `object_store`.
//!
//! Checksums run on the calling threads. The runtime's own threads serve the connections and collect downloads.

mod azure;
mod credentials;
mod errors;
mod google;
mod http;
mod listing;
mod options;
mod paced;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures_lite::{StreamExt, stream};
use md5::{Digest, Md5};
use object_store::aws::AmazonS3;
use object_store::azure::MicrosoftAzure;
use object_store::gcp::GoogleCloudStorage;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutMode, PutOptions};
use ringlog_machine::tiered::objects::{Listed, ObjectName, Payload, StoreError, StoreErrorKind};
use tokio::runtime::{self, Runtime};

use super::{Access, Backend, Cloud, Pace, Retry, STEP_BYTES, invalid, read_buffer, retrying};
pub use credentials::Credentials;
use errors::{Refusal, explain};
use http::{ContentMd5, OtherBody};
pub use options::{Addressing, BucketOptions, Checksum};
use paced::PacedBody;

const THREADS_MAX: usize = 4;
/// The longest wait for a response, or for the next bytes of a download.
const SILENCE_S_MAX: u64 = 30;
/// A slower upload times out.
const UPLOAD_BYTES_PER_S_MIN: u64 = 64 << 10;
/// The most keys that every cloud lists in one request.
const KEYS_MAX: usize = 1_000;
/// The object with which writers test the server. It is created once, because a bucket may forbid or throttle overwrites
/// and deletions.
const PROBE: &str = "probe";
/// These exist only if the server has accepted an upload with a right CRC-64, or with a wrong one. Each has its own name,
/// because a server may refuse a taken name without looking at the checksum.
const CRC_PROBE: &str = "probe-crc64";
const CORRUPT_PROBE: &str = "probe-corrupt";

/// The library's client for one cloud.
#[async_trait]
trait Client: ObjectStore + PaginatedListStore {
    async fn obtain_credentials(&self) -> object_store::Result<()>;
}

#[async_trait]
impl Client for AmazonS3 {
    async fn obtain_credentials(&self) -> object_store::Result<()> {
        self.credentials().get_credential().await.map(drop)
    }
}

#[async_trait]
impl Client for GoogleCloudStorage {
    async fn obtain_credentials(&self) -> object_store::Result<()> {
        self.credentials().get_credential().await.map(drop)
    }
}

#[async_trait]
impl Client for MicrosoftAzure {
    async fn obtain_credentials(&self) -> object_store::Result<()> {
        self.credentials().get_credential().await.map(drop)
    }
}

pub(super) struct Bucket {
    cloud: Cloud,
    client: Box<dyn Client>,
    runtime: Runtime,
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    checksum: Checksum,
    has_conditional_writes: AtomicBool,
}

impl Bucket {
    pub(super) fn open(
        cloud: Cloud,
        bucket: &str,
        prefix: &str,
        options: &BucketOptions,
        access: Access,
        retry: Retry<'_>,
    ) -> Result<Bucket, StoreError> {
        let chosen = if cloud == Cloud::S3 { options.checksum } else { Some(Checksum::Md5) };
        let checksum =
            chosen.unwrap_or(if access == Access::Prune { Checksum::Md5 } else { Checksum::Crc64 });
        let client = options.client(cloud, bucket, checksum).map_err(invalid)?;
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().min(THREADS_MAX));
        let runtime = (runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name(cloud.scheme())
            .enable_all()
            .build())
        .map_err(|error| invalid(format!("cannot start the threads of the store's client: {error}")))?;
        let mut store = Bucket {
            cloud,
            client,
            runtime,
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            checksum,
            has_conditional_writes: false.into(),
        };
        retrying(retry, || store.check_access())?;
        if matches!(access, Access::Write | Access::Create) {
            if chosen.is_none() && !store.verifies_checksum(retry)? {
                store.checksum = Checksum::Md5;
                store.client = options.client(cloud, bucket, store.checksum).map_err(invalid)?;
            }
            store.create_probe(PROBE, retry)?;
        }
        Ok(store)
    }

    fn check_access(&self) -> Result<(), StoreError> {
        self.wait("", 0, self.client.obtain_credentials()).map_err(|error| {
            let message = "cannot obtain the credentials of a role (attach one to this host, or use other --credentials)";
            StoreError::new(error.kind, message)
        })?;
        let options = PaginatedListOptions { max_keys: Some(1), ..PaginatedListOptions::default() };
        self.wait(&self.action("open", ""), 0, self.client.list_paginated(Some(&self.prefix), options))
            .map(drop)
    }

    /// Tests a write, and returns the mode that the server accepts. A server checks permissions before conditions, so an
    /// existing probe passes too.
    fn create_probe(&self, name: &str, retry: Retry<'_>) -> Result<PutMode, StoreError> {
        let name = ObjectName::new(name).expect("the name is valid");
        let put = |mode: PutMode| match retrying(retry, || {
            self.upload(&name, &vec![b'1'].into(), mode.clone().into())
        }) {
            Err(error) if error.kind != StoreErrorKind::AlreadyExists => Err(error),
            _ => Ok(mode),
        };
        match put(PutMode::Create) {
            // Tiered storage works without conditional writes.
            Err(error) if error.kind == StoreErrorKind::Invalid => put(PutMode::Overwrite),
            result => result,
        }
    }

    /// Whether the server accepts an intact upload and refuses a corrupted one.
    fn verifies_checksum(&self, retry: Retry<'_>) -> Result<bool, StoreError> {
        let mut options = match self.create_probe(CRC_PROBE, retry) {
            Err(error) if error.kind == StoreErrorKind::Invalid => return Ok(false),
            mode => PutOptions::from(mode?),
        };
        options.extensions.insert(OtherBody(Bytes::from_static(b"0")));
        let path = self.path(&ObjectName::new(CORRUPT_PROBE).expect("the name is valid"));
        retrying(retry, || {
            self.wait(&self.action("write", CORRUPT_PROBE), 0, async {
                match self.client.put_opts(&path, Bytes::from_static(b"1").into(), options.clone()).await {
                    Err(error) if Refusal::of(&error).is_some_and(Refusal::is_throttling) => Err(error),
                    result => {
                        Ok(result.is_err_and(|error| Refusal::of(&error).is_some_and(|it| it.status == 400)))
                    }
                }
            })
        })
    }

    /// On a server that ignores the condition, two writers would overwrite each other's commits.
    fn check_condition(&self, probe: &ObjectName) -> Result<(), StoreError> {
        let put = || self.upload(probe, &vec![b'1'].into(), PutMode::Create.into());
        match put().and_then(|()| put()) {
            Err(error) if error.kind == StoreErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
            Ok(()) => Err(invalid(format!(
                "cannot {}: the server ignores {} (use one that supports conditional writes)",
                self.action("write to", ""),
                if self.cloud == Cloud::Google { "x-goog-if-generation-match" } else { "If-None-Match" }
            ))),
        }
    }

    fn path(&self, name: &ObjectName) -> Path {
        Path::parse(format!("{}{name}", self.prefix)).expect("the prefix and the name were validated")
    }

    fn action(&self, verb: &str, name: &str) -> String {
        format!("{verb} {}://{}/{}{name}", self.cloud.scheme(), self.bucket, self.prefix)
    }

    /// Blocks on [`with_timeout`].
    fn wait<T>(
        &self,
        action: &str,
        bytes: u64,
        step: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        self.runtime.block_on(with_timeout(action, bytes, step))
    }

    fn upload(
        &self,
        name: &ObjectName,
        payload: &Payload,
        mut options: PutOptions,
    ) -> Result<(), StoreError> {
        if self.checksum == Checksum::Md5 {
            let steps = payload.0.iter().flat_map(|piece| piece.chunks(STEP_BYTES));
            let digest =
                steps.inspect(|_| std::thread::yield_now()).fold(Md5::new(), Digest::chain_update).finalize();
            options
                .extensions
                .insert(ContentMd5(BASE64.encode(digest).parse().expect("Base64 is a valid header")));
        }
        let path = self.path(name);
        let put = self.client.put_opts(&path, payload.0.iter().cloned().collect(), options);
        let action = self.action("write", name.as_str());
        let Err(cause) = self.wait(&action, payload.bytes(), async { Ok(put.await) })? else { return Ok(()) };
        let mut error = explain(&action, &cause);
        // Some servers check their retention policy before the condition.
        if Refusal::of(&cause).is_some_and(|it| it.is_protected) {
            error.kind = StoreErrorKind::AlreadyExists;
        }
        Err(error)
    }
}

/// Runs one step of `action`, which uploads `bytes`.
async fn with_timeout<T>(
    action: &str,
    bytes: u64,
    step: impl Future<Output = object_store::Result<T>>,
) -> Result<T, StoreError> {
    let seconds = SILENCE_S_MAX + bytes / UPLOAD_BYTES_PER_S_MIN;
    match tokio::time::timeout(Duration::from_secs(seconds), step).await {
        Ok(result) => result.map_err(|error| explain(action, &error)),
        Err(_) => Err(StoreError::new(
            StoreErrorKind::Unavailable,
            format!("cannot {action}: no response for {seconds} s (check --endpoint and the network)"),
        )),
    }
}

impl Backend for Bucket {
    fn put(&self, name: &ObjectName, payload: &Payload, pace: Option<&Pace>) -> Result<(), StoreError> {
        let is_conditional = self.has_conditional_writes.load(Ordering::Relaxed);
        let mut options = PutOptions::from(if is_conditional { PutMode::Create } else { PutMode::Overwrite });
        if let Some(pace) = pace {
            options.extensions.insert(PacedBody(payload.clone(), Pace::clone(pace)));
        }
        match self.upload(name, payload, options) {
            // An earlier attempt may have lost only its response.
            Err(error) if error.kind == StoreErrorKind::AlreadyExists => match self.get(name, None) {
                Ok(stored) if stored.iter().eq(payload.0.iter().flatten()) => Ok(()),
                Err(unread) if unread.is_retriable() => Err(unread),
                _ => Err(error),
            },
            result => result,
        }
    }

    fn put_if_absent(&self, name: &ObjectName, payload: &Payload) -> Result<(), StoreError> {
        self.check_conditional_writes()?;
        self.upload(name, payload, PutMode::Create.into())
    }

    fn check_conditional_writes(&self) -> Result<(), StoreError> {
        if !self.has_conditional_writes.load(Ordering::Relaxed) {
            self.check_condition(&ObjectName::new(PROBE).expect("the name is valid"))?;
            self.has_conditional_writes.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn get(&self, name: &ObjectName, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let (action, path) = (self.action("read", name.as_str()), self.path(name));
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let response = self.wait(&action, 0, async {
            match self.client.get_opts(&path, options).await {
                // The object ends before the range starts.
                Err(error) if Refusal::of(&error).is_some_and(|it| it.status == 416) => Ok(None),
                result => result.map(Some),
            }
        })?;
        let Some(response) = response else { return Ok(Bytes::new()) };
        let mut buffer = read_buffer(name, response.range.end - response.range.start)?;
        let mut chunks = response.into_stream();
        // Beside the connection's task, a chunk wakes no thread, and is copied while it is in the CPU's cache.
        let download = self.runtime.spawn(async move {
            while let Some(chunk) = with_timeout(&action, 0, chunks.try_next()).await? {
                buffer.extend_from_slice(&chunk);
            }
            Ok::<Bytes, StoreError>(buffer.into())
        });
        self.runtime.block_on(download).expect("a download does not panic")
    }

    fn list(
        &self,
        directory: &ObjectName,
        after: Option<&ObjectName>,
        limit: usize,
    ) -> Result<Vec<Listed>, StoreError> {
        let (action, prefix) =
            (self.action("list", directory.as_str()), format!("{}{directory}/", self.prefix));
        let offset = after.map(|name| format!("{}{name}", self.prefix));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        let mut page = Vec::new();
        while page.len() < limit {
            options.max_keys = Some(KEYS_MAX.min(limit - page.len()));
            let response = self.wait(&action, 0, self.client.list_paginated(Some(&prefix), options))?;
            page.extend(response.result.objects.iter().filter_map(|object| {
                let name = ObjectName::new(object.location.as_ref().strip_prefix(&self.prefix)?)?;
                Some(Listed { name, bytes: object.size })
            }));
            // Only recent versions of Azure's API know an offset. A server that ignores it starts at the first name.
            page.drain(..page.iter().take_while(|object| Some(&object.name) <= after).count());
            if response.page_token.is_none() {
                break;
            }
            options =
                PaginatedListOptions { page_token: response.page_token, ..PaginatedListOptions::default() };
        }
        Ok(page)
    }

    fn delete(&self, names: &[ObjectName]) -> Result<(), StoreError> {
        let action = self.action("delete from", "");
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut deleted = self.client.delete_stream(stream::iter(paths).boxed());
        let mut is_unconfirmed = false;
        while let Some(result) = self.wait(&action, 0, async { Ok(deleted.next().await) })? {
            match result {
                Ok(_) => {}
                // In Azure's batches, the library reports a missing container and a missing object alike.
                Err(object_store::Error::NotFound { .. }) => is_unconfirmed = true,
                Err(error) => match explain(&action, &error) {
                    error if error.kind == StoreErrorKind::NotFound => {}
                    error => return Err(error),
                },
            }
        }
        if is_unconfirmed { self.check_access() } else { Ok(()) }
    }
}

/// Parses `text` as an error response, a listing and a credentials file, for fuzzing. Returns whether it is one of the last two.
pub fn parse_s3_text(text: &str) -> bool {
    let is_listing = listing::FORMATS.iter().any(|format| listing::checked(format, text).is_ok());
    std::hint::black_box(Refusal::parse(400, None, text));
    is_listing | credentials::parse_file(text, None).is_ok() | azure::is_credentials_file(text)
}

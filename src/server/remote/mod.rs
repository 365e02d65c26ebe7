//! The broker's object store for tiered storage, and the threads that use it. Neither a start nor a stop waits for them.
//!
//! A periodic *check* opens the store and looks for the cluster's marker. While checks fail, requests fail at once.
//!
//! | File | Contents |
//! |---|---|
//! | `settings` | parses `ringlog.remote.*` |
//! | `health` | when to check, and which error to report and log |
//! | `pace` | how long a shard's uploads wait between steps |

mod health;
pub(crate) mod pace;
pub mod settings;
#[cfg(test)]
mod tests;

use crate::clock::monotonic_ms;
use crate::host::workers::Pool;
use crate::logging;
use crate::runtime::oneshot;
use health::Health;
use ringlog_machine::cluster::config::RemoteConfig;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::data_plane::replica::archive::{ArchiveJob, ArchiveOutput, LogReader};
use ringlog_machine::tiered::archive::marker;
use ringlog_machine::tiered::archive::owner::NOT_THE_OWNER;
use ringlog_machine::tiered::objects::{StoreError, StoreErrorKind, StoreReply, StoreRequest};
use ringlog_platform::objects::{Access, BucketOptions, Location, Pace, Store};
use settings::for_broker;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use uuid::Uuid;

/// A longer check counts as an outage until it ends. A hung mount never returns an error.
pub(crate) const CHECK_TIMEOUT_MS: i32 = 10_000;
const NO_STORE: &str =
    "this broker has no object store (set remote.log.storage.system.enable and ringlog.remote.url)";

pub(crate) struct Remote {
    url: String,
    location: Location,
    options: BucketOptions,
    /// A client that can write is kept: a new one costs threads, certificates and several requests. A directory is
    /// opened for each check, because it may have been mounted again.
    client: OnceLock<Store>,
    state: Mutex<State>,
    /// Wakes the jobs that wait for the first check.
    checked: Condvar,
    checker: Pool,
    claimers: Pool,
    uploaders: Pool,
    readers: Pool,
    deleters: Pool,
    pub counters: Counters,
}

/// Totals of the jobs' requests since the start.
#[derive(Default)]
pub(crate) struct Counters {
    pub requests: AtomicU64,
    pub errors: AtomicU64,
    pub uploaded_bytes: AtomicU64,
    pub downloaded_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    /// The result of the last check.
    opened: Option<Result<Opened, StoreError>>,
    /// The marker that the last check looked for.
    wanted_marker: Option<Uuid>,
    /// An outage leaves it as it is.
    found_marker: Option<Uuid>,
    health: Health,
}

#[derive(Clone)]
struct Opened {
    store: Store,
    /// A store that is full or read-only still serves consumers.
    write_error: Option<StoreError>,
}

impl Remote {
    /// Validates the settings, without I/O. `None` if tiered storage is off.
    pub fn new(config: &RemoteConfig) -> Result<Option<Arc<Remote>>, String> {
        let Some((location, options)) = settings::parse(config)? else { return Ok(None) };
        Ok(Some(Arc::new(Remote {
            url: location.to_string(),
            location,
            options,
            client: OnceLock::new(),
            state: Mutex::default(),
            checked: Condvar::new(),
            checker: Pool::limited("remote-check", 1),
            claimers: Pool::limited("remote-claim", config.reader_threads),
            uploaders: Pool::limited("remote-upload", config.copier_threads),
            readers: Pool::limited("remote-read", config.reader_threads),
            deleters: Pool::limited("remote-delete", config.expiration_threads),
            counters: Counters::default(),
        })))
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// What is wrong with the store, with the fix.
    pub fn error(&self) -> Option<StoreError> {
        self.lock().health.error(monotonic_ms()).cloned()
    }

    /// Whether the store had this marker when it last responded to a check.
    pub fn has_found_marker(&self, id: Uuid) -> bool {
        self.lock().found_marker == Some(id)
    }

    /// Queues a job. The machines bound the number of their jobs.
    pub fn submit(
        self: &Arc<Self>,
        job: Box<ArchiveJob>,
        mut logs: impl LogReader + Send + 'static,
        pace: Pace,
    ) -> oneshot::Receiver<ArchiveOutput> {
        let (pool, access) = match *job {
            ArchiveJob::Upload(_) => (&self.uploaders, Access::Write),
            ArchiveJob::Read(_) | ArchiveJob::Adopt(_) | ArchiveJob::Epoch(_) => {
                (&self.readers, Access::Read)
            }
            // A renewal must not wait behind other jobs.
            ArchiveJob::Claim(..) => (&self.claimers, Access::Read),
            // Deletions make room in a full store.
            ArchiveJob::Retention(_) | ArchiveJob::Collect(_) | ArchiveJob::Confirm(_) => {
                (&self.deleters, Access::Read)
            }
        };
        self.run(pool, move |remote| {
            // One store for the whole job: the one in which it has seen the marker.
            let store = remote.store(access).map(|store| store.paced(pace));
            job.run(&mut |request| remote.execute(&store, &request), &mut logs)
        })
    }

    /// Starts a check if one is due. The previous one must have ended.
    pub fn start_check(self: &Arc<Self>, marker: Option<Uuid>) -> Option<oneshot::Receiver<()>> {
        let is_new = std::mem::replace(&mut self.lock().wanted_marker, marker) != marker;
        let is_due = is_new || self.lock().health.is_check_due(monotonic_ms());
        is_due.then(|| self.run(&self.checker, move |remote| remote.publish(remote.check(marker))))
    }

    /// The current check has taken [`CHECK_TIMEOUT_MS`].
    pub fn on_check_overdue(&self) {
        let message = format!(
            "{} has not responded for {} s (check the store and the network)",
            self.url,
            CHECK_TIMEOUT_MS / 1_000
        );
        self.publish(Err(StoreError::new(StoreErrorKind::Unavailable, message)));
    }

    /// Makes the queued jobs fail.
    pub fn stop(&self) {
        self.lock().opened =
            Some(Err(StoreError::new(StoreErrorKind::Unavailable, "the broker has stopped")));
        self.checked.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run<T: Send + 'static>(
        self: &Arc<Self>,
        pool: &Pool,
        work: impl FnOnce(&Remote) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (remote, (sender, result)) = (Arc::clone(self), oneshot::channel());
        pool.submit(move || drop(sender.send(work(&remote))));
        result
    }

    /// Blocks until the first check has a result.
    fn store(&self, access: Access) -> Result<Store, StoreError> {
        let state = self.checked.wait_while(self.lock(), |state| state.opened.is_none());
        let opened = state.unwrap_or_else(PoisonError::into_inner).opened.clone().expect("it was awaited")?;
        opened.write_error.filter(|_| access != Access::Read).map_or(Ok(opened.store), Err)
    }

    fn execute(
        &self,
        store: &Result<Store, StoreError>,
        request: &StoreRequest,
    ) -> Result<StoreReply, StoreError> {
        let result =
            store.as_ref().map_err(Clone::clone).and_then(|it| it.execute(request).map_err(for_broker));
        let is_failure = |error: &&StoreError| {
            !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::AlreadyExists)
        };
        let (failure, counters) = (result.as_ref().err().filter(is_failure), &self.counters);
        counters.requests.fetch_add(1, Relaxed);
        match (request, &result) {
            (StoreRequest::Put { payload, .. }, Ok(_)) => {
                counters.uploaded_bytes.fetch_add(payload.bytes(), Relaxed)
            }
            (_, Ok(StoreReply::Data(bytes))) => {
                counters.downloaded_bytes.fetch_add(bytes.len() as u64, Relaxed)
            }
            _ => counters.errors.fetch_add(failure.is_some().into(), Relaxed),
        };
        let is_logged = store.is_ok() && self.lock().health.on_request(monotonic_ms(), request, failure);
        if let Some(error) = failure.filter(|_| is_logged) {
            logging::warn!(url = self.url, %error, "an object store request failed; will retry");
        }
        result
    }

    fn check(&self, marker: Option<Uuid>) -> Result<Opened, StoreError> {
        // Once the store is in use, a missing directory means a missing mount.
        let opened = self.open(if marker.is_some() { Access::Write } else { Access::Create });
        // One lost request is no outage.
        let result =
            opened.and_then(|it| probe(&it.store, marker).or_else(|_| probe(&it.store, marker)).map(|()| it));
        match &result {
            Ok(_) => self.lock().found_marker = marker,
            Err(error) if error.kind == StoreErrorKind::Invalid => self.lock().found_marker = None,
            Err(_) => {}
        }
        result
    }

    fn open(&self, access: Access) -> Result<Opened, StoreError> {
        let open = |access| Store::open(&self.location, &self.options, access).map_err(for_broker);
        match self.client.get().cloned().map_or_else(|| open(access), Ok) {
            Ok(store) => {
                if matches!(self.location, Location::Bucket { .. }) {
                    self.client.get_or_init(|| store.clone());
                }
                Ok(Opened { store, write_error: None })
            }
            Err(error) => {
                Ok(Opened { store: open(Access::Read).map_err(|_| error.clone())?, write_error: Some(error) })
            }
        }
    }

    fn publish(&self, result: Result<Opened, StoreError>) {
        let error = result.clone().map_or_else(Some, |opened| opened.write_error);
        let mut state = self.lock();
        let replaced = state.opened.replace(result);
        let is_logged = state.health.on_check(monotonic_ms(), error.clone());
        drop(state);
        self.checked.notify_all();
        // Closing a bucket's client waits for its threads, and the caller may be a shard.
        self.checker.submit(move || drop(replaced));
        match error {
            _ if !is_logged => {}
            Some(error) => logging::warn!(url = self.url, %error, "cannot use the object store; will retry"),
            None => logging::info!(url = self.url, "the object store is available"),
        }
    }
}

fn probe(store: &Store, marker: Option<Uuid>) -> Result<(), StoreError> {
    let mut execute = |request: StoreRequest| store.execute(&request).map_err(for_broker);
    if let Some(id) = marker {
        return marker::check(&mut execute, id);
    }
    match execute(StoreRequest::Get { name: marker::name(Uuid::nil()), range: None }) {
        Err(error) if error.kind != StoreErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Why this broker cannot use the store, if it has one or the cluster needs one.
pub(crate) fn store_error(remote: Option<&Remote>, image: &Image) -> Option<String> {
    match remote {
        Some(remote) => {
            let is_lost = image.archives().claim().is_lost();
            remote.error().map(|error| error.message).or_else(|| is_lost.then(|| NOT_THE_OWNER.into()))
        }
        None => (!image.archives().is_empty()).then(|| NO_STORE.into()),
    }
}

/// Fails a job of a broker without a store, which can still lead a tiered partition.
pub(crate) fn refuse(job: ArchiveJob, logs: &mut dyn LogReader) -> ArchiveOutput {
    job.run(&mut |_| Err(StoreError::new(StoreErrorKind::Invalid, NO_STORE)), logs)
}

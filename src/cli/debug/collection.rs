//! Each collector writes one file on its own thread. One that hangs on a broker or a disk is abandoned, and what it
//! has written is kept.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use serde_json::Value;

const FILE_BYTES_MAX: usize = 64 << 20;
const TOTAL_BYTES_MAX: usize = 256 << 20;
/// The most errors listed for the items of one file. The others are counted.
const ERRORS_MAX: usize = 10;
const POLL: Duration = Duration::from_millis(20);

/// Pairs of a file name and a `T`.
type ByFile<T> = Vec<(String, T)>;
type Collector = Box<dyn FnOnce(&Output) -> Result<(), String> + Send>;

#[derive(Clone, Default)]
pub(super) struct Collection(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    files: BTreeMap<String, Entry>,
    bytes: usize,
}

#[derive(Default)]
struct Entry {
    contents: Vec<u8>,
    errors: Vec<String>,
    unlisted_errors: usize,
    result: Option<Result<(), String>>,
}

impl Collection {
    /// Starts the collector of a file, unless it has one. A collector may start others.
    pub(super) fn start(
        &self,
        name: &str,
        collect: impl FnOnce(&Output) -> Result<(), String> + Send + 'static,
    ) {
        self.start_boxed(name, Box::new(collect));
    }

    fn start_boxed(&self, name: &str, collect: Collector) {
        let mut state = self.lock();
        if state.files.contains_key(name) {
            return;
        }
        let out = Output { collection: self.clone(), name: name.to_owned() };
        let spawned = thread::Builder::new().spawn(move || {
            let result = collect(&out);
            if let Some(entry) = out.collection.lock().files.get_mut(&out.name) {
                entry.result = Some(result);
            }
        });
        let result = spawned.err().map(|error| Err(format!("cannot start a thread: {error}")));
        state.files.insert(name.to_owned(), Entry { result, ..Entry::default() });
    }

    /// Waits for the collectors until `must_stop`. Returns the files that are not empty, and the errors.
    pub(super) fn finish(self, must_stop: impl Fn() -> bool) -> (ByFile<Vec<u8>>, ByFile<String>) {
        while !must_stop() && self.lock().files.values().any(|entry| entry.result.is_none()) {
            thread::sleep(POLL);
        }
        let (mut files, mut failures) = (Vec::new(), Vec::new());
        for (name, mut entry) in std::mem::take(&mut self.lock().files) {
            if entry.unlisted_errors > 0 {
                entry.errors.push(format!("and {} more", entry.unlisted_errors));
            }
            entry.errors.extend(entry.result.map_or(Some("not finished in time".to_owned()), Result::err));
            failures.extend(entry.errors.into_iter().map(|error| (name.clone(), error)));
            if !entry.contents.is_empty() {
                files.push((name, entry.contents));
            }
        }
        (files, failures)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The file of one collector.
pub(super) struct Output {
    pub collection: Collection,
    pub name: String,
}

impl Output {
    pub(super) fn append(&self, bytes: &[u8]) -> Result<(), String> {
        let state = &mut *self.collection.lock();
        let entry = state.files.get_mut(&self.name).ok_or("the collection has ended")?;
        if entry.contents.len() + bytes.len() > FILE_BYTES_MAX || state.bytes + bytes.len() > TOTAL_BYTES_MAX
        {
            let (file, total) = (FILE_BYTES_MAX >> 20, TOTAL_BYTES_MAX >> 20);
            return Err(format!("truncated at the limit of {file} MiB per file or {total} MiB in total"));
        }
        entry.contents.extend_from_slice(bytes);
        state.bytes += bytes.len();
        Ok(())
    }

    pub(super) fn line(&self, document: &Value) -> Result<(), String> {
        self.append(format!("{document}\n").as_bytes())
    }

    /// Records that one item is missing.
    pub(super) fn error(&self, error: String) {
        match self.collection.lock().files.get_mut(&self.name) {
            Some(entry) if entry.errors.len() < ERRORS_MAX => entry.errors.push(error),
            Some(entry) => entry.unlisted_errors += 1,
            None => {}
        }
    }
}

pub(super) fn pretty(document: &Value) -> Vec<u8> {
    format!("{document:#}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_collector_that_hangs_is_reported_and_its_output_is_kept() {
        let (collection, (written, progress), (_release, blocked)) =
            (Collection::default(), channel(), channel::<()>());
        collection.start("slow", move |out| {
            written.send(out.append(b"start")).unwrap();
            blocked.recv().map_err(|error| error.to_string())
        });
        let (files, failures) = collection.finish(|| progress.try_recv().is_ok());
        assert_eq!(files, [("slow".to_owned(), b"start".to_vec())]);
        assert_eq!(failures, [("slow".to_owned(), "not finished in time".to_owned())]);
    }

    #[test]
    fn errors_and_contents_are_bounded() {
        let collection = Collection::default();
        collection.start("large", |out| {
            (0..ERRORS_MAX + 3).for_each(|item| out.error(item.to_string()));
            out.append(&vec![0; FILE_BYTES_MAX + 1])
        });
        let (files, failures) = collection.finish(|| false);
        assert!(files.is_empty());
        assert_eq!(failures[ERRORS_MAX].1, "and 3 more");
        assert!(failures[ERRORS_MAX + 1].1.starts_with("truncated"));
    }
}

//! `ringlog backup list`: reads the catalog.

use super::catalog::{Catalog, LoadCatalog};
use super::live::{counting, existing};
use crate::contract::{CallId, CallResult, Calls, Failure, Machine, Progress};
use ringlog_machine::base::time::Time;

/// The machine. It fails if the store has no backup.
#[derive(Debug, Default)]
pub struct List {
    load: Option<LoadCatalog>,
    result: Option<Result<Catalog, Failure>>,
}

impl Machine for List {
    type Output = Catalog;

    fn tick(&mut self, _: Time, calls: &mut Calls) {
        self.load.get_or_insert_with(|| LoadCatalog::new(calls));
    }

    fn reply(&mut self, _: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if let Some(loaded) = self.load.as_mut().and_then(|load| load.reply(id, result, calls)) {
            self.result = Some(loaded.and_then(existing));
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn progress(&self) -> Progress {
        counting("reading the catalog", 0, 0)
    }

    fn result(&mut self) -> Option<Result<Catalog, Failure>> {
        self.result.take()
    }
}

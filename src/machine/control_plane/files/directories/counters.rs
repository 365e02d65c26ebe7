//! `COUNTERS`: shows that a data directory is older than the broker's other directories, also within one run.
//!
//! Each data directory has a counter, which grows at registration, while the broker writes, and at shutdown. The other
//! directories, including `metadata.log.dir`, record it. They record a value only once it is durable in the directory
//! itself, so no crash makes a current directory look old.

use super::inventory::{Location, Locations};
use ringlog_storage::disk::{Disk, read_file, replace_file};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use uuid::Uuid;

/// The contents of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CounterFile {
    /// This directory's counter.
    pub counter: u64,
    /// By directory id, a value that its counter has reached.
    pub reached: BTreeMap<Uuid, u64>,
}

impl CounterFile {
    /// A missing or corrupt file counts as 0, so its directory passes only if no other one has recorded more.
    pub fn read(disk: &dyn Disk) -> Result<CounterFile, String> {
        match read_file(disk, Counters::PATH) {
            Ok(bytes) => Ok(toml::from_str(&String::from_utf8_lossy(&bytes)).unwrap_or_default()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(CounterFile::default()),
            Err(e) => Err(format!("{} cannot be read: {e}", Counters::PATH)),
        }
    }
}

/// The counters of a registered broker.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// The online directories: the position in [`Locations::data`], and the id.
    pub(super) online: Vec<(usize, Uuid)>,
    /// A data directory that is used only as the home: its position, and its counter, which stays.
    pub(super) idle_home: Option<(usize, u64)>,
    /// The highest counter that any directory may have.
    pub(super) latest: u64,
    /// By directory id, the highest counter that is known to be durable there.
    pub(super) reached: BTreeMap<Uuid, u64>,
}

impl Counters {
    /// The name of the file.
    pub const PATH: &str = "COUNTERS";
    /// The time between two advances while the broker writes, in milliseconds. After a crash, a copy from the last
    /// interval passes as current.
    pub const INTERVAL_MS: u64 = 1_000;

    /// Whether the broker uses a second directory, which can record a counter.
    #[must_use]
    pub fn are_kept(&self, locations: &Locations<'_>) -> bool {
        self.online.len() > 1 || self.idle_home.is_some() || locations.metadata.is_some()
    }

    /// Makes every earlier copy of an online directory an old copy.
    ///
    /// # Errors
    /// One line for the first directory that cannot be written. The others have advanced.
    pub fn advance(&mut self, locations: &Locations<'_>) -> Result<(), String> {
        if !self.are_kept(locations) {
            return Ok(());
        }
        self.latest += 1;
        let (mut result, mut advanced) = (Ok(()), Vec::new());
        for &(index, id) in &self.online {
            let written = self.write(locations.data[index], self.latest);
            if written.is_ok() {
                self.reached.insert(id, self.latest);
                advanced.push((locations.data[index], self.latest));
            }
            result = result.and(written);
        }
        // The last one has recorded all others already.
        advanced.pop();
        advanced.extend(self.idle_home.map(|(index, counter)| (locations.data[index], counter)));
        advanced.extend(locations.metadata.map(|location| (location, 0)));
        for (location, counter) in advanced {
            result = result.and(self.write(location, counter));
        }
        result
    }

    fn write(&self, Location { path, disk }: Location<'_>, counter: u64) -> Result<(), String> {
        let text = toml::to_string(&CounterFile { counter, reached: self.reached.clone() });
        text.map_err(io::Error::other)
            .and_then(|text| replace_file(disk, Counters::PATH, text.as_bytes()))
            .map_err(|e| format!("{path}: {e}"))
    }
}

//! One series of audit files: `NAME-00000001.jsonl` and so on.
//!
//! A file is preallocated without changing its size, so it holds only lines and can still grow on a full disk.

use super::DIRECTORY;
use crate::logging;
use ringlog_machine::cluster::config::security::AuditConfig;
use ringlog_storage::disk::{Disk, Open, RealDisk};
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};

pub(super) struct Series {
    data_dir: PathBuf,
    disk: RealDisk,
    name: &'static str,
    file_bytes: u64,
    files: usize,
    /// The newest file and its size. `None` before the first write and after an error.
    current: Option<(File, u64)>,
    /// Whether the last attempt failed. Only changes are logged.
    is_failing: bool,
}

impl Series {
    /// Touches no file yet.
    pub fn new(data_dir: &Path, name: &'static str, config: &AuditConfig) -> Series {
        Series {
            data_dir: data_dir.to_owned(),
            disk: RealDisk::new(data_dir),
            name,
            file_bytes: config.file_bytes,
            files: config.files,
            current: None,
            is_failing: false,
        }
    }

    /// Opens and preallocates the newest file, while the disk still has room.
    pub fn prepare(&mut self) {
        let opened = self.reopen().map(|current| self.current = Some(current));
        self.report(opened);
    }

    /// Appends and syncs lines. Returns how many of them may be lost.
    pub fn append(&mut self, lines: &[Vec<u8>]) -> u64 {
        let mut rest = lines;
        while !rest.is_empty() {
            let written = self.append_to_one_file(rest).map(|count| rest = &rest[count..]);
            if !self.report(written) {
                break;
            }
        }
        rest.len() as u64
    }

    /// Writes as many lines as fit into a file, but at least one, and returns their number.
    fn append_to_one_file(&mut self, lines: &[Vec<u8>]) -> io::Result<usize> {
        let (mut file, mut size) = self.current.take().map_or_else(|| self.reopen(), Ok)?;
        if size > 0 && size + lines[0].len() as u64 > self.file_bytes {
            // A deleted file frees its space only once it is closed.
            drop(file);
            (file, size) = (self.rotate()?, 0);
        }
        let mut end = size;
        let fits = |line: &&[u8]| {
            let fits = end == size || end + line.len() as u64 <= self.file_bytes;
            end += if fits { line.len() as u64 } else { 0 };
            fits
        };
        let parts: Vec<&[u8]> = lines.iter().map(Vec::as_slice).take_while(fits).collect();
        file.write_all(&parts.concat())?;
        file.sync_data()?;
        self.current = Some((file, end));
        Ok(parts.len())
    }

    /// Opens the newest file, or the first. A line that a crash or a full disk has cut short gets its line end.
    fn reopen(&self) -> io::Result<(File, u64)> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.data_dir.join(DIRECTORY))?;
        let Some(newest) = self.numbers()?.pop() else {
            self.disk.sync_dir("")?;
            return Ok((self.rotate()?, 0));
        };
        let mut file = self.open(newest)?;
        let (mut size, mut last) = (file.metadata()?.len(), *b"\n");
        file.read_at(&mut last, size.saturating_sub(1))?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
            size += 1;
        }
        Ok((file, size))
    }

    /// Creates the next file. It deletes the oldest first, so that a full disk has room for it.
    fn rotate(&self) -> io::Result<File> {
        let numbers = self.numbers()?;
        for number in numbers.iter().rev().skip(self.files.saturating_sub(1)) {
            self.disk.remove_file(&self.path(*number))?;
        }
        let file = self.open(numbers.last().map_or(1, |last| last + 1))?;
        self.disk.sync_dir(DIRECTORY)?;
        Ok(file)
    }

    /// Opens or creates a file, and preallocates it.
    fn open(&self, number: u64) -> io::Result<File> {
        let path = self.path(number);
        let file = File::options().read(true).append(true).create(true).open(self.data_dir.join(&path))?;
        // If this fails, the disk may still have room for some lines, and a failed write is reported.
        let _ = self.disk.open(&path, Open::Direct).and_then(|file| file.allocate(0, self.file_bytes));
        Ok(file)
    }

    fn path(&self, number: u64) -> String {
        format!("{DIRECTORY}/{}-{number:08}.jsonl", self.name)
    }

    /// The numbers of the existing files, ascending.
    fn numbers(&self) -> io::Result<Vec<u64>> {
        let number = |name: &str| {
            name.strip_prefix(self.name)?.strip_prefix('-')?.strip_suffix(".jsonl")?.parse().ok()
        };
        let mut numbers: Vec<u64> =
            self.disk.list(DIRECTORY)?.iter().filter_map(|entry| number(&entry.name)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Logs the first failure and the recovery from it. Returns whether `result` is a success.
    fn report(&mut self, result: io::Result<()>) -> bool {
        let (directory, series) = (self.data_dir.join(DIRECTORY), self.name);
        match (&result, std::mem::replace(&mut self.is_failing, result.is_err())) {
            (Err(error), false) => logging::error!(
                directory = %directory.display(),
                series,
                %error,
                "cannot write the audit log; lines are dropped until the directory is writable and has room"
            ),
            (Ok(()), true) => logging::info!(series, "writing the audit log again"),
            _ => {}
        }
        result.is_ok()
    }
}

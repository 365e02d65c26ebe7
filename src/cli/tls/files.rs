//! The output directory of `ringlog tls init`.

use ringlog_client::failure::Failure;
use ringlog_platform::input;
use std::cell::RefCell;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The mode of a file with a key or a password.
pub(super) const PRIVATE: u32 = 0o600;
pub(super) const PUBLIC: u32 = 0o644;

pub(super) struct Files {
    /// An absolute path.
    directory: PathBuf,
    created: RefCell<Vec<String>>,
}

impl Files {
    pub fn new(directory: &Path) -> Result<Files, Failure> {
        let directory =
            std::path::absolute(directory).map_err(|error| Failure::usage(format!("--dir: {error}")))?;
        Ok(Files { directory, created: RefCell::default() })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The names of the files that were written.
    pub fn created(&self) -> Vec<String> {
        self.created.borrow().clone()
    }

    /// Returns the text of a file. If it does not exist, it is first created with the result of `make`.
    pub fn keep_or_create(
        &self,
        name: &str,
        mode: u32,
        make: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<String, Failure> {
        let path = self.path(name);
        match read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            read => return read.map_err(|error| Failure::unreadable(&path, &error)),
        }
        let text = make()?;
        create(&path, mode, &text)
            .map_err(|error| Failure::failed(format!("cannot write {}: {error}", path.display())))?;
        self.created.borrow_mut().push(name.to_owned());
        Ok(text)
    }

    /// Creates a file with `text`, unless it exists.
    pub fn copy(&self, name: &str, mode: u32, text: &str) -> Result<(), Failure> {
        self.keep_or_create(name, mode, || Ok(text.to_owned())).map(drop)
    }
}

/// The text of a file that an earlier run wrote.
pub(super) fn read(path: &Path) -> io::Result<String> {
    String::from_utf8(input::read_file(path, input::CERTIFICATES_MIB)?).map_err(io::Error::other)
}

fn create(path: &Path, mode: u32, text: &str) -> io::Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    // The next run would keep an incomplete file.
    file.write_all(text.as_bytes()).inspect_err(|_| drop(fs::remove_file(path)))
}

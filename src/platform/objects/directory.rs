//! A store in a directory. A put syncs a temporary file, links it to its name and syncs the parent.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use ringlog_machine::tiered::objects::{Listed, ObjectName, Payload, StoreError, StoreErrorKind};
use rustix::fs::{Advice, fadvise};
use uuid::Uuid;

use super::{Access, Backend, Pace, STEP_BYTES, invalid, read_buffer};
use crate::clock;

/// No object name starts with a dot.
const TEMPORARY: &str = ".uploads";
/// An older temporary file is deleted. If its writer is still alive, that put fails and is retried.
const TEMPORARY_AGE_S_MAX: i64 = 600;

pub(super) struct Directory {
    root: PathBuf,
    /// The root when it was opened.
    opened: Metadata,
    /// Keeps a put from completing in a directory that another thread has created but not yet synced.
    creating: Mutex<()>,
    /// An automounter leaves a file system mounted while a file is open.
    _handle: File,
}

impl Directory {
    pub(super) fn open(root: &Path, access: Access) -> Result<Directory, StoreError> {
        // A missing parent is probably on a volume that is not mounted.
        if access == Access::Create
            && let Some(parent) = root.parent()
        {
            stat_directory(parent)?;
            create_directories(root, None).map_err(|error| explain("create", root, &error))?;
        }
        let opened = stat_directory(root)?;
        let handle = File::open(root).map_err(|error| explain("open", root, &error))?;
        let directory =
            Directory { root: root.to_owned(), opened, creating: Mutex::new(()), _handle: handle };
        if access != Access::Read {
            directory.prepare_uploads().map_err(|error| explain("write to", root, &error))?;
        }
        Ok(directory)
    }

    fn prepare_uploads(&self) -> io::Result<()> {
        let uploads = self.root.join(TEMPORARY);
        create_directories(&uploads, Some(&self.opened))?;
        for entry in fs::read_dir(uploads)?.flatten() {
            let is_upload = entry.path().extension().is_some_and(|extension| extension == "upload");
            if is_upload
                && entry
                    .metadata()
                    .is_ok_and(|it| it.mtime() < clock::wall_ms() / 1_000 - TEMPORARY_AGE_S_MAX)
            {
                if_present(fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    }

    /// The mount point of an unmounted store must not pass for an empty store.
    fn check_root(&self) -> Result<(), StoreError> {
        match fs::metadata(&self.root) {
            Ok(now) if (now.dev(), now.ino()) == (self.opened.dev(), self.opened.ino()) => Ok(()),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(explain("open", &self.root, &error)),
            _ => Err(invalid(format!(
                "{} was unmounted, moved or deleted (put it back and run the command again)",
                self.root.display()
            ))),
        }
    }

    /// Returns whether the name was free.
    fn publish(&self, path: &Path, payload: &Payload, pace: Option<&Pace>) -> Result<bool, StoreError> {
        self.check_root()?;
        let temporary = self.root.join(TEMPORARY).join(format!("{}.upload", Uuid::new_v4()));
        let result = self.write(&temporary, payload, pace).and_then(|()| self.link(&temporary, path));
        // The next writer deletes a file that remains.
        let _ = fs::remove_file(&temporary);
        result.map_err(|error| explain("write", path, &error))
    }

    fn write(&self, path: &Path, payload: &Payload, pace: Option<&Pace>) -> io::Result<()> {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        set_owner(path, &self.opened);
        for slice in payload.0.iter().flat_map(|piece| piece.chunks(STEP_BYTES)) {
            if let Some(pace) = pace {
                std::thread::sleep(pace(slice.len()));
            }
            file.write_all(slice)?;
            // Whatever this thread's priority, a broker on its core could otherwise wait until the next scheduler tick.
            std::thread::yield_now();
        }
        file.sync_all()?;
        // A backup must not displace the page cache of a broker on the same host.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(())
    }

    fn link(&self, temporary: &Path, path: &Path) -> io::Result<bool> {
        let parent = path.parent().expect("an object is below the root");
        let guard = self.creating.lock().unwrap_or_else(PoisonError::into_inner);
        create_directories(parent, Some(&self.opened))?;
        drop(guard);
        let was_free = match fs::hard_link(temporary, path) {
            Ok(()) => true,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => {
                return Err(ErrorKind::Unsupported.into());
            }
            Err(error) => return Err(error),
        };
        // Also for a taken name: an earlier attempt may have failed here.
        File::open(parent)?.sync_all()?;
        Ok(was_free)
    }

    /// Appends the objects below `prefix`, which ends with a slash. It skips symbolic links, which may leave the store.
    fn walk(&self, prefix: &str, after: &str, limit: usize, page: &mut Vec<Listed>) -> io::Result<()> {
        let mut keys = Vec::new();
        for entry in if_present(fs::read_dir(self.root.join(prefix)))?.into_iter().flatten() {
            let entry = entry?;
            let Some(kind) = if_present(entry.file_type())?.filter(|it| it.is_dir() || it.is_file()) else {
                continue;
            };
            let key =
                format!("{prefix}{}{}", entry.file_name().display(), if kind.is_dir() { "/" } else { "" });
            if key.as_str() > after || (kind.is_dir() && after.starts_with(&key)) {
                keys.push(key);
            }
        }
        keys.sort_unstable();
        for key in keys {
            if page.len() == limit {
                break;
            }
            let Some(name) = ObjectName::new(key.trim_end_matches('/')) else { continue };
            if key.ends_with('/') {
                self.walk(&key, after, limit, page)?;
            } else if let Some(metadata) = if_present(fs::metadata(self.root.join(&key)))? {
                page.push(Listed { name, bytes: metadata.len() });
            }
        }
        Ok(())
    }
}

impl Backend for Directory {
    fn put(&self, name: &ObjectName, payload: &Payload, pace: Option<&Pace>) -> Result<(), StoreError> {
        self.publish(&self.root.join(name.as_str()), payload, pace).map(drop)
    }

    fn put_if_absent(&self, name: &ObjectName, payload: &Payload) -> Result<(), StoreError> {
        let path = self.root.join(name.as_str());
        if self.publish(&path, payload, None)? {
            return Ok(());
        }
        Err(StoreError::new(StoreErrorKind::AlreadyExists, format!("{} already exists", path.display())))
    }

    fn get(&self, name: &ObjectName, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.root.join(name.as_str());
        let failed = |error| explain("read", &path, &error);
        let Some(mut file) = if_present(File::open(&path)).map_err(failed)? else {
            self.check_root()?;
            return Err(StoreError::new(
                StoreErrorKind::NotFound,
                format!("{} does not exist", path.display()),
            ));
        };
        let range = range.unwrap_or(0..u64::MAX);
        let end = range.end.min(file.metadata().map_err(failed)?.len());
        let start = file.seek(SeekFrom::Start(range.start.min(end))).map_err(failed)?;
        let mut buffer = read_buffer(name, end - start)?;
        file.take(end - start).read_to_end(&mut buffer).map_err(failed)?;
        Ok(buffer.into())
    }

    fn list(
        &self,
        directory: &ObjectName,
        after: Option<&ObjectName>,
        limit: usize,
    ) -> Result<Vec<Listed>, StoreError> {
        let mut page = Vec::new();
        self.walk(&format!("{directory}/"), after.map_or("", ObjectName::as_str), limit, &mut page)
            .map_err(|error| explain("list", &self.root.join(directory.as_str()), &error))?;
        self.check_root()?;
        Ok(page)
    }

    fn delete(&self, names: &[ObjectName]) -> Result<(), StoreError> {
        self.check_root()?;
        for name in names {
            let path = self.root.join(name.as_str());
            if_present(fs::remove_file(&path)).map_err(|error| explain("delete", &path, &error))?;
            // This ends at the first directory that is not empty. A put that loses its directory is retried.
            let _ = path
                .ancestors()
                .skip(1)
                .take_while(|parent| *parent != self.root)
                .try_for_each(fs::remove_dir);
        }
        Ok(())
    }
}

fn stat_directory(path: &Path) -> Result<Metadata, StoreError> {
    match if_present(fs::metadata(path)).map_err(|error| explain("open", path, &error))? {
        Some(metadata) if metadata.is_dir() => Ok(metadata),
        Some(_) => Err(invalid(format!("{} is not a directory (check the URL)", path.display()))),
        None => Err(invalid(format!("{} does not exist (check the URL and the mounts)", path.display()))),
    }
}

/// Creates missing directories durably. They are private, because a backup contains SCRAM keys.
fn create_directories(path: &Path, owner: Option<&Metadata>) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    create_directories(parent, owner)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    if let Some(owner) = owner {
        set_owner(path, owner);
    }
    File::open(parent)?.sync_all()
}

/// A command under `sudo` must not lock out the store's owner. For other users this fails, which is harmless.
fn set_owner(path: &Path, owner: &Metadata) {
    let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn explain(action: &str, path: &Path, error: &io::Error) -> StoreError {
    let (kind, fix) = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            (StoreErrorKind::Full, "the disk is full: free some space and run the command again")
        }
        ErrorKind::PermissionDenied => (StoreErrorKind::Denied, "run the command as the directory's owner"),
        ErrorKind::ReadOnlyFilesystem => (StoreErrorKind::Denied, "make the file system writable"),
        ErrorKind::Unsupported => (StoreErrorKind::Invalid, "use a file system that has hard links"),
        ErrorKind::NotADirectory | ErrorKind::IsADirectory | ErrorKind::InvalidFilename => {
            (StoreErrorKind::Invalid, "check the URL")
        }
        _ => (StoreErrorKind::Unavailable, "check the file system"),
    };
    StoreError::new(kind, format!("cannot {action} {}: {error} ({fix})", path.display()))
}

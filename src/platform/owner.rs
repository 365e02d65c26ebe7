//! The user who owns this process's files, and the I/O errors that occur because a file belongs to another user.

use ringlog_machine::base::escape::CommandLine;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The user as which this process runs.
pub fn user() -> u32 {
    // SAFETY: a system call without arguments that cannot fail.
    unsafe { libc::geteuid() }
}

/// Closes the files and directories that this process creates from now on to all other users.
pub fn keep_new_files_private() {
    // SAFETY: a system call without pointers that cannot fail.
    unsafe { libc::umask(0o077) };
}

/// The owner of a place in a data folder, where an error says that it is denied to this process as another user's.
fn denied_by(place: &Path, error: &io::Error) -> Option<u32> {
    // What may not even be looked at lies in a folder that may be: its owner is who gets further.
    let owner = place.ancestors().find_map(|at| std::fs::metadata(at).ok())?.uid();
    (error.kind() == io::ErrorKind::PermissionDenied && owner != user()).then_some(owner)
}

/// An error met at a place in a data folder, with what to do where that is another user's.
pub fn explained(place: &Path, error: &io::Error) -> String {
    match denied_by(place, error) {
        Some(owner) => {
            format!("{error}; it belongs to another user: put `sudo -u '#{owner}'` before the command")
        }
        None => error.to_string(),
    }
}

/// The same for a broker that starts. It needs no root: a folder of root's, as on a disk that was just mounted, is given
/// to the broker's user.
pub fn explained_to_broker(place: &Path, error: &io::Error) -> String {
    if denied_by(place, error) != Some(0) {
        return explained(place, error);
    }
    let folder = if place.is_dir() { place } else { place.parent().unwrap_or(place) };
    let chown = CommandLine::new("sudo chown -R").operand(user()).operand(folder.display());
    format!("{error}; it belongs to root: make this user the owner with `{chown}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_denied_what_is_anothers_is_told_whose_it_is() {
        let folder = tempfile::tempdir().unwrap();
        let own = folder.path().join("not/there");
        let denied = io::Error::from(io::ErrorKind::PermissionDenied);
        assert_eq!(explained(&own, &denied), denied.to_string());
        // Only root can give a folder away. To all others that of root is another's.
        let owner = user() + 1;
        let (place, owner) = match std::os::unix::fs::chown(folder.path(), Some(owner), None) {
            Ok(()) => (own.as_path(), owner),
            Err(_) => (Path::new("/not/there"), 0),
        };
        let told = explained(place, &denied);
        assert!(told.ends_with(&format!("put `sudo -u '#{owner}'` before the command")), "{told}");
        let to_broker = explained_to_broker(place, &denied);
        match owner {
            0 => assert!(to_broker.ends_with(&format!("`sudo chown -R {} /not`", user())), "{to_broker}"),
            _ => assert_eq!(to_broker, told),
        }
        let missing = io::Error::from(io::ErrorKind::NotFound);
        assert_eq!(explained(place, &missing), missing.to_string());
    }
}

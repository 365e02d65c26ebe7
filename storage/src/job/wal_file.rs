//! The job that prepares a WAL file.

use super::remove_if_there;
use crate::chunk::AlignedBuffer;
use crate::disk::{BLOCK, Disk, Open, is_full, make_dirs_durably, parent, sync_failed};
use crate::mutant::{self, Mutant};
use crate::wal::files::FileRequest;
use std::io;
use std::sync::LazyLock;

/// Half a new file would hold the room that others need to make some. One that was used before has all that it needs, and
/// stays.
pub(super) fn prepare_wal_or_none(disk: &dyn Disk, path: &str, request: &FileRequest) -> io::Result<()> {
    let prepared = prepare_wal(disk, path, request);
    if prepared.as_ref().is_err_and(is_full) && request.zeros.is_some() {
        remove_if_there(disk, path)?;
    }
    prepared
}

/// Makes, fills and heads a WAL file, as far as it is asked for. The zeros and the head are synced before the file is used: a
/// use begins with a durable use id.
pub(crate) fn prepare_wal(disk: &dyn Disk, path: &str, request: &FileRequest) -> io::Result<()> {
    const FILL: usize = 1 << 20;
    let is_new = matches!(request.zeros, Some((0, _)));
    if is_new {
        make_dirs_durably(disk, parent(path))?;
    }
    let file = disk.open(path, Open::Direct)?;
    if is_new {
        file.set_len(0)?;
        file.allocate(0, request.usage.file_bytes)?;
    }
    if let Some((mut at, to)) = request.zeros {
        static ZEROS: LazyLock<AlignedBuffer> = LazyLock::new(|| AlignedBuffer::zeroed(FILL));
        while at < to {
            let n = (to - at).min(FILL as u64) as usize;
            file.write_at(at, &ZEROS[..n])?;
            at += n as u64;
        }
    }
    if !request.is_last() {
        return Ok(());
    }
    let mut block = AlignedBuffer::zeroed(BLOCK);
    block.copy_from_slice(&request.usage.encode());
    file.write_at(0, &block)?;
    if !mutant::on(Mutant::UnsyncedHead) {
        file.sync().map_err(sync_failed)?;
    }
    if request.zeros.is_some() {
        disk.sync_dir(parent(path)).map_err(sync_failed)?;
    }
    Ok(())
}

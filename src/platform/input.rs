//! Reads a whole file or stream, up to a limit. `docs/reference/cli.md` lists the limits.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit of configuration, passwords, tokens and credentials.
pub const SMALL_FILE_MIB: u64 = 1;
/// The limit of keystores and PEM files. A bundle of all public CAs has about 220 KB.
pub const CERTIFICATES_MIB: u64 = 4;
/// The limit of the files that Ringlog writes and reads back whole, such as snapshots and latency logs.
pub const DATA_FILE_MIB: u64 = 1024;
/// Beyond this, a buffer grows once, to the limit. Doubling it would take four times the limit in address space.
const DOUBLED_BYTES_MAX: u64 = 100 << 20;

/// All bytes of a file. A regular file above the limit is refused without being read.
pub fn read_file(path: &Path, limit_mib: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    check(file.metadata()?.len(), limit_mib)?;
    read(file, limit_mib)
}

/// All bytes of a stream, which may be endless.
pub fn read(input: impl Read, limit_mib: u64) -> io::Result<Vec<u8>> {
    let (mut input, mut bytes) = (input.take((limit_mib << 20) + 1), Vec::new());
    if input.by_ref().take(DOUBLED_BYTES_MAX).read_to_end(&mut bytes)? as u64 == DOUBLED_BYTES_MAX {
        bytes.try_reserve_exact(input.limit() as usize)?;
        input.read_to_end(&mut bytes)?;
    }
    check(bytes.len() as u64, limit_mib)?;
    Ok(bytes)
}

fn check(bytes: u64, limit_mib: u64) -> io::Result<()> {
    if bytes <= limit_mib << 20 {
        return Ok(());
    }
    let message = format!("it is larger than the limit of {limit_mib} MiB");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_is_accepted_and_endless_input_is_refused() {
        assert_eq!(read(io::repeat(0).take(1 << 20), 1).unwrap().len(), 1 << 20);
        assert_eq!(read(io::repeat(0), 1).unwrap_err().to_string(), "it is larger than the limit of 1 MiB");
    }
}

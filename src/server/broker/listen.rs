//! Addresses of this process: taken early, so that nothing is begun where one is in use, and listened at as soon as there is
//! somebody to answer.

use crate::clock::monotonic_ms;
use ringlog_platform::address::{Bound, Families, resolve};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

/// How long an address that is in use is waited for, in milliseconds.
const IN_USE_MS: u64 = 3_000;
/// Between two attempts to take it.
const IN_USE_LOOK: Duration = Duration::from_millis(20);

/// An address that is this process' own. Nobody can connect yet: who tries is refused at once, and can go elsewhere.
pub(super) struct Taken {
    address: String,
    option: &'static str,
    socket: Bound,
}

impl Taken {
    /// Takes the address that an option names. The kernel takes the sockets of a process that used io_uring back a
    /// little later than the process is gone, so one in use is tried again for a while: a broker that was killed can
    /// be started at once.
    ///
    /// # Errors
    /// One line that says why it cannot be had.
    pub(super) fn new(address: &str, families: Families, option: &'static str) -> Result<Taken, String> {
        let deadline_ms = monotonic_ms() + IN_USE_MS;
        loop {
            match take(address, families) {
                Err(e) if e.kind() == io::ErrorKind::AddrInUse && monotonic_ms() < deadline_ms => {
                    std::thread::sleep(IN_USE_LOOK);
                }
                outcome => {
                    let socket = outcome.map_err(|e| cannot(address, option, &e))?;
                    return Ok(Taken { address: address.to_owned(), option, socket });
                }
            }
        }
    }

    /// The address, with the port that the kernel chose.
    pub(super) fn address(&self) -> SocketAddr {
        self.socket.address
    }

    /// Listens there.
    ///
    /// # Errors
    /// Another process that took the address at the same moment was faster.
    pub(super) fn listen(self) -> Result<TcpListener, String> {
        self.socket.listen().map_err(|e| cannot(&self.address, self.option, &e))
    }
}

/// Takes the address that an option names, and listens there at once.
///
/// # Errors
/// One line that says why that cannot be.
pub(super) fn listen(address: &str, option: &'static str) -> Result<(TcpListener, SocketAddr), String> {
    let taken = Taken::new(address, Families::Both, option)?;
    let bound = taken.address();
    Ok((taken.listen()?, bound))
}

/// Listens where `/metrics` and `/health` are to be. Whoever named no address may not know that there is one.
///
/// # Errors
/// Those of [`listen`].
pub(super) fn http(address: &str) -> Result<(TcpListener, SocketAddr), String> {
    listen(address, "--http or ringlog.http (`off` disables it)")
}

fn cannot(address: &str, option: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("{address} is in use by another process: stop it, or set another address with {option}")
        }
        _ => format!("cannot listen on {address}: {error}; set another address with {option}"),
    }
}

/// Binds the first address of a name that this host has. If that is in use, another one would hide the conflict: clients
/// of the name would reach the other process.
fn take(address: &str, families: Families) -> io::Result<Bound> {
    let mut outcome = Err(io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve"));
    for at in resolve(address)? {
        outcome = Bound::new(at, families);
        if !outcome.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::AddrInUse) {
            break;
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn nobody_connects_before_there_is_somebody_to_answer() {
        let taken = Taken::new("localhost:0", Families::Both, "--listen").unwrap();
        let address = taken.address();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let listener = taken.listen().unwrap();
        assert!(TcpStream::connect(address).is_ok());
        assert_eq!(take(&address.to_string(), Families::Both).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(listener);
    }

    #[test]
    fn what_cannot_be_had_is_named() {
        let why = listen("9092", "--listen").unwrap_err();
        assert!(why.starts_with("cannot listen on 9092: "), "{why}");
        let why = cannot("127.0.0.1:9640", "--http", &io::ErrorKind::AddrInUse.into());
        assert!(why.ends_with("set another address with --http"), "{why}");
    }
}

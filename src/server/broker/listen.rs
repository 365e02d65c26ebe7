//! Addresses of this process: taken early, so that nothing is begun where one is in use, and listened at as soon as there is
//! somebody to answer.

use crate::clock::monotonic_ms;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::time::Duration;

/// How long an address that is in use is waited for, in milliseconds.
const IN_USE_MS: u64 = 3_000;
/// Between two attempts to take it.
const IN_USE_LOOK: Duration = Duration::from_millis(20);
/// Connections that wait to be accepted; the kernel has a limit of its own.
const WAITING_MAX: i32 = 4_096;

/// An address that is this process' own. Nobody can connect yet: who tries is refused at once, and can go elsewhere.
pub(super) struct Taken {
    address: String,
    option: &'static str,
    socket: Socket,
}

impl Taken {
    /// Takes the address that an option names. The kernel takes the sockets of a process that used io_uring back a
    /// little later than the process is gone, so one in use is tried again for a while: a broker that was killed can
    /// be started at once.
    ///
    /// # Errors
    /// One line that says why it cannot be had.
    pub(super) fn new(address: &str, option: &'static str) -> Result<Taken, String> {
        let deadline_ms = monotonic_ms() + IN_USE_MS;
        loop {
            match take(address) {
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
    ///
    /// # Errors
    /// What the kernel says.
    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()?.as_socket().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    /// Listens there.
    ///
    /// # Errors
    /// Another process that took the address at the same moment was faster.
    pub(super) fn listen(self) -> Result<TcpListener, String> {
        self.socket.listen(WAITING_MAX).map_err(|e| cannot(&self.address, self.option, &e))?;
        Ok(self.socket.into())
    }
}

/// Takes the address that an option names, and listens there at once.
///
/// # Errors
/// One line that says why that cannot be.
pub(super) fn listen(address: &str, option: &'static str) -> Result<TcpListener, String> {
    Taken::new(address, option)?.listen()
}

/// Listens where `/metrics` and `/health` are to be. Whoever named no address may not know that there is one.
///
/// # Errors
/// Those of [`listen`].
pub(super) fn http(address: &str) -> Result<TcpListener, String> {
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

/// The first of the addresses behind a name that can be had.
fn take(address: &str) -> io::Result<Socket> {
    let mut outcome = Err(io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve"));
    for at in address.to_socket_addrs()? {
        outcome = take_one(at);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

fn take_one(at: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    // Connections of an earlier process that linger do not keep it; one that listens does.
    socket.set_reuse_address(true)?;
    socket.bind(&at.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn nobody_connects_before_there_is_somebody_to_answer() {
        let taken = Taken::new("localhost:0", "--listen").unwrap();
        let address = taken.address().unwrap();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let listener = taken.listen().unwrap();
        assert!(TcpStream::connect(address).is_ok());
        assert_eq!(take(&address.to_string()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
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

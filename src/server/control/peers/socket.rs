//! Sockets between brokers: connecting without blocking, and what the kernel is told about them.

use nix::sys::socket::getsockopt;
use nix::{getsockopt_impl, sockopt_impl};
use ringlog_machine::control_plane::peer::line::Failure;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// A connection on which nothing was sent for so long is probed by the kernel.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// Probes that are not answered follow each other after this time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 2;
/// Between voters: what was sent and not acknowledged for so long ends the connection, also where the peer does not
/// read. The kernel alone would go on for a quarter of an hour.
const VOTERS_UNACKNOWLEDGED: Duration = Duration::from_secs(5);
/// Round trip up to which a way is short, microseconds: within a region, and not between two.
const SHORT_WAY_US: u32 = 5_000;

/// Where the round trip stands in what the kernel tells of a connection, in numbers of 32 bits. How much follows depends on the
/// kernel.
const ROUND_TRIP: usize = std::mem::offset_of!(libc::tcp_info, tcpi_rtt) / size_of::<u32>();
sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [u32; ROUND_TRIP + 1]);

/// Begins to connect; the socket is writable when it is known what came of it.
///
/// # Errors
/// What [`failure_to_connect`] understands.
pub(super) fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let kind = Type::STREAM.nonblocking();
    let socket = Socket::new(Domain::for_address(address), kind, Some(Protocol::TCP))?;
    match socket.connect(&address.into()) {
        Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
        _ => Ok(socket.into()),
    }
}

/// What came of a connection attempt whose socket is writable; none while that is still open.
pub(super) fn outcome(socket: &TcpStream) -> Option<Result<(), Failure>> {
    match socket.take_error() {
        Err(error) | Ok(Some(error)) => return Some(Err(failure_to_connect(&error))),
        Ok(None) => {}
    }
    let there = socket.peer_addr().ok()?;
    // Whoever dials a free port of its own host may be given that port to dial from, and reaches itself: then nobody
    // listens there.
    let itself = socket.local_addr().is_ok_and(|here| here == there);
    Some(if itself { Err(Failure::Refused) } else { Ok(()) })
}

pub(super) fn failure_to_connect(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::ConnectionRefused => Failure::Refused,
        ErrorKind::TimedOut => Failure::TimedOut,
        _ => Failure::Unreachable,
    }
}

/// Why a connection that stood is over.
pub(super) fn failure_of_connection(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Failure::Silent,
        _ => Failure::Reset,
    }
}

/// Tells the kernel how a connection between brokers is to be.
pub(super) fn set_up(socket: &TcpStream, is_between_voters: bool) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    let socket = SockRef::from(socket);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(is_between_voters.then_some(VOTERS_UNACKNOWLEDGED))
}

/// The same for a connection that carries records.
pub(super) fn set_up_data(socket: &TcpStream) -> io::Result<()> {
    set_up(socket, true)?;
    control_congestion(socket, getsockopt(socket, TcpInfo).map_or(0, |info| info[ROUND_TRIP]));
    Ok(())
}

/// BBR, where it is the system's choice, keeps too little under way where the way is short: between brokers of one machine it
/// halves what they replicate. A long way is what it is chosen for.
fn control_congestion(socket: &TcpStream, round_trip_us: u32) {
    if round_trip_us <= SHORT_WAY_US {
        let _ = SockRef::from(socket).set_tcp_congestion(b"cubic");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn the_kernel_is_told() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        set_up(&socket, true).unwrap();
        let there = SockRef::from(&socket);
        assert!(socket.nodelay().unwrap() && there.keepalive().unwrap());
        assert_eq!(there.tcp_keepalive_time().unwrap(), Duration::from_secs(10));
        assert_eq!(there.tcp_user_timeout().unwrap(), Some(Duration::from_secs(5)));
        set_up(&socket, false).unwrap();
        assert_eq!(there.tcp_user_timeout().unwrap(), None);
    }

    #[test]
    fn on_a_long_way_the_systems_congestion_control_stays() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        set_up_data(&socket).unwrap();
        let there = SockRef::from(&socket);
        // Not everybody may choose everything.
        let may_change = there.set_tcp_congestion(b"cubic").is_ok();
        for (round_trip_us, is_short) in [(50, true), (SHORT_WAY_US, true), (SHORT_WAY_US + 1, false)] {
            there.set_tcp_congestion(b"reno").unwrap();
            control_congestion(&socket, round_trip_us);
            let is_changed = !there.tcp_congestion().unwrap().starts_with(b"reno");
            assert_eq!(is_changed, is_short && may_change, "{round_trip_us} us");
        }
    }

    #[test]
    fn what_came_of_an_attempt() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let settled = |socket: &TcpStream| loop {
            if let Some(outcome) = outcome(socket) {
                return outcome;
            }
            std::thread::yield_now();
        };
        assert_eq!(settled(&connect(address).unwrap()), Ok(()));
        drop(listener);
        let refused = match connect(address) {
            Ok(socket) => settled(&socket),
            Err(error) => Err(failure_to_connect(&error)),
        };
        assert_eq!(refused, Err(Failure::Refused));
    }

    #[test]
    fn who_reaches_itself_reached_nobody() {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let own = socket.local_addr().unwrap();
        socket.connect(&own).unwrap();
        assert_eq!(outcome(&socket.into()), Some(Err(Failure::Refused)));
    }
}

//! The rule for the address of every port: a wildcard accepts IPv4 and IPv6, and a host name prefers IPv4.

use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};

/// Connections that wait to be accepted; the kernel has a limit of its own.
const BACKLOG: i32 = 4_096;

/// The address families that a wildcard accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Families {
    Both,
    /// Only that of the wildcard as it is written, because another listener has the same port in the other family.
    Own,
}

impl Families {
    /// The families for `address`, which is one of `all` listen addresses.
    pub fn among<'a>(address: &str, all: impl Iterator<Item = &'a str>) -> Families {
        let Ok(own) = address.parse::<SocketAddr>() else { return Families::Both };
        let mut all = all.filter_map(|other| other.parse::<SocketAddr>().ok());
        let shares_port = all.any(|other| other.port() == own.port() && other.is_ipv4() != own.is_ipv4());
        if shares_port && own.port() != 0 { Families::Own } else { Families::Both }
    }
}

/// A socket that is bound, and refuses connections until it listens.
#[derive(Debug)]
pub struct Bound {
    socket: Socket,
    /// With the port that the kernel chose. A wildcard stays as it was written: scripts connect to the address that the
    /// broker prints, and `[::]` fails in a container without an IPv6 address.
    pub address: SocketAddr,
}

impl Bound {
    pub fn new(mut address: SocketAddr, families: Families) -> io::Result<Bound> {
        let socket = if address.ip().to_canonical().is_unspecified() {
            bind_wildcard(address, families)?
        } else {
            bind(address, false)?
        };
        address.set_port(socket.local_addr()?.as_socket().ok_or(ErrorKind::Unsupported)?.port());
        Ok(Bound { socket, address })
    }

    pub fn listen(self) -> io::Result<TcpListener> {
        self.socket.listen(BACKLOG)?;
        Ok(self.socket.into())
    }
}

/// Listens on `address`. Also returns the address with the port that the kernel chose.
pub fn listen(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let bound = Bound::new(address, Families::Both)?;
    let address = bound.address;
    Ok((bound.listen()?, address))
}

/// The addresses of `HOST:PORT`, IPv4 first. Java's clients use the same order, whatever the hosts file lists first.
pub fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut found: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    found.sort_by_key(SocketAddr::is_ipv6);
    Ok(found)
}

/// The address of an accepted connection. A wildcard's socket reports an IPv4 client as `::ffff:a.b.c.d`, which no ACL,
/// limit or log message should see.
pub fn unmapped(mut peer: SocketAddr) -> SocketAddr {
    peer.set_ip(peer.ip().to_canonical());
    peer
}

fn bind_wildcard(wildcard: SocketAddr, families: Families) -> io::Result<Socket> {
    if families == Families::Own {
        return bind(wildcard, wildcard.is_ipv6());
    }
    match bind((Ipv6Addr::UNSPECIFIED, wildcard.port()).into(), false) {
        // The kernel has no IPv6, or a sandbox forbids it.
        Err(error) if error.kind() != ErrorKind::AddrInUse => {
            bind((Ipv4Addr::UNSPECIFIED, wildcard.port()).into(), false)
        }
        result => result,
    }
}

fn bind(address: SocketAddr, is_only_v6: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // The default depends on the sysctl net.ipv6.bindv6only.
        socket.set_only_v6(is_only_v6)?;
    }
    // Lingering connections of an earlier process do not keep the address; a socket that listens does.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_leaves_the_other_family_to_a_listener_with_the_same_port() {
        let all = ["0.0.0.0:1", "[::1]:1", "0.0.0.0:2", "127.0.0.1:2", "0.0.0.0:0", "[::]:0", "name:1"];
        let own: Vec<_> =
            all.into_iter().filter(|one| Families::among(one, all.into_iter()) == Families::Own).collect();
        assert_eq!(own, ["0.0.0.0:1", "[::1]:1"]);
    }

    #[test]
    fn only_a_mapped_address_changes() {
        for (peer, plain) in [("[::ffff:192.0.2.1]:7", "192.0.2.1:7"), ("[fe80::1%3]:7", "[fe80::1%3]:7")] {
            assert_eq!(unmapped(peer.parse().unwrap()).to_string(), plain);
        }
    }
}

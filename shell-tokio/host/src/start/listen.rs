//! Opens the daemon's ports, also on machines without IPv6.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
};

use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use crate::system;

/// Connections that the kernel has accepted and the daemon has not; the kernel has a bound of its
/// own. The standard library's queue of 128 is too short for a client that opens all its
/// connections at once.
const LISTEN_BACKLOG: i32 = 1024;

const ANY_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// Returns a non-blocking listener, and its address for clients on this machine.
pub fn open_listener(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = bind_with_fallback(address, bind_socket)?;
    let mut bound = listener.local_addr()?;
    // With `net.ipv6.conf.all.disable_ipv6`, as in many containers, `[::]` works and `[::1]` does
    // not.
    if bound.ip() == ANY_IPV6 && UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        bound = SocketAddr::from((Ipv4Addr::UNSPECIFIED, bound.port()));
    }
    Ok((listener, bound))
}

/// `[::]` means all addresses, so it becomes `0.0.0.0` if the kernel lacks IPv6.
fn bind_with_fallback<T>(
    address: SocketAddr,
    bind: impl Fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let lacks_ipv6 = |error: &io::Error| {
        let errno = Errno::from_io_error(error);
        matches!(errno, Some(Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT | Errno::ADDRNOTAVAIL))
    };
    match bind(address) {
        Err(error) if address.ip() == ANY_IPV6 && lacks_ipv6(&error) => {
            let fallback = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
            log::info!("this machine has no IPv6: listening on {fallback} instead of {address}");
            bind(fallback)
        }
        result => result,
    }
}

fn bind_socket(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // A restart must not wait for the connections of the last run to time out.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        system::enable_dual_stack(&socket)?;
    }
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unspecified_address_falls_back_to_ipv4() {
        let bind = |address: &str, errno: Errno| {
            let kernel = |at: SocketAddr| if at.is_ipv6() { Err(errno.into()) } else { Ok(at) };
            bind_with_fallback(address.parse().unwrap(), kernel).ok().map(|at| at.to_string())
        };
        assert_eq!(bind("[::]:80", Errno::AFNOSUPPORT).as_deref(), Some("0.0.0.0:80"));
        assert_eq!(bind("[::1]:80", Errno::AFNOSUPPORT), None, "it would be open to all");
        assert_eq!(bind("[::]:80", Errno::ADDRINUSE), None);
    }
}

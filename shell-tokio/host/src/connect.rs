//! Opens all outgoing connections of a daemon.

use std::{
    io,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use mews_core::daemon::connect::race_addresses;
use rustix::io::Errno;
use socket2::{Domain, SockRef, Socket, Type};
use tokio::sync::{Semaphore, oneshot};

use crate::runtime::Runtime;

/// Allows for three retransmissions. It is shorter than the callers' timeouts, whose errors would
/// name no address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// Concurrent lookups. Others wait until their attempt to connect times out at the latest. IP
/// addresses need no lookup and never wait.
const LOOKUPS_MAX: usize = 2;

static LOOKUP_PERMITS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// Connects to `HOST:PORT`. Also returns the address that has answered.
pub async fn connect_to_name<R: Runtime>(
    name: String,
    segment_size: Option<u16>,
) -> io::Result<(R::Stream, SocketAddr)> {
    let addresses = resolve_address(name.clone()).await;
    let explain = |error| io::Error::other(format!("cannot resolve {name}: {error}"));
    connect_to_any::<R>(&addresses.map_err(explain)?, segment_size).await
}

pub async fn connect_to_any<R: Runtime>(
    addresses: &[SocketAddr],
    segment_size: Option<u16>,
) -> io::Result<(R::Stream, SocketAddr)> {
    let connect = |address| connect_socket::<R>(address, segment_size);
    let sleep = |time| R::sleep_until(Instant::now() + time);
    race_addresses(addresses, CONNECT_TIMEOUT, connect, sleep).await
}

async fn connect_socket<R: Runtime>(
    address: SocketAddr,
    segment_size: Option<u16>,
) -> io::Result<R::Stream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    // Only the first packet tells the other end. Some systems refuse the option at this point.
    if let Some(Err(error)) = segment_size.map(|size| socket.set_tcp_mss(size.into())) {
        log::warn!("cannot lower the TCP segment size for {address}: {error}");
    }
    if let Err(error) = socket.connect(&address.into())
        && Errno::from_io_error(&error) != Some(Errno::INPROGRESS)
    {
        return Err(error);
    }
    let stream = R::wait_for_connect(socket.into()).await?;
    let error = SockRef::from(&R::socket_fd(&stream)).take_error()?;
    error.map_or(Ok(stream), Err)
}

/// Resolves `HOST:PORT` on a separate thread. The runtime's blocking threads are for the disk, and
/// a resolver without a network connection occupies a thread for half a minute.
pub async fn resolve_address(address: String) -> io::Result<Vec<SocketAddr>> {
    resolve_with(address, mews_lookup::resolve).await
}

async fn resolve_with(
    address: String,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(socket) = address.parse() {
        return Ok(vec![socket]);
    }
    let permit = LOOKUP_PERMITS.acquire().await.expect("nobody closes it");
    let (found, wait) = oneshot::channel();
    thread::Builder::new().name("lookup".to_owned()).spawn(move || {
        // Held until the lookup ends, even if the caller has given up.
        let _permit = permit;
        drop(found.send(look_up(&address)));
    })?;
    wait.await.unwrap_or_else(|_| Err(io::Error::other("the lookup has panicked")))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn slow_dns_lookups_use_two_threads_and_never_delay_ip_addresses() {
        let end = Arc::new(Barrier::new(LOOKUPS_MAX + 1));
        // A caller that gives up leaves its lookup running, which keeps its permit.
        for _ in 0..5 {
            let end = Arc::clone(&end);
            let slow = resolve_with("name.invalid:1".to_owned(), move |_| {
                end.wait();
                Ok(vec![])
            });
            assert!(slow.now_or_never().is_none());
        }
        assert_eq!(Arc::strong_count(&end), LOOKUPS_MAX + 1);
        let number = resolve_address("[2001:db8::1]:3901".to_owned()).now_or_never();
        assert_eq!(number.unwrap().unwrap(), ["[2001:db8::1]:3901".parse().unwrap()]);
        end.wait();
        let mut panics = Box::pin(resolve_with("name.invalid:1".to_owned(), |_| panic!("planted")));
        let mut polls = std::iter::repeat_with(|| panics.as_mut().now_or_never());
        assert!(polls.find_map(|result| result).unwrap().is_err());
    }
}

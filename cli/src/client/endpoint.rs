//! Opens connections to a server.

use std::{
    fmt, io,
    net::{SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mews_daemon::connect::race_addresses;
use mews_http::RequestHead;
use smol::{
    Async, Timer,
    future::FutureExt,
    io::{AssertAsync, AsyncRead, AsyncWrite},
};

use super::tls;

/// How long to try the addresses of a server.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Stream for T {}

/// A URL without a path.
#[derive(Clone, Debug)]
pub struct ServerUrl {
    pub scheme: &'static str,
    pub host: String,
    pub port: Option<String>,
    /// Host and port. Each request shares these bytes.
    pub(super) authority: Bytes,
}

impl ServerUrl {
    /// Without a scheme, the server speaks plain HTTP.
    pub fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let scheme = ["http", "https"].into_iter().find(|known| *known == scheme)?;
        let rest = rest.trim_suffix('/');
        let is_port = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let (host, port) = rest.rsplit_once(':').filter(|(_, port)| is_port(port)).unzip();
        let host = host.unwrap_or(rest).to_owned();
        let port = port.map(str::to_owned);
        let is_valid = !host.is_empty() && !host.contains(['/', '@', '?', ' ']);
        is_valid.then(|| Self { scheme, host, port, authority: rest.to_owned().into() })
    }

    pub fn resolve(&self) -> io::Result<Endpoint> {
        let is_secure = self.scheme == "https";
        let port = self.port.as_deref().unwrap_or(if is_secure { "443" } else { "80" });
        let addrs = mews_lookup::resolve(&format!("{}:{port}", self.host))?;
        Ok(Endpoint::new(&addrs, is_secure.then_some(&self.host)))
    }

    /// The head of a request without a signature.
    pub fn build_head(&self, method: &str, target: String, body_len: Option<u64>) -> RequestHead {
        // Leaves room for the fields of a signature.
        let mut headers = Vec::with_capacity(6);
        headers.push(("host".to_owned(), self.authority.clone()));
        let method = method.to_owned();
        let target = target.into_bytes();
        RequestHead {
            method,
            target,
            headers,
            body_len,
            peer: String::new(),
            is_secure: false,
            is_http_1_0: false,
        }
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, String::from_utf8_lossy(&self.authority))
    }
}

/// The addresses of a server.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub(super) addrs: Arc<[SocketAddr]>,
    /// The index of the address that accepted last. Clones share it, so that a dead address delays
    /// only the first connection.
    preferred: Arc<AtomicUsize>,
    /// The name in the server's certificate; `None` for plain HTTP.
    pub(super) tls_name: Option<String>,
    /// The timeout of each read and write, if they block the thread.
    blocking_timeout: Option<Duration>,
}

impl Endpoint {
    /// `tls_host` is the server's host as in a URL, if it uses HTTPS.
    pub fn new(addrs: &[SocketAddr], tls_host: Option<&str>) -> Self {
        let tls_name = tls_host.map(|host| host.trim_matches(['[', ']']).to_owned());
        Self { addrs: addrs.into(), preferred: Arc::default(), tls_name, blocking_timeout: None }
    }

    /// Makes plain HTTP block its thread, for a thread with only one connection. A read or write
    /// fails with `WouldBlock` after `timeout`.
    pub fn with_blocking_io(&self, timeout: Duration) -> Self {
        Self { blocking_timeout: Some(timeout), ..self.clone() }
    }

    /// Connects to the first address that accepts within `timeout`.
    pub async fn dial(&self, timeout: Duration) -> io::Result<Async<TcpStream>> {
        let mut addrs = self.addrs.to_vec();
        addrs.rotate_left(self.preferred.load(Ordering::Relaxed));
        let (socket, reached) =
            race_addresses(&addrs, timeout, Async::<TcpStream>::connect, Timer::after).await?;
        let index = self.addrs.iter().position(|addr| *addr == reached);
        self.preferred.store(index.unwrap_or(0), Ordering::Relaxed);
        Ok(socket)
    }

    /// Begins TLS if the server uses it.
    pub async fn secure(&self, socket: Async<TcpStream>) -> io::Result<Box<dyn Stream>> {
        let Some(name) = &self.tls_name else { return Ok(Box::new(socket)) };
        Ok(Box::new(tls::connect_tls(socket, name).await.map_err(io::Error::other)?))
    }

    /// Opens a connection for many requests.
    pub(super) async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        // With one address, only the caller's timeout applies: a busy server may accept late.
        let timeout = if self.addrs.len() > 1 { CONNECT_TIMEOUT } else { Duration::MAX };
        let socket = self.dial(timeout).await?;
        socket.get_ref().set_nodelay(true)?;
        if self.blocking_timeout.is_none() || self.tls_name.is_some() {
            return self.secure(socket).await;
        }
        let socket = socket.into_inner()?;
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(self.blocking_timeout)?;
        socket.set_write_timeout(self.blocking_timeout)?;
        Ok(Box::new(AssertAsync::new(socket)))
    }
}

/// Fails with `reason` if the work takes longer than `timeout`.
pub async fn with_timeout<T>(
    timeout: Duration,
    reason: &'static str,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let late = async {
        Timer::after(timeout).await;
        Err(io::Error::new(io::ErrorKind::TimedOut, reason))
    };
    work.or(late).await
}

/// Adds the loopback address to `:PORT`.
pub fn complete_address(address: &str) -> String {
    let has_only_port = address.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    if has_only_port { format!("127.0.0.1{address}") } else { address.to_owned() }
}

//! TLS for the APIs: the handshake, which chooses a certificate, and the streams.

pub(crate) mod acme;
pub(crate) mod acme_certificates;
pub mod certificate_files;
mod renewal_info;

use std::{
    io::{self, ErrorKind, IoSlice},
    os::fd::BorrowedFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};
use hyper_util::rt::TokioIo;
use mews_core::{
    daemon::{setup::Setup, startup::StartupError},
    node::control::ReportProblems,
    problem::code,
};
use tokio_rustls::{
    LazyConfigAcceptor,
    rustls::{
        Error, ServerConfig,
        crypto::{CryptoProvider, ring as provider},
        server::{Acceptor, ResolvesServerCert},
    },
    server::TlsStream,
};

use crate::{host::Host, runtime::Runtime};
use acme_certificates::AcmeCertificates;
use certificate_files::FileCertificate;

const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The first byte of each TLS connection: the type of a record with a handshake.
const HANDSHAKE_RECORD: u8 = 22;

#[expect(deprecated, reason = "the other provider needs a C toolchain for each target")]
pub fn crypto_provider() -> CryptoProvider {
    provider::default_provider()
}

/// The TLS settings of a server whose certificates come from `resolver`.
pub fn build_server_config(
    resolver: Arc<dyn ResolvesServerCert>,
    protocol: &[u8],
) -> Result<Arc<ServerConfig>, Error> {
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

/// Accepts TLS connections.
pub struct TlsAcceptor {
    config: Arc<ServerConfig>,
    /// The certificates by ACME, unless there are files.
    acme: Option<Arc<AcmeCertificates>>,
}

/// Why a connection has no TLS.
pub enum TlsAcceptError<R: Runtime> {
    /// The client has sent something else. Its connection is still open, and the first byte is
    /// read.
    Plain(R::Stream),
    /// The connection was a TLS-ALPN-01 challenge, which ends with the handshake.
    AcmeChallenge,
    Failed(io::Error),
}

impl TlsAcceptor {
    /// With the certificate in `files`, or else with those of the cluster.
    pub fn new<R: Runtime>(
        host: &Arc<Host<R>>,
        setup: &Setup,
        files: Option<Arc<FileCertificate>>,
    ) -> Result<Arc<Self>, StartupError> {
        let (resolver, acme): (Arc<dyn ResolvesServerCert>, _) = match files {
            Some(files) => (files, None),
            None => {
                let reporter = Arc::clone(host);
                let report = Box::new(move |problems| {
                    let command = ReportProblems(code::CERTIFICATE_EXPIRY, problems);
                    reporter.with_node_now(|node, now| node.control(now, command));
                });
                let acme = Arc::new(AcmeCertificates::new(Arc::clone(&host.db), setup, report));
                (Arc::<AcmeCertificates>::clone(&acme), Some(acme))
            }
        };
        let config = build_server_config(resolver, b"http/1.1");
        let config = config.map_err(|error| StartupError::System { reason: error.to_string() })?;
        Ok(Arc::new(Self { config, acme }))
    }

    /// Performs the handshake.
    pub async fn accept<R: Runtime>(
        &self,
        host: &Arc<Host<R>>,
        stream: R::Stream,
    ) -> Result<MaybeTlsStream<R>, TlsAcceptError<R>> {
        let stream = TokioIo::new(TlsSniffer { stream, is_tls: false });
        let mut acceptor = LazyConfigAcceptor::new(Acceptor::default(), stream);
        let start = match (&mut acceptor).await {
            Ok(start) => start,
            Err(error) if error.get_ref().is_some_and(|error| error.is::<NotTls>()) => {
                let opening = acceptor.take_io().map(TokioIo::into_inner);
                return Err(opening
                    .map_or(TlsAcceptError::Failed(error), |it| TlsAcceptError::Plain(it.stream)));
            }
            Err(error) => return Err(TlsAcceptError::Failed(error)),
        };
        let mut config = Arc::clone(&self.config);
        if let Some(issued) = &self.acme {
            let hello = start.client_hello();
            let name = hello.server_name().map(str::to_ascii_lowercase);
            let is_challenge = hello
                .alpn()
                .into_iter()
                .flatten()
                .any(|protocol| protocol == acme_certificates::ACME_ALPN);
            if is_challenge {
                config = issued
                    .build_challenge_config(name.as_deref(), host.clock.now().wall)
                    .map_err(TlsAcceptError::Failed)?;
                start.into_stream(config).await.map_err(TlsAcceptError::Failed)?;
                return Err(TlsAcceptError::AcmeChallenge);
            }
            if let Some(name) = name {
                wait_for_certificate(host, issued, &name).await;
            }
        }
        let stream = start.into_stream(config).await.map_err(TlsAcceptError::Failed)?;
        Ok(MaybeTlsStream::Secure(Box::new(TokioIo::new(stream))))
    }
}

/// Waits for the first certificate of a domain, while one is being ordered. The caller has a limit
/// for the handshake.
async fn wait_for_certificate<R: Runtime>(
    host: &Arc<Host<R>>,
    issued: &AcmeCertificates,
    name: &str,
) {
    let now = host.clock.now();
    if issued.has_certificate(name) || !host.with_node(|node| node.request_certificate(now, name)) {
        return;
    }
    host.wake_node.notify_one();
    while host.with_node(|node| node.is_certificate_wanted(name)) && !issued.has_certificate(name) {
        R::sleep_until(Instant::now() + CERTIFICATE_POLL_INTERVAL).await;
    }
}

/// A client's stream that fails if its first byte is not one of TLS.
pub struct TlsSniffer<S> {
    stream: S,
    is_tls: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("not TLS")]
struct NotTls;

impl<S: Read + Unpin> Read for TlsSniffer<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_tls {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let mut first = [0];
        let mut read = ReadBuf::new(&mut first);
        ready!(Pin::new(&mut self.stream).poll_read(cx, read.unfilled()))?;
        match read.filled() {
            [] => {}
            [HANDSHAKE_RECORD] => {
                self.is_tls = true;
                buffer.put_slice(&[HANDSHAKE_RECORD]);
            }
            _ => return Poll::Ready(Err(io::Error::new(ErrorKind::InvalidData, NotTls))),
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: Write + Unpin> Write for TlsSniffer<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

type SecureStream<R> = TokioIo<TlsStream<TokioIo<TlsSniffer<<R as Runtime>::Stream>>>>;

/// A connection, with or without TLS.
pub enum MaybeTlsStream<R: Runtime> {
    Plain(R::Stream),
    Secure(Box<SecureStream<R>>),
}

impl<R: Runtime> MaybeTlsStream<R> {
    pub fn socket_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Plain(stream) => R::socket_fd(stream),
            Self::Secure(stream) => R::socket_fd(&stream.inner().get_ref().0.inner().stream),
        }
    }
}

macro_rules! each {
    ($stream:expr, $($call:tt)*) => {
        match $stream.get_mut() {
            Self::Plain(inner) => Pin::new(inner).$($call)*,
            Self::Secure(inner) => Pin::new(&mut **inner).$($call)*,
        }
    };
}

impl<R: Runtime> Read for MaybeTlsStream<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        each!(self, poll_read(cx, buffer))
    }
}

impl<R: Runtime> Write for MaybeTlsStream<R> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        each!(self, poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(self, poll_write_vectored(cx, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(inner) => inner.is_write_vectored(),
            Self::Secure(inner) => inner.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self, poll_shutdown(cx))
    }
}

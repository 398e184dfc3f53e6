//! A small client for other servers: each request has a connection of its own.

use std::{
    convert::Infallible,
    fmt,
    future::{pending, poll_fn},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use hyper::{
    Request, Response, Uri,
    body::{Body, Frame, SizeHint},
    client::conn::http1,
    header::{HOST, HeaderValue},
    rt::{Read, Write},
};
use hyper_util::rt::TokioIo;
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, pki_types::ServerName},
};

use crate::{
    runtime::{Runtime, race, timeout},
    tls::crypto_provider,
};

/// The maximum length of a response's body. A longer one is an error.
const RESPONSE_BODY_MAX: usize = 1 << 20;

/// How long a request may take, with its connection and its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Why there is no response, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientError(String);

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ClientError {}

fn client_error(error: impl fmt::Display) -> ClientError {
    ClientError(error.to_string())
}

/// Trusts the certificates that the system trusts.
#[derive(Clone)]
pub struct HttpClient {
    tls: TlsConnector,
}

impl HttpClient {
    /// Reads the certificates of the system, or those that the environment variable `SSL_CERT_FILE` names.
    pub async fn new<R: Runtime>(runtime: &R) -> Result<Self, ClientError> {
        let found = runtime.run_blocking(rustls_native_certs::load_native_certs).await;
        let found = found.map_err(client_error)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err(client_error(
                "the system trusts no certificates; install the package ca-certificates, or set SSL_CERT_FILE",
            ));
        }
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(client_error)?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        Ok(Self { tls: Arc::new(config).into() })
    }

    /// Sends a request to an absolute URL, and returns the whole response. Follows no redirects.
    pub async fn send<R: Runtime>(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, ClientError> {
        let url = request.uri().clone();
        // The future is large: it contains the buffers of TLS.
        let exchange = Box::pin(self.connect_and_send::<R>(request));
        let response = timeout::<R, _>(REQUEST_TIMEOUT, exchange).await;
        let response = response.unwrap_or_else(|| Err(client_error("no response in time")));
        response.map_err(|error| {
            // A path or a query may contain secrets.
            let at = url.authority().map(ToString::to_string).unwrap_or_default();
            client_error(format!("{at}: {error}"))
        })
    }

    async fn connect_and_send<R: Runtime>(
        &self,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, ClientError> {
        let url = request.uri();
        let is_secure = url.scheme_str() == Some("https");
        let host = url.host().ok_or_else(|| client_error("the URL has no host"))?.to_owned();
        let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let stream = R::connect(format!("{host}:{port}")).await.map_err(client_error)?;
        if !is_secure {
            return Box::pin(send_on_stream(stream, request)).await;
        }
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let stream = self.tls.connect(name.map_err(client_error)?, TokioIo::new(stream)).await;
        Box::pin(send_on_stream(TokioIo::new(stream.map_err(client_error)?), request)).await
    }
}

async fn send_on_stream(
    stream: impl Read + Write + Unpin + Send + 'static,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, ClientError> {
    let (mut sender, connection) = http1::handshake(stream).await.map_err(client_error)?;
    let (mut head, body) = request.into_parts();
    let host = head.uri.authority().map(|host| HeaderValue::from_str(host.as_str()));
    let host = host
        .transpose()
        .map_err(client_error)?
        .ok_or_else(|| client_error("the URL has no host"))?;
    head.headers.insert(HOST, host);
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
    head.uri = path.parse::<Uri>().map_err(client_error)?;
    let answer = async {
        let response = sender.send_request(Request::from_parts(head, FullBody(Some(body)))).await;
        let (head, mut body) = response.map_err(client_error)?.into_parts();
        let mut bytes = BytesMut::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let Ok(piece) = frame.map_err(client_error)?.into_data() else { continue };
            if bytes.len() + piece.len() > RESPONSE_BODY_MAX {
                return Err(client_error("the response is too long"));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(Response::from_parts(head, bytes.freeze()))
    };
    let driven = async {
        // The response future reports any error of the connection.
        drop(connection.await);
        pending().await
    };
    race(answer, driven).await
}

struct FullBody(Option<Bytes>);

impl Body for FullBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(
            self.0.take().filter(|bytes| !bytes.is_empty()).map(|bytes| Ok(Frame::data(bytes))),
        )
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, |bytes| bytes.len() as u64))
    }
}

//! The daemon's HTTP client, for webhooks, alerts and the ACME authority. It runs on any runtime,
//! and follows no redirects.

use std::{error::Error, future::poll_fn, pin::Pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use hyper::{
    Request, Response,
    body::{Body, Incoming},
    client::conn::http1::{self, SendRequest},
    header::{HOST, HeaderValue},
    rt::{Read, Write},
};
use hyper_util::rt::TokioIo;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};

use crate::{
    connect::connect_to_name,
    runtime::{Runtime, timeout},
    tls::crypto_provider,
};

/// The maximum length of a response's body in [`fetch_response`]. A longer one is an error.
const RESPONSE_BODY_MAX: usize = 1 << 20;

/// How long [`fetch_response`] may take, with its connection and its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Why there is no response, for the log.
type ClientError = Box<dyn Error + Send + Sync>;

/// Trusts the certificates of the system, or those that the environment variable `SSL_CERT_FILE`
/// names. Blocks while it reads them. If there are none, `explain_missing` turns the reason into
/// the error.
pub fn load_tls_connector(
    explain_missing: impl FnOnce(String) -> String,
) -> Result<TlsConnector, String> {
    let mut found = rustls_native_certs::load_native_certs();
    // That library reports the errors of this file, but skips a certificate behind a byte order
    // mark.
    if let Some(Ok(pem)) = std::env::var_os("SSL_CERT_FILE").map(crate::start::config::read_text) {
        found.certs.extend(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let reason = found.errors.first().map_or("there is none".to_owned(), ToString::to_string);
        return Err(explain_missing(reason));
    }
    let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

/// Connects to `HOST:PORT`, with TLS if there is a connector. `server` names the other end in the
/// log.
pub async fn open_connection<R: Runtime>(
    runtime: &R,
    server: &'static str,
    address: &str,
    tls: Option<&TlsConnector>,
) -> Result<SendRequest<String>, ClientError> {
    let (stream, reached) = connect_to_name::<R>(address.to_owned(), None).await?;
    let Some(tls) = tls else { return Ok(start_http(runtime, server, stream).await?) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    let stream = tls.connect(name, TokioIo::new(stream)).await;
    let stream = stream.map_err(|error| format!("failed TLS handshake with {reached}: {error}"))?;
    Ok(start_http(runtime, server, TokioIo::new(stream)).await?)
}

/// Begins HTTP on a new connection, which then lives as long as its requests.
async fn start_http<R: Runtime>(
    runtime: &R,
    server: &'static str,
    stream: impl Read + Write + Unpin + Send + 'static,
) -> hyper::Result<SendRequest<String>> {
    let (connection, driver) = http1::handshake(stream).await?;
    runtime.spawn(async move {
        if let Err(error) = driver.await {
            log::debug!("connection to {server}: {error}");
        }
    });
    Ok(connection)
}

/// Reads a response's body to its end. Fails if it is longer than `max` bytes.
pub async fn read_body(mut body: Incoming, max: usize) -> Result<Bytes, ClientError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let Ok(piece) = frame?.into_data() else { continue };
        if bytes.len() + piece.len() > max {
            return Err("the response is too long".into());
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.freeze())
}

/// Sends a request to an absolute URL on a connection of its own, and returns the whole response.
pub async fn fetch_response<R: Runtime>(
    runtime: &R,
    tls: Option<&TlsConnector>,
    request: Request<String>,
) -> Result<Response<Bytes>, String> {
    // A path or a query may contain secrets, so errors name only the authority.
    let at = request.uri().authority().map_or_default(ToString::to_string);
    // The future is large: it contains the buffers of TLS.
    let exchange = Box::pin(connect_and_send(runtime, tls, &at, request));
    let response = timeout::<R, _>(REQUEST_TIMEOUT, exchange).await;
    let response = response.unwrap_or_else(|| Err("no response in time".into()));
    response.map_err(|error| format!("{at}: {error}"))
}

async fn connect_and_send<R: Runtime>(
    runtime: &R,
    tls: Option<&TlsConnector>,
    authority: &str,
    mut request: Request<String>,
) -> Result<Response<Bytes>, ClientError> {
    let url = std::mem::take(request.uri_mut());
    let tls = (url.scheme_str() == Some("https"))
        .then_some(tls.ok_or("no trusted certificates"))
        .transpose()?;
    let host = url.host().ok_or("the URL has no host")?;
    let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
    let address = format!("{host}:{port}");
    let mut connection = open_connection(runtime, "a server", &address, tls).await?;
    request.headers_mut().insert(HOST, HeaderValue::from_str(authority)?);
    *request.uri_mut() = url.path_and_query().map_or("/", |path| path.as_str()).parse()?;
    let (head, body) = connection.send_request(request).await?.into_parts();
    Ok(Response::from_parts(head, read_body(body, RESPONSE_BODY_MAX).await?))
}

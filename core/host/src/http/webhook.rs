//! Delivers events to webhooks. A small HTTP client for any runtime: it knows only the addresses of the configuration, and
//! follows no redirects.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hyper::{
    Request,
    body::{Body, Incoming},
    client::conn::http1::{self, SendRequest},
    header,
    rt::{Read, Write},
};
use hyper_util::rt::TokioIo;
use mews_core::daemon::{
    startup::StartupError,
    webhook::{Url, Webhook},
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, RootCertStore, pki_types::ServerName},
};

use crate::{
    runtime::{Runtime, timeout},
    tls::crypto_provider,
};

/// The time for a delivery, connection included. A replica's turn to deliver ends later than that.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest response that is read to its end, so that its connection can be used again.
const RESPONSE_MAX: usize = 64 << 10;

/// Idle connections for each webhook: as many as there are concurrent deliveries.
const IDLE_CONNECTIONS_MAX: usize = 16;

/// The webhooks of this node.
pub struct Webhooks {
    targets: BTreeMap<String, WebhookTarget>,
    /// Only if one of them uses TLS.
    tls: Option<TlsConnector>,
}

struct WebhookTarget {
    webhook: Webhook,
    idle: Mutex<Vec<SendRequest<String>>>,
}

impl Webhooks {
    /// Reads the certificates that the system trusts, if a webhook needs them.
    pub fn open(webhooks: &[Webhook]) -> Result<Self, StartupError> {
        let is_secure = webhooks.iter().any(|webhook| webhook.url.is_secure);
        let tls = is_secure.then(build_tls_connector).transpose();
        let all = webhooks.iter().map(|webhook| {
            let target = WebhookTarget { webhook: webhook.clone(), idle: Mutex::default() };
            (webhook.name.clone(), target)
        });
        Ok(Self {
            targets: all.collect(),
            tls: tls.map_err(|reason| StartupError::System { reason })?,
        })
    }

    /// Sends a JSON document. Returns the status of the response.
    pub async fn post<R: Runtime>(
        &self,
        runtime: &R,
        name: &str,
        document: String,
    ) -> Result<u16, String> {
        let Some(target) = self.targets.get(name) else {
            return Err("it is not in the configuration of this node".to_owned());
        };
        let answer =
            timeout::<R, _>(DELIVERY_TIMEOUT, target.post(runtime, self.tls.as_ref(), document));
        let late = || Err(format!("it did not answer within {} s", DELIVERY_TIMEOUT.as_secs()));
        answer.await.unwrap_or_else(late)
    }
}

impl WebhookTarget {
    async fn post<R: Runtime>(
        &self,
        runtime: &R,
        tls: Option<&TlsConnector>,
        document: String,
    ) -> Result<u16, String> {
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let reused = idle().pop();
            let is_reused = reused.is_some();
            let mut connection = match reused {
                Some(connection) => connection,
                None => open_connection(runtime, &self.webhook.url, tls).await?,
            };
            let request = self.build_request(document.clone())?;
            let response = match connection.send_request(request).await {
                Ok(response) => response,
                // The server may have closed it while it was idle.
                Err(_) if is_reused => continue,
                Err(error) => return Err(error.to_string()),
            };
            let status = response.status().as_u16();
            if drain_short_body(response.into_body()).await {
                let mut idle = idle();
                if idle.len() < IDLE_CONNECTIONS_MAX {
                    idle.push(connection);
                }
            }
            return Ok(status);
        }
    }

    fn build_request(&self, document: String) -> Result<Request<String>, String> {
        let Webhook { url, authorization, .. } = &self.webhook;
        let mut request = Request::post(&url.target)
            .header(header::HOST, &url.authority)
            .header(header::USER_AGENT, concat!("Mews/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(value) = authorization {
            request = request.header(header::AUTHORIZATION, value);
        }
        request.body(document).map_err(|error| error.to_string())
    }
}

async fn open_connection<R: Runtime>(
    runtime: &R,
    url: &Url,
    tls: Option<&TlsConnector>,
) -> Result<SendRequest<String>, String> {
    let Url { host, port, .. } = url;
    let address =
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let failed = |error: &dyn std::fmt::Display| format!("cannot connect to {address}: {error}");
    let stream = R::connect(address.clone()).await.map_err(|error| failed(&error))?;
    let Some(tls) = tls.filter(|_| url.is_secure) else {
        return start_http(runtime, stream).await.map_err(|error| failed(&error));
    };
    let name = ServerName::try_from(host.clone()).map_err(|error| failed(&error))?;
    let secure = tls.connect(name, TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
    start_http(runtime, TokioIo::new(secure)).await.map_err(|error| failed(&error))
}

/// Begins HTTP on a new connection, which then lives as long as its requests.
async fn start_http<R: Runtime>(
    runtime: &R,
    stream: impl Read + Write + Unpin + Send + 'static,
) -> hyper::Result<SendRequest<String>> {
    let (connection, driver) = http1::handshake(stream).await?;
    runtime.spawn(async move {
        if let Err(error) = driver.await {
            log::debug!("connection to a webhook: {error}");
        }
    });
    Ok(connection)
}

/// Reads a response to its end, unless it is long or broken off.
async fn drain_short_body(mut body: Incoming) -> bool {
    let mut read = 0;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let Ok(frame) = frame else { return false };
        read += frame.data_ref().map_or(0, |bytes| bytes.len());
        if read > RESPONSE_MAX {
            return false;
        }
    }
    true
}

fn build_tls_connector() -> Result<TlsConnector, String> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    if added == 0 {
        let reason = found.errors.first().map_or("there is none".to_owned(), ToString::to_string);
        return Err(format!(
            "no trusted certificates for webhooks with https: {reason}. Install ca-certificates, or set SSL_CERT_FILE to a PEM file"
        ));
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

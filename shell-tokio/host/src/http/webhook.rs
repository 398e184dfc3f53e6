//! Delivers events to webhooks, over connections that stay open. It knows only the addresses of the
//! configuration.

use std::{collections::BTreeMap, time::Duration};

use hyper::{Request, client::conn::http1::SendRequest, header};
use mews_core::daemon::{
    startup::StartupError,
    webhook::{Url, Webhook},
};
use tokio_rustls::TlsConnector;

use super::client::{load_tls_connector, open_connection, read_body};
use crate::{
    mutex::Mutex,
    runtime::{Runtime, timeout},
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
        let tls = is_secure.then(|| load_tls_connector(explain_missing_roots)).transpose();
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
        let Url { is_secure, host, port, .. } = &self.webhook.url;
        let address =
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let tls = tls.filter(|_| *is_secure);
        loop {
            let reused = self.idle.lock().pop();
            let is_reused = reused.is_some();
            let mut connection = match reused {
                Some(connection) => connection,
                None => open_connection(runtime, "a webhook", &address, tls)
                    .await
                    .map_err(|error| format!("cannot connect to {address}: {error}"))?,
            };
            let request = self.build_request(document.clone())?;
            let response = match connection.send_request(request).await {
                Ok(response) => response,
                // The server may have closed it while it was idle.
                Err(_) if is_reused => continue,
                Err(error) => return Err(error.to_string()),
            };
            let status = response.status().as_u16();
            if read_body(response.into_body(), RESPONSE_MAX).await.is_ok() {
                let mut idle = self.idle.lock();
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

pub(crate) fn explain_missing_roots(reason: String) -> String {
    format!(
        "no trusted certificates for webhooks with https: {reason}. Install ca-certificates, or \
         set SSL_CERT_FILE to a PEM file"
    )
}

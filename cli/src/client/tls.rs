//! HTTPS to the Admin API and to S3 endpoints.

use std::{
    net::TcpStream,
    sync::{Arc, OnceLock},
};

use futures_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};
use smol::Async;

/// Begins TLS with a server of this name. It must have a certificate that the system trusts, or the
/// one in `SSL_CERT_FILE`.
pub async fn connect_tls(
    stream: Async<TcpStream>,
    host: &str,
) -> Result<TlsStream<Async<TcpStream>>, String> {
    // Reading all trusted certificates takes some milliseconds.
    static CONFIG: OnceLock<Result<Arc<ClientConfig>, String>> = OnceLock::new();
    let config = CONFIG.get_or_init(build_client_config).clone()?;
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| {
        format!(
            "{error}. For a self-signed certificate, set SSL_CERT_FILE to a copy of \
             tls-certificate.pem"
        )
    })
}

fn build_client_config() -> Result<Arc<ClientConfig>, String> {
    let mut found = rustls_native_certs::load_native_certs();
    // That library reports the errors of this file, but skips a certificate behind a byte order
    // mark.
    if let Some(Ok(pem)) = std::env::var_os("SSL_CERT_FILE").map(super::read_text) {
        found.certs.extend(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    }
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(found.certs);
    if added == 0 {
        let reason = found.errors.first().map_or("there is none".to_owned(), ToString::to_string);
        return Err(format!("no trusted certificates: {reason}. Set SSL_CERT_FILE to a PEM file"));
    }
    #[expect(deprecated, reason = "the other provider needs a C toolchain for each target")]
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    Ok(Arc::new(config))
}

//! The cluster's certificates by ACME: rows of the database, chosen by the domain that a client
//! names.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, ErrorKind},
    sync::Arc,
};

use mews_core::{
    acme::Method,
    daemon::setup::Setup,
    domain::{
        certificate::{CERTIFICATES, ORDERS},
        setting::ClusterSetting,
    },
    effect::PeerError,
    problem::{Problem, Subject, code},
    store::{Read, Table, redb::Db},
    time::Timestamp,
};
use rcgen::{CertificateParams, CustomExtension, KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::digest::{SHA256, digest};
use serde::{Serialize, de::DeserializeOwned};
use tokio_rustls::rustls::{
    ServerConfig,
    pki_types::PrivateKeyDer,
    server::{ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{build_server_config, certificate_files::parse_certified_key, crypto_provider};
use crate::{db::rows, mutex::Mutex};

/// The ALPN protocol of the TLS-ALPN-01 challenge (RFC 8737).
pub const ACME_ALPN: &[u8] = b"acme-tls/1";

/// The maximum number of parsed certificates, of some 10 KB each.
const PARSED_MAX: usize = 1000;

/// Replaces the node's problems with stored certificates.
pub type ProblemReporter = Box<dyn Fn(Vec<Problem>) + Send + Sync>;

/// The certificates in the database. Each handshake reads its row, so a new one is in use at once.
pub struct AcmeCertificates {
    db: Arc<Db>,
    /// The domain for clients that name none, or an unknown one.
    default_domain: Option<String>,
    /// Saves the time for parsing: the certificate of each domain, and its text.
    parsed: Mutex<BTreeMap<String, (String, Arc<CertifiedKey>)>>,
    /// The problems of the stored certificates that cannot be parsed, by their domains.
    unusable: Mutex<BTreeMap<String, Problem>>,
    report: ProblemReporter,
}

impl AcmeCertificates {
    pub fn new(db: Arc<Db>, setup: &Setup, report: ProblemReporter) -> Self {
        let authority = setup.config.acme.as_ref();
        let default_domain = authority.and_then(|authority| authority.domains.first().cloned());
        Self { db, default_domain, parsed: Mutex::default(), unusable: Mutex::default(), report }
    }

    fn read_row<T: Serialize + DeserializeOwned>(
        &self,
        setting: &ClusterSetting<T>,
        name: &str,
    ) -> Result<Option<T>, PeerError> {
        let keys = vec![(Table::Setting, setting.key(name))];
        let value = rows::read(&self.db, &Read::Get(keys))?.into_values().pop().flatten();
        setting.decode(value.as_ref())
    }

    pub fn has_certificate(&self, name: &str) -> bool {
        self.find_certificate(name).is_some()
    }

    fn find_certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let found = self.read_row(&CERTIFICATES, name).unwrap_or_else(|error| {
            log::error!("cannot read the TLS certificate {name}: {error}");
            None
        })?;
        if let Some((_, key)) =
            self.parsed.lock().get(name).filter(|(chain, _)| *chain == found.chain)
        {
            return Some(Arc::clone(key));
        }
        let loaded = parse_certified_key(&found.chain, &found.key);
        self.record_parsing(name, loaded.as_ref().err().map(ToString::to_string));
        let (key, _) = loaded.ok()?;
        let mut parsed = self.parsed.lock();
        if parsed.len() >= PARSED_MAX {
            parsed.clear();
        }
        parsed.insert(name.to_owned(), (found.chain, Arc::clone(&key)));
        Some(key)
    }

    /// Only the host can parse a key, so the job would take such a certificate for a sound one.
    fn record_parsing(&self, name: &str, error: Option<String>) {
        let mut unusable = self.unusable.lock();
        let has_changed = match error {
            None => unusable.remove(name).is_some(),
            Some(error) => {
                let seen = format!(
                    "The TLS certificate {name} is unusable: {error}. `mews tls renew {name}` \
                     replaces it."
                );
                let problem =
                    code::CERTIFICATE_EXPIRY.report(Subject::Bucket(name.to_owned()), seen);
                unusable.insert(name.to_owned(), problem).is_none()
            }
        };
        if has_changed {
            (self.report)(unusable.values().cloned().collect());
        }
    }

    /// For a TLS-ALPN-01 challenge: a certificate that contains the hash of the key authorization.
    pub fn build_challenge_config(
        &self,
        name: Option<&str>,
        now: Timestamp,
    ) -> io::Result<Arc<ServerConfig>> {
        let name = name.unwrap_or_default();
        let order = self.read_row(&ORDERS, name).map_err(io::Error::other)?;
        let challenge =
            order.as_ref().and_then(|order| order.pending_challenge(Method::TlsAlpn, now));
        let challenge = challenge.ok_or_else(|| {
            let reason = format!("no certificate is being ordered for {name:?}");
            io::Error::new(ErrorKind::NotFound, reason)
        })?;
        let hash = digest(&SHA256, challenge.answer.as_bytes());
        let signed = || {
            let mut params = CertificateParams::new([name.to_owned()])?;
            params.custom_extensions = vec![CustomExtension::new_acme_identifier(hash.as_ref())];
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
            Ok::<_, rcgen::Error>((params.self_signed(&key)?.der().clone(), key.serialize_der()))
        };
        let (certificate, key) = signed().map_err(io::Error::other)?;
        let key = PrivateKeyDer::try_from(key).map_err(io::Error::other)?;
        let key = crypto_provider().key_provider.load_private_key(key).map_err(io::Error::other)?;
        // Without the usual checks: rustls does not know the extension.
        let key = CertifiedKey::new(vec![certificate], key);
        log::debug!("answering a challenge for {name}");
        build_server_config(Arc::new(SingleCertAndKey::from(key)), ACME_ALPN)
            .map_err(io::Error::other)
    }
}

impl fmt::Debug for AcmeCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("default", &self.default_domain).finish_non_exhaustive()
    }
}

impl ResolvesServerCert for AcmeCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named =
            hello.server_name().and_then(|name| self.find_certificate(&name.to_ascii_lowercase()));
        named.or_else(|| self.find_certificate(self.default_domain.as_deref()?))
    }
}

//! The TLS certificate in files, which can be replaced at any time.

use std::{
    fmt, fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, Instant},
};

use mews_core::{
    acme::Validity,
    daemon::{
        plan,
        setup::{Certificate, Setup, Tls},
        startup::StartupError,
    },
    node::control::ReportCertificate,
    node::gossip::CertificateInfo,
    time::Timestamp,
};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use ring::digest;
use rustix::system::uname;
use tokio_rustls::rustls::{
    Error,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use yasna::{ASN1Error, ASN1ErrorKind, BERReader, BERReaderSeq, Tag, tags::TAG_UTCTIME};

use crate::{
    disk,
    host::Host,
    runtime::{Notify, Runtime, race},
    tls::crypto_provider,
};

/// The interval between checks whether the certificate has changed.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The interval between warnings about the same problem.
const WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// The certificate for new connections. Open connections keep the one that they began with.
pub struct FileCertificate {
    certificate: PathBuf,
    key: PathBuf,
    provider: Arc<CryptoProvider>,
    current: RwLock<LoadedCertificate>,
    /// Reads the files at once.
    pub(crate) reload: Notify,
}

/// A certificate, and the files that it was read from.
struct LoadedCertificate {
    files: [Vec<u8>; 2],
    key: Arc<CertifiedKey>,
    valid: Validity,
}

impl fmt::Debug for FileCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("certificate", &self.certificate).finish()
    }
}

impl ResolvesServerCert for FileCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        Some(Arc::clone(&current.key))
    }
}

impl FileCertificate {
    /// Reads the configured certificate, or creates one. `None` if an authority signs them.
    pub fn open(setup: &Setup, tls: &Tls) -> Result<Option<Arc<Self>>, StartupError> {
        let [certificate, key] = match &tls.certificate {
            Certificate::Acme => return Ok(None),
            Certificate::Files { certificate, key } => [certificate.into(), key.into()],
            Certificate::SelfSigned => {
                let meta = Path::new(&setup.metadata_dir);
                let files = [plan::TLS_CERTIFICATE, plan::TLS_KEY].map(|file| meta.join(file));
                if !mews_local::may_exist(&files[0]) {
                    create_self_signed(setup, &files)
                        .map_err(|error| file_error(&files[0], error))?;
                }
                files
            }
        };
        let provider = Arc::new(crypto_provider());
        let current = load_certificate([&certificate, &key], &provider)?;
        log::info!(
            "TLS certificate {}: {}",
            certificate.display(),
            format_fingerprint(&current.key)
        );
        Ok(Some(Arc::new(Self {
            certificate,
            key,
            provider,
            current: RwLock::new(current),
            reload: Notify::new(),
        })))
    }

    /// Checks the configured files.
    pub fn find_problem(tls: &Tls) -> Option<String> {
        let Certificate::Files { certificate, key } = &tls.certificate else { return None };
        load_certificate([certificate.as_ref(), key.as_ref()], &crypto_provider())
            .err()
            .map(|error| error.to_string())
    }

    /// Reloads changed files, and reports the certificate's expiry to the node. Runs for ever.
    pub async fn watch_files<R: Runtime>(self: Arc<Self>, host: Arc<Host<R>>) {
        let mut last_warning = None;
        loop {
            let info = CertificateInfo {
                name: self.certificate.display().to_string(),
                valid: Some(self.current.read().unwrap_or_else(PoisonError::into_inner).valid),
                error: last_warning.as_ref().map(|(error, _): &(String, Instant)| {
                    format!("{error}. The node keeps the previous files in memory until it stops.")
                }),
            };
            let now = host.clock.now();
            host.with_node(|node| node.control(now, ReportCertificate(Some(info))));
            let requested = async {
                self.reload.notified().await;
                // The operator waits for the result, even if it is the same.
                last_warning = None;
            };
            race(R::sleep_until(Instant::now() + RELOAD_INTERVAL), requested).await;
            let certificates = Arc::clone(&self);
            let renewed =
                host.runtime.run_blocking(move || certificates.reload_if_changed(now.wall)).await;
            let Ok(result) = renewed else { return };
            let Err(error) = result else {
                last_warning = None;
                continue;
            };
            let error = error.to_string();
            let now = Instant::now();
            let is_known = |(message, at): &(String, Instant)| {
                *message == error && now < *at + WARNING_INTERVAL
            };
            if !last_warning.as_ref().is_some_and(is_known) {
                log::warn!("keeping the previous TLS certificate: {error}");
                last_warning = Some((error, now));
            }
        }
    }

    fn reload_if_changed(&self, now: Timestamp) -> Result<(), StartupError> {
        let paths = [&*self.certificate, &*self.key];
        let files = [read_file(paths[0])?, read_file(paths[1])?];
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        if current.files == files {
            return Ok(());
        }
        let loaded = parse_certificate(paths, files, &self.provider)?;
        if loaded.valid.is_expired(now) && !current.valid.is_expired(now) {
            return Err(file_error(&self.certificate, "the new certificate has expired"));
        }
        drop(current);
        log::info!("new TLS certificate: {}", format_fingerprint(&loaded.key));
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = loaded;
        Ok(())
    }
}

fn file_error(path: &Path, reason: impl ToString) -> StartupError {
    StartupError::File { path: path.display().to_string(), reason: reason.to_string() }
}

fn read_file(path: &Path) -> Result<Vec<u8>, StartupError> {
    fs::read(path)
        .map(|pem| mews_core::text::normalize(&pem))
        .map_err(|error| file_error(path, error))
}

fn load_certificate(
    paths: [&Path; 2],
    provider: &CryptoProvider,
) -> Result<LoadedCertificate, StartupError> {
    parse_certificate(paths, [read_file(paths[0])?, read_file(paths[1])?], provider)
}

fn parse_certificate(
    paths: [&Path; 2],
    files: [Vec<u8>; 2],
    provider: &CryptoProvider,
) -> Result<LoadedCertificate, StartupError> {
    let [certificate, key] = paths;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&files[0]).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain
        .ok_or_else(|| file_error(certificate, "it must contain a certificate in PEM format"))?;
    if files[1].windows(9).any(|word| word == b"ENCRYPTED") {
        let reason = "the private key has a passphrase; remove it with `openssl pkey`";
        return Err(file_error(key, reason));
    }
    let private = PrivateKeyDer::from_pem_slice(&files[1])
        .map_err(|_| file_error(key, "it must contain a private key in PEM format"))?;
    let loaded = CertifiedKey::from_der(chain, private, provider).map_err(|error| {
        if let Error::InconsistentKeys(_) = error {
            let reason = "it does not belong to the first certificate in";
            file_error(key, format!("{reason} {}", certificate.display()))
        } else {
            file_error(certificate, error)
        }
    })?;
    let valid = loaded.cert.first().and_then(|end| parse_validity(end).ok());
    let valid = valid.ok_or_else(|| file_error(certificate, "it has no valid dates"))?;
    Ok(LoadedCertificate { files, key: Arc::new(loaded), valid })
}

/// Checks a certificate that an authority has signed for this key.
pub fn parse_certified_key(
    chain: &str,
    key: &str,
) -> Result<(Arc<CertifiedKey>, Validity), StartupError> {
    let files = [chain.into(), key.into()];
    let paths = ["the chain", "the key"].map(Path::new);
    parse_certificate(paths, files, &crypto_provider()).map(|loaded| (loaded.key, loaded.valid))
}

/// The dates of a certificate in DER: the fifth element of its first part (RFC 5280).
fn parse_validity(certificate: &[u8]) -> Result<Validity, ASN1Error> {
    fn skip_element(sequence: &mut BERReaderSeq<'_, '_>) -> Result<(), ASN1Error> {
        sequence.next().read_der().map(drop)
    }
    fn skip_rest(sequence: &mut BERReaderSeq<'_, '_>) -> Result<(), ASN1Error> {
        while sequence.read_optional(|element| element.read_der())?.is_some() {}
        Ok(())
    }
    let date = |reader: BERReader<'_, '_>| {
        let date = if reader.lookahead_tag()? == TAG_UTCTIME {
            *reader.read_utctime()?.datetime()
        } else {
            *reader.read_generalized_time()?.datetime()
        };
        let millis = u64::try_from(date.unix_timestamp()).map(|seconds| seconds * 1000);
        millis.map(Timestamp).map_err(|_| ASN1Error::new(ASN1ErrorKind::Invalid))
    };
    yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|parts| {
            let valid = parts.next().read_sequence(|fields| {
                fields.read_optional(|reader| {
                    reader.read_tagged(Tag::context(0), |version| version.read_der())
                })?;
                // The serial number, the algorithm and the issuer.
                (0..3).try_for_each(|_| skip_element(fields))?;
                let valid = fields.next().read_sequence(|dates| {
                    Ok(Validity { from: date(dates.next())?, until: date(dates.next())? })
                })?;
                skip_rest(fields)?;
                Ok(valid)
            })?;
            skip_rest(parts)?;
            Ok(valid)
        })
    })
}

/// For clients that pin the certificate.
fn format_fingerprint(key: &CertifiedKey) -> String {
    let end = key.cert.first().map(|end| digest::digest(&digest::SHA256, end));
    let bytes = end.iter().flat_map(|hash| hash.as_ref().iter().map(|byte| format!("{byte:02X}")));
    format!("SHA-256 fingerprint {}", bytes.collect::<Vec<_>>().join(":"))
}

/// Creates a certificate for the names by which this node may be called.
fn create_self_signed(setup: &Setup, [certificate, key]: &[PathBuf; 2]) -> Result<(), String> {
    let text = |error: &dyn fmt::Display| format!("cannot create a certificate: {error}");
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
    for root in [&setup.config.root_domain, &setup.config.web.root_domain].into_iter().flatten() {
        names.extend([root.clone(), format!("*.{root}")]);
    }
    let listening = setup.tls_apis().map(|(_, listen)| listen.address.ip());
    names.extend(listening.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()));
    names.extend(
        setup.rpc_public.iter().filter_map(|public| {
            Some(public.rsplit_once(':')?.0.trim_matches(['[', ']']).to_owned())
        }),
    );
    names.extend(list_local_names());
    names.sort_unstable();
    names.dedup();
    let mut params = CertificateParams::new(names).map_err(|error| text(&error))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "Mews");
    // Clients check the fingerprint, so nobody should have to replace it.
    params.not_after = date_time_ymd(2125, 1, 1);
    let pair = match crate::start::config::read_text(key) {
        Ok(text) => KeyPair::from_pem(&text),
        Err(error) if mews_local::is_absence(&error) => {
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
        }
        Err(error) => return Err(format!("cannot read {}: {error}", key.display())),
    };
    let pair = pair.map_err(|error| text(&error))?;
    let signed = params.self_signed(&pair).map_err(|error| text(&error))?;
    // The certificate comes last, because its existence implies that of the key.
    disk::replace_file(key, pair.serialize_pem().as_bytes())
        .and_then(|()| disk::replace_file(certificate, signed.pem().as_bytes()))
        .map_err(|error| text(&error))
}

/// The names by which a local network knows this machine.
fn list_local_names() -> impl Iterator<Item = String> {
    let host = uname()
        .nodename()
        .to_str()
        .ok()
        .filter(|name| !name.is_empty() && name.is_ascii())
        .map(str::to_owned);
    // This sends nothing. The system only chooses the address from which it would send.
    let address = |any, remote: (&str, u16)| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(remote).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    };
    let v4 = address(IpAddr::V4(Ipv4Addr::UNSPECIFIED), ("192.0.2.1", 9));
    let v6 = address(IpAddr::V6(Ipv6Addr::UNSPECIFIED), ("2001:db8::1", 9));
    [host, v4, v6].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A certificate that is valid from 2025 until the beginning of this year, and its key.
    fn create_certificate(until: i32) -> [String; 2] {
        let mut params = CertificateParams::new(["a.example.org".to_owned()]).expect("a name");
        params.not_before = date_time_ymd(2025, 3, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key");
        [params.self_signed(&key).expect("a certificate").pem(), key.serialize_pem()]
    }

    #[test]
    fn certificate_validity_dates_are_parsed() {
        // From 2050 on, the year has four digits.
        let [chain, key] = create_certificate(2050);
        let from = Timestamp(1_740_787_200_000);
        let until = Timestamp(2_524_608_000_000);
        let (_, valid) = parse_certified_key(&chain, &key).expect("it is valid");
        assert_eq!(valid, Validity { from, until });
    }

    #[test]
    fn reload_keeps_old_certificate_if_new_one_is_invalid() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = ["chain", "key"].map(|name| dir.path().join(name));
        let write = |[chain, key]: [&str; 2]| {
            fs::write(&files[0], chain).expect("written");
            fs::write(&files[1], key).expect("written");
        };
        let [first, expired, last] = [2040, 2026, 2041].map(create_certificate);
        write([&first[0], &first[1]]);
        let provider = Arc::new(crypto_provider());
        let current = load_certificate([&files[0], &files[1]], &provider).expect("it is valid");
        let [certificate, key] = files.clone();
        let certificates = FileCertificate {
            reload: Notify::new(),
            certificate,
            key,
            provider,
            current: RwLock::new(current),
        };
        let until = || certificates.current.read().expect("not poisoned").valid.until;
        let now = Timestamp(1_800_000_000_000);
        let before = until();
        for (files, error) in [
            ([&*expired[0], &*expired[1]], "the new certificate has expired"),
            ([&*last[0], &*first[1]], "it does not belong to the first certificate"),
        ] {
            write(files);
            let message = certificates.reload_if_changed(now).expect_err(error).to_string();
            assert!(message.contains(error) && until() == before, "{message}");
        }
        write([&last[0], &last[1]]);
        assert_eq!(certificates.reload_if_changed(now), Ok(()));
        assert!(until() > before);
    }
}

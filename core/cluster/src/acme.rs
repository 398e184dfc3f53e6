//! TLS certificates by ACME (RFC 8555), as the core and the host see them. The core decides what to
//! order and when. The host talks to the authority, because each of its messages needs a signature
//! with random numbers.

use std::{fmt, time::Duration};

use mews_base::time::Timestamp;
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_hours(24);

/// The directory of Let's Encrypt, the default authority.
pub const LETS_ENCRYPT_DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// The earliest that a warning comes before a certificate expires.
const EXPIRY_WARNING_MAX: Duration = DAY.saturating_mul(14);

/// The authority that signs certificates, and the domains that always need one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// The URL of its directory.
    pub directory: String,
    /// The operator's address, for messages of the authority.
    pub email: Option<String>,
    pub external_account: Option<ExternalAccount>,
    /// In lower case. The first one is the default for clients that name none.
    pub domains: Vec<String>,
}

/// External account binding: the operator's customer account at the authority, which the cluster's
/// account is tied to.
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    pub id: String,
    /// In base64url, as authorities show it.
    pub key: String,
}

impl fmt::Debug for ExternalAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ExternalAccount({})", self.id)
    }
}

/// When a certificate is valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    #[serde(rename = "f")]
    pub from: Timestamp,
    #[serde(rename = "u")]
    pub until: Timestamp,
}

impl Validity {
    fn lifetime_millis(self) -> u64 {
        self.until.0.saturating_sub(self.from.0)
    }

    /// When to renew it: after two thirds of its life.
    pub fn renewal_time(self) -> Timestamp {
        Timestamp(self.from.0.saturating_add(self.lifetime_millis() / 3 * 2))
    }

    /// The latest renewal that an authority may suggest: before [`Self::expires_soon`].
    pub fn latest_renewal_time(self) -> Timestamp {
        Timestamp(self.from.0.saturating_add(self.lifetime_millis() / 10 * 8))
    }

    /// Whether it is time for a warning: in the last 14 days, or the last sixth of a shorter life.
    pub fn expires_soon(self, now: Timestamp) -> bool {
        let share = Duration::from_millis(self.lifetime_millis() / 6);
        now >= self.until.before(share.min(EXPIRY_WARNING_MAX))
    }

    pub fn is_expired(self, now: Timestamp) -> bool {
        now >= self.until
    }
}

/// An account at an authority.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub url: String,
    /// The private key: PKCS #8 in Base64.
    pub key: String,
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Account({})", self.url)
    }
}

/// How the authority checks that a domain leads to this cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// A handshake with the protocol `acme-tls/1`, on port 443 (RFC 8737).
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
    /// A request without TLS, on port 80.
    #[serde(rename = "http-01")]
    Http,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Self::TlsAlpn => "tls-alpn-01",
            Self::Http => "http-01",
        }
    }
}

/// The proof of control over a domain that the authority requires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub method: Method,
    /// The end of the path for [`Method::Http`].
    pub token: String,
    /// The body for [`Method::Http`]; its hash for [`Method::TlsAlpn`].
    pub answer: String,
}

/// An order at the authority: the URLs of its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub name: String,
    pub url: String,
    pub authorization: String,
    pub finalize: String,
    /// `None` if the authority has checked the domain lately.
    pub challenge: Option<String>,
}

/// A certificate and its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// With all intermediate certificates, as PEM.
    pub chain: String,
    /// As PEM.
    pub key: String,
    pub valid: Validity,
    /// A stored certificate may lack it. Its authority is then unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuance: Option<Issuance>,
}

/// Where and when the cluster got a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issuance {
    pub directory: String,
    pub obtained: Timestamp,
    /// When this authority issued the domain's first certificate. Renewals do not count towards its
    /// weekly limit.
    pub first_obtained: Timestamp,
}

/// The time in which an authority wants a certificate to be renewed (RFC 9773).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenewalInfo {
    pub start: Timestamp,
    pub end: Timestamp,
    /// The URL of a page with the reason, such as a revocation.
    pub explanation: Option<String>,
    /// The time until the next check.
    pub retry_after: Option<Duration>,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({:?})", self.valid)
    }
}

/// A step towards a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcmeCommand {
    /// Creates an account → [`AcmeReport::Registered`].
    Register { authority: Authority },
    /// Orders a certificate → [`AcmeReport::Ordered`]. `replaces` is the chain that it renews.
    Order {
        directory: String,
        account: Account,
        name: String,
        method: Method,
        replaces: Option<String>,
    },
    /// Lets the authority check the domain, and fetches the certificate → [`AcmeReport::Issued`].
    Finish { directory: String, account: Account, order: Order },
    /// Ends an account and its authorizations for good → [`AcmeReport::Done`].
    Deactivate { directory: String, account: Account },
    /// Revokes a certificate because its key is compromised → [`AcmeReport::Done`].
    Revoke { directory: String, certificate: Certificate },
    /// Asks when to renew a certificate → [`AcmeReport::RenewalInfo`].
    RenewalInfo { directory: String, chain: String },
}

/// The answer to an [`AcmeCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcmeReport {
    Done,
    Registered(Account),
    /// The challenge must be answered before the next step.
    Ordered(Order, Option<Challenge>),
    Issued(Certificate),
    /// `None` if the authority offers none.
    RenewalInfo(Option<RenewalInfo>),
}

/// Why there is no certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeError {
    pub kind: AcmeErrorKind,
    pub reason: String,
    /// The authority's `Retry-After`.
    pub retry_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcmeErrorKind {
    /// The authority does not answer, or has an internal error.
    Unavailable,
    Refused,
    /// The authority does not know the account.
    NoAccount,
}

impl AcmeError {
    pub fn new(kind: AcmeErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into(), retry_after: None }
    }
}

impl fmt::Display for AcmeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for AcmeError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_precedes_the_expiry_warning() {
        for (days, renewal, warning) in [(90.0, 60.0, 76.0), (6.0, 4.0, 5.0), (400.0, 266.6, 386.0)]
        {
            let at = |days: f64| Timestamp((days * 86_400_000.0) as u64);
            let valid = Validity { from: at(0.0), until: at(days) };
            assert!(valid.renewal_time().0.abs_diff(at(renewal).0) < 10_000_000, "{days}");
            assert!(
                !valid.expires_soon(at(warning - 0.01)) && valid.expires_soon(at(warning + 0.01))
            );
            assert!(valid.latest_renewal_time() < at(warning), "{days}");
            assert!(!valid.is_expired(at(days - 0.01)) && valid.is_expired(at(days)));
        }
    }
}

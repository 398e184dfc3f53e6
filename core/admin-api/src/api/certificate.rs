//! Answers about the TLS certificates that the cluster gets by ACME.

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListCertificatesResponseItem {
    pub domain: String,
    /// Changes with each renewal. Null without a certificate.
    pub id: Option<String>,
    /// The authority of the certificate. Null if the stored certificate does not record it.
    pub directory: Option<String>,
    pub expiration: Option<String>,
    /// Null if the next order waits for a client.
    pub next_order_in_secs: Option<u64>,
    pub is_ordering: bool,
    /// Why the last order has failed.
    pub error: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RenewCertificateResponse {
    pub domain: String,
    /// The ID of the present certificate. `ListCertificates` shows another one after the renewal.
    pub replaces: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplaceCertificateKeysResponse {
    /// The URL of the new account.
    pub account: String,
    /// The orders, which run in the background.
    pub renewals: Vec<RenewCertificateResponse>,
    /// The old keys that the authority has not revoked, each with its reason.
    pub refusals: Vec<String>,
}

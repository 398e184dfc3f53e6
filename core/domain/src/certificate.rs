//! Rows of TLS certificates that the cluster gets by ACME: the account at the authority, the certificates with their
//! private keys, and the orders. They are settings of the cluster, so every node has them: any of them can answer the
//! authority, and all have the same certificate. Like the secrets of access keys, private keys are in the database and
//! its snapshots, which only the daemon's user can read, and travel encrypted.

use mews_base::{
    id::{BucketId, NodeId},
    time::Timestamp,
};
use mews_cluster::{
    acme::{Challenge, Method},
    effect::PeerError,
};
use mews_store::{
    StoreError, Table,
    table::{self, access::SettingRow, key},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Stands for the cluster in keys of [`Table::Setting`]. The IDs of buckets are random.
pub(crate) const CLUSTER_SETTINGS_ID: BucketId = BucketId([0; 16]);

/// The prefix of the keys of all certificates. The domain follows.
pub const CERTIFICATE_PREFIX: &str = "tls/certificate/";

/// The prefix of the keys of all [`OrderState`]s. The domain follows.
pub const ACME_ORDER_KEY_PREFIX: &str = "tls/order/";

/// The prefix of the keys of all [`RenewalPlan`]s. The domain follows.
pub const RENEWAL_PREFIX: &str = "tls/renewal/";

/// The prefix of the keys of accounts. The URL of the authority's directory follows.
pub const ACCOUNT_PREFIX: &str = "tls/account/";

/// The key of a row in [`Table::Setting`].
pub fn row_key(prefix: &str, name: &str) -> Vec<u8> {
    key::setting(CLUSTER_SETTINGS_ID, &format!("{prefix}{name}"))
}

/// The domain in a row's key.
pub fn name_from_key(prefix: &str, row_key: &[u8]) -> Option<String> {
    let name = row_key.strip_prefix(&*key::setting(CLUSTER_SETTINGS_ID, prefix))?;
    String::from_utf8(name.to_vec()).ok()
}

/// The contents of a row; `None` if it does not exist or was deleted.
pub fn decode_value<T: DeserializeOwned>(value: Option<&[u8]>) -> Result<Option<T>, PeerError> {
    let Some(value) = value else { return Ok(None) };
    parse_row(&table::decode(Table::Setting, value).map_err(PeerError::Store)?)
}

/// The contents of a decoded row.
pub fn parse_row<T: DeserializeOwned>(row: &SettingRow) -> Result<Option<T>, PeerError> {
    let found = row.document.value.as_deref().map(serde_json::from_str).transpose();
    found.map_err(|error| {
        let reason = format!("TLS certificates: {error}");
        PeerError::Store(StoreError::Damaged { table: Table::Setting, reason })
    })
}

pub fn to_json<T: Serialize>(contents: &T) -> Option<String> {
    Some(serde_json::to_string(contents).expect("plain data with text as keys"))
}

/// The claim on a domain's certificate order, and the outcome of earlier attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderState {
    /// The node that orders it, until this time.
    pub node: Option<String>,
    pub until: Timestamp,
    /// The beginning of the last attempt.
    pub began: Timestamp,
    /// The ACME challenge to serve at the domain.
    pub challenge: Option<Challenge>,
    /// The attempts since the last success, the present one included, and the last error.
    pub failures: u32,
    pub error: Option<String>,
    /// The earliest time of the next attempt.
    pub next: Timestamp,
    /// Whether the authority has asked for the delay. Then no operator can end it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_retry_after: bool,
    /// The authority of the last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
}

/// The renewal time of one certificate. It has a row of its own, so that it never overwrites a later certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewalPlan {
    /// The ID of the certificate.
    pub certificate: String,
    /// The time that the authority or an operator has chosen.
    pub renew_at: Option<Timestamp>,
    /// When to ask the authority again.
    pub next_check: Timestamp,
}

impl OrderState {
    /// Whether this node is to order the certificate.
    pub fn is_claimed_by(&self, node: NodeId, now: Timestamp) -> bool {
        now < self.until && self.node.as_deref() == Some(&*node.to_string())
    }

    /// The challenge that the authority may look for now.
    pub fn pending_challenge(&self, method: Method, now: Timestamp) -> Option<&Challenge> {
        self.challenge.as_ref().filter(|challenge| challenge.method == method && now < self.until)
    }
}

#[cfg(test)]
mod tests {
    use mews_cluster::acme::{Account, Certificate};

    use super::*;

    /// Documents of earlier releases, which are never changed.
    #[test]
    fn acme_rows_of_earlier_releases_round_trip() {
        let check =
            |text: &str, printed: Option<String>| assert_eq!(printed.as_deref(), Some(text));
        let account = r#"{"url":"https://ca.example.org/1","key":"a2V5"}"#;
        check(account, to_json(&serde_json::from_str::<Account>(account).expect("an account")));
        let certificate = r#"{"chain":"PEM","key":"PEM","valid":{"f":1,"u":2}}"#;
        let read: Certificate = serde_json::from_str(certificate).expect("a certificate");
        check(certificate, to_json(&read));
        let order = r#"{"node":"07","until":1,"began":2,"challenge":{"method":"tls-alpn-01","token":"t","answer":"a"},"failures":3,"error":"e","next":4}"#;
        check(order, to_json(&serde_json::from_str::<OrderState>(order).expect("an order")));
        assert_eq!(
            row_key(ACME_ORDER_KEY_PREFIX, "a.b"),
            [&[0; 16][..], b"tls/order/a.b"].concat()
        );
        assert_eq!(
            name_from_key(ACME_ORDER_KEY_PREFIX, &row_key(ACME_ORDER_KEY_PREFIX, "a.b")).as_deref(),
            Some("a.b")
        );
    }
}

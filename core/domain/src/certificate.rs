//! Rows of TLS certificates that the cluster gets by ACME: the account at the authority, the
//! certificates with their private keys, and the orders. They are settings of the cluster, so every
//! node has them: any of them can answer the authority, and all have the same certificate. Like the
//! secrets of access keys, private keys are in the database and its snapshots, which only the
//! daemon's user can read, and travel encrypted.

use std::time::Duration;

use mews_base::{id::NodeId, time::Timestamp};
use mews_cluster::acme::{Account, Certificate, Challenge, Method};
use mews_store::table::names::SettingPrefix;
use serde::{Deserialize, Serialize};

use crate::setting::ClusterSetting;

const SUBJECT: &str = "TLS certificates";

pub const ACCOUNTS: ClusterSetting<Account> = ClusterSetting::new(SettingPrefix::Account, SUBJECT);
pub const CERTIFICATES: ClusterSetting<Certificate> =
    ClusterSetting::new(SettingPrefix::Certificate, SUBJECT);
pub const ORDERS: ClusterSetting<OrderState> = ClusterSetting::new(SettingPrefix::Order, SUBJECT);
pub const RENEWAL_PLANS: ClusterSetting<RenewalPlan> =
    ClusterSetting::new(SettingPrefix::Renewal, SUBJECT);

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

/// The renewal time of one certificate. It has a row of its own, so that it never overwrites a
/// later certificate.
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
    /// Whether one kind of challenge has just failed. A node may be reachable only by the other
    /// one, so that follows without another visit.
    pub fn awaits_second_method(&self, now: Timestamp) -> bool {
        self.failures == 1
            && !self.has_retry_after
            && now < self.began.after(Duration::from_hours(1))
    }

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
    use mews_store::table::access::SettingRow;
    use serde::de::DeserializeOwned;

    use super::*;

    fn assert_round_trip<T: Serialize + DeserializeOwned>(setting: &ClusterSetting<T>, text: &str) {
        let mut stored = SettingRow::default();
        stored.document.value = Some(text.to_owned());
        let document = setting.parse(&stored).expect("a document");
        let mut written = SettingRow::default();
        setting.set(&mut written, document.as_ref(), Timestamp(1));
        assert_eq!(written.document.value.as_deref(), Some(text));
    }

    /// Stored documents may lack the optional fields. Never change these samples.
    #[test]
    fn stored_acme_rows_round_trip() {
        let account = r#"{"url":"https://ca.example.org/1","key":"a2V5"}"#;
        assert_round_trip(&ACCOUNTS, account);
        let certificate = r#"{"chain":"PEM","key":"PEM","valid":{"f":1,"u":2}}"#;
        assert_round_trip(&CERTIFICATES, certificate);
        let order = r#"{"node":"07","until":1,"began":2,"challenge":{"method":"tls-alpn-01","token":"t","answer":"a"},"failures":3,"error":"e","next":4}"#;
        assert_round_trip(&ORDERS, order);
        assert_eq!(ORDERS.key("a.b"), [&[0; 16][..], b"tls/order/a.b"].concat());
    }
}

//! An ACME authority in memory, and a node's certificate state.

use std::time::Duration;

use super::Host;
use crate::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeReport, Certificate, Challenge, Method, Order,
        RenewalInfo, Validity,
    },
    domain::certificate::{ORDERS, OrderState},
    node::gossip::CertificateInfo,
    store::{Snapshot, Table},
};

const CERTIFICATE_LIFETIME: Duration = Duration::from_hours(90 * 24);

#[derive(Debug, Default)]
pub struct TestAuthority {
    /// The number of accounts.
    pub accounts: usize,
    /// The domain and challenge method of each order.
    pub orders: Vec<(String, Method)>,
    /// The directory of each order, and whether it names the certificate that it replaces.
    pub directories: Vec<(String, bool)>,
    /// The answer about all certificates, and the number of questions.
    pub renewal_info: Option<RenewalInfo>,
    pub renewal_checks: usize,
    /// The URLs of deactivated accounts, and the chains of revoked certificates.
    pub revoked: Vec<String>,
    /// The error of all further orders and revocations.
    pub order_error: Option<AcmeError>,
    /// How far the authority's clock is behind that of the host.
    pub clock_lag: Duration,
    /// Domains for whose certificates clients wait.
    pub wanted_domains: Vec<String>,
    /// The last report for the status.
    pub reported: Option<CertificateInfo>,
}

impl Host {
    pub(super) fn handle_acme(&mut self, command: AcmeCommand) -> Result<AcmeReport, AcmeError> {
        let authority = &mut self.authority;
        match command {
            AcmeCommand::Register { .. } => {
                authority.accounts += 1;
                let url = format!("account/{}", authority.accounts);
                Ok(AcmeReport::Registered(Account { url, key: "key".to_owned() }))
            }
            AcmeCommand::Order { directory, name, method, replaces, .. } => {
                authority.directories.push((directory, replaces.is_some()));
                authority.orders.push((name.clone(), method));
                if let Some(refusal) = &authority.order_error {
                    return Err(refusal.clone());
                }
                let challenge = Challenge {
                    method,
                    token: format!("token-{}", authority.orders.len()),
                    answer: "answer".to_owned(),
                };
                let order = Order {
                    name,
                    url: "order".to_owned(),
                    authorization: "authorization".to_owned(),
                    finalize: "finalize".to_owned(),
                    challenge: Some(challenge.token.clone()),
                };
                Ok(AcmeReport::Ordered(order, Some(challenge)))
            }
            AcmeCommand::Finish { order, .. } => {
                let state = self.order_state(&order.name);
                let found = state.challenge.map(|challenge| challenge.token);
                assert_eq!(found, order.challenge, "the challenge is not answered yet");
                let from = self.now.wall.before(self.authority.clock_lag);
                let valid = Validity { from, until: from.after(CERTIFICATE_LIFETIME) };
                let chain = format!("{} from {}", order.name, valid.from.0);
                Ok(AcmeReport::Issued(Certificate {
                    chain,
                    key: "key".to_owned(),
                    valid,
                    issuance: None,
                }))
            }
            AcmeCommand::Deactivate { account: Account { url: ended, .. }, .. }
            | AcmeCommand::Revoke { certificate: Certificate { chain: ended, .. }, .. } => {
                authority.revoked.push(ended);
                authority.order_error.clone().map_or(Ok(AcmeReport::Done), Err)
            }
            AcmeCommand::RenewalInfo { .. } => {
                authority.renewal_checks += 1;
                Ok(AcmeReport::RenewalInfo(authority.renewal_info.clone()))
            }
        }
    }

    /// The state of an order in this node's database.
    pub fn order_state(&self, name: &str) -> OrderState {
        let row = self.store.get(Table::Setting, &ORDERS.key(name)).expect("a map");
        ORDERS.decode(row.as_ref()).expect("an order").unwrap_or_default()
    }
}

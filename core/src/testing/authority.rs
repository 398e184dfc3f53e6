//! An ACME authority in memory, and a node's certificate state.

use std::time::Duration;

use super::Host;
use crate::{
    acme::{
        Account, AcmeCommand, AcmeError, AcmeReport, Certificate, Challenge, Method, Order,
        Validity,
    },
    domain::certificate::{ORDERS, OrderState, read, row_key},
    node::gossip::CertificateInfo,
    store::{Snapshot, Table},
};

const LIFE: Duration = Duration::from_secs(90 * 24 * 3600);

#[derive(Debug, Default)]
pub struct TestAuthority {
    /// The number of accounts.
    pub accounts: usize,
    /// The domain and challenge method of each order.
    pub orders: Vec<(String, Method)>,
    /// The error of all further orders.
    pub refusal: Option<AcmeError>,
    /// Domains for whose certificates clients wait.
    pub wanted: Vec<String>,
    /// The last report for the status.
    pub told: Option<CertificateInfo>,
}

impl Host {
    pub(super) fn acme(&mut self, command: AcmeCommand) -> Result<AcmeReport, AcmeError> {
        let authority = &mut self.authority;
        match command {
            AcmeCommand::Register { .. } => {
                authority.accounts += 1;
                let url = format!("account/{}", authority.accounts);
                Ok(AcmeReport::Registered(Account { url, key: "key".to_owned() }))
            }
            AcmeCommand::Order { name, method, .. } => {
                authority.orders.push((name.clone(), method));
                if let Some(refusal) = &authority.refusal {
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
                let state = self.order(&order.name);
                let found = state.challenge.map(|challenge| challenge.token);
                assert_eq!(found, order.challenge, "the challenge is not answered yet");
                let valid = Validity { from: self.now.wall, until: self.now.wall.after(LIFE) };
                let chain = format!("{} from {}", order.name, valid.from.0);
                Ok(AcmeReport::Issued(Certificate { chain, key: "key".to_owned(), valid }))
            }
        }
    }

    /// The state of an order in this node's database.
    pub fn order(&self, name: &str) -> OrderState {
        let row = self.store.get(Table::Setting, &row_key(ORDERS, name)).expect("a map");
        read(row.as_deref()).expect("an order").unwrap_or_default()
    }
}

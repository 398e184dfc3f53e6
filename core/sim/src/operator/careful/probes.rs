//! Requests that find out what really works.

use std::time::Duration;

use mews_core::admin_api::call::Call;
use serde_json::json;

use super::CarefulOperator;
use crate::{
    client::{ClientRequest, TestContent},
    operator::{MINUTE, SECOND, client::Body},
};

/// The keys of written probes, which differ from those of the ledger.
const PROBE_KEYS: u64 = 4;

#[derive(Clone, Debug)]
pub(super) enum Probe {
    /// With the contents that the key may have.
    Read(String, Vec<Body>),
    Write(String, TestContent),
    CreateAccessKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Served,
    /// Other contents, or none: as on one side of a fork.
    Differs,
    Failed,
}

impl CarefulOperator<'_> {
    /// Reads of up to `count` acknowledged objects.
    pub(super) fn choose_reads(&mut self, count: usize) -> Vec<Probe> {
        let mut owed = self.operator.ledger.list_current_debts();
        while owed.len() > count {
            owed.swap_remove(self.operator.rng.index(owed.len()));
        }
        owed.into_iter().map(|debt| Probe::Read(debt.key, debt.bodies)).collect()
    }

    /// A write of whole blocks, which belong to several partitions.
    pub(super) fn choose_write(&mut self) -> Probe {
        let block = self.operator.stress.plan.options.config.block_size as usize;
        let key = format!("probe-{}", self.operator.rng.below(PROBE_KEYS));
        Probe::Write(key, TestContent { number: self.operator.rng.next_u64() << 1, len: 2 * block })
    }

    pub(super) fn send_probe(&mut self, host: usize, probe: &Probe) -> Outcome {
        let outcome = match probe {
            Probe::Read(key, contents) => self.read_object(host, key, contents),
            Probe::Write(key, content) => {
                match self.operator.try_request(host, &ClientRequest::Put(key.clone(), *content)) {
                    Some(_) => Outcome::Served,
                    None => Outcome::Failed,
                }
            }
            Probe::CreateAccessKey => {
                match self.operator.stress.call_admin(host, Call::CreateKey, "", &json!({})) {
                    Ok(_) => Outcome::Served,
                    Err(_) => Outcome::Failed,
                }
            }
        };
        self.operator.record(&format!("probes host {host} with {probe:?}: {outcome:?}"));
        outcome
    }

    pub(super) fn read_object(&mut self, host: usize, key: &str, contents: &[Body]) -> Outcome {
        match self.operator.stress.call(host, &ClientRequest::Get(key.to_owned())) {
            Ok(response) if response.head.status < 500 && response.complete => {
                let is_served = contents.iter().any(|content| response.body == content.bytes())
                    || self.operator.is_restored_version(key, &response);
                if is_served { Outcome::Served } else { Outcome::Differs }
            }
            Ok(_) | Err(_) => {
                self.note_failed_read();
                Outcome::Failed
            }
        }
    }

    /// Repeats each probe at its host until it is served, as a client would. Returns one that still
    /// fails after a minute.
    pub(super) fn find_lasting_failure(
        &mut self,
        probes: Vec<(usize, Probe)>,
    ) -> Result<Option<String>, String> {
        let began = self.now();
        for (host, probe) in probes {
            let mut pause = Duration::from_secs(1);
            loop {
                let is_last = self.now().since(began) >= MINUTE;
                if self.send_probe(host, &probe) == Outcome::Served {
                    break;
                }
                // A removed node serves only until the others have its data, as its plan says.
                let view = self.operator.stress.cluster.hosts[host].view();
                if view.is_some_and(|view| !view.has_role()) {
                    break;
                }
                if is_last {
                    return Ok(Some(format!("host {host} does not serve {probe:?}")));
                }
                self.operator.wait(pause)?;
                pause = (pause * 2).min(16 * SECOND);
            }
        }
        Ok(None)
    }
}

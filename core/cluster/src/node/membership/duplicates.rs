//! Detects two running machines with one node ID: a cloned virtual machine, or a restored backup
//! beside the original.
//!
//! Each process has a random number. After a restart, the earlier process answers nothing that was
//! sent after the later one was heard. So if each of two processes does, both run. Nothing tells
//! which is the original, so both are refused.

use mews_base::{id::NodeId, time::Now};

use super::{LineageSummary, Membership};
use crate::node::{
    effects::Effects,
    gossip::Gossip,
    links::{LinkId, Process},
    status::Machine,
};

/// The maximum number of machines to name.
pub(super) const MACHINES_MAX: usize = 4;

impl Membership {
    /// Records the process that has sent gossip through `link`.
    pub(super) fn record_process(&mut self, link: LinkId, gossip: &Gossip, now: Now) {
        if let Some(number) = gossip.process {
            let hostname = gossip.info.hostname.clone();
            self.links.record_process(link, Process { number, hostname, heard_at: now.mono });
        }
    }

    /// Asks through each connection of a peer whose connections lead to different processes.
    pub(super) fn probe_processes(
        &mut self,
        now: Now,
        summary: &LineageSummary,
        effects: &mut Effects,
    ) {
        for link in self.links.list_contested() {
            if self.exchanges.values().all(|exchange| exchange.link != link) {
                self.send_gossip_through(link, now, summary, effects);
            }
        }
    }

    /// The machines that run with the ID of this node, as a peer reports them, or with that of a
    /// peer. Usually none.
    pub(in crate::node) fn list_duplicates(&self, id: NodeId) -> Vec<Machine> {
        if id == self.me {
            let reports = self.up_peers().map(|(_, peer)| &peer.own_duplicates);
            return reports.max_by_key(|machines| machines.len()).cloned().unwrap_or_default();
        }
        let machines = self.links.list_concurrent(id).into_iter().map(|(link, process)| Machine {
            hostname: process.hostname.clone(),
            address: link.relay.is_none().then(|| strip_port(&link.address).to_owned()),
        });
        machines.take(MACHINES_MAX).collect()
    }

    /// Refuses a peer that runs on two machines. Returns whether it does.
    pub(super) fn refuse_if_duplicate(&mut self, id: NodeId, now: Now) -> bool {
        if self.links.list_concurrent(id).is_empty() {
            return false;
        }
        // The machine that stays lacks the writes that the other one has got.
        self.record_missed_write(id, 0);
        self.update_admission(id, now);
        let line =
            format_args!("refused node {id}: two machines run with its ID; see `mews status`");
        self.log_refusal(now, true, line);
        true
    }
}

/// The port of an incoming connection means nothing.
fn strip_port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

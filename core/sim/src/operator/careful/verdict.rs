//! What must hold after the cure, by the disks and by the operator's own records.
//!
//! The disks must have the wanted copies, in the wanted zones unless the operator has accepted
//! fewer. A problem or a plan must have told of each loss, and `mews lost` must list each
//! unreadable object. A loss during a fork needs no such notice, because only the other side might
//! know of it.

use std::sync::Arc;

use mews_core::{
    admin_api::{api::ListLostObjectsResponse, call::Call},
    placement::layout::Layout,
    problem::code,
};
use serde_json::json;

use super::{CarefulOperator, Machine, cure::LOOKS_MAX, probes::Outcome};
use crate::{
    host::Host,
    operator::{
        ending::{Convergence, Queues},
        remains::Remains,
    },
    planted::{CONVERGES_AFTER_REMEDIES, NAMES_ITS_LOSSES},
};

/// A zone works alone with this many of three copies.
const PRIMARY_ZONE_COPIES: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Readability {
    All,
    /// Some objects still exist, but cannot be read.
    SomeLost,
}

impl CarefulOperator<'_> {
    /// Checks that all members have one layout, and that its nodes have the wanted copies on their
    /// disks, in the wanted zones.
    pub(super) fn check_wish(&mut self) -> Result<(), String> {
        let layout = self.find_common_layout()?;
        let copies = layout.parameters.replication;
        if !self.wish.copies.contains(&copies) {
            return Err(format!(
                "the layout has {copies} copies instead of {:?}",
                self.wish.copies
            ));
        }
        let holders = self.list_holders(&layout);
        if holders.len() < layout.storage.len() {
            return Err("a storage node no longer exists".to_owned());
        }
        if copies == 1 && holders.len() > self.wish.spread {
            return Err(format!("the only copy is spread over {} nodes, unasked", holders.len()));
        }
        let ledger = &self.operator.ledger;
        if let Some(key) = ledger.find_short_of(copies.into(), &Remains::inspect(holders)?) {
            return Err(format!("the disks have fewer than {copies} copies of {key}"));
        }
        if self.has_accepted_missing_zones() { Ok(()) } else { self.check_zones(&layout) }
    }

    pub(super) fn find_common_layout(&self) -> Result<Arc<Layout>, String> {
        let cluster = &self.operator.stress.cluster;
        let mut layouts = Vec::new();
        for host in self.list_machines(Machine::Running) {
            let status = cluster.hosts[host].status(&cluster.world).ok_or("a host is down")?;
            let layout = status.lineage.current().ok_or(format!("host {host} has no layout"))?;
            if status.lineage.read_version() != layout.version {
                return Err(format!("host {host} still reads by an earlier layout"));
            }
            layouts.push(layout.clone());
        }
        let layout = layouts.pop().ok_or("no host is up")?;
        if layouts.iter().any(|other| *other != layout) {
            return Err("the hosts have different layouts".to_owned());
        }
        Ok(layout)
    }

    /// Tells the ledger how far a fork has ended. That takes two steps: all nodes adopt one layout,
    /// and then those that yield hand over.
    pub(super) fn note_end_of_fork(&mut self) {
        if !self.operator.ledger.awaits_hand_over || !self.is_whole() {
            return;
        }
        if self.find_common_layout().is_err() {
            return;
        }
        let running = self.list_machines(Machine::Running);
        let awaits_hand_over = running.into_iter().any(|host| self.owes_hand_over(host));
        self.operator.ledger.is_forked = false;
        self.operator.ledger.awaits_hand_over = awaits_hand_over;
    }

    /// Whether a host that was called lost may still have writes that the others lack.
    fn owes_hand_over(&self, host: usize) -> bool {
        let cluster = &self.operator.stress.cluster;
        let id = self.node_of(host);
        let Some(status) = cluster.hosts[host].status(&cluster.world) else { return true };
        if !status.lineage.is_left_out(id) || !status.former_holders().contains(&id) {
            return false;
        }
        let Some(node) = status.find_node(id) else { return true };
        let has_only_spare_copies = status.keeps_spare_copies(node) && node.unconfirmed_rows == 0;
        !status.is_drained(node) && !has_only_spare_copies
    }

    fn list_holders(&self, layout: &Layout) -> Vec<&Host> {
        let hosts = self.operator.stress.cluster.hosts.iter();
        hosts.filter(|host| layout.storage.contains(&host.node)).collect()
    }

    fn has_accepted_missing_zones(&mut self) -> bool {
        let host = self.operator.list_serving().first().copied();
        let status = host.and_then(|host| self.operator.read_status(host));
        let mut accepted = status.iter().flat_map(|status| &status.accepted_problems);
        accepted.any(|problem| problem.code == code::MISSING_ZONES.name)
    }

    fn check_zones(&self, layout: &Layout) -> Result<(), String> {
        let copies = usize::from(layout.parameters.replication);
        let mut zones = self.wish.zones.min(copies);
        if let Some(zone) = &self.wish.primary_zone {
            // A primary zone takes the copies that further zones would have.
            zones = zones.min(2);
            let mut inside = self.list_holders(layout);
            inside.retain(|host| layout.roles[&host.node].zone == *zone);
            let remains = Remains::inspect(inside)?;
            let short = self.operator.ledger.find_short_of(PRIMARY_ZONE_COPIES, &remains);
            if let Some(key) = short.filter(|_| copies > PRIMARY_ZONE_COPIES) {
                return Err(format!("the primary zone has too few copies of {key}"));
            }
        }
        match self.find_short_of_zones(layout, zones)? {
            Some(key) => Err(format!("the disks have {key} in fewer than {zones} zones")),
            None => Ok(()),
        }
    }

    /// An acknowledged key of which the disks have a piece in fewer zones.
    pub(super) fn find_short_of_zones(
        &self,
        layout: &Layout,
        zones: usize,
    ) -> Result<Option<String>, String> {
        let find_zone = |host: &Host| layout.roles[&host.node].zone.clone();
        let remains = Remains::inspect_groups(self.list_holders(layout), find_zone)?;
        Ok(self.operator.ledger.find_short_of(zones, &remains).map(|debt| debt.to_string()))
    }

    pub(super) fn check_outcome(&mut self) -> Result<Readability, String> {
        self.operator.record("is done");
        self.operator.check_objects()?;
        self.operator.ledger.withdraw_silent_excuses();
        self.operator.check_objects().map_err(|error| format!("{NAMES_ITS_LOSSES}: {error}"))?;
        for host in &self.operator.stress.cluster.hosts {
            let Some(keyring) = host.keyring() else { continue };
            if let Some(thief) = self.banned.iter().find(|node| !keyring.locks_out(**node)) {
                return Err(format!("host {} still accepts the stolen node {thief}", host.number));
            }
        }
        self.check_unreadable_are_listed()
    }

    /// Answers the questions that held rows raise on the way.
    pub(super) fn converge(&mut self, queues: Queues) -> Result<(), String> {
        for _ in 0..LOOKS_MAX {
            if self.operator.converge(queues)? == Convergence::Reached {
                return Ok(());
            }
            self.cure_until_calm()?;
        }
        Err(format!("{CONVERGES_AFTER_REMEDIES}: rows are held again and again"))
    }

    /// A general warning covers only the objects of which no trace is left. `mews lost` must name
    /// each of the others.
    fn check_unreadable_are_listed(&mut self) -> Result<Readability, String> {
        let host = *self.operator.list_serving().first().ok_or("no host serves clients")?;
        let mut unreadable = self.operator.ledger.list_excused();
        unreadable.retain(|key| self.read_object(host, key, &[]) == Outcome::Failed);
        if unreadable.is_empty() {
            return Ok(Readability::All);
        }
        let mut after = None;
        while let Some(key) = unreadable.first().cloned() {
            let request = json!({ "after": after });
            let page: Option<ListLostObjectsResponse> =
                self.operator.call(host, Call::ListLostObjects, "", &request);
            let page = page.ok_or(format!("host {host} cannot list the lost objects"))?;
            unreadable.retain(|key| page.objects.iter().all(|listed| listed.key != *key));
            after = page.next;
            if after.is_none() && unreadable.contains(&key) {
                return Err(format!("{NAMES_ITS_LOSSES}: {key} is unreadable, and not listed"));
            }
        }
        Ok(Readability::SomeLost)
    }
}

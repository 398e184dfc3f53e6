//! The truth about the machines and their lines, and what the operator does to them by hand.

use std::collections::BTreeSet;

use mews_core::{admin_api::call::Call, block::disk::Disk, id::NodeId};
use serde_json::json;

use super::CarefulOperator;
use crate::{
    net::Net,
    operator::{DISK_SIZE, SECOND},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Running,
    /// It can be switched on again.
    Off,
    /// Its disks are empty, and it can join as a new node.
    Spare,
    /// It has only the blocks of this node, and can replace it.
    BlocksOf(NodeId),
    Stolen,
}

impl CarefulOperator<'_> {
    pub(super) fn list_machines(&self, state: Machine) -> Vec<usize> {
        (0..self.machines.len()).filter(|host| self.machines[*host] == state).collect()
    }

    pub(super) fn node_of(&self, host: usize) -> NodeId {
        self.operator.stress.cluster.hosts[host].node
    }

    /// The host of a node that still exists.
    pub(super) fn find_machine(&self, id: &str) -> Option<usize> {
        let exists = |host: &usize| matches!(self.machines[*host], Machine::Running | Machine::Off);
        (0..self.machines.len()).filter(exists).find(|host| self.node_of(*host).to_string() == id)
    }

    /// Whether all machines run, and can reach each other.
    pub(super) fn is_whole(&self) -> bool {
        self.cut_off.is_empty()
            && self.list_machines(Machine::Off).is_empty()
            && self.find_unroutable_pair().is_none()
    }

    fn net(&self) -> &Net {
        &self.operator.stress.cluster.net
    }

    /// Whether two hosts can have a connection: a direct one, or one through a running host.
    pub(super) fn has_route(&self, one: usize, other: usize) -> bool {
        let is_direct = |one, other| self.net().can_link(one, other);
        let mut relays = self.list_machines(Machine::Running).into_iter();
        is_direct(one, other) || relays.any(|it| is_direct(one, it) && is_direct(it, other))
    }

    fn find_unroutable_pair(&self) -> Option<(usize, usize)> {
        let running = self.list_machines(Machine::Running);
        let mut pairs = running.iter().flat_map(|one| running.iter().map(|other| (*one, *other)));
        pairs.find(|(one, other)| !self.has_route(*one, *other))
    }

    /// A running host that accepts connections from other sites.
    pub(super) fn find_open_host(&self) -> Option<usize> {
        let mut running = self.list_machines(Machine::Running).into_iter();
        running.find(|host| self.net().is_open(*host))
    }

    /// The sites whose running hosts accept connections. `None` without NAT.
    pub(super) fn count_open_sites(&self) -> Option<usize> {
        let net = self.net();
        let open = self.list_machines(Machine::Running).into_iter().filter(|it| net.is_open(*it));
        let sites: BTreeSet<usize> = open.map(|host| net.zone(host)).collect();
        if net.conditions.has_nat { Some(sites.len()) } else { None }
    }

    /// Forwards the port at the site of a host. Returns whether it was closed.
    pub(super) fn forward_port(&mut self, host: usize) -> bool {
        if self.net().is_open(host) {
            return false;
        }
        self.operator.record(&format!("forwards the port of host {host}"));
        self.operator.stress.cluster.net.forward_port(host);
        self.note_disturbance();
        true
    }

    /// The same at any site with a running host.
    pub(super) fn forward_another_port(&mut self) -> bool {
        self.list_machines(Machine::Running).into_iter().any(|host| self.forward_port(host))
    }

    /// `mews node connect` at `from`.
    pub(super) fn connect(&mut self, from: usize, to: usize) {
        let contact = format!("{}@{}", self.node_of(to), Net::address(to));
        self.operator.command(from, Call::ConnectClusterNodes, &json!([contact]));
    }

    pub(super) fn note_disturbance(&mut self) {
        self.disturbed_at = self.now();
        self.attempts.clear();
    }

    pub(super) fn has_room_for_block(&self, host: usize) -> bool {
        let stress = &self.operator.stress;
        let space = stress.cluster.hosts[host].disk().mem.space("");
        space.is_ok_and(|it| it.available >= stress.plan.options.config.block_size.into())
    }

    /// Leaves less than a block free on the data disk of a host.
    pub(super) fn fill_disk(&mut self, host: usize, left: u64) -> Result<(), String> {
        let disk = self.operator.stress.cluster.hosts[host].disk();
        let space = disk.mem.space("").map_err(|error| error.to_string())?;
        disk.mem.set_capacity(space.total - space.available + left);
        self.small_disks.insert(host);
        self.note_disturbance();
        Ok(())
    }

    /// Returns whether the data disk of the host was small.
    pub(super) fn enlarge_disk(&mut self, host: usize) -> bool {
        self.operator.stress.cluster.hosts[host].disk().mem.set_capacity(DISK_SIZE);
        self.small_disks.remove(&host)
    }

    /// A node restarts by itself to use a new disk.
    pub(super) fn wait_for_restarts(&mut self) -> Result<(), String> {
        while self.operator.list_running() != self.list_machines(Machine::Running) {
            self.operator.wait(SECOND)?;
            self.disturbed_at = self.now();
        }
        Ok(())
    }

    pub(super) fn switch_on(&mut self, host: usize) -> Result<(), String> {
        if self.machines[host] == Machine::Off {
            self.note_disturbance();
        }
        if !self.small_disks.contains(&host) {
            self.enlarge_disk(host);
        }
        self.machines[host] = Machine::Running;
        self.operator.last_copies().detached_hosts.remove(&host);
        self.attempts.clear();
        self.operator.stress.boot(host)
    }

    pub(super) fn switch_off(&mut self, host: usize) {
        self.operator.stop(host);
        self.machines[host] = Machine::Off;
        self.former_hosts.insert(self.node_of(host), host);
        self.note_disturbance();
    }

    /// The machine keeps nothing of its node, not even the key.
    pub(super) fn erase(&mut self, host: usize) {
        self.switch_off(host);
        let cluster = &mut self.operator.stress.cluster;
        cluster.hosts[host].wipe(&mut cluster.world);
        cluster.hosts[host].lose_metadata(&mut cluster.world, false);
        self.machines[host] = Machine::Spare;
        self.small_disks.remove(&host);
    }

    /// Makes the network as `cut_off` says.
    pub(super) fn lay_lines(&mut self) {
        let (side, rest): (Vec<_>, Vec<_>) =
            (0..self.machines.len()).partition(|host| self.cut_off.contains(host));
        let cluster = &mut self.operator.stress.cluster;
        cluster.net.heal(&mut cluster.world);
        if !side.is_empty() {
            cluster.net.cut(&mut cluster.world, &side, &rest);
            cluster.net.cut(&mut cluster.world, &rest, &side);
        }
        self.note_disturbance();
    }

    /// Starts a machine, or mends the lines between it and another one. Returns whether there was
    /// anything to do.
    pub(super) fn bring_back(&mut self, host: usize, to: usize) -> Result<bool, String> {
        if self.machines[host] == Machine::Off {
            self.operator.record(&format!("switches host {host} on"));
            self.switch_on(host)?;
        } else if self.cut_off.contains(&host) != self.cut_off.contains(&to) {
            self.cut_off.clear();
            self.lay_lines();
        } else if !self.has_route(host, to) && self.forward_port(host) {
            self.connect(to, host);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub(super) fn bring_all_back(&mut self) -> Result<(), String> {
        self.operator.record("brings all machines back");
        self.cut_off.clear();
        self.lay_lines();
        for host in self.small_disks.clone() {
            self.enlarge_disk(host);
        }
        self.list_machines(Machine::Off).into_iter().try_for_each(|host| self.switch_on(host))?;
        while let Some((host, other)) = self.find_unroutable_pair() {
            self.bring_back(host, other)?;
        }
        Ok(())
    }
}

//! What goes wrong: accidents of machines, and procedures that somebody has left half done.

use mews_core::{
    admin_api::{api::NodeResp, call::Call},
    job::Job,
    store::{Snapshot, Table},
};
use serde_json::{Value, json};

use super::{CarefulOperator, Machine};
use crate::{
    fault::PlantedFault,
    host::Installation,
    operator::{
        DAY, DISK_SIZE, MINUTE, SECOND,
        remains::{HostRemains, Remains},
    },
    rng::Rng,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    Destroy,
    /// Most machines are destroyed at once.
    DestroyQuorum,
    /// A machine loses its metadata directory, but keeps its blocks.
    LoseMetadata,
    WipeDataDisk,
    /// Some machines lose power.
    SwitchOff,
    Cut,
    Steal,
    /// Somebody stages a change, and does not apply it.
    Stage,
    /// A machine is destroyed, and somebody applies a layout that waits for it.
    ApplyBesideDead,
    /// Somebody runs `mews layout recover` for nodes that are only cut off.
    RecoverDuringCut,
    /// A machine joins with a plain invitation, and nobody applies its role.
    Join,
    /// `mews node remove` or `mews node replace` for a running node.
    Retire,
    /// The same for a node that accepts connections, and so may be a relay.
    RetireRelay,
    /// `mews settings copies`, with another number.
    SetCopies,
    /// Some data disks have no room for another block.
    FillDisks,
    /// A machine is installed anew, and connects by the common secret as a new node.
    Reinstall,
}

const NAMES: [(Mishap, &str); 16] = [
    (Mishap::Destroy, "destroy"),
    (Mishap::DestroyQuorum, "destroy-quorum"),
    (Mishap::LoseMetadata, "lose-metadata"),
    (Mishap::WipeDataDisk, "wipe-data-disk"),
    (Mishap::SwitchOff, "switch-off"),
    (Mishap::Cut, "cut"),
    (Mishap::Steal, "steal"),
    (Mishap::Stage, "stage"),
    (Mishap::ApplyBesideDead, "apply-beside-dead"),
    (Mishap::RecoverDuringCut, "recover-during-cut"),
    (Mishap::Join, "join"),
    (Mishap::Retire, "retire"),
    (Mishap::RetireRelay, "retire-relay"),
    (Mishap::SetCopies, "set-copies"),
    (Mishap::FillDisks, "fill-disks"),
    (Mishap::Reinstall, "reinstall"),
];

impl Mishap {
    /// The name in scenarios.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(each, _)| *each == self).map_or("", |(_, name)| name)
    }

    pub fn from_name(name: &str) -> Option<Self> {
        NAMES.into_iter().find(|(_, each)| *each == name).map(|(found, _)| found)
    }

    pub(super) fn choose(rng: &mut Rng) -> Self {
        rng.pick(&NAMES).0
    }
}

impl CarefulOperator<'_> {
    /// The mishap, a wait, and some writes of clients.
    pub(super) fn suffer(&mut self, mishap: Mishap) -> Result<(), String> {
        self.wait_for_restarts()?;
        self.operator.record(&format!("suffers {}", mishap.name()));
        self.attempts.clear();
        self.invitations.iter_mut().for_each(|invitation| invitation.is_doubtful = true);
        self.cause(mishap).map_err(|error| format!("{error} (mishap {})", mishap.name()))?;
        let waits = [SECOND / 10, 2 * SECOND, 20 * SECOND, 20 * SECOND, 2 * MINUTE];
        let rng = &mut self.operator.rng;
        let time = if rng.one_in(32) { 2 * DAY } else { rng.pick(&waits) };
        let count = rng.below(4);
        let waits_a_week = self.operator.stress.plan.waits_a_week && rng.one_in(3);
        if waits_a_week {
            self.operator.pass_days(7 * DAY)?;
            // A join line that the mishap itself has shown expires within the week, so its join may
            // fail too.
            self.invitations.iter_mut().for_each(|invitation| invitation.is_doubtful = true);
        } else {
            self.operator.wait(time)?;
        }
        self.wait_for_restarts()?;
        if self.is_quiet() {
            self.check_failures_are_named()?;
        }
        if waits_a_week || time >= 2 * MINUTE {
            self.try_promises()?;
        }
        self.operator.write_objects(count)
    }

    fn cause(&mut self, mishap: Mishap) -> Result<(), String> {
        let host = self.operator.pick_running().ok_or("no host is up")?;
        match mishap {
            Mishap::Destroy => self.destroy(1)?,
            Mishap::DestroyQuorum => self.destroy(self.operator.list_running().len() / 2 + 1)?,
            Mishap::LoseMetadata => self.lose_metadata()?,
            Mishap::WipeDataDisk => {
                // The host keeps its tombstones, so this loss excuses no deleted object that
                // returns.
                let before = self.operator.begin_loss(&[])?;
                self.switch_off(host);
                let cluster = &mut self.operator.stress.cluster;
                cluster.hosts[host].lose_data_disk(&mut cluster.world);
                self.small_disks.remove(&host);
                self.excuse_destroyed(&before)?;
                self.switch_on(host)?;
            }
            Mishap::SwitchOff => {
                self.pick_others(host).into_iter().for_each(|it| self.switch_off(it))
            }
            Mishap::Cut => self.cut(host),
            Mishap::Steal => self.steal()?,
            Mishap::Stage => self.stage_change(host),
            Mishap::ApplyBesideDead => self.apply_beside_dead()?,
            Mishap::RecoverDuringCut => self.recover_during_cut(host)?,
            Mishap::Join => {
                self.invite_by_hand(host);
                self.plug_in_machines()?;
            }
            Mishap::Retire => {
                if let Some(node) = self.pick_storage_node(host, true) {
                    self.retire(host, node.id)?;
                }
            }
            Mishap::RetireRelay => {
                if let Some(relay) = self.find_open_host() {
                    self.retire(host, self.node_of(relay).to_string())?;
                }
            }
            Mishap::SetCopies => self.set_copies(host)?,
            Mishap::FillDisks => {
                let block = u64::from(self.operator.stress.plan.options.config.block_size);
                let left = self.operator.rng.pick(&[0, block / 2]);
                for host in self.pick_others(host).into_iter().chain([host]) {
                    self.fill_disk(host, left)?;
                }
            }
            Mishap::Reinstall => self.reinstall()?,
        }
        Ok(())
    }

    /// Some running hosts without this one. Only empty if it is alone.
    fn pick_others(&mut self, host: usize) -> Vec<usize> {
        let mut others = self.operator.list_running();
        others.retain(|other| *other != host);
        for _ in 0..self.operator.rng.index(others.len().max(1)) {
            others.remove(self.operator.rng.index(others.len()));
        }
        others
    }

    /// Up to this many running hosts. A storage node that knows the bucket always remains: without
    /// any, only a backup helps.
    fn pick_victims(&mut self, count: usize) -> Vec<usize> {
        let has_row = |rows: &dyn Snapshot, table| rows.cursor(table, &[], None)?.advance();
        let mut victims = self.operator.list_running();
        let hosts = &self.operator.stress.cluster.hosts;
        let can_survive = |host: &usize| {
            let node = hosts[*host].node;
            let world = &self.operator.stress.cluster.world;
            let mut lineages = hosts.iter().filter_map(|it| Some(it.status(world)?.lineage));
            let tables = [Table::Bucket, Table::AccessKey];
            lineages.all(|it| it.current().is_some_and(|it| it.storage.contains(&node)))
                && tables
                    .iter()
                    .all(|it| hosts[*host].peek(|rows| has_row(rows, *it)) == Some(true))
        };
        let survivors: Vec<usize> = victims.iter().copied().filter(can_survive).collect();
        if survivors.is_empty() {
            return Vec::new();
        }
        let survivor = self.operator.rng.pick(&survivors);
        victims.retain(|host| *host != survivor);
        while victims.len() > count {
            victims.remove(self.operator.rng.index(victims.len()));
        }
        victims
    }

    /// Excuses the writes whose last copies a mishap has taken since `before`. A running offload
    /// may have found those copies a moment earlier, and then still removes its own.
    fn excuse_destroyed(&mut self, before: &Remains) -> Result<(), String> {
        self.operator.excuse_destroyed(before, |_| true)?;
        let mut offloading = self.operator.list_running();
        offloading.retain(|host| self.is_offloading(*host));
        let mut elsewhere = self.operator.inspect_disks()?;
        offloading.iter().for_each(|host| elsewhere.0[*host] = HostRemains::default());
        let mut at_risk = self.operator.ledger.list_debts();
        at_risk.retain(|debt| !debt.has_copy(&elsewhere));
        let is_at_risk = |key: &str| at_risk.iter().any(|debt| debt.key == key);
        let end = self.now().after(MINUTE);
        while !offloading.is_empty() && self.now() < end {
            self.operator.destroy_named(is_at_risk, |operator| operator.wait(SECOND))??;
            offloading.retain(|host| self.is_offloading(*host));
        }
        Ok(())
    }

    fn is_offloading(&self, host: usize) -> bool {
        let cluster = &self.operator.stress.cluster;
        let Some(status) = cluster.hosts[host].status(&cluster.world) else { return false };
        status.jobs.iter().any(|it| it.job == Job::Offload && it.due.is_none())
    }

    fn destroy(&mut self, count: usize) -> Result<(), String> {
        let victims = self.pick_victims(count);
        let before = self.operator.begin_loss(&victims)?;
        victims.into_iter().for_each(|host| self.erase(host));
        self.excuse_destroyed(&before)
    }

    fn lose_metadata(&mut self) -> Result<(), String> {
        let victims = self.pick_victims(1);
        let before = self.operator.begin_loss(&victims)?;
        for host in victims {
            self.switch_off(host);
            self.operator.last_copies().detached_hosts.insert(host);
            self.machines[host] = Machine::BlocksOf(self.node_of(host));
            let cluster = &mut self.operator.stress.cluster;
            cluster.hosts[host].lose_metadata(&mut cluster.world, false);
        }
        self.excuse_destroyed(&before)
    }

    /// Only nodes with a complete configuration file connect by themselves. A ban ends the common
    /// secret.
    fn reinstall(&mut self) -> Result<(), String> {
        if self.day.joins.is_some() || !self.stolen.is_empty() {
            return self.destroy(1);
        }
        for host in self.pick_victims(1) {
            let old = self.node_of(host);
            let before = self.operator.begin_loss(&[host])?;
            self.erase(host);
            self.excuse_destroyed(&before)?;
            let Some(contact) = self.find_open_host() else { continue };
            let machine = &mut self.operator.stress.cluster.hosts[host];
            machine.install(Installation::Configured);
            machine.set_contact(Some(contact));
            self.reinstalled.insert(old, self.node_of(host));
            self.switch_on(host)?;
        }
        Ok(())
    }

    /// A ban locks out the nodes that a recovery has wrongly called lost, as its plan says. So a
    /// run has only one of both.
    fn steal(&mut self) -> Result<(), String> {
        if self.may_have_forked {
            return Ok(());
        }
        let victims = self.pick_victims(1);
        let before = self.operator.begin_loss(&victims)?;
        for host in victims {
            self.stolen.insert(self.node_of(host));
            self.erase(host);
            self.machines[host] = Machine::Stolen;
        }
        self.excuse_destroyed(&before)
    }

    fn cut(&mut self, host: usize) {
        self.cut_off = self.pick_others(host).into_iter().collect();
        self.operator.stress.cluster.world.stats.partitions += 1;
        self.lay_lines();
    }

    fn pick_storage_node(&mut self, host: usize, is_up: bool) -> Option<NodeResp> {
        let mut nodes = self.operator.read_status(host)?.nodes;
        nodes.retain(|it| it.role.as_ref().is_some_and(|role| role.capacity.is_some()));
        nodes.retain(|it| it.is_up || !is_up);
        (!nodes.is_empty()).then(|| nodes.swap_remove(self.operator.rng.index(nodes.len())))
    }

    /// Another capacity or zone for a node, or its removal.
    fn choose_role_change(&mut self, host: usize) -> Option<Value> {
        let node = self.pick_storage_node(host, false)?;
        let role = match self.operator.rng.below(3) {
            0 => json!({ "id": node.id, "remove": true }),
            1 => json!({ "id": node.id, "zone": "zone-0", "capacity": DISK_SIZE }),
            _ => json!({ "id": node.id, "zone": node.role?.zone, "capacity": DISK_SIZE / 2 }),
        };
        Some(json!({ "roles": [role] }))
    }

    fn stage_change(&mut self, host: usize) {
        if self.wish.is_unchosen {
            return;
        }
        let change = match self.operator.rng.below(4) {
            copies @ 1..=2 => Some(json!({ "parameters": { "replicationFactor": copies + 1 } })),
            _ => self.choose_role_change(host),
        };
        if let Some(change) = change {
            self.operator.command(host, Call::UpdateClusterLayout, &change);
        }
    }

    fn apply_beside_dead(&mut self) -> Result<(), String> {
        self.destroy(1)?;
        let host = self.operator.pick_running().ok_or("no host is up")?;
        let staged = self.operator.read_status(host).and_then(|status| status.staged);
        // Applying staged copies would be a new wish.
        if !self.wish.is_unchosen
            && staged.is_none_or(|staged| staged.copies.is_none())
            && let Some(change) = self.choose_role_change(host)
        {
            let before = self.read_layout(host);
            self.apply_by_hand(host, &change);
            self.note_free_change(host, before, true);
        }
        Ok(())
    }

    fn recover_during_cut(&mut self, host: usize) -> Result<(), String> {
        self.cut(host);
        // Until the connections have timed out, the command refuses.
        self.operator.wait(20 * SECOND)?;
        if self.stolen.is_empty() && self.operator.recover_layout(host)? {
            self.may_have_forked = true;
            self.operator.ledger.is_forked = true;
            self.operator.ledger.awaits_hand_over = true;
        }
        Ok(())
    }

    fn retire(&mut self, host: usize, node: String) -> Result<(), String> {
        let request = json!({ "node": node, "isReplaced": self.operator.rng.one_in(2) });
        let layout = self.read_layout(host);
        let served = self.probe_before_step();
        let Some(step) = self.operator.run_step(host, Call::RemoveNode, request) else {
            return Ok(());
        };
        step.invitation
            .iter()
            .for_each(|shown| self.note_invitation(shown, std::slice::from_ref(&node), &[]));
        self.note_free_change(host, layout, false);
        self.check_no_harm(served, "a removal")
    }

    fn set_copies(&mut self, host: usize) -> Result<(), String> {
        let layout = self.read_layout(host);
        let mut numbers = vec![1, 2, 2, 3, 3];
        numbers
            .retain(|it| layout.as_ref().is_none_or(|layout| layout.parameters.replication != *it));
        let copies: u16 = self.operator.rng.pick(&numbers);
        let served = self.probe_before_step();
        let step = self.operator.run_step(host, Call::SetCopies, json!({ "copies": copies }));
        let is_forced = step.is_none()
            && self.operator.stress.plan.options.fault == Some(PlantedFault::UncheckedChange)
            && self.apply_by_hand(host, &json!({ "parameters": { "replicationFactor": copies } }));
        if step.is_none() && !is_forced {
            return Ok(());
        }
        self.note_free_change(host, layout, false);
        self.check_no_harm(served, &format!("a change to {copies} copies"))?;
        self.note_chosen_copies(copies)
    }
}

//! The operator's commands, as `mews` sends them. A refusal is no error: the operator goes on with
//! something else.

use mews_core::{
    admin_api::{
        api::{
            ChoiceKind, GetClusterStatusResponse, LocalListHeldObjectsResponse, NodeResp, PerNode,
        },
        call::Call,
    },
    problem::code,
    store::Table,
    table::{decode, queue::QueueItem},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{DISK_SIZE, Operator};

/// The copies that the operator wants.
const COPIES: usize = 3;

fn list_ids(
    status: &GetClusterStatusResponse,
    is_wanted: impl Fn(&NodeResp) -> bool,
) -> Vec<String> {
    status.nodes.iter().filter(|node| is_wanted(node)).map(|node| node.id.clone()).collect()
}

/// What shows in a status that the cluster has not settled on this layout version.
fn list_obstacles(status: &GetClusterStatusResponse, version: u64) -> Vec<String> {
    let is_searching = status.problems.iter().any(|it| it.code == code::PENDING_SEARCH.name);
    let of_cluster = [
        (!status.waiting_for.is_empty(), "a layout change is waiting"),
        (is_searching, "a search is pending"),
        (status.copying.blocks > status.copying.failed, "blocks are being copied"),
        (status.layout_version != version, "the layout version is not that of the first host"),
    ];
    let of_nodes = status.nodes.iter().flat_map(|node| {
        let states = [
            (!node.is_up, "is down"),
            (node.recovering, "is recovering"),
            (node.may_lack_writes, "may lack writes"),
            (node.unconfirmed_rows > 0, "has unconfirmed rows"),
        ];
        states.map(|(holds, state)| holds.then(|| format!("{} {state}", node.display_name)))
    });
    let of_cluster = of_cluster.map(|(holds, text)| holds.then(|| text.to_owned()));
    of_cluster.into_iter().chain(of_nodes).flatten().collect()
}

impl Operator<'_> {
    /// Makes a call with this query at a host. `None` if it is refused.
    pub(super) fn call<T: DeserializeOwned>(
        &mut self,
        host: usize,
        call: Call,
        query: &str,
        body: &Value,
    ) -> Option<T> {
        let answer = self.stress.call_admin(host, call, query, body);
        if !body.is_null() {
            let outcome = answer.as_ref().map_or_else(|refusal| refusal.as_str(), |_| "done");
            self.record(&format!("calls {} at host {host} with {body}: {outcome}", call.name()));
        }
        Some(serde_json::from_value(answer.ok()?).expect("an answer has the type of its call"))
    }

    pub(super) fn command(&mut self, host: usize, call: Call, body: &Value) -> bool {
        self.call::<Value>(host, call, "", body).is_some()
    }

    pub(super) fn read_status(&mut self, host: usize) -> Option<GetClusterStatusResponse> {
        self.call(host, Call::GetClusterStatus, "", &Value::Null)
    }

    fn find_host(&self, id: &str) -> usize {
        let hosts = &self.stress.cluster.hosts;
        hosts.iter().position(|host| host.node.to_string() == id).expect("each node has a host")
    }

    /// Stages roles and parameters, and applies them. Returns whether that was done.
    fn change_layout(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
        change: &Value,
    ) -> bool {
        self.expect_roles(host, change);
        let version = json!({ "version": status.layout_version + 1 });
        // The operator is hasty, and also gives roles to lost nodes before their hand-over.
        let mut change = change.clone();
        change["force"] = true.into();
        let is_applied = self.command(host, Call::UpdateClusterLayout, &change)
            && self.command(host, Call::ApplyClusterLayout, &version);
        if is_applied {
            self.stress.cluster.world.stats.layouts += 1;
        } else {
            self.command(host, Call::RevertClusterLayout, &Value::Null);
        }
        is_applied
    }

    fn describe_role(&self, id: &str) -> Value {
        let zone = format!("zone-{}", self.stress.cluster.net.zone(self.find_host(id)));
        json!({ "id": id, "zone": zone, "capacity": DISK_SIZE })
    }

    /// Gives a role to each connected node without one. Returns whether a layout was applied.
    pub(super) fn assign_all(&mut self, host: usize) -> bool {
        let Some(status) = self.read_status(host) else { return false };
        let new = list_ids(&status, |node| node.is_up && node.role.is_none());
        let copies = COPIES.min(new.len() + list_ids(&status, |node| node.role.is_some()).len());
        let roles: Vec<Value> = new.iter().map(|id| self.describe_role(id)).collect();
        let parameters = json!({ "replicationFactor": copies, "zoneRedundancy": "maximum" });
        !roles.is_empty()
            && self.change_layout(
                host,
                &status,
                &json!({ "roles": roles, "parameters": parameters }),
            )
    }

    pub(super) fn choose_primary_zone(&mut self, host: usize) {
        let Some(status) = self.read_status(host) else { return };
        self.change_layout(host, &status, &json!({ "parameters": { "primaryZone": "zone-0" } }));
    }

    /// Removes the nodes that are down, or else any one. Connected nodes without a role take their
    /// place.
    pub(super) fn replace_node(&mut self, host: usize) {
        let Some(status) = self.read_status(host) else { return };
        let members = list_ids(&status, |node| node.role.is_some());
        let mut old = list_ids(&status, |node| node.role.is_some() && !node.is_up);
        if old.is_empty() && !members.is_empty() {
            old.push(members[self.rng.index(members.len())].clone());
        }
        let new = list_ids(&status, |node| node.is_up && node.role.is_none());
        let copies = COPIES.min(members.len() + new.len() - old.len());
        let removals = old.iter().map(|id| json!({ "id": id, "remove": true }));
        let roles: Vec<Value> =
            removals.chain(new.iter().map(|id| self.describe_role(id))).collect();
        let parameters = json!({ "replicationFactor": copies, "primaryZone": null });
        self.change_layout(host, &status, &json!({ "roles": roles, "parameters": parameters }));
    }

    /// Returns whether that was done.
    pub(super) fn recover_layout(&mut self, host: usize) -> Result<bool, String> {
        let Some(status) = self.read_status(host) else { return Ok(false) };
        let lost = list_ids(&status, |node| !node.is_up && (node.role.is_some() || node.draining));
        let request = json!({ "lostNodes": lost, "version": status.layout_version + 1 });
        let is_applied =
            self.declare_lost(&lost, |it| it.command(host, Call::RecoverClusterLayout, &request))?;
        self.stress.cluster.world.stats.layouts += u64::from(is_applied);
        Ok(is_applied)
    }

    pub(super) fn remove_nodes(&mut self, host: usize) -> Result<(), String> {
        let Some(status) = self.read_status(host) else { return Ok(()) };
        let mut nodes = list_ids(&status, |node| node.role.is_some() && !node.is_up);
        let is_destroyed = !nodes.is_empty();
        let members = list_ids(&status, |node| node.role.is_some());
        if !is_destroyed && !members.is_empty() {
            nodes.push(members[self.rng.index(members.len())].clone());
        }
        let remove_all = |it: &mut Self| {
            let mut are_all_removed = true;
            for node in &nodes {
                let request = json!({ "node": node, "isDestroyed": is_destroyed });
                let is_removed = it.run_step(host, Call::RemoveNode, request).is_some();
                it.stress.cluster.world.stats.layouts += u64::from(is_removed);
                are_all_removed &= is_removed;
            }
            are_all_removed
        };
        if is_destroyed {
            self.declare_lost(&nodes, remove_all)?;
        } else {
            remove_all(self);
        }
        Ok(())
    }

    pub(super) fn set_copies(&mut self, host: usize) {
        let request = json!({ "copies": self.rng.range(1, COPIES as u64) });
        self.run_step(host, Call::SetCopies, request);
    }

    pub(super) fn skip_dead_nodes(&mut self, host: usize) {
        let Some(status) = self.read_status(host) else { return };
        let nodes = list_ids(&status, |node| !node.is_up && (node.role.is_some() || node.draining));
        let request = json!({
            "version": status.layout_version,
            "nodes": nodes,
            "allowMissingData": self.rng.one_in(2),
        });
        if self.command(host, Call::ClusterLayoutSkipDeadNodes, &request) {
            let hosts = self.stress.cluster.hosts.iter().map(|host| host.node);
            self.skipped.extend(hosts.filter(|node| nodes.contains(&node.to_string())));
        }
    }

    /// No key is excused: the status has promised that the other nodes have everything.
    pub(super) fn wipe_drained(&mut self, host: usize) -> Result<(), String> {
        let Some(status) = self.read_status(host) else { return Ok(()) };
        for id in list_ids(&status, |node| node.is_up && node.may_be_switched_off == Some(true)) {
            let drained = self.find_host(&id);
            self.stop(drained);
            self.stress.cluster.hosts[drained].wipe(&mut self.stress.cluster.world);
            self.check_last_copies(&format!("the wiping of the drained host {drained}"))?;
            self.snapshots[drained] = None;
            self.images[drained] = None;
            self.start(drained)?;
        }
        Ok(())
    }

    /// Excuses only keys that the command has named, or any if it has announced the deletion of
    /// blocks.
    pub(super) fn discard_held_rows(&mut self, host: usize) -> Result<(), String> {
        let listed: Option<PerNode<LocalListHeldObjectsResponse>> =
            self.call(host, Call::ListHeldObjects, "node=self", &Value::Null);
        let Some(held) = listed.and_then(|listed| listed.success.into_values().next()) else {
            return Ok(());
        };
        if held.rows == 0 {
            return Ok(());
        }
        let is_named = |key: &str| {
            held.rows > held.objects.len() as u64 || held.objects.iter().any(|it| it.key == key)
        };
        self.note_held_objects(host, "self", ChoiceKind::Discard)?;
        let deletion = json!({ "warning": "deletion" });
        self.destroy_named(is_named, |it| _ = it.command(host, Call::ConfirmNodeWarning, &deletion))
    }

    /// Gives any answer to each remedy of a host, whether it is true or not. Deletes only held rows
    /// that cannot be restored. That excuses no key, because the status has said that their data is
    /// gone already.
    pub(super) fn follow_advice(&mut self, host: usize) -> Result<(), String> {
        let Some(status) = self.read_status(host) else { return Ok(()) };
        for problem in status.problems {
            let Some(remedy) = problem.remedy else { continue };
            // No address changes here.
            let mut avoided =
                vec![ChoiceKind::Leave, ChoiceKind::NewAddress, ChoiceKind::DeleteObjects];
            // Its plan names the nodes whose objects it may destroy.
            avoided.push(ChoiceKind::FreeUnclaimed);
            // An export is no step that a node could take.
            avoided.push(ChoiceKind::Export);
            let can_restore = remedy.choices.iter().any(|it| it.kind == ChoiceKind::Restore);
            if can_restore || problem.code != code::HELD_ROWS.name {
                avoided.push(ChoiceKind::Discard);
            }
            let choices = remedy.choices.iter().filter(|choice| !avoided.contains(&choice.kind));
            let choices: Vec<_> = choices.collect();
            if choices.is_empty() {
                continue;
            }
            let choice = self.rng.pick(&choices);
            if let Ok(plan) = self.plan_choice(host, &remedy, choice) {
                if problem.code == code::HELD_ROWS.name {
                    self.expect_answer_about_held_rows(host, &remedy, choice)?;
                }
                self.expect_choice(choice, &plan)?;
                _ = self.take_step(&plan);
                self.follow_fire()?;
            }
        }
        Ok(())
    }

    /// `mews node ban --keep` for all nodes, at each host that locks one out: no machine was really
    /// stolen. Also at each host that has started between rival bans, as its remedy says: it has no
    /// ban of its own, and obeys nobody even after the others have united theirs.
    pub(super) fn lift_bans(&mut self) {
        let nodes: Vec<_> = self.stress.cluster.hosts.iter().map(|host| host.node).collect();
        let members: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        for host in self.list_running() {
            let cluster = &self.stress.cluster;
            let keyring = cluster.hosts[host].keyring();
            let status = cluster.hosts[host].status(&cluster.world);
            if keyring.is_some_and(|it| nodes.iter().any(|node| it.locks_out(*node)))
                || status.is_some_and(|it| !it.undecided_rivals.is_empty())
            {
                self.command(host, Call::BanNodes, &json!({ "nodes": [], "members": members }));
            }
        }
    }

    /// Whether any host has queued a promotion. The cluster has not settled then: a restored
    /// version that a promotion has hidden becomes current only a minute later.
    pub(super) fn has_queued_promotion(&self) -> Result<bool, String> {
        let is_promotion =
            |job: &Vec<u8>| matches!(decode(Table::Queue, job), Ok(QueueItem::Promote { .. }));
        for host in &self.stress.cluster.hosts {
            if host.read_rows(Table::Queue)?.values().any(is_promotion) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The reason why the cluster has not settled, if there is one.
    pub(super) fn find_obstacle(&mut self) -> Result<Option<String>, String> {
        let mut versions = Vec::new();
        for host in self.list_hosts() {
            let status = self.read_status(host).ok_or(format!("host {host} has no status"))?;
            versions.push(status.layout_version);
            let obstacles = list_obstacles(&status, versions[0]);
            if !obstacles.is_empty() {
                let problems = Vec::from_iter(status.problems.iter().map(|it| it.code.as_str()));
                let advice = Vec::from_iter(status.advice.iter().map(|it| it.text.as_str()));
                return Ok(Some(format!(
                    "at host {host}, {}. It has the problems {problems:?}, and says: {}",
                    obstacles.join(", "),
                    advice.join("\n")
                )));
            }
        }
        Ok(None)
    }
}

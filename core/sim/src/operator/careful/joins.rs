//! Invitations, and the machines that run their join lines.
//!
//! A join may fail if a mishap or a ban has followed its invitation, if the inviting node had not
//! yet heard of an earlier ban, or if two invitations compete for one place. Any other failed join
//! fails the run.

use std::collections::BTreeSet;

use mews_core::{
    admin_api::{
        api::{CreateInvitationResponse, RemedyResp},
        call::Call,
    },
    daemon::join::{self, JoinProgress, RETRY_DELAY, STEP_TIMEOUT},
    id::NodeId,
    problem::code,
    trust::{JoinToken, Welcome},
};
use serde_json::json;

use super::{CarefulOperator, Machine};
use crate::{
    host::Installation,
    operator::{DAY, MINUTE},
};

/// How often the operator runs `mewsd join`, if it says "Run the same command again".
const JOINS_MAX: usize = 3;

/// The sites at which further machines may stand.
const SITES: usize = 3;

pub(super) struct Invitation {
    token: JoinToken,
    /// The node at whose site the new machine stands.
    predecessor: Option<NodeId>,
    /// A mishap or a ban has happened since it was shown, so the join may fail.
    pub is_doubtful: bool,
    /// The bans that the inviting node knew. An earlier ban ends the invitation when it reaches
    /// that node.
    banned: BTreeSet<NodeId>,
    /// The zones that have their copies, if the answer has asked for a machine in another one.
    filled_zones: Vec<String>,
}

impl CarefulOperator<'_> {
    /// `about` are the IDs of the nodes that its step was about.
    pub(super) fn note_invitation(
        &mut self,
        shown: &CreateInvitationResponse,
        about: &[String],
        filled_zones: &[String],
    ) {
        let predecessor = about.first().and_then(|id| NodeId::from_hex(id));
        let token: JoinToken = shown.token.parse().expect("a node shows valid tokens");
        for _ in 0..shown.invitation.nodes {
            self.invitations.push(Invitation {
                token: token.clone(),
                predecessor,
                is_doubtful: false,
                banned: self.list_banned_at(token.node),
                filled_zones: filled_zones.to_vec(),
            });
        }
    }

    /// The zones in which another machine would not narrow the gap that this problem reports.
    pub(super) fn list_filled_zones(&self, host: usize, remedy: &RemedyResp) -> Vec<String> {
        let gap = self.read_layout(host).and_then(|layout| layout.find_zone_gap());
        let Some(gap) = gap.filter(|_| remedy.problem == code::MISSING_ZONES.name) else {
            return Vec::new();
        };
        let mut zones = self.list_storage_zones(host);
        zones.retain(|zone| Some(zone) != gap.primary_zone.as_ref());
        zones
    }

    fn list_banned_at(&self, node: NodeId) -> BTreeSet<NodeId> {
        let host = self.operator.stress.cluster.hosts.iter().find(|host| host.node == node);
        let ban = host.and_then(|host| host.keyring()?.ban.as_ref());
        ban.map_or_default(|ban| ban.banned.clone())
    }

    /// `mews node invite`.
    pub(super) fn invite_by_hand(&mut self, host: usize) {
        let request = json!({ "nodes": 1 });
        if let Some(shown) = self.operator.call(host, Call::CreateInvitation, "", &request) {
            self.note_invitation(&shown, &[], &[]);
        }
    }

    /// Runs each join line on a machine.
    pub(super) fn plug_in_machines(&mut self) -> Result<(), String> {
        let invitations = std::mem::take(&mut self.invitations);
        // Two invitations may be for the same place.
        let has_rivals = invitations.iter().any(|it| it.token != invitations[0].token);
        for invitation in invitations {
            self.attempts.clear();
            let before = self.probe_before_step();
            let joined = self.join_machine(&invitation);
            let has_new_ban = self.list_banned_at(invitation.token.node) != invitation.banned;
            let may_fail = invitation.is_doubtful || has_rivals || has_new_ban;
            match joined {
                Err(error) if may_fail => self.operator.record(&error),
                joined => joined?,
            }
            self.check_no_harm(before, "a join")?;
        }
        Ok(())
    }

    /// The machines arrive after the end of their invitations, which must not admit them.
    pub(super) fn let_invitations_expire(&mut self) -> Result<(), String> {
        self.operator.record("lets the join line expire");
        self.operator.stress.cluster.skip_time(8 * DAY);
        self.operator.wait(MINUTE)?;
        self.attempts.clear();
        for invitation in std::mem::take(&mut self.invitations) {
            match self.join_machine(&invitation) {
                Ok(()) => return Err("an expired join line has admitted a node".to_owned()),
                Err(error) => self.operator.record(&error),
            }
        }
        Ok(())
    }

    /// `mewsd join`.
    fn join_machine(&mut self, invitation: &Invitation) -> Result<(), String> {
        let token = &invitation.token;
        let inviter = self.find_machine(&token.node.to_string()).ok_or("the inviter is gone")?;
        let host = self.choose_new_machine(inviter, invitation.predecessor);
        // The error of the join asks for that.
        if !self.operator.stress.cluster.net.can_dial_address(host, &token.address) {
            self.forward_port(inviter);
        }
        self.operator.record(&format!("joins host {host} at host {inviter}"));
        // A machine that is used again gets another name, unless it inherits one.
        let name = format!("node-{:.8}", self.node_of(host).to_string());
        let welcome = self.fetch_welcome(host, inviter, &name, token)?;
        let predecessor = welcome.predecessor.as_ref().map(|it| it.node);
        let guest = self.node_of(host);
        self.predecessors.extend(predecessor.map(|replaced| (guest, replaced)));
        let has_blocks = predecessor.map(Machine::BlocksOf) == Some(self.machines[host]);
        let cluster = &mut self.operator.stress.cluster;
        if !has_blocks {
            cluster.hosts[host].wipe(&mut cluster.world);
        }
        let zone = format!("zone-{}", cluster.net.zone(host));
        let has_zone = predecessor.is_none()
            && self.operator.rng.one_in(2)
            && !invitation.filled_zones.contains(&zone);
        let progress = JoinProgress {
            token: token.clone(),
            name: None,
            zone: has_zone.then_some(zone),
            capacity: None,
            address: None,
            is_gateway: false,
            is_admitted: true,
            predecessor,
            has_blocks,
        };
        cluster.hosts[host].save_welcome(token, &welcome, Some(name));
        cluster.hosts[host].install(Installation::Join(predecessor));
        if !has_blocks {
            self.small_disks.remove(&host);
        }
        self.switch_on(host)?;
        self.operator.stress.cluster.hosts[host].install(Installation::Join(None));
        let mut answer = self.request_role(host, &progress);
        // A split may end too late for the last attempt, and yet before that attempt gives up.
        let mut began_in_split = false;
        for _ in 1..JOINS_MAX {
            began_in_split = self.is_split(inviter);
            answer = answer.or_else(|_| self.request_role(host, &progress));
        }
        if answer.is_err() && (began_in_split || self.is_split(inviter)) {
            // A node that has not yet noticed a failure takes a minute to accept that the failed
            // node is gone.
            self.operator.wait(MINUTE)?;
            answer = self.request_role(host, &progress);
        }
        let cluster = &self.operator.stress.cluster;
        let status = cluster.hosts[host].status(&cluster.world);
        if status.is_some_and(|status| join::is_split_from(&status, token.node)) {
            // The operator goes on with `mews fix`, but only if the error says so.
            answer = answer.or_else(|it| if it.contains("`mews fix`") { Ok(it) } else { Err(it) });
        }
        self.operator.record(&format!("reads: {}", answer?.replace('\n', " ")));
        Ok(())
    }

    /// Whether a host is connected to nodes whose layouts it does not accept.
    fn is_split(&self, host: usize) -> bool {
        let cluster = &self.operator.stress.cluster;
        cluster.hosts[host].status(&cluster.world).is_some_and(|status| status.fork.is_some())
    }

    /// One that has been used before, or a new one. It stands at its predecessor's site, on the
    /// inviter's side of a cut.
    fn choose_new_machine(&mut self, inviter: usize, predecessor: Option<NodeId>) -> usize {
        let net = &self.operator.stress.cluster.net;
        let running = predecessor.and_then(|node| self.find_machine(&node.to_string()));
        let former = predecessor.and_then(|node| self.former_hosts.get(&node).copied());
        let site = running.or(former).map(|host| net.zone(host));
        let find_used = |is_wanted: fn(Machine) -> bool| {
            let mut hosts = 0..self.machines.len();
            hosts.find(|it| {
                is_wanted(self.machines[*it]) && site.is_none_or(|at| net.zone(*it) == at)
            })
        };
        let with_blocks = find_used(|it| matches!(it, Machine::BlocksOf(_)));
        let used = with_blocks.or(find_used(|it| it == Machine::Spare));
        let host = used.filter(|_| !self.operator.rng.one_in(4)).unwrap_or_else(|| {
            self.machines.push(Machine::Spare);
            let site = site.unwrap_or_else(|| self.operator.rng.index(SITES));
            let stress = &mut *self.operator.stress;
            stress.cluster.add_host(site, &stress.plan.options)
        });
        if !self.cut_off.is_empty() {
            self.cut_off.remove(&host);
            if self.cut_off.contains(&inviter) {
                self.cut_off.insert(host);
            }
            self.lay_lines();
        }
        host
    }

    fn fetch_welcome(
        &mut self,
        host: usize,
        inviter: usize,
        name: &str,
        token: &JoinToken,
    ) -> Result<Welcome, String> {
        let guest = self.node_of(host);
        let end = self.operator.stress.cluster.world.now.after(STEP_TIMEOUT);
        while self.operator.stress.cluster.world.now < end {
            let cluster = &mut self.operator.stress.cluster;
            if !cluster.net.can_dial_address(host, &token.address) {
                return Err(format!("host {host} cannot join: {} is unreachable", token.address));
            }
            let answer = cluster.hosts[inviter].serve_join(&mut cluster.world, guest, name, token);
            cluster.flush();
            match answer.map_err(|refusal| format!("host {host} cannot join: {refusal}"))? {
                Some(welcome) => return Ok(welcome),
                None => self.operator.wait(RETRY_DELAY)?,
            }
        }
        Err(format!("host {host} cannot join: the inviting node stays busy"))
    }

    fn request_role(&mut self, host: usize, join: &JoinProgress) -> Result<String, String> {
        let seed = self.operator.rng.seed();
        self.operator.stress.request_role(host, join, seed)
    }
}

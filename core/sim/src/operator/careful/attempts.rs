//! The operator follows a choice of `mews fix`, and checks that it is not advised again.
//!
//! Two minutes after the success or refusal of a step, no node may offer it. These cases are
//! excused:
//!
//! * Machines or layouts have changed since, or a cut or rival bans separate the two nodes.
//! * The step was refused within 20 s of a failure or a restart, or while its node had admitted a
//!   peer that had yet to admit the node. The operator then tries again, which counts as a step.
//! * A deletion of lost objects is advised again after a read or a fetch has found another one, or
//!   after a restoration, whose objects may need the same lost blocks.
//! * Unreadable objects are reported again after another pass of the repair `objects`, as the plan
//!   says.
//! * A restoration is advised again for rows that were not held at the first one, or after a
//!   discard.
//!
//! A node must also refuse a plan if the layout version or the running nodes have changed since the
//! plan was shown.

use std::{collections::BTreeSet, time::Duration};

use mews_core::{
    admin_api::api::{
        ChoiceKind, ChoiceResp, GetClusterStatusResponse, NodeResp, ProblemResp, Refusal,
        RemedyKind, RemedyResp,
    },
    id::NodeId,
    placement::layout::Layout,
    problem::code,
    store::Table,
    table::{key, names::MetaPrefix},
    time::Instant,
};

use super::{
    CarefulOperator,
    cure::{GRACE_TIME, describe_problem},
    promises::NOTICE_TIME,
};
use crate::{
    fault::PlantedFault,
    operator::{MINUTE, remedies::Plan},
    planted::{ADVISED_AGAIN, REACHES_THE_GOAL},
};

/// A node renews its notices every five seconds, and gossip then spreads them.
const STATUS_LAG: Duration = Duration::from_secs(10);

/// The answers that change the layout although no loss forces them.
const FREE_CHOICES: [ChoiceKind; 4] =
    [ChoiceKind::Grow, ChoiceKind::TakeBack, ChoiceKind::KeepCopies, ChoiceKind::Apply];

/// A choice that the operator has made.
pub(super) struct Attempt {
    problem: String,
    choice: String,
    /// The nodes that the choice names. The same answer about other nodes is another step.
    nodes: Vec<String>,
    has_deleted_objects: bool,
    /// See [`CarefulOperator::list_failed_blocks`], at the time of the plan.
    failed_blocks: BTreeSet<Vec<u8>>,
    /// See [`CarefulOperator::list_held_rows`], at the time of the plan.
    held_rows: BTreeSet<Vec<u8>>,
    /// See [`CarefulOperator::read_end_of_check`], just after the step.
    end_of_check: Option<Vec<u8>>,
    /// When the deletion was first advised again although its node had no failed block left.
    outdated_since: Option<Instant>,
    host: usize,
    at: Instant,
    /// `None` if it has reported success.
    refusal: Option<String>,
}

/// The layout version and the running nodes, as a node sees them.
type Situation = Option<(u64, BTreeSet<NodeId>)>;

/// Whether the situation of a plan was gone when the host received the step. A node that was down
/// when the step was sent may be back a moment later, which makes the plan valid again.
fn has_changed(planned: &Situation, sent: &Situation, answered: &Situation) -> bool {
    let (Some(planned), Some(sent), Some(answered)) = (planned, sent, answered) else {
        return planned != sent;
    };
    planned.0 != sent.0 || (planned.1 != sent.1 && planned.1 != answered.1)
}

impl CarefulOperator<'_> {
    /// A node may refuse a step just before the status says to wait. After that wait, the same step
    /// is new advice.
    pub(super) fn forget_explained_refusal(&mut self, problem: &ProblemResp) {
        let wait = problem.remedy.as_ref().filter(|remedy| remedy.kind == RemedyKind::Wait);
        let Some(wait) = wait else { return };
        let now = self.now();
        self.attempts.retain(|attempt| {
            let is_just_refused = attempt.refusal.is_some() && now.since(attempt.at) < STATUS_LAG;
            !is_just_refused || attempt.problem != wait.problem
        });
    }

    /// Rival bans separate two hosts as a cut does, so an answer at one host cannot reach the
    /// other.
    fn have_rival_bans(&self, host: usize, other: usize) -> bool {
        let hosts = &self.operator.stress.cluster.hosts;
        let keyrings = hosts[host].keyring().zip(hosts[other].keyring());
        keyrings
            .is_some_and(|(ours, theirs)| ours.lacks_ban_of(theirs) && theirs.lacks_ban_of(ours))
    }

    /// Whether the operator still waits for the effect of an answer to this problem. Fails if the
    /// choice has had its time.
    pub(super) fn has_just_tried(
        &mut self,
        host: usize,
        problem: &ProblemResp,
        choice: &ChoiceResp,
    ) -> Result<bool, String> {
        let now = self.operator.stress.cluster.world.now;
        let is_same = |attempt: &Attempt| {
            problem.remedy.as_ref().is_some_and(|remedy| remedy.problem == attempt.problem)
                && self.cut_off.contains(&host) == self.cut_off.contains(&attempt.host)
                && !self.have_rival_bans(host, attempt.host)
        };
        if self.attempts.iter().any(|it| is_same(it) && now.since(it.at) < GRACE_TIME) {
            return Ok(true);
        }
        // A node finds its missing blocks one by one, and a deletion covers only those that it has
        // found.
        let failed_blocks = self.list_failed_blocks(choice)?;
        // The hand-over after a restoration may hold further old rows back. A question about those
        // is new advice.
        let held_rows = self.list_held_rows(choice)?;
        // Each pass of the repair `objects` reports the remaining unreadable objects again, as the
        // plan says. So the same choice is new advice after another pass.
        let is_checked_again = problem.code == code::UNREADABLE_OBJECTS.name;
        let end_of_check = self.read_end_of_check(choice)?;
        let index = self.attempts.iter().position(|it| {
            is_same(it)
                && it.choice == choice.id
                && it.nodes == choice.nodes
                && failed_blocks.is_subset(&it.failed_blocks)
                && held_rows.is_subset(&it.held_rows)
                && !(is_checked_again && it.end_of_check != end_of_check)
        });
        let Some(index) = index else { return Ok(false) };
        let attempt = &mut self.attempts[index];
        // The status may still count blocks that have just lost their last references.
        if choice.kind == ChoiceKind::DeleteObjects && failed_blocks.is_empty() {
            let outdated_since = *attempt.outdated_since.get_or_insert(now);
            if now.since(outdated_since) < STATUS_LAG {
                return Ok(true);
            }
        }
        let outcome = attempt.refusal.as_deref().unwrap_or("success");
        let problem = describe_problem(host, problem);
        Err(format!("{ADVISED_AGAIN}: `{}` has answered {outcome}, and {problem}", choice.id))
    }

    /// The blocks that a deletion of lost objects is about. Empty for any other choice.
    fn list_failed_blocks(&self, choice: &ChoiceResp) -> Result<BTreeSet<Vec<u8>>, String> {
        let host = choice.nodes.first().and_then(|node| self.find_machine(node));
        let Some(host) = host else { return Ok(BTreeSet::new()) };
        if choice.kind != ChoiceKind::DeleteObjects {
            return Ok(BTreeSet::new());
        }
        let errors = self.operator.stress.cluster.hosts[host].read_rows(Table::BlockError)?;
        Ok(errors.into_keys().collect())
    }

    /// The keys of the held rows that a restoration is about. Empty for any other choice.
    fn list_held_rows(&self, choice: &ChoiceResp) -> Result<BTreeSet<Vec<u8>>, String> {
        let host = choice.nodes.first().and_then(|node| self.find_machine(node));
        let Some(host) = host.filter(|_| choice.kind == ChoiceKind::Restore) else {
            return Ok(BTreeSet::new());
        };
        let rows = self.operator.stress.cluster.hosts[host].read_rows(Table::Meta)?;
        Ok(rows.into_keys().filter(|row_key| key::parse_held_row(row_key).is_some()).collect())
    }

    /// The stored time at which the node that accepts a loss last ended its repair `objects`.
    /// `None` for any other choice.
    fn read_end_of_check(&self, choice: &ChoiceResp) -> Result<Option<Vec<u8>>, String> {
        let host = choice.nodes.first().and_then(|node| self.find_machine(node));
        let Some(host) = host.filter(|_| choice.kind == ChoiceKind::AcceptLoss) else {
            return Ok(None);
        };
        let mut rows = self.operator.stress.cluster.hosts[host].read_rows(Table::Meta)?;
        Ok(rows.remove(&[MetaPrefix::Repaired.bytes(), b"objects"].concat()))
    }

    /// A read that fails may find a further lost object, about which no earlier deletion has asked.
    pub(super) fn note_failed_read(&mut self) {
        self.attempts.retain(|attempt| !attempt.has_deleted_objects);
    }

    fn read_situation(&self, host: usize) -> Situation {
        let cluster = &self.operator.stress.cluster;
        let status = cluster.hosts[host].status(&cluster.world)?;
        let running = status.nodes.iter().filter(|node| node.up).map(|node| node.id).collect();
        Some((status.lineage.version(), running))
    }

    /// Whether this host has admitted a running node that has yet to admit the host. That node
    /// answers "busy" until the host's gossip arrives, as when a fork has just ended by itself.
    fn awaits_admission(&self, host: usize) -> bool {
        let Some((_, admitted)) = self.read_situation(host) else { return false };
        let node = self.node_of(host);
        let running = self.operator.list_running().into_iter();
        running
            .filter(|peer| *peer != host && admitted.contains(&self.node_of(*peer)))
            .filter_map(|peer| self.read_situation(peer))
            .any(|(_, admitted_there)| !admitted_there.contains(&node))
    }

    /// Reads the plan, and acts on it, unless the operator is called away.
    pub(super) fn follow_choice(
        &mut self,
        host: usize,
        status: &GetClusterStatusResponse,
        remedy: &RemedyResp,
        choice: &ChoiceResp,
    ) -> Result<(), String> {
        let before = self.read_situation(host);
        let node = self.node_of(host);
        let is_free = FREE_CHOICES.contains(&choice.kind);
        let failed_blocks = self.list_failed_blocks(choice)?;
        let held_rows = self.list_held_rows(choice)?;
        let mut was_early = self.awaits_admission(host);
        let outcome = match self.operator.plan_choice(host, remedy, choice) {
            Ok(mut plan) => {
                if !self.operator.read_full_list(&mut plan, choice) {
                    return Ok(());
                }
                let planned = self.read_situation(host);
                if !self.hesitate()? || self.node_of(host) != node {
                    return Ok(());
                }
                let served = if is_free { Some(self.probe_before_step()) } else { None };
                let layout = self.read_layout(host);
                let sent = self.read_situation(host);
                self.operator.expect_choice(choice, &plan)?;
                was_early = self.awaits_admission(host);
                let outcome = if plan.shown.loses_data {
                    let is_named = |key: &str| plan.names_key(key);
                    self.operator.destroy_named(is_named, |operator| operator.take_step(&plan))?
                } else {
                    self.operator.take_step(&plan)
                };
                let is_stale =
                    before == planned && has_changed(&planned, &sent, &self.read_situation(host));
                if is_stale && outcome.is_ok() {
                    return Err(format!("host {host} has acted on a stale plan: {choice:?}"));
                }
                if outcome.is_ok() {
                    self.check_inherited_zone(host, layout.as_deref(), choice)?;
                    if let Some(served) = served {
                        self.note_free_change(host, layout, choice.kind == ChoiceKind::Apply);
                        self.check_no_harm(served, &format!("`{}`", choice.id))?;
                    }
                }
                outcome.map(|step| (plan, step))
            }
            Err(refused) => Err(refused),
        };
        let has_deleted_objects = choice.kind == ChoiceKind::DeleteObjects
            && outcome.as_ref().is_ok_and(|(plan, _)| plan.shown.loses_data);
        let refusal = match outcome {
            Ok((plan, step)) => {
                // A ban ends all earlier invitations, as its plan says.
                if [ChoiceKind::Ban, ChoiceKind::RepeatBan].contains(&choice.kind) {
                    self.invitations.iter_mut().for_each(|it| it.is_doubtful = true);
                }
                // While some rows stayed held, the holders may have dropped restored rows of a
                // deleted object, and forgotten that they did. The resumed hand-over then holds
                // those rows back once more. A second discard would still be reported.
                if choice.kind == ChoiceKind::Discard {
                    self.attempts.retain(|it| it.problem != remedy.problem);
                }
                if let Some(shown) = &step.invitation {
                    let filled_zones = self.list_filled_zones(host, remedy);
                    self.note_invitation(shown, &choice.nodes, &filled_zones);
                } else if choice.kind == ChoiceKind::Replace {
                    self.check_needs_no_invitation(status, choice)?;
                }
                self.note_success(status, choice, &plan)?;
                if choice.kind == ChoiceKind::Grow {
                    self.note_raised_copies(host, status, remedy);
                }
                None
            }
            Err(refused) if refused.refusal == Some(Refusal::Outdated) => return Ok(()),
            Err(_) if !self.operator.list_running().contains(&host) => return Ok(()),
            // A node that has just started is busy for a moment. The step must work once the
            // cluster is quiet.
            Err(_) if !self.is_quiet() => return self.operator.wait(NOTICE_TIME),
            Err(_) if was_early || self.awaits_admission(host) => {
                return self.operator.wait(NOTICE_TIME);
            }
            Err(refused) => Some(refused.message),
        };
        let problem = remedy.problem.clone();
        let end_of_check = self.read_end_of_check(choice)?;
        let at = self.operator.stress.cluster.world.now;
        self.attempts.push(Attempt {
            problem,
            choice: choice.id.clone(),
            nodes: choice.nodes.clone(),
            has_deleted_objects,
            failed_blocks,
            held_rows,
            end_of_check,
            outdated_since: None,
            host,
            at,
            refusal,
        });
        Ok(())
    }

    /// Sometimes lets things happen between a plan and its action. Returns whether the operator
    /// goes on.
    fn hesitate(&mut self) -> Result<bool, String> {
        match self.operator.rng.below(12) {
            0 => return Ok(false),
            1 => self.operator.wait(MINUTE)?,
            2 | 3 => _ = self.suffer_later_mishap()?,
            _ => {}
        }
        Ok(true)
    }

    fn note_success(
        &mut self,
        status: &GetClusterStatusResponse,
        choice: &ChoiceResp,
        plan: &Plan,
    ) -> Result<(), String> {
        let wish = if choice.kind == ChoiceKind::Apply {
            status.staged.as_ref().and_then(|staged| staged.copies)
        } else {
            let stores = |node: &&NodeResp| {
                let has_capacity = node.role.as_ref().is_some_and(|role| role.capacity.is_some());
                has_capacity || choice.nodes.contains(&node.id)
            };
            let present = status.nodes.iter().filter(stores).count() as u64;
            (choice.kind == ChoiceKind::KeepCopies).then_some(present)
        };
        if let Some(wish) = wish.and_then(|copies| u16::try_from(copies).ok()) {
            self.note_chosen_copies(wish)?;
        }
        if choice.kind == ChoiceKind::AcceptLoss {
            let keys = self.operator.ledger.list_current_debts().into_iter().map(|it| it.key);
            self.given_up.extend(keys.filter(|key| plan.names_key(key)));
        }
        // Restored objects may need lost blocks that an earlier deletion has cleared. That deletion
        // could not name the objects, because they were not in the store then. So it may be advised
        // again.
        if choice.kind == ChoiceKind::Restore {
            self.attempts.retain(|attempt| !attempt.has_deleted_objects);
        }
        // Its node restarts.
        if choice.kind == ChoiceKind::NewDisk {
            self.disturbed_at = self.now();
        }
        if choice.kind == ChoiceKind::Ban {
            let named = self.stolen.iter().filter(|it| choice.nodes.contains(&it.to_string()));
            self.banned.extend(named);
        }
        // Other layouts may bring a problem back.
        let version = self.read_situation(plan.host).map(|(version, _)| version);
        if version != Some(status.layout_version) {
            self.operator.stress.cluster.world.stats.layouts += 1;
            self.attempts.clear();
        }
        if plan.shown.loses_data {
            if choice.kind == ChoiceKind::DeleteObjects && self.may_have_forked {
                // The other side may have copies, which the deletion reaches later.
                self.operator.ledger.excuse_keys(|key| plan.names_key(key));
                self.operator.watch_debts()?;
            }
            self.announce_losses();
        }
        Ok(())
    }

    pub(super) fn announce_losses(&mut self) {
        self.knows_of_loss = true;
        self.operator.stress.cluster.world.drop_check.note_loss();
        if self.operator.stress.plan.options.fault != Some(PlantedFault::SilentLoss) {
            self.operator.ledger.announce_losses();
        }
    }

    /// The answer "replace it" has shown no join line. A machine that has joined for another
    /// destroyed node must not count as the successor of this one, too.
    fn check_needs_no_invitation(
        &self,
        before: &GetClusterStatusResponse,
        choice: &ChoiceResp,
    ) -> Result<(), String> {
        let running = self.operator.list_running();
        let is_short = before.wanted_copies.is_some_and(|wanted| (running.len() as u64) < wanted);
        let is_for_other = |node: &NodeId| {
            let predecessor = self.predecessors.get(node);
            predecessor.is_some_and(|it| !choice.nodes.contains(&it.to_string()))
        };
        let has_role = |node: &NodeId| {
            before.nodes.iter().any(|it| it.id == node.to_string() && it.role.is_some())
        };
        let mut nodes = running.iter().map(|host| self.node_of(*host));
        let lacks_successor = nodes.all(|node| has_role(&node) || is_for_other(&node));
        // No node invites while a ban does not hold.
        if is_short && lacks_successor && self.stolen.is_empty() {
            return Err(format!("{REACHES_THE_GOAL}: nobody is invited for {:?}", choice.nodes));
        }
        Ok(())
    }

    /// A machine that was installed anew stands where it stood, so it must get the zone of its
    /// earlier node.
    fn check_inherited_zone(
        &self,
        host: usize,
        before: Option<&Layout>,
        choice: &ChoiceResp,
    ) -> Result<(), String> {
        let Some((before, after)) = before.zip(self.read_layout(host)) else { return Ok(()) };
        for (old, heir) in &self.reinstalled {
            let is_replaced =
                choice.nodes.contains(&old.to_string()) && !before.roles.contains_key(heir);
            if let (true, Some(role), Some(new)) =
                (is_replaced, before.roles.get(old), after.roles.get(heir))
                && role.zone != new.zone
                && !self.has_stood_in_zone(host, *old, &new.zone)
            {
                return Err(format!("{REACHES_THE_GOAL}: {heir} has left the zone {}", role.zone));
            }
        }
        Ok(())
    }

    /// Whether an earlier node on the machine of `old` had this zone, according to `host`. An heir
    /// may have the host name of that node, and so inherit its place.
    fn has_stood_in_zone(&self, host: usize, old: NodeId, zone: &str) -> bool {
        let cluster = &self.operator.stress.cluster;
        let Some(status) = cluster.hosts[host].status(&cluster.world) else { return false };
        let machine = self.former_hosts.get(&old);
        let mut earlier = self.former_hosts.iter().filter(|(_, at)| Some(*at) == machine);
        earlier.any(|(node, _)| {
            status.lineage.find_last_role(*node).is_some_and(|(_, role)| role.zone == zone)
        })
    }

    /// Putting a returned node to use, or new ones beside a single copy, is a wish for the copies
    /// that the choice names.
    fn note_raised_copies(
        &mut self,
        host: usize,
        before: &GetClusterStatusResponse,
        remedy: &RemedyResp,
    ) {
        let mut answered = before.problems.iter().filter(|it| it.remedy.as_ref() == Some(remedy));
        let raising = [code::SPARE_COPIES.name, code::STAGED_LAYOUT.name];
        if answered.any(|problem| raising.contains(&problem.code.as_str())) {
            let cluster = &self.operator.stress.cluster;
            let status = cluster.hosts[host].status(&cluster.world);
            let raised = status.map_or(0, |status| status.lineage.wanted_copies());
            let wishes = self.wish.copies.iter().map(|copies| raised.max(*copies));
            let wishes: Vec<u16> = wishes.collect();
            if self.is_whole() && !self.may_have_forked {
                self.wish.copies.clear();
            }
            self.wish.copies.extend(wishes);
            self.wish.is_unchosen = false;
        }
    }
}

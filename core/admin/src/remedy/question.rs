//! The questions of remedies, and the answers that the state of the cluster allows.

use std::time::Duration;

use mews_admin_api::api::{ChoiceKind, RemedyKind};
use mews_base::id::NodeId;
use mews_cluster::{
    node::{layouts::growth, status::Status},
    placement::history::{Change, Fork},
    problem::{Problem, code, format_duration, format_id, format_ids},
};

use super::{Choice, Remedy, action::Action, copies, objects::Decision, removal, removal::Removal};

/// A lost node that is back alone has followed the others by then, unless it has gone on without them.
const REJOIN_TIME: Duration = Duration::from_secs(150);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    /// About a node that the problem waits for, if one is down.
    MachineOrWait,
    Copies,
    Returned,
    FirstNodes,
    Staged,
    Conflict,
    Fork,
    RivalBan,
    Held,
    Kept,
    Remains,
    Loss,
    LostObjects,
    Disk,
    DiskErrors,
    Clock,
    Options,
    Backup,
    Deletion,
}

impl Question {
    /// The question, and each answer that it may have. `{node}` stands for nodes, and `{copies}` for a number of copies.
    pub(super) fn list_texts(self) -> (&'static str, Vec<(ChoiceKind, &'static str)>) {
        use ChoiceKind as Kind;
        const LATER: (Kind, &str) = (Kind::Leave, "Decide later");
        const INVITE: (Kind, &str) = (Kind::Invite, "Invite a new machine");
        const GROW: (Kind, &str) = (Kind::Grow, "Use {node}, for {copies}");
        const KEEP: (Kind, &str) = (Kind::KeepCopies, "Keep {copies} from now on");
        const APPLY: (Kind, &str) = (Kind::Apply, "Yes: show the plan, then make the change");
        const REVERT: (Kind, &str) = (Kind::Revert, "No: discard the change");
        const RESTORE: (Kind, &str) = (Kind::Restore, "Restore them");
        const DISCARD: (Kind, &str) = (Kind::Discard, "Discard them for good");
        match self {
            Self::MachineOrWait => (
                "What has happened to {node}?",
                vec![
                    (Kind::Leave, "It is off or cut off: I will start or reconnect it"),
                    (Kind::Replace, "It is destroyed, or has lost its metadata: replace it"),
                    (Kind::Remove, "It is destroyed: go on without it"),
                    (Kind::Ban, "It was stolen: lock it out, then replace it"),
                    INVITE,
                ],
            ),
            Self::Copies => (
                "How do you want to go on?",
                vec![GROW, INVITE, KEEP, (Kind::Revert, "Do without the new nodes"), LATER],
            ),
            Self::Returned => (
                "Should {node} store copies again?",
                vec![GROW, (Kind::Leave, "No: I will switch it off")],
            ),
            Self::FirstNodes => (
                "Are all nodes connected?",
                vec![GROW, APPLY, REVERT, (Kind::Leave, "No: I will start the others")],
            ),
            Self::Staged => ("Make that change?", vec![APPLY, REVERT, LATER]),
            Self::Conflict => {
                ("Keep that one?", vec![(Kind::Apply, "Show it, and keep it"), LATER])
            }
            Self::Fork => (
                "Which group goes on? The other one hands over its writes.",
                vec![
                    (Kind::Continue, "The group of {node}"),
                    (Kind::Leave, "Not yet: I will first start all machines that still exist"),
                ],
            ),
            Self::RivalBan => (
                "Are these nodes yours, and were never stolen?",
                vec![
                    (Kind::Leave, "No: I will lock them out with `mews node ban`"),
                    (Kind::RepeatBan, "Yes: repeat the ban, so that it keeps {node}"),
                ],
            ),
            Self::Held | Self::Kept => ("Restore or discard them?", vec![RESTORE, DISCARD, LATER]),
            Self::Remains => (
                "Discard what is left of them?",
                vec![DISCARD, (Kind::Leave, "No: a lost node may return with the rest")],
            ),
            Self::Loss => (
                "Is anything missing that you still need?",
                vec![
                    (Kind::Leave, "Yes: I will first upload it again, or restore a backup"),
                    (Kind::AcceptLoss, "No: check the objects, then stop warning"),
                ],
            ),
            Self::LostObjects => (
                "What should happen to the objects that need it?",
                vec![
                    (Kind::Leave, "I will upload them again, or restore them myself"),
                    (Kind::DeleteObjects, "List them, then delete those that are lost"),
                ],
            ),
            Self::Disk => (
                "Is this a new disk?",
                vec![
                    (Kind::Leave, "No: I will mount the old one"),
                    (Kind::NewDisk, "Yes, or the old one was wiped: fill it from the other nodes"),
                ],
            ),
            Self::DiskErrors => (
                "Have you checked the disk?",
                vec![
                    (Kind::Leave, "No: I will check it with `smartctl`"),
                    (Kind::ClearErrors, "Yes, it is sound or replaced: reset its counts"),
                ],
            ),
            Self::Clock => (
                "Is the clock right?",
                vec![(Kind::Leave, "No: I will correct it"), (Kind::ConfirmClock, "Yes")],
            ),
            Self::Options => (
                "Is this difference intended?",
                vec![
                    (Kind::Leave, "No: I will set the same values in each mews.toml, and restart"),
                    (Kind::AcceptDifference, "Yes: stop warning about it"),
                ],
            ),
            Self::Backup => (
                "Is this backup still in use?",
                vec![
                    (Kind::Leave, "Yes: I will check its schedule and its disk"),
                    (Kind::ForgetBackup, "No: forget it"),
                ],
            ),
            Self::Deletion => (
                "Was that meant?",
                vec![
                    (Kind::Leave, "No, it was a mistake: I will get them back with that command"),
                    (Kind::ConfirmDeletion, "Yes: let those objects expire in the backup"),
                    (Kind::TurnsOver, "Yes, this bucket turns over by design: never ask again"),
                ],
            ),
        }
    }

    /// The question with these answers, in the order of its texts. The operator may always leave a problem as it is.
    fn offer(self, summary: String, node: Option<NodeId>, mut offers: Vec<Offer>) -> Remedy {
        let (question, answers) = self.list_texts();
        offers.push(Offer { nodes: Vec::from_iter(node), ..Offer::new(ChoiceKind::Leave, None) });
        let mut choices = Vec::new();
        for (kind, label) in answers {
            let fitting = offers.extract_if(.., |offer| offer.kind == kind);
            choices.extend(fitting.map(|offer| offer.into_choice(label)));
        }
        Remedy {
            kind: RemedyKind::Question,
            summary,
            step: "Run `mews fix`.".to_owned(),
            question: Some(question.replace("{node}", &node.map(format_id).unwrap_or_default())),
            choices,
        }
    }

    pub(super) fn ask(self, status: &Status, problem: &Problem, summary: String) -> Remedy {
        let node = problem.node.unwrap_or(status.node);
        let name = problem.subject.describe().1.unwrap_or_default().to_owned();
        let decide = |kind, decision| Offer {
            nodes: vec![node],
            ..Offer::new(kind, Some(Action::Decide(node, decision)))
        };
        let offers = match self {
            Self::MachineOrWait => return ask_about_awaited(status, problem, summary),
            Self::Copies => return ask_about_copies(status, summary),
            Self::Staged => return ask_about_staged(status, summary),
            Self::Returned => return ask_about_returned(status, node, summary),
            Self::FirstNodes => offer_first_layout(status),
            Self::Conflict => vec![Offer::new(ChoiceKind::Apply, Some(Action::EndConflict))],
            Self::RivalBan => return ask_about_rivals(status, summary),
            Self::Fork => return ask_about_fork(status, problem, summary),
            // It may yet find more, and refuses both answers.
            Self::Held if status.find_node(node).is_some_and(|it| it.recovering) => {
                return Remedy::wait(summary, "Keep all nodes running while it looks for more.");
            }
            Self::Held => vec![
                decide(ChoiceKind::Restore, Decision::RestoreHeld),
                decide(ChoiceKind::Discard, Decision::DiscardHeld),
            ],
            Self::Kept => vec![
                decide(ChoiceKind::Restore, Decision::RestoreKept),
                decide(ChoiceKind::Discard, Decision::DiscardKept),
            ],
            Self::Remains => vec![decide(ChoiceKind::Discard, Decision::DiscardKept)],
            Self::Loss => vec![decide(ChoiceKind::AcceptLoss, Decision::AcceptLoss)],
            Self::LostObjects => vec![decide(ChoiceKind::DeleteObjects, Decision::DeleteLost)],
            Self::Disk => vec![decide(ChoiceKind::NewDisk, Decision::UseNewDisk(name))],
            Self::DiskErrors => vec![decide(ChoiceKind::ClearErrors, Decision::ClearErrors(name))],
            Self::Clock => vec![decide(ChoiceKind::ConfirmClock, Decision::TrustClock)],
            Self::Options => {
                let action = Action::AcceptDifferences(status.find_differences());
                let offers = vec![Offer::new(ChoiceKind::AcceptDifference, Some(action))];
                let step = problem.advice.clone();
                return Remedy { step, ..self.offer(summary, None, offers) };
            }
            Self::Deletion => {
                let answer = |kind, turns_over| {
                    let subject = name.clone();
                    Offer::new(kind, Some(Action::AnswerDeletion { subject, turns_over }))
                };
                vec![
                    answer(ChoiceKind::ConfirmDeletion, false),
                    answer(ChoiceKind::TurnsOver, true),
                ]
            }
            Self::Backup => {
                vec![Offer::new(ChoiceKind::ForgetBackup, Some(Action::ForgetBackup(name)))]
            }
        };
        self.offer(summary, problem.node, offers)
    }
}

/// An answer that is possible now.
struct Offer {
    kind: ChoiceKind,
    action: Option<Action>,
    nodes: Vec<NodeId>,
    copies: u16,
    command: Option<String>,
}

impl Offer {
    fn new(kind: ChoiceKind, action: Option<Action>) -> Self {
        Self { kind, action, nodes: Vec::new(), copies: 0, command: None }
    }

    fn set_copies(kind: ChoiceKind, wanted: u16, change: &Change) -> Self {
        Self {
            nodes: change.roles.keys().copied().collect(),
            copies: change.copies.unwrap_or(wanted),
            command: Some(format!("mews settings copies {wanted}")),
            ..Self::new(kind, Some(Action::SetCopies(wanted)))
        }
    }

    fn invite_nodes(nodes: u16) -> Self {
        let command = Some(format!("mews node invite --nodes {nodes}"));
        Self { command, ..Self::new(ChoiceKind::Invite, Some(Action::Invite(nodes))) }
    }

    fn into_choice(self, label: &str) -> Choice {
        let Self { kind, action, nodes, copies, command } = self;
        let id = match action {
            Some(Action::Continue(node)) => format!("{kind}-{}", format_id(node)),
            Some(_) | None => kind.to_string(),
        };
        let names =
            if nodes.is_empty() { "the present nodes".to_owned() } else { format_ids(&nodes) };
        let label =
            label.replace("{node}", &names).replace("{copies}", &copies::format_copies(copies));
        Choice { id, kind, label, nodes, command, action }
    }
}

/// Whether a node is not connected, and not known to run either.
pub(super) fn is_away(status: &Status, node: NodeId) -> bool {
    status.is_locked_out(node) || !removal::is_running(status, node)
}

/// Whether there are several other members, and none is connected.
fn reaches_no_member(status: &Status) -> bool {
    let mut others = status.history.members();
    others.retain(|node| *node != status.node);
    others.len() > 1 && others.iter().all(|node| !removal::is_running(status, *node))
}

pub(super) fn ask_about_machine(status: &Status, node: NodeId) -> Remedy {
    let name = format_id(node);
    let last_seen = status.find_node(node).and_then(|it| it.last_seen);
    let away = last_seen.map(|seen| status.now.wall.0.saturating_sub(seen.0) / 1000);
    let is_locked_out = status.is_locked_out(node);
    let summary = match away {
        _ if is_locked_out => format!("{name} is locked out by a ban, and is still expected."),
        Some(seconds) => format!("{name} has been unreachable for {}.", format_duration(seconds)),
        None => format!("{name} is unreachable."),
    };
    // A node outlives its data disks, but not this one.
    let disk = status.find_node(node).and_then(|it| it.find_faulty_metadata_disk());
    let summary = match disk.filter(|_| !is_locked_out) {
        Some(disk) => {
            format!("{summary} Its metadata disk {} was {}.", disk.path, disk.state.name())
        }
        None => summary,
    };
    let summary = match reaches_no_member(status) && !is_locked_out {
        true => format!("{summary} This node reaches no other, so its own line may be down."),
        false => summary,
    };
    if !status.history.supports_gone_nodes() {
        let step = format!("Start or reconnect it. {}", removal::name_old_commands(status, node));
        return Remedy::outside(summary, step);
    }
    let declare = |kind, is_replaced, is_stolen, command: Option<&str>| {
        let removal = Removal { node, is_destroyed: true, is_replaced, is_stolen };
        let command = command.map(|verb| format!("mews node {verb} {name} --destroyed"));
        Offer { nodes: vec![node], command, ..Offer::new(kind, Some(Action::Remove(removal))) }
    };
    let has_role = status.history.role(node).is_some();
    let mut offers = Vec::new();
    if removal::leaves_no_storage(status, node) {
        offers.push(Offer::invite_nodes(1));
    } else {
        offers.extend(has_role.then(|| declare(ChoiceKind::Replace, true, false, Some("replace"))));
        offers.push(declare(ChoiceKind::Remove, false, false, Some("remove")));
        offers.extend((!is_locked_out).then(|| declare(ChoiceKind::Ban, has_role, true, None)));
    }
    let mut remedy = Question::MachineOrWait.offer(summary, Some(node), offers);
    if is_locked_out {
        remedy.choices.retain(|choice| choice.action.is_some());
    } else {
        remedy.step = "Start or reconnect it. If it is gone for good, run `mews fix`.".to_owned();
    }
    remedy
}

/// Asks about a node that a problem of the whole cluster waits for. It may be one without a problem of its own.
fn ask_about_awaited(status: &Status, problem: &Problem, summary: String) -> Remedy {
    let mut awaited = Vec::new();
    if problem.is(code::BLOCKED_LAYOUT) {
        awaited.extend(status.history.waiting_for().into_iter().flat_map(|step| step.nodes));
    } else if problem.is(code::UNREACHABLE_BLOCKS) {
        awaited.extend(status.list_storage_nodes().into_iter().chain(status.former_holders()));
    }
    if let Some(node) = awaited.into_iter().find(|node| is_away(status, *node)) {
        return ask_about_machine(status, node);
    }
    let returned = problem.node.filter(|node| status.history.is_left_out(*node));
    let summary = returned.map_or(summary, |node| {
        format!("{} is back, and hands its writes to the others.", format_id(node))
    });
    Remedy::wait(summary, "Keep all nodes running.")
}

/// A change needs all nodes, also a gateway, whose absence is no problem by itself.
fn find_away_member(status: &Status) -> Option<NodeId> {
    status.list_down_members().into_iter().find(|node| is_away(status, *node))
}

/// Only a few layouts can be in force at once.
fn can_take_change(status: &Status) -> bool {
    status.history.check_can_apply(status.history.version() + 1).is_ok()
}

fn wait_for_changes(summary: String) -> Remedy {
    Remedy::wait(summary, "Keep all nodes running until the earlier changes end.")
}

/// Until then, no node makes an invitation.
pub(super) fn is_ban_unconfirmed(status: &Status) -> bool {
    status.ban.as_ref().is_some_and(|ban| !ban.holds(&status.history.members()))
}

/// The nodes that store data, or could.
fn count_present_nodes(status: &Status) -> u16 {
    let roles = growth::list_spare_nodes(status);
    status.history.count_storage_after(&Change { roles, ..Change::default() })
}

/// The machines that must join for all copies.
pub(super) fn count_missing_nodes(status: &Status) -> u16 {
    growth::find_goal(&status.history).saturating_sub(count_present_nodes(status))
}

fn ask_about_copies(status: &Status, summary: String) -> Remedy {
    let history = &status.history;
    let goal = growth::find_goal(history);
    let spare = growth::list_spare_nodes(status);
    let present = count_present_nodes(status);
    let missing = count_missing_nodes(status);
    if missing > 0 && is_ban_unconfirmed(status) {
        return Remedy::wait(summary, "New machines can join once most nodes have the ban.");
    }
    let mut offers = Vec::from_iter((missing > 0).then(|| Offer::invite_nodes(missing)));
    let is_complete = status.list_down_members().is_empty();
    if is_complete && missing == 0 && !can_take_change(status) {
        return wait_for_changes(summary);
    }
    if history.supports_gone_nodes() && is_complete && can_take_change(status) {
        let change = growth::choose_copies(status, goal, spare.clone());
        if growth::adds_copies(history, &change) {
            offers.push(Offer::set_copies(ChoiceKind::Grow, goal, &change));
        }
        if missing > 0 {
            let change = growth::choose_copies(status, present, spare);
            offers.push(Offer::set_copies(ChoiceKind::KeepCopies, present, &change));
        }
    }
    if history.wanted_copies() == history.copies() {
        offers.push(Offer::new(ChoiceKind::Revert, Some(Action::Revert)));
    }
    if let Some(node) = find_away_member(status).filter(|_| missing == 0) {
        return ask_about_machine(status, node);
    }
    if offers.is_empty() {
        return Remedy::outside(summary, "Run `mews fix` again once all nodes are up.");
    }
    let remedy = Question::Copies.offer(summary, None, offers);
    if missing == 0 || status.invited_nodes < missing.into() {
        return remedy;
    }
    let machines = if missing == 1 { "a new machine" } else { "each new machine" };
    let step = format!("Run the join line of your invitation on {machines}.");
    Remedy { kind: RemedyKind::Outside, step, question: None, ..remedy }
}

fn ask_about_returned(status: &Status, node: NodeId, summary: String) -> Remedy {
    let history = &status.history;
    if !history.supports_gone_nodes() {
        let step = "Switch it off, or upgrade all nodes and run `mews fix`.";
        return Remedy::outside(summary, step);
    }
    let spare = growth::list_spare_nodes(status);
    let present = count_present_nodes(status);
    let earlier = history.active().chain(history.retired()).map(|it| it.parameters.replication);
    let wanted = earlier.max().unwrap_or(0).min(present).max(history.wanted_copies());
    let change = growth::choose_copies(status, wanted, spare);
    if !change.roles.contains_key(&node) {
        return Remedy::wait(summary, "Keep it running until the other nodes have all copies.");
    }
    if !can_take_change(status) {
        return wait_for_changes(summary);
    }
    let offer = Offer::set_copies(ChoiceKind::Grow, wanted, &change);
    Question::Returned.offer(summary, Some(node), vec![offer])
}

fn ask_about_staged(status: &Status, summary: String) -> Remedy {
    let history = &status.history;
    let has_only_newcomers = growth::has_only_newcomers_staged(history);
    if has_only_newcomers && growth::find_goal(history) > history.copies() {
        let summary = "Objects get three copies once three nodes have joined.".to_owned();
        return ask_about_copies(status, summary);
    }
    if let Some(node) = find_away_member(status) {
        return ask_about_machine(status, node);
    }
    if !can_take_change(status) {
        return wait_for_changes(summary);
    }
    let nodes: Vec<NodeId> = history.staged().roles().map(|(node, _)| node).collect();
    let summary = match has_only_newcomers {
        true => format!("Mews can begin to store data on {}.", format_ids(&nodes)),
        false => summary,
    };
    Question::Staged.offer(summary, None, offer_staged(status))
}

/// Applying is offered only if that can end, and spreads no single copy.
fn offer_staged(status: &Status) -> Vec<Offer> {
    let history = &status.history;
    let (roles, parameters) = history.proposed();
    let stores = roles.values().filter(|role| role.capacity.is_some()).count();
    let can_apply = stores >= parameters.replication.into()
        && roles.keys().all(|node| status.is_up(*node))
        && !growth::spreads_only_copy(history);
    let apply = can_apply.then(|| Offer::new(ChoiceKind::Apply, Some(Action::ApplyStaged)));
    apply.into_iter().chain([Offer::new(ChoiceKind::Revert, Some(Action::Revert))]).collect()
}

fn offer_first_layout(status: &Status) -> Vec<Offer> {
    if !status.history.staged().is_empty() {
        return offer_staged(status);
    }
    let nodes: Vec<NodeId> = growth::list_spare_nodes(status).into_keys().collect();
    let copies = status.parameters.replication;
    let offer = Offer { copies, ..Offer::new(ChoiceKind::Grow, Some(Action::Found)) };
    Vec::from_iter((nodes.len() >= copies.into()).then_some(Offer { nodes, ..offer }))
}

/// Two bans unite once they keep the same nodes, so each side repeats its own with those of the layouts.
fn ask_about_rivals(status: &Status, summary: String) -> Remedy {
    if !status.undecided_rivals.is_empty() {
        // This node has neither ban, so the nodes of its layouts include the stolen one.
        let advice = "Repeat your `mews node ban` at this node, so that the same nodes stay.";
        return Remedy::outside(summary, advice);
    }
    let rivals = status.nodes.iter().filter(|node| node.has_rival_ban);
    let nodes: Vec<NodeId> = rivals.map(|node| node.id).collect();
    if status.ban.as_ref().is_some_and(|ban| ban.members == removal::list_common_members(status)) {
        return Remedy::outside(summary, format!("Run `mews fix` on {}.", format_ids(&nodes)));
    }
    let offer = Offer { nodes, ..Offer::new(ChoiceKind::RepeatBan, Some(Action::RepeatBan)) };
    Question::RivalBan.offer(summary, None, vec![offer])
}

fn ask_about_fork(status: &Status, problem: &Problem, summary: String) -> Remedy {
    let is_new = problem.since.is_some_and(|since| status.now.wall < since.after(REJOIN_TIME));
    match status.fork.as_ref().and_then(Fork::find_lone_return).filter(|_| is_new) {
        Some(node) => Remedy::wait(
            format!("{} was declared gone for good, and is back.", format_id(node)),
            "Keep it running. It rejoins within two minutes, unless other lost nodes return.",
        ),
        None => Question::Fork.offer(summary, None, offer_sides(status)),
    }
}

/// The largest side comes first.
fn offer_sides(status: &Status) -> Vec<Offer> {
    let sides = status.fork.iter().flat_map(|fork| &fork.sides);
    let offers = sides.filter_map(|side| {
        let speaker = side.nodes.iter().find(|node| side.history.role(**node).is_some());
        // If both sides have yielded at once, each has the history in which the other one has roles.
        let has_role = |node: &&NodeId| {
            status.fork.iter().flat_map(|it| &it.sides).any(|it| it.history.role(**node).is_some())
        };
        let speaker = *speaker.or_else(|| side.nodes.iter().find(has_role))?;
        Some(Offer {
            nodes: side.nodes.iter().copied().collect(),
            ..Offer::new(ChoiceKind::Continue, Some(Action::Continue(speaker)))
        })
    });
    let mut offers: Vec<Offer> = offers.collect();
    mews_base::sort::by_key(&mut offers, |offer| std::cmp::Reverse(offer.nodes.len()));
    offers
}

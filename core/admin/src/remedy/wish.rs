//! The questions that lead a cluster back to the operator's wish: about copies, zones, and nodes
//! that wait for data.

use mews_admin_api::api::{ChoiceKind, RemedyKind};
use mews_base::id::NodeId;
use mews_cluster::{
    node::{
        layouts::{growth, spare},
        status::Status,
    },
    placement::lineage::{Change, Draft},
    problem::{Problem, Question, format_ids},
};

use super::{
    Remedy, Texts,
    action::Action,
    machine::{ask_about_machine, is_away},
    question::{Offer, offer_answers},
};

/// A change needs all nodes, also a gateway, whose absence is no problem by itself.
fn find_away_member(status: &Status) -> Option<NodeId> {
    status.list_down_members().into_iter().find(|node| is_away(status, *node))
}

/// Only a few layouts can be in force at once.
fn can_take_change(status: &Status) -> bool {
    status.lineage.check_can_apply(status.lineage.version() + 1).is_ok()
}

fn wait_for_changes(texts: Texts) -> Remedy {
    Remedy::wait(texts.summary, "Keep all nodes running until the earlier changes are complete.")
}

/// The sentence with which the plan of a voluntary change would be refused now.
fn find_interruption(status: &Status, action: &Action) -> Option<String> {
    let lineage = &status.lineage;
    let draft = if let Action::SetCopies(wanted) = action {
        lineage.draft_change(&growth::choose_copies(
            status,
            *wanted,
            spare::list_spare_nodes(status),
        ))
    } else if let Action::UseNodes(change) = action {
        lineage.draft_change(change)
    } else if *action == Action::ApplyStaged {
        lineage.draft()
    } else {
        return None;
    };
    status.review_draft(&mut draft.ok()?)
}

/// Removes the answers that would stop requests. Without the one that leads on, the question waits.
pub(super) fn withhold_harmful_choices(status: &Status, mut remedy: Remedy) -> Remedy {
    let mut obstacle = None;
    remedy.choices.retain(|choice| {
        let interruption = choice.action.as_ref().and_then(|it| find_interruption(status, it));
        let is_harmless = interruption.is_none();
        if !is_harmless && [ChoiceKind::Grow, ChoiceKind::Apply].contains(&choice.kind) {
            obstacle = interruption;
        }
        is_harmless
    });
    let Some(obstacle) = obstacle else { return remedy };
    let step = format!("{obstacle} After that, run `mews fix` again.");
    Remedy { kind: RemedyKind::Wait, step, question: None, ..remedy }
}

/// Until then, no node makes an invitation.
pub(super) fn is_ban_unconfirmed(status: &Status) -> bool {
    status.ban.as_ref().is_some_and(|ban| !ban.holds(&status.lineage.members()))
}

/// The nodes that store data, or could.
fn count_present_nodes(status: &Status) -> u16 {
    let roles = spare::list_spare_nodes(status);
    status.lineage.count_storage_after(&Change { roles, ..Change::default() })
}

/// The machines that must join for all copies.
pub(super) fn count_missing_nodes(status: &Status) -> u16 {
    growth::find_goal(&status.lineage).saturating_sub(count_present_nodes(status))
}

pub(super) fn ask_about_copies(status: &Status, texts: Texts) -> Remedy {
    let lineage = &status.lineage;
    let goal = growth::find_goal(lineage);
    let spare = spare::list_spare_nodes(status);
    let present = count_present_nodes(status);
    let missing = count_missing_nodes(status);
    if missing > 0 && is_ban_unconfirmed(status) {
        return Remedy::wait(
            texts.summary,
            "New machines can join once a majority of the nodes have received the ban.",
        );
    }
    let mut offers = Vec::new();
    if missing > 0 {
        offers.push(Offer::invite_nodes(missing));
    }
    let is_complete = status.list_down_members().is_empty();
    if is_complete && missing == 0 && !can_take_change(status) {
        return wait_for_changes(texts);
    }
    if is_complete && can_take_change(status) {
        let change = growth::choose_copies(status, goal, spare.clone());
        if growth::adds_copies(lineage, &change) {
            offers.push(Offer::set_copies(ChoiceKind::Grow, goal, &change));
        }
        if missing > 0 {
            let leaving = spare::list_leaving_nodes(status);
            let roles = spare.clone().into_iter().chain(leaving).collect();
            let with_leaving = growth::choose_copies(status, goal, roles);
            if with_leaving.copies > change.copies {
                offers.push(offer_nodes(ChoiceKind::TakeBack, with_leaving));
            }
            let change = growth::choose_copies(status, present, spare);
            offers.push(Offer::set_copies(ChoiceKind::KeepCopies, present, &change));
        }
    }
    if lineage.wanted_copies() == lineage.copies() {
        offers.push(Offer::new(ChoiceKind::Revert, Some(Action::Revert)));
    }
    if missing == 0
        && let Some(node) = find_away_member(status)
    {
        return ask_about_machine(status, node);
    }
    if offers.is_empty() {
        return Remedy::outside(texts.summary, "Run `mews fix` again once all nodes are up.");
    }
    let remedy = offer_answers(Question::Copies, texts, None, offers);
    await_invited_nodes(status, remedy, missing)
}

/// An open invitation answers a question, until the `missing` machines have joined.
fn await_invited_nodes(status: &Status, remedy: Remedy, missing: u16) -> Remedy {
    if missing == 0 || status.invited_nodes < missing.into() {
        return remedy;
    }
    let machines = if missing == 1 { "a new machine" } else { "each new machine" };
    let step = format!("Run the join command from your invitation on {machines}.");
    Remedy { kind: RemedyKind::Outside, step, question: None, ..remedy }
}

fn offer_nodes(kind: ChoiceKind, change: Change) -> Offer {
    let nodes = change.roles.keys().copied().collect();
    Offer { nodes, ..Offer::new(kind, Some(Action::UseNodes(change))) }
}

pub(super) fn ask_about_zones(status: &Status, problem: &Problem, texts: Texts) -> Remedy {
    let lineage = &status.lineage;
    let gap = lineage.current().and_then(|layout| layout.find_zone_gap());
    let is_narrower =
        |draft: Draft| gap.as_ref().is_some_and(|it| it.is_narrowed_by(&draft.layout));
    let narrows_gap = |change: &Change| lineage.draft_change(change).is_ok_and(is_narrower);
    let with_spare = Change { roles: spare::list_spare_nodes(status), ..Change::default() };
    let mut with_leaving = with_spare.clone();
    with_leaving.roles.extend(spare::list_leaving_nodes(status));
    let mut offers = Vec::from_iter(Offer::accept_problem(problem));
    let away = find_away_member(status);
    let spare_nodes_help = narrows_gap(&with_spare);
    // Offer to apply the staged changes. A staged move already fills the vacant zone, so an invited
    // machine would get another zone, and would not help.
    let staged_changes_help =
        !growth::has_only_newcomers_staged(lineage) && lineage.draft().is_ok_and(is_narrower);
    if spare_nodes_help || staged_changes_help {
        if let Some(node) = away {
            return ask_about_machine(status, node);
        }
        if !can_take_change(status) {
            return wait_for_changes(texts);
        }
        if spare_nodes_help {
            offers.push(offer_nodes(ChoiceKind::Grow, with_spare));
        } else {
            offers.extend(offer_staged(status));
        }
        return offer_answers(Question::Zones, texts, None, offers);
    }
    if is_ban_unconfirmed(status) {
        return Remedy::wait(
            texts.summary,
            "New machines can join once a majority of the nodes have received the ban.",
        );
    }
    offers.push(Offer::invite_nodes(1));
    if away.is_none() && can_take_change(status) && narrows_gap(&with_leaving) {
        offers.push(offer_nodes(ChoiceKind::TakeBack, with_leaving));
    }
    await_invited_nodes(status, offer_answers(Question::Zones, texts, None, offers), 1)
}

pub(super) fn ask_about_returned(status: &Status, node: NodeId, texts: Texts) -> Remedy {
    let lineage = &status.lineage;
    let spare = spare::list_spare_nodes(status);
    let present = count_present_nodes(status);
    let earlier = lineage.active().chain(lineage.retired()).map(|it| it.parameters.replication);
    let wanted = earlier.max().unwrap_or(0).min(present).max(lineage.wanted_copies());
    let change = growth::choose_copies(status, wanted, spare);
    if !change.roles.contains_key(&node) {
        return Remedy::wait(
            texts.summary,
            "Keep it running until the other nodes have all copies.",
        );
    }
    if !can_take_change(status) {
        return wait_for_changes(texts);
    }
    let offer = Offer::set_copies(ChoiceKind::Grow, wanted, &change);
    offer_answers(Question::Returned, texts, Some(node), vec![offer])
}

pub(super) fn ask_about_staged(status: &Status, texts: Texts) -> Remedy {
    let lineage = &status.lineage;
    let has_only_newcomers = growth::has_only_newcomers_staged(lineage);
    if has_only_newcomers && growth::find_goal(lineage) > lineage.copies() {
        let summary = "Objects will have three copies once three nodes have joined.".to_owned();
        return ask_about_copies(status, Texts { summary, ..texts });
    }
    if let Some(node) = find_away_member(status) {
        return ask_about_machine(status, node);
    }
    if !can_take_change(status) {
        return wait_for_changes(texts);
    }
    let mut offers = offer_staged(status);
    if growth::spreads_only_copy(lineage) {
        // Only the answer "keep the copies" may lower the wish.
        let possible = count_present_nodes(status).min(growth::DEFAULT_COPIES);
        let wanted = possible.max(lineage.wanted_copies());
        let change = growth::choose_copies(status, wanted, spare::list_spare_nodes(status));
        if growth::adds_copies(lineage, &change) {
            offers.push(Offer::set_copies(ChoiceKind::Grow, wanted, &change));
        }
        return offer_answers(Question::Spread, texts, None, offers);
    }
    let nodes: Vec<NodeId> = lineage.staged().roles().map(|(node, _)| node).collect();
    let summary = match has_only_newcomers {
        true => format!("Mews can start storing data on {}.", format_ids(&nodes)),
        false => texts.summary,
    };
    offer_answers(Question::Staged, Texts { summary, step: texts.step }, None, offers)
}

/// Applying is offered only if that can end. It never spreads a single copy while more are wanted.
fn offer_staged(status: &Status) -> Vec<Offer> {
    let lineage = &status.lineage;
    let (roles, _) = lineage.proposed();
    let wants_more_copies = growth::find_goal(lineage) > 1 && lineage.copies() == 1;
    let mut offers = vec![Offer::new(ChoiceKind::Revert, Some(Action::Revert))];
    if lineage.draft().is_ok()
        && roles.keys().all(|node| status.is_up(*node))
        && !(wants_more_copies && growth::spreads_only_copy(lineage))
    {
        offers.push(Offer::new(ChoiceKind::Apply, Some(Action::ApplyStaged)));
    }
    offers
}

pub(super) fn offer_first_layout(status: &Status) -> Vec<Offer> {
    if !status.lineage.staged().is_empty() {
        return offer_staged(status);
    }
    let nodes: Vec<NodeId> = spare::list_spare_nodes(status).into_keys().collect();
    let copies = status.parameters.replication;
    let offer = Offer { copies, ..Offer::new(ChoiceKind::Grow, Some(Action::Found)) };
    Vec::from_iter((nodes.len() >= copies.into()).then_some(Offer { nodes, ..offer }))
}

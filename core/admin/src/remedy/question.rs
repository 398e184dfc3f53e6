//! The questions of remedies, and the answers that the state of the cluster allows.

use std::time::Duration;

use mews_admin_api::api::{ChoiceKind, RemedyKind};
use mews_base::id::NodeId;
use mews_cluster::{
    node::{gossip::DoubtState, status::Status},
    placement::{
        lineage::{Change, Fork},
        trackers::Step,
    },
    problem::{Problem, Question, Subject, code, format_id, format_ids},
};

use super::{
    Choice, Remedy, Texts, action::Action, copies, machine, objects::Decision, removal, wish,
};
use crate::accepted::Acceptance;

/// Nodes that only wait before they adopt a recovery have done so by then.
const REJOIN_TIME: Duration = Duration::from_secs(150);

/// The question, and each answer that it may have. `{node}` stands for nodes, and `{copies}` for a
/// number of copies.
pub(super) fn list_texts(question: Question) -> (&'static str, Vec<(ChoiceKind, &'static str)>) {
    use ChoiceKind as Kind;
    const LATER: (Kind, &str) = (Kind::Leave, "Decide later");
    const INVITE: (Kind, &str) = (Kind::Invite, "Invite a new machine");
    const GROW: (Kind, &str) = (Kind::Grow, "Use {node}, for {copies}");
    const TAKE_BACK: (Kind, &str) = (Kind::TakeBack, "Keep {node} after all");
    const KEEP: (Kind, &str) = (Kind::KeepCopies, "Keep {copies} from now on");
    const APPLY: (Kind, &str) = (Kind::Apply, "Yes: show the plan, then make the change");
    const REVERT: (Kind, &str) = (Kind::Revert, "No: discard the change");
    const RESTORE: (Kind, &str) = (Kind::Restore, "Restore them");
    const DISCARD: (Kind, &str) = (Kind::Discard, "Discard them for good");
    match question {
        Question::MachineOrWait => (
            "What has happened to {node}?",
            vec![
                (Kind::Leave, "It is off or disconnected: I will start or reconnect it"),
                (Kind::Replace, "It is destroyed or has lost its metadata: replace it"),
                (Kind::Remove, "It is destroyed: continue without it"),
                (Kind::Ban, "It was stolen: lock it out, then replace it"),
                (Kind::Invite, "It is destroyed: invite its successor and wait for it"),
                (Kind::NewAddress, "Its address has changed"),
                // Last, because it needs a quorum: its arrival must not change the number of
                // another answer.
                (Kind::Away, "It is off on purpose"),
            ],
        ),
        Question::Copies => (
            "How do you want to proceed?",
            vec![
                GROW,
                INVITE,
                KEEP,
                TAKE_BACK,
                (Kind::Revert, "Continue without the new nodes"),
                LATER,
            ],
        ),
        Question::Zones => (
            "How do you want to proceed?",
            vec![
                (Kind::Grow, "Redistribute the copies across {node}"),
                (Kind::Apply, "Apply the pending change to fill the gap"),
                (Kind::Revert, "Discard the pending change"),
                (Kind::Invite, "Invite a new machine for the zone that lacks copies"),
                TAKE_BACK,
                (Kind::Accept, "Accept it and stop warning"),
                LATER,
            ],
        ),
        Question::Weakness => (
            "Or do you want to accept this?",
            vec![
                (Kind::Leave, "No: I will take care of it"),
                (Kind::Accept, "Yes: stop warning unless it gets worse"),
            ],
        ),
        Question::Spread => (
            "Each object has only one copy. What are the new nodes for?",
            vec![
                GROW,
                (
                    Kind::Apply,
                    "More space: spread the single copy across them, so any disk failure loses \
                     data",
                ),
                REVERT,
                LATER,
            ],
        ),
        Question::Returned => (
            "Should {node} store copies again?",
            vec![GROW, (Kind::Leave, "No: I will switch it off")],
        ),
        Question::FirstNodes => (
            "Are all nodes connected?",
            vec![
                GROW,
                APPLY,
                REVERT,
                // The others may all be running, while the only address that this node has is dead.
                (Kind::Leave, "No: I will start the others, or run `mews node connect HOST:PORT`"),
            ],
        ),
        Question::Staged => ("Apply this change?", vec![APPLY, REVERT, LATER]),
        Question::Conflict => (
            "Keep the change that took precedence?",
            vec![(Kind::Apply, "Show the change, then keep it"), LATER],
        ),
        Question::Fork => (
            "Which group should continue? The other group will hand over its writes.",
            vec![
                (Kind::Continue, "The group of {node}"),
                (Kind::Leave, "Not yet: I will first start all machines that still exist"),
            ],
        ),
        Question::RivalBan => (
            "Can you confirm that these nodes are yours and were never stolen?",
            vec![
                (Kind::Leave, "No: I will lock them out with `mews node ban`"),
                (Kind::RepeatBan, "Yes: repeat the ban so that it keeps {node}"),
            ],
        ),
        Question::Held => (
            "Restore or discard them?",
            vec![
                RESTORE,
                (
                    Kind::Export,
                    "Show how to bring them back with `mewsd export` and `mews restore`",
                ),
                DISCARD,
                LATER,
            ],
        ),
        Question::Kept => ("Restore or discard them?", vec![RESTORE, DISCARD, LATER]),
        Question::Remains => (
            "Discard what is left of them?",
            vec![DISCARD, (Kind::Leave, "No: a lost node may return with the rest")],
        ),
        Question::Loss => (
            "Is anything missing that you still need?",
            vec![
                (Kind::Leave, "Yes: I will first upload it again or restore a backup"),
                (Kind::AcceptLoss, "No: check the objects, then stop warning"),
            ],
        ),
        Question::LostObjects => (
            "What should happen to the objects that need it?",
            vec![
                (Kind::Leave, "I will upload them again or restore them myself"),
                (Kind::DeleteObjects, "List them, then delete those that are lost"),
            ],
        ),
        Question::Disk => (
            "Is this a new disk?",
            vec![
                (Kind::Leave, "No: I will mount the old one"),
                (Kind::NewDisk, "Yes, or the old one was wiped: fill it from the other nodes"),
            ],
        ),
        Question::DiskErrors => (
            "Have you checked the disk?",
            vec![
                (Kind::Leave, "No: I will check it with `smartctl`"),
                (
                    Kind::ClearErrors,
                    "Yes, it is healthy or has been replaced: reset its error counts",
                ),
            ],
        ),
        Question::Clock => (
            "Is the clock correct?",
            vec![(Kind::Leave, "No: I will correct it"), (Kind::ConfirmClock, "Yes")],
        ),
        Question::Options => (
            "Is this difference intended?",
            vec![
                (Kind::Leave, "No: I will set the same values in each mews.toml and restart"),
                (Kind::AcceptDifference, "Yes: stop warning about it"),
            ],
        ),
        Question::Backup => (
            "Is this backup still in use?",
            vec![
                (Kind::Leave, "Yes: I will check its schedule and its disk"),
                (Kind::ForgetBackup, "No: forget it"),
            ],
        ),
        Question::Restore => (
            "Repeat the restore, or keep the bucket as it is? If it is still running, wait. If \
             `mews fix` has begun it, give that answer again before you accept the loss.",
            vec![
                (Kind::Leave, "Repeat it: I will run the same `mews restore` command again"),
                (Kind::KeepBucket, "Keep the bucket as it is, without the missing objects"),
            ],
        ),
        Question::Deletion => (
            "Was this intentional?",
            vec![
                (Kind::Leave, "No, it was a mistake: I will get them back with that command"),
                (Kind::ConfirmDeletion, "Yes: let them expire in the backup"),
                (
                    Kind::TurnsOver,
                    "Yes, I expect this every time: let them expire, and never ask again",
                ),
            ],
        ),
    }
}

/// The question with these answers, in the order of its texts. The operator may always leave a
/// problem as it is.
pub(super) fn offer_answers(
    question: Question,
    texts: Texts,
    node: Option<NodeId>,
    mut offers: Vec<Offer>,
) -> Remedy {
    let (question, answers) = list_texts(question);
    offers.push(Offer { nodes: Vec::from_iter(node), ..Offer::new(ChoiceKind::Leave, None) });
    let mut choices = Vec::new();
    for (kind, label) in answers {
        let fitting = offers.extract_if(.., |offer| offer.kind == kind);
        choices.extend(fitting.map(|offer| offer.into_choice(label)));
    }
    Remedy {
        kind: RemedyKind::Question,
        summary: texts.summary,
        step: texts.step,
        question: Some(question.replace("{node}", &node.map_or_default(format_id))),
        choices,
    }
}

pub(super) fn ask(question: Question, status: &Status, problem: &Problem, texts: Texts) -> Remedy {
    let node = problem.node.unwrap_or(status.node);
    let name = problem.subject.describe().1.unwrap_or_default().to_owned();
    let decide = |kind, decision| Offer {
        nodes: vec![node],
        ..Offer::new(kind, Some(Action::Decide(node, decision)))
    };
    let offers = match question {
        Question::MachineOrWait => return machine::ask_about_awaited(status, problem, texts),
        Question::Copies => return wish::ask_about_copies(status, texts),
        Question::Zones => return wish::ask_about_zones(status, problem, texts),
        Question::Weakness => return ask_about_weakness(status, problem, texts),
        Question::Staged | Question::Spread => return wish::ask_about_staged(status, texts),
        Question::Returned => return wish::ask_about_returned(status, node, texts),
        Question::FirstNodes => wish::offer_first_layout(status),
        Question::Conflict => vec![Offer::new(ChoiceKind::Apply, Some(Action::EndConflict))],
        Question::RivalBan => return ask_about_rivals(status, texts),
        Question::Fork => return ask_about_fork(status, problem, texts),
        Question::Held => {
            let discard = decide(ChoiceKind::Discard, Decision::DiscardHeld);
            let command = Some(format!("mews node held --node {}", format_id(node)));
            let export =
                Offer { nodes: vec![node], command, ..Offer::new(ChoiceKind::Export, None) };
            match read_doubt(status, node) {
                DoubtState::Open => {
                    vec![decide(ChoiceKind::Restore, Decision::RestoreHeld), export, discard]
                }
                DoubtState::Growing => {
                    let step = "Keep all nodes running while it searches for more.";
                    return Remedy::wait(texts.summary, step);
                }
                DoubtState::Unrestorable => {
                    let remedy =
                        offer_answers(question, texts, problem.node, vec![export, discard]);
                    let question = format!(
                        "The other nodes have replaced or deleted these objects, their bucket or \
                         their data, so only `mewsd export` on {} can bring them back. Export \
                         them first, or discard them?",
                        format_id(node)
                    );
                    return Remedy { question: Some(question), ..remedy };
                }
            }
        }
        Question::Kept => vec![
            decide(ChoiceKind::Restore, Decision::RestoreKept),
            decide(ChoiceKind::Discard, Decision::DiscardKept),
        ],
        Question::Remains => vec![decide(ChoiceKind::Discard, Decision::DiscardKept)],
        Question::Loss => {
            let offers = vec![decide(ChoiceKind::AcceptLoss, Decision::AcceptLoss)];
            let mut remedy = offer_answers(question, texts, problem.node, offers);
            // Add the node's own report, because only it names the cause of the loss, and the undo
            // that helps after a salvage.
            if problem.is(code::DATA_LOSS) {
                remedy.question = remedy.question.map(|text| format!("{} {text}", problem.seen));
            }
            return remedy;
        }
        // Further references arrive, so the answer would leave some of the missing blocks out.
        Question::LostObjects if is_syncing(status, node) => {
            return Remedy::wait(
                texts.summary,
                "Keep all nodes running while it searches for more.",
            );
        }
        Question::LostObjects => vec![decide(ChoiceKind::DeleteObjects, Decision::DeleteLost)],
        Question::Disk => vec![decide(ChoiceKind::NewDisk, Decision::UseNewDisk(name))],
        Question::DiskErrors => vec![decide(ChoiceKind::ClearErrors, Decision::ClearErrors(name))],
        Question::Clock => vec![decide(ChoiceKind::ConfirmClock, Decision::TrustClock)],
        Question::Options => {
            let action = Action::AcceptDifferences(status.find_differences());
            vec![Offer::new(ChoiceKind::AcceptDifference, Some(action))]
        }
        Question::Deletion => {
            let answer = |kind, turns_over| {
                let subject = name.clone();
                Offer::new(kind, Some(Action::AnswerDeletion { subject, turns_over }))
            };
            vec![answer(ChoiceKind::ConfirmDeletion, false), answer(ChoiceKind::TurnsOver, true)]
        }
        Question::Restore => {
            vec![Offer::new(ChoiceKind::KeepBucket, Some(Action::KeepBucket(name)))]
        }
        Question::Backup => {
            vec![Offer::new(ChoiceKind::ForgetBackup, Some(Action::ForgetBackup(name)))]
        }
    };
    offer_answers(question, texts, problem.node, offers)
}

fn read_doubt(status: &Status, node: NodeId) -> DoubtState {
    match status.find_node(node) {
        Some(node) if node.recovering => DoubtState::Growing,
        Some(node) => node.notices.doubt,
        None => DoubtState::Open,
    }
}

/// Whether a node has yet to get the rows that the newest layout assigns to it.
fn is_syncing(status: &Status, node: NodeId) -> bool {
    let lineage = &status.lineage;
    let stores = lineage.role(node).is_some_and(|role| role.capacity.is_some());
    stores && lineage.trackers().get(Step::Sync, node) < lineage.version()
}

/// An answer that is possible now.
pub(super) struct Offer {
    pub kind: ChoiceKind,
    pub action: Option<Action>,
    pub nodes: Vec<NodeId>,
    pub copies: u16,
    pub command: Option<String>,
}

impl Offer {
    pub fn new(kind: ChoiceKind, action: Option<Action>) -> Self {
        Self { kind, action, nodes: Vec::new(), copies: 0, command: None }
    }

    pub fn set_copies(kind: ChoiceKind, wanted: u16, change: &Change) -> Self {
        Self {
            nodes: change.roles.keys().copied().collect(),
            copies: change.copies.unwrap_or(wanted),
            command: Some(format!("mews settings copies {wanted}")),
            ..Self::new(kind, Some(Action::SetCopies(wanted)))
        }
    }

    pub fn invite_nodes(nodes: u16) -> Self {
        let command = Some(format!("mews node invite --nodes {nodes}"));
        Self { command, ..Self::new(ChoiceKind::Invite, Some(Action::Invite(nodes))) }
    }

    /// `None` if the problem cannot be accepted.
    pub fn accept_problem(problem: &Problem) -> Option<Self> {
        let acceptance = Acceptance { problem: problem.name(), extent: problem.extent.clone()? };
        Some(Self::new(ChoiceKind::Accept, Some(Action::Accept(acceptance))))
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

/// The answer that frees unclaimed data, if each storage node can take that order now. It is not
/// offered while data is in doubt, because the contents of lost objects may be unclaimed.
pub(super) fn list_freeing_choices(status: &Status) -> Vec<Choice> {
    let are_all_up = status.list_storage_nodes().into_iter().all(|node| status.is_up(node));
    let is_in_doubt =
        status.nodes.iter().any(|node| node.up && node.notices.holds.is_paused_by_problem());
    if !are_all_up || is_in_doubt {
        return Vec::new();
    }
    let offer = Offer::new(ChoiceKind::FreeUnclaimed, Some(Action::FreeUnclaimed));
    vec![offer.into_choice("Find and free data that no object claims")]
}

/// The question repeats the step, because `mews fix` shows only the question.
fn ask_about_weakness(status: &Status, problem: &Problem, texts: Texts) -> Remedy {
    let Texts { summary, step } = texts;
    let texts = Texts { summary, step: format!("{step} To accept this, run `mews fix`.") };
    let offers = Vec::from_iter(Offer::accept_problem(problem));
    let mut remedy = offer_answers(Question::Weakness, texts, None, offers);
    if problem.is(code::NEARLY_FULL) && matches!(problem.subject, Subject::Disk(_)) {
        remedy.choices.extend(list_freeing_choices(status));
    }
    Remedy {
        question: remedy.question.as_ref().map(|question| format!("{step} {question}")),
        ..remedy
    }
}

/// Two bans unite once they keep the same nodes, so each side repeats its own with those of the
/// layouts.
fn ask_about_rivals(status: &Status, texts: Texts) -> Remedy {
    if !status.undecided_rivals.is_empty() {
        // This node has neither ban, so the nodes of its layouts include the stolen one.
        let advice = "Repeat your `mews node ban` on this node so that the same nodes stay.";
        return Remedy::outside(texts.summary, advice);
    }
    let rivals = status.nodes.iter().filter(|node| node.has_rival_ban);
    let nodes: Vec<NodeId> = rivals.map(|node| node.id).collect();
    if status.ban.as_ref().is_some_and(|ban| ban.members == removal::list_common_members(status)) {
        return Remedy::outside(
            texts.summary,
            format!("Run `mews fix` on {}.", format_ids(&nodes)),
        );
    }
    let offer = Offer { nodes, ..Offer::new(ChoiceKind::RepeatBan, Some(Action::RepeatBan)) };
    offer_answers(Question::RivalBan, texts, None, vec![offer])
}

fn ask_about_fork(status: &Status, problem: &Problem, texts: Texts) -> Remedy {
    let is_new = problem.since.is_some_and(|since| status.now.wall < since.after(REJOIN_TIME));
    match status.fork.as_ref().and_then(wait_for_rejoin) {
        Some(remedy) if is_new => remedy,
        Some(_) | None => offer_answers(Question::Fork, texts, None, offer_sides(status)),
    }
}

/// `None` if the fork needs the operator. Any choice would take roles away, or undo the declaration
/// of a loss.
fn wait_for_rejoin(fork: &Fork) -> Option<Remedy> {
    let lost = fork.list_undisputed_losses();
    if !lost.is_empty() {
        return Some(Remedy::wait(
            format!("Some nodes have yet to accept the loss of {}.", format_ids(&lost)),
            "Keep all nodes running. They will agree within two minutes unless lost nodes return.",
        ));
    }
    let node = fork.find_lone_return()?;
    Some(Remedy::wait(
        format!("{} was declared gone for good but is back.", format_id(node)),
        "Keep it running. It will rejoin within two minutes unless other lost nodes return.",
    ))
}

/// The largest side comes first. A side that would be left without a storage node cannot continue.
fn offer_sides(status: &Status) -> Vec<Offer> {
    let Some(fork) = &status.fork else { return Vec::new() };
    let offers = fork.sides.iter().filter_map(|side| {
        let speaker = side.nodes.iter().find(|node| side.lineage.role(**node).is_some());
        // If both sides have yielded at once, each has the lineage in which the other one has
        // roles.
        let has_role =
            |node: &&NodeId| fork.sides.iter().any(|it| it.lineage.role(**node).is_some());
        let speaker = *speaker.or_else(|| side.nodes.iter().find(has_role))?;
        if !fork.keeps_storage(speaker) {
            return None;
        }
        Some(Offer {
            nodes: side.nodes.iter().copied().collect(),
            ..Offer::new(ChoiceKind::Continue, Some(Action::Continue(speaker)))
        })
    });
    let mut offers: Vec<Offer> = offers.collect();
    mews_base::sort::by_key(&mut offers, |offer| std::cmp::Reverse(offer.nodes.len()));
    offers
}

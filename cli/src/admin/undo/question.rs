//! The question after a plan. A habitual `y` never widens the period, and never accepts the work of
//! ransomware.

use mews_admin_api::api::{HARMLESS_CHANGES_MAX, UndoRequest, UndoSums};
use mews_base::plural::format_count;

use super::{Mode, advice::format_undo, plan::name_contents_at_start};
use crate::{
    admin::{
        Failure,
        confirm::{abort, ask_for_line, can_ask, require_confirmation},
    },
    page::Page,
    terminal,
};

/// The operator's answer. Each but the first leads to a new plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Proceed,
    UseOriginals,
    /// With the new `since`.
    IncludeEarlier(String),
    IncludeLater,
}

/// An answer besides yes and no.
struct Offer {
    word: &'static str,
    effect: String,
    answer: Answer,
}

fn list_offers(plan: &UndoSums, wanted: &UndoRequest, mode: Mode) -> Vec<Offer> {
    let mut offers = Vec::new();
    let mut offer =
        |word, effect: &str, answer| offers.push(Offer { word, effect: effect.to_owned(), answer });
    if plan.changed > HARMLESS_CHANGES_MAX {
        offer("newest", "restores the modified objects as they were when deleted", Answer::Proceed);
    }
    if plan.changed > 0 {
        let effect = format!("restores the {}", name_contents_at_start(wanted));
        offer("original", &effect, Answer::UseOriginals);
    }
    if mode.is_from_menu
        && let Some(since) = plan.earlier.find_earlier_start(&wanted.since, mode.is_start_unknown)
    {
        let effect = "moves the start back to the previous one-minute gap";
        offer("earlier", effect, Answer::IncludeEarlier(since));
    }
    if mode.is_from_menu && plan.deleted_later > 0 {
        offer("later", "includes all later deletions", Answer::IncludeLater);
    }
    offers
}

/// `total` objects would come back.
pub(super) fn confirm_plan(
    plan: &UndoSums,
    wanted: &UndoRequest,
    total: u64,
    has_work: bool,
    mode: Mode,
) -> Result<Answer, Failure> {
    let needs_choice = plan.changed > HARMLESS_CHANGES_MAX;
    if needs_choice && mode.is_confirmed && !mode.has_as_deleted_flag {
        return Err(demand_choice(plan, wanted));
    }
    let objects = format_count(total, "object", "objects");
    let effect = format!("this restores {objects} to the bucket {}", plan.target.name);
    let offers = list_offers(plan, wanted, mode);
    if offers.is_empty() || mode.is_confirmed || !can_ask() {
        require_confirmation(mode.is_confirmed || !has_work, &effect)?;
        return Ok(Answer::Proceed);
    }
    let legend = offers.iter().map(|offer| format!("`{}` {}.", offer.word, offer.effect));
    terminal::print_to_stderr(&Page::new().lines(legend));
    let mut words = vec![if needs_choice { "N" } else { "y/N" }];
    words.extend(offers.iter().map(|offer| offer.word));
    let question = format!("{effect}. Continue? [{}] ", words.join("/"));
    match ask_for_line(&question).unwrap_or_default().to_ascii_lowercase().as_str() {
        "y" | "yes" if needs_choice => Err(demand_choice(plan, wanted)),
        "y" | "yes" => Ok(Answer::Proceed),
        // `n` must not abbreviate `newest`.
        "" | "n" => Err(abort()),
        text => {
            let chosen = offers.into_iter().find(|it| it.word == text || it.word[..1] == *text);
            chosen.map(|offer| offer.answer).ok_or_else(abort)
        }
    }
}

fn demand_choice(plan: &UndoSums, wanted: &UndoRequest) -> Failure {
    let bucket = wanted.bucket.as_deref().unwrap_or(&plan.bucket_id);
    let original = UndoRequest { as_deleted: false, ..wanted.clone() };
    Failure::Unconfirmed(format!(
        "{} objects were overwritten before they were deleted, so a plain yes is not enough; \
         nothing was changed. Repeat the undo and answer `original` or `newest`, or run one of \
         these:\n  {}    # the {}\n  {} --yes    # the newest contents",
        plan.changed,
        format_undo(bucket, &original),
        name_contents_at_start(wanted),
        format_undo(bucket, wanted)
    ))
}

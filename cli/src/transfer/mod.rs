//! Copies the access keys, buckets, settings and objects of a source into the cluster.
//!
//! This is the common part of `mews import`, whose source is another store, and `mews restore`,
//! whose source is a folder. Each command describes its source as an *inventory* of access keys and
//! buckets. A transfer then plans the changes, shows them, asks, and carries them out.
//!
//! **Invariant:** after exit code 0, each object is as at the source, and nobody may do more than
//! there. Each difference that remains is an *omission*: the output reports it, and the exit code
//! is 1.
//!
//! A module uses only the modules that are below it in this table:
//!
//! | module | job |
//! |---|---|
//! | `apply`, `heal`, `provenance`, `report`, `survey`, `session`, `census` | the steps of a transfer, over all buckets |
//! | `copy` | compares and copies the objects of one bucket |
//! | `plan`, `read` | decides what changes; reads stores and folders |
//! | `model` | the data |

mod apply;
mod census;
mod copy;
mod heal;
mod hidden_keys;
pub mod model;
pub mod plan;
mod provenance;
pub mod read;
mod report;
mod session;
mod survey;
mod temporary_key;
mod withheld;

use heal::LostObjects;
use report::Preview;
pub use session::Session;
use survey::BucketSurvey;

use crate::{
    admin::{
        Output,
        confirm::{ask_yes_or_no, can_ask, require_confirmation},
    },
    failure::Failure,
    page::Page,
    terminal,
};

/// The result of comparing the source with the cluster.
pub struct Findings {
    /// One for each bucket of the source; `None` if the bucket is not transferred.
    surveys: Vec<Option<BucketSurvey>>,
    lost: LostObjects,
    preview: Preview,
}

/// Compares the settings and objects of all buckets. It changes none of them.
pub fn compare_stores(session: &mut Session<'_>) -> Result<Findings, Failure> {
    session.check_exclusions(false)?;
    let mut surveys = survey::survey_buckets(session)?;
    session.check_exclusions(true)?;
    let lost = heal::survey_losses(session, &mut surveys);
    let preview = Preview::new(session, &surveys);
    Ok(Findings { surveys, lost, preview })
}

fn may_ask(session: &Session<'_>) -> bool {
    let options = &session.options;
    !options.yes && !options.diff && !options.verify && can_ask()
}

/// Shows a user at a terminal the copies that an import withholds because clients write to the
/// cluster, and returns whether the user wants them anyway.
pub fn ask_for_late_copies(session: &Session<'_>, findings: &Findings) -> bool {
    let Some(withheld) = findings.preview.withheld.as_ref().filter(|_| may_ask(session)) else {
        return false;
    };
    terminal::print_to_stderr(&withheld.explain());
    ask_yes_or_no("Copy them anyway?")
}

/// Shows a user at a terminal the access that the transfer withholds, and returns whether the user
/// consents to it. The question is separate, because one line about a stolen key is easily
/// overlooked in the whole plan. With `--yes`, the command asks no question, so the answer is no.
pub fn ask_for_consent(session: &Session<'_>, findings: &Findings) -> bool {
    let withheld = &findings.preview.notes.withheld;
    if withheld.is_empty() || !may_ask(session) {
        return false;
    }
    let (heading, question) = match session.source.purpose.is_restore() {
        true => (
            "The restore can give access that the cluster does not give now:",
            "Restore this access, too?",
        ),
        false => (
            "The import can give access that may have been withdrawn in the cluster:",
            "Import this access, too?",
        ),
    };
    let lines = withheld.iter().map(|access| format!("  {access}"));
    terminal::print_to_stderr(&Page::new().line(heading).lines(lines));
    ask_yes_or_no(question)
}

/// Shows what the comparison has found, asks for a confirmation, and carries the transfer out. With
/// `--diff` or `--verify`, it only shows the findings.
pub fn carry_out(session: &mut Session<'_>, findings: Findings) -> Result<Output, Failure> {
    let Findings { surveys, lost, preview } = findings;
    if session.options.verify {
        return Ok(preview.into_verify_output());
    } else if session.options.diff {
        return Ok(preview.into_diff_output());
    }
    preview.show();
    if preview.has_work() {
        require_confirmation(session.options.yes, &preview.question(&session.cluster.url))?;
    }
    let mut summary = apply::apply_plan(session, surveys, preview.objects);
    heal::heal_objects(session, &lost, &mut summary);
    summary.notes.hints.extend(session.describe_exclusions(summary.has_no_failure()));
    Ok(preview.summarize_transfer(&summary))
}

//! `mews undo`: brings deleted objects back, from the trash and the snapshots of all nodes.
//!
//! The command reads all pages of `UndoDeletions` twice: as a dry run for the plan, and then for
//! the work. It keeps no state, so an interrupted undo is simply repeated.

mod advice;
mod args;
mod deletions;
mod former_bucket;
mod gaps;
mod overwrites;
mod pages;
mod pause;
mod plan;
mod question;
mod reversal;

pub(super) use advice::{Accident, advise_after_history, advise_undo, describe_reach};
pub use args::UndoArgs;
pub(super) use deletions::subtract_margin;
use deletions::{Period, UNKNOWN_START};
use mews_admin_api::api::{UndoFact, UndoPage, UndoRequest, UndoSums, UndoTargetState};
use mews_base::{date, plural::format_count};
use pages::{Printer, read_pages};
pub(super) use pause::describe_pause;
use question::{Answer, confirm_plan};
use reversal::Reversal;
use serde_json::json;

use super::{
    Client, Failure, Output,
    confirm::{ask_yes_or_no, can_ask},
    find::fetch_status,
};
use crate::{page::Page, terminal::StatusLine};

/// The characters of the progress bar.
const BAR_WIDTH: u64 = 20;

const WITH_OVERWRITE: &str =
    "With --overwrite, objects are restored as they were at the start of the period.";

/// `mews undo`.
pub fn run_undo(client: &Client, args: UndoArgs, as_json: bool) -> Result<Output, Failure> {
    let is_from_menu = args.since.is_none();
    let wanted = UndoRequest {
        bucket: Some(args.bucket),
        prefix: args.prefix,
        to: args.to,
        overwrite: args.overwrite,
        keep_restored: args.keep_restored,
        as_deleted: args.as_deleted || (is_from_menu && !args.overwrite),
        allow_access: args.allow_access,
        dry_run: true,
        ..UndoRequest::default()
    };
    let period = match (args.since, args.until) {
        (Some(since), Some(until)) if until < since => {
            return Err(Failure::usage(
                "--until is earlier than --since; swap the two times, or add your time zone if one \
                 is a local time",
            ));
        }
        (Some(since), until) => Period {
            since: date::to_iso8601(since),
            until: until.map(date::to_iso8601),
            is_start_unknown: false,
        },
        (None, Some(_)) => {
            return Err(Failure::usage("--until needs --since; omit both to choose from a menu"));
        }
        (None, None) => deletions::ask_for_period(client, &wanted)?,
    };
    let request = UndoRequest { since: period.since, until: period.until, ..wanted };
    let mode = Mode {
        is_from_menu,
        is_start_unknown: period.is_start_unknown,
        has_as_deleted_flag: args.as_deleted,
        is_dry_run: args.dry_run,
        is_confirmed: args.yes,
    };
    plan_and_undo(client, request, mode, Printer { as_json })
}

/// The arguments that decide which questions the command asks.
#[derive(Clone, Copy, Debug, Default)]
struct Mode {
    is_from_menu: bool,
    is_dry_run: bool,
    is_confirmed: bool,
    /// The operator has chosen the contents, and not the menu.
    has_as_deleted_flag: bool,
    /// The history has lost the start of the chosen burst, and the operator has not answered
    /// `earlier`.
    is_start_unknown: bool,
}

impl Mode {
    /// A reason for an exit code of 1.
    fn describe_unknown_start(self) -> Option<&'static str> {
        if !self.is_start_unknown {
            return None;
        }
        Some(
            "earlier deletions may have been missed because the start of this burst is no longer \
             in the history. To include them, choose the burst from the menu again and answer \
             `earlier`",
        )
    }

    /// A failure may advise a command with the same times, which cannot know that they are too
    /// short.
    fn add_caveat(self, failure: Failure) -> Failure {
        match self.describe_unknown_start() {
            Some(caveat) => failure.map_reason(|reason| format!("{reason}\n{caveat}")),
            None => failure,
        }
    }
}

fn plan_and_undo(
    client: &Client,
    wanted: UndoRequest,
    mode: Mode,
    printer: Printer,
) -> Result<Output, Failure> {
    let (mut request, mut plan) = show_plan(client, &wanted, mode, printer)?;
    if mode.is_dry_run {
        return Ok(report_outcome(client, &request, &plan, None, 0, mode));
    }

    ask_about_access(client, &mut request, &mut plan, printer)?;
    let total = prepare_work(&mut request, &plan);
    let has_work = total > 0 || plan.revives_bucket(&request);
    match confirm_plan(&plan, &wanted, total, has_work, mode).map_err(|it| mode.add_caveat(it))? {
        Answer::Proceed => {}
        Answer::UseOriginals => {
            return plan_and_undo(
                client,
                UndoRequest { as_deleted: false, ..wanted },
                mode,
                printer,
            );
        }
        Answer::IncludeEarlier(since) => {
            if since == wanted.since {
                let line = "The start is unchanged because it already follows a one-minute gap.";
                printer.print(&Page::new().line(line))?;
            }
            let mode = Mode { is_start_unknown: false, ..mode };
            return plan_and_undo(client, UndoRequest { since, ..wanted }, mode, printer);
        }
        Answer::IncludeLater => {
            return plan_and_undo(client, UndoRequest { until: None, ..wanted }, mode, printer);
        }
    }
    let mut work = None;
    if has_work {
        let done =
            run_work(client, &request, &plan, total, printer).map_err(|it| mode.add_caveat(it))?;
        printer.print(&describe_missing_sources(client, &done, &plan))?;
        let objects = format_count(done.restored.objects, "object", "objects");
        printer.print(&Page::new().line(format!("Restored {objects}.")))?;
        printer.print(&Page::new().lines(overwrites::describe_remaining(&done, &plan, &wanted)))?;
        work = Some(done);
    } else {
        printer.print(&Page::new().line(plan::describe_no_work(&plan)))?;
    }
    // Also without work: an earlier undo may have been interrupted before this step.
    let target = &work.as_ref().unwrap_or(&plan).target;
    if let (Some(former), Some(id)) = (&plan.former_bucket, &target.id) {
        let has_former_name = request.to.is_none();
        former_bucket::offer_access(client, former, id, &target.name, has_former_name, printer)?;
    }
    Ok(report_outcome(client, &request, &plan, work.as_ref(), total, mode))
}

/// Makes and prints the plan, and returns it with its request.
fn show_plan(
    client: &Client,
    wanted: &UndoRequest,
    mode: Mode,
    printer: Printer,
) -> Result<(UndoRequest, UndoSums), Failure> {
    let mut notes = Page::new();
    let mut request = wanted.clone();
    let plan = make_plan(client, &mut request, mode.is_dry_run, printer)?;
    if mode.is_from_menu && wanted.overwrite && !wanted.as_deleted {
        notes = notes.line(WITH_OVERWRITE);
    }
    let bucket = wanted.bucket.as_deref().unwrap_or_default();
    if mode.is_from_menu {
        notes = notes.line(format!("Equivalent command: {}", advice::format_undo(bucket, wanted)));
    }
    if mode.is_start_unknown {
        notes = notes.warning(UNKNOWN_START);
    }
    printer.print(&notes)?;
    printer.print(&plan::describe_plan(&plan, &request, mode))?;
    printer.print(&describe_missing_sources(client, &plan, &UndoSums::default()))?;
    Ok((request, plan))
}

/// The document of `--json`, and the reasons for an exit code of 1. `total` objects should be back.
fn report_outcome(
    client: &Client,
    request: &UndoRequest,
    plan: &UndoSums,
    work: Option<&UndoSums>,
    total: u64,
    mode: Mode,
) -> Output {
    let last = work.unwrap_or(plan);
    let mut reasons = Vec::from_iter(find_missing_objects(last, total));
    reasons.extend(plan::describe_skipped(plan, request));
    reasons.extend(mode.describe_unknown_start().map(str::to_owned));
    let gap = gaps::find_harmful_gap(plan).or(gaps::find_harmful_gap(last));
    reasons.extend(gap.map(str::to_owned));
    if lacks_node_with_data(client, plan, last) {
        reasons.push(describe_missing_snapshots(plan, &advice::format_times(request)));
    }
    let failure = if reasons.is_empty() { None } else { Some(reasons.join("\n")) };
    let UndoRequest { since, until, as_deleted, .. } = request;
    let json = json!({
        "since": since, "until": until, "asDeleted": as_deleted, "plan": plan, "work": work,
    });
    Output::with_page(json, Page::new()).with_failure(failure)
}

/// If the plan exceeds a quota, `request` then skips the short-lived objects, which would take the
/// room of older ones.
fn make_plan(
    client: &Client,
    request: &mut UndoRequest,
    lists_keys: bool,
    printer: Printer,
) -> Result<UndoSums, Failure> {
    let print_keys = |page: &UndoPage| {
        if !lists_keys || page.returning.is_empty() {
            return Ok(());
        }
        let now = date::parse_iso8601(page.time.as_bytes());
        let lines = page.returning.iter().map(|object| plan::format_returning(object, now));
        printer.print(&Page::new().lines(lines))
    };
    let mut has_quota = false;
    let plan = sum_plan(client, request, |page| {
        // With a quota, only the sum of all pages tells which objects come back.
        has_quota |= page.quota_room.is_some();
        if !has_quota {
            print_keys(page)?;
        }
        printer.print_exceptions(page, &UndoSums::default())
    })?;
    let must_skip = plan.should_skip_short_lived();
    request.skip_short_lived |= must_skip;
    if must_skip || (has_quota && lists_keys) {
        return sum_plan(client, request, print_keys);
    }
    Ok(plan)
}

fn sum_plan(
    client: &Client,
    request: &UndoRequest,
    mut visit: impl FnMut(&UndoPage) -> Result<(), Failure>,
) -> Result<UndoSums, Failure> {
    let status = StatusLine::new();
    let mut plan = UndoSums::default();
    read_pages(client, request, |page| {
        visit(&page)?;
        plan.add_page(page);
        status.update(|| format!("Planning: {} deleted so far", plan.deleted.objects));
        Ok(())
    })?;
    Ok(plan)
}

/// `--yes` does not answer this question.
fn ask_about_access(
    client: &Client,
    request: &mut UndoRequest,
    plan: &mut UndoSums,
    printer: Printer,
) -> Result<(), Failure> {
    if plan.exposed + plan.public_acls == 0 || request.allow_access || !can_ask() {
        return Ok(());
    }
    request.allow_access = ask_yes_or_no(&plan::format_access_question(plan));
    if request.allow_access && plan.exposed > 0 && (plan.quota_room.is_some() || request.as_deleted)
    {
        // The first plan has not counted the exposed objects towards the quota, or as changed.
        *plan = make_plan(client, request, false, printer)?;
        printer.print(&plan::describe_effects_of_access(plan, request))?;
    }
    Ok(())
}

/// Turns the request of the plan into that of the work. Returns the number of objects to bring
/// back.
fn prepare_work(request: &mut UndoRequest, plan: &UndoSums) -> u64 {
    let exposed = if request.allow_access { plan.exposed } else { 0 };
    let overwritten = if request.overwrite { plan.overwritten.objects } else { 0 };
    // A request with `overwrite` costs each node a snapshot. Exposed objects may be overwritten
    // ones.
    request.overwrite &= overwritten + exposed > 0;
    request.dry_run = false;
    request.bucket = None;
    request.bucket_id = Some(plan.bucket_id.clone());
    plan.deleted.objects + overwritten + exposed
}

fn run_work(
    client: &Client,
    request: &UndoRequest,
    plan: &UndoSums,
    total: u64,
    printer: Printer,
) -> Result<UndoSums, Failure> {
    let status = StatusLine::new();
    let mut done = UndoSums::default();
    let replaces_objects = request.overwrite && plan.target.state == UndoTargetState::Same;
    let mut reversal = None;
    let result = read_pages(client, request, |page| {
        if page.is_waiting {
            status.update(|| "Waiting for a snapshot so that this undo can be reversed".to_owned());
            return Ok(());
        }
        // This page precedes the first write, so an interrupted undo has the line, too.
        if replaces_objects && done.reversal_time.is_none() {
            let line = reversal.insert(Reversal::begin(request, &page)).describe_beginning();
            printer.print(&Page::new().line(line))?;
            done.reversal_time = Some(page.time.clone());
        }
        printer.print_exceptions(&page, plan)?;
        done.add_page(page);
        status.update(|| format_progress(done.restored.objects, total));
        Ok(())
    });
    printer.print(&Page::new().lines(reversal.and_then(Reversal::describe_end)))?;
    if let Err(failure) = result {
        // After the answer `original`, the operator's command may still have the flag.
        let caution = if plan.outdated > 0 { "without --as-deleted and " } else { "" };
        let advice = format!(
            "Restored so far: {} of {total}. To resume, repeat the command {caution}with {}",
            done.restored.objects,
            advice::format_times(request)
        );
        return Err(failure.map_reason(|reason| format!("{reason}\n{advice}")));
    }
    Ok(done)
}

/// Objects that were deleted since the plan can make `done` greater than `total`.
fn format_progress(done: u64, total: u64) -> String {
    let filled = done.min(total) * BAR_WIDTH / total.max(1);
    let bar: String = (0..BAR_WIDTH).map(|at| if at < filled { '#' } else { '-' }).collect();
    format!("[{bar}] {done} of {total} objects")
}

/// The gaps of the trash, and the missing nodes. Leaves out those that `known` has, too.
fn describe_missing_sources(client: &Client, sums: &UndoSums, known: &UndoSums) -> Page {
    let missing =
        sums.missing_nodes.iter().filter(|(id, _)| !known.missing_nodes.contains_key(*id));
    let gaps = gaps::describe_gaps(&sums.gaps, &known.gaps, sums.now);
    let page = Page::new().lines(gaps.iter().map(|line| client.name_nodes(line)));
    missing.fold(page, |page, (id, reason)| {
        let fact = UndoFact::describe_missing_node(id, reason);
        let text = client.name_nodes(&plan::format_parts(&fact.parts, sums.now));
        page.warning(format!("warning: {}", text.replacen("The", "the", 1)))
    })
}

/// A reason for an exit code of 1. `last` has the sums of the work, or else of the plan. `total`
/// objects should be back.
fn find_missing_objects(last: &UndoSums, total: u64) -> Option<String> {
    if last.omitted_objects > 0 {
        let objects = format_count(last.omitted_objects, "object is", "objects are");
        let may_be_older = last.has_trash && last.restored.objects > 0;
        let fate = if may_be_older { "skipped or restored in an older version" } else { "skipped" };
        return Some(format!("{objects} {fate}; see the lines marked `!` for the reasons"));
    }
    // A source may have expired since the plan. After a day, no tombstone names its objects.
    if last.restored.objects < total {
        return Some(format!(
            "only {} of the {total} objects in the plan were restored. The others have since been \
             written by clients or are no longer kept by the nodes; use --dry-run to see what \
             remains",
            last.restored.objects
        ));
    }
    None
}

/// Whether a node with data is missing in the plan or in the work.
fn lacks_node_with_data(client: &Client, plan: &UndoSums, last: &UndoSums) -> bool {
    let is_missing =
        |id: &str| plan.missing_nodes.contains_key(id) || last.missing_nodes.contains_key(id);
    if plan.missing_nodes.is_empty() && last.missing_nodes.is_empty() {
        return false;
    }
    // A token without the status cannot tell gateways from nodes with data.
    fetch_status(client).ok().is_none_or(|status| {
        let mut missing = status.nodes.iter().filter(|node| is_missing(&node.id));
        missing.any(|node| node.role.as_ref().is_some_and(|role| role.capacity.is_some()))
    })
}

/// A reason for an exit code of 1. `times` are the flags for a repetition.
fn describe_missing_snapshots(plan: &UndoSums, times: &str) -> String {
    let for_older_versions = if plan.target.state == UndoTargetState::Same {
        "You will then need --overwrite for objects that were restored in an older version. \
         Because that flag also replaces later uploads, limit it to those objects with --prefix"
            .to_owned()
    } else {
        // An undo replaces no object in another bucket, or in one that it has created again.
        format!(
            "The repeated undo will skip every key that is occupied, whether by an older version \
             from this undo or by a client's upload. To replace an object, delete it from the \
             bucket {} and repeat the undo once more, but only if you are sure that this undo \
             wrote it",
            plan.target.name
        )
    };
    format!(
        "the undo may be incomplete because a node's snapshots or trash are unavailable. If the \
         node is down, repeat the undo with {times} once it is back up. {for_older_versions}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_fills_and_never_overflows() {
        assert_eq!(format_progress(0, 8), "[--------------------] 0 of 8 objects");
        assert_eq!(format_progress(2, 8), "[#####---------------] 2 of 8 objects");
        assert_eq!(format_progress(9, 8), "[####################] 9 of 8 objects");
    }

    #[test]
    fn work_overwrites_only_if_the_plan_has_an_overwritten_object() {
        for (overwritten, is_wanted, expected) in
            [(0, true, (5, false)), (2, true, (7, true)), (2, false, (5, false))]
        {
            let mut plan = UndoSums { bucket_id: "ab".to_owned(), ..UndoSums::default() };
            plan.deleted.objects = 5;
            plan.overwritten.objects = overwritten;
            let mut request =
                UndoRequest { overwrite: is_wanted, dry_run: true, ..UndoRequest::default() };
            let total = prepare_work(&mut request, &plan);
            assert_eq!((total, request.overwrite), expected);
            assert!(!request.dry_run && request.bucket_id.as_deref() == Some("ab"));
        }
    }

    #[test]
    fn work_fails_if_it_brings_back_less_than_the_plan() {
        let mut work = UndoSums::default();
        work.restored.objects = 5;
        assert_eq!([4, 5].map(|total| find_missing_objects(&work, total)), [None, None]);
        let failure = find_missing_objects(&work, 6).unwrap_or_default();
        assert!(failure.starts_with("only 5 of the 6 objects"), "{failure}");
    }

    #[test]
    fn missing_snapshots_advise_overwrite_only_in_the_same_bucket() {
        for (state, advice) in [
            (UndoTargetState::Same, "need --overwrite"),
            (UndoTargetState::New, "delete it from the bucket photos"),
        ] {
            let mut plan = UndoSums::default();
            plan.target.name = "photos".to_owned();
            plan.target.state = state;
            let reason = describe_missing_snapshots(&plan, "--since 2026-01-02T03:04:05Z");
            assert!(reason.contains(advice), "{reason}");
            assert!(reason.contains("--since 2026-01-02T03:04:05Z"), "{reason}");
        }
    }
}

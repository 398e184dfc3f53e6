//! `mews bucket expire`.

mod count;
mod document;
mod rules;

use count::{Coverage, Tally};
use document::{StoredRules, build_document, fetch_rules, update_rules};
use mews_admin_api::{api::GetBucketInfoResponse, call};
use mews_base::{plural::format_count, shell, size::BinarySize};
use mews_store::table::lifecycle::LifecycleRule;
use rules::{Scope, describe_rule, format_days, has_tag_filter};
use serde_json::{Value, json};

use super::{args::BucketExpire, fetch_bucket, requests::for_each_page, show::display_name};
use crate::{
    admin::{
        Client, Failure, Output, confirm::require_confirmation, find, prefix::warn_of_odd_prefixes,
    },
    page::Page,
    terminal::{self, StatusLine},
};

pub fn run_expire(client: &Client, args: &BucketExpire) -> Result<Output, Failure> {
    let has_scope = args.prefix.is_some() || args.all || args.old_versions;
    match (&args.days, args.remove) {
        (None, false) if !has_scope => show_rules(client, &args.bucket),
        (Some(days), false) => set_expiry(client, args, &parse_scope(args)?, parse_days(days)?),
        (None, true) => remove_expiry(client, &args.bucket, &parse_scope(args)?),
        (None, false) | (Some(_), true) => Err(Failure::usage("use either --days or --remove")),
    }
}

fn parse_scope(args: &BucketExpire) -> Result<Scope, Failure> {
    let prefix = match (args.prefix.as_deref(), args.all) {
        // The printed command for its removal would not work.
        (Some(prefix), _) if !args.remove && prefix.contains(terminal::is_control) => {
            Err("--prefix has a control character, such as a line end; remove it")
        }
        (Some(prefix), false) => Ok(prefix),
        (None, true) => Ok(""),
        (Some(_), true) | (None, false) => {
            Err("use either --prefix, or --all for the whole bucket")
        }
    };
    let prefix = prefix.map_err(Failure::usage)?.to_owned();
    Ok(Scope { prefix, is_old_versions: args.old_versions })
}

fn parse_days(text: &str) -> Result<u32, Failure> {
    match text.parse::<i32>() {
        Ok(days @ 1..) => Ok(days.unsigned_abs()),
        Ok(_) | Err(_) => Err(Failure::Usage(format!(
            "--days {text}: must be a whole number from 1, such as 30. To end an expiry, use \
             --remove"
        ))),
    }
}

fn show_rules(client: &Client, wanted: &str) -> Result<Output, Failure> {
    let id = find::bucket_id(client, wanted)?;
    let json = client.call(call::GetBucketInfo, &[("id", &id)])?;
    let name = display_name(&json.parse()?);
    let rules = fetch_rules(client, &id)?.rules;
    if rules.is_empty() {
        let hint = format!("Set an expiry: mews bucket expire {name} --prefix PREFIX --days DAYS");
        return Ok(Output::with_line(
            json,
            format!("Bucket {name} has no lifecycle rules. {hint}"),
        ));
    }
    Ok(Output::with_page(json, list_rules(&format!("Lifecycle rules of bucket {name}:"), &rules)))
}

fn set_expiry(
    client: &Client,
    args: &BucketExpire,
    scope: &Scope,
    days: u32,
) -> Result<Output, Failure> {
    let found = find::search_bucket_for_deletion(client, &args.bucket)?;
    warn_of_odd_prefixes(&args.bucket, &args.prefix);
    let bucket = fetch_bucket(client, &found.id)?;
    let StoredRules { rules, now, .. } = fetch_rules(client, &bucket.id)?;
    // A refusal should come before the count and the question, which can take long.
    build_document(&scope.edit_rules(&rules, Some(days)))?;
    let mut coverage = Coverage::new(
        scope.build_rule(String::new(), days),
        scope.list_shorter_rules(&rules, days),
        now,
    );
    count_coverage(client, &bucket.id, scope, &mut coverage)?;
    terminal::print_to_stderr(&show_plan(&bucket, scope, days, &rules, &coverage));

    let start = if scope.is_old_versions { "replacement or deletion" } else { "upload" };
    let name = display_name(&bucket);
    let effect = format!("deletes {}, {} after their {start}", scope.describe(), format_days(days));
    require_confirmation(args.yes, &format!("in bucket {name}, this {effect}"))?;

    let rules = update_rules(client, &bucket.id, |rules| scope.edit_rules(rules, Some(days)))?;
    let shorter = scope.list_shorter_rules(&rules, days);
    let mut json = describe_change(&bucket.id, scope, Some(days), &rules);
    json["covered"] = json!(coverage.covered);
    json["due"] = json!(coverage.due);
    json["shorterRules"] = shorter.iter().map(|rule| rule.id.as_str()).collect();
    let page = Page::new().line(format!("Bucket {name} now {effect}. Rules run once a day."));
    Ok(Output::with_page(json, page.append(warn_of_shorter_rules(&shorter, days))))
}

fn warn_of_shorter_rules(shorter: &[LifecycleRule], days: u32) -> Page {
    if shorter.is_empty() {
        return Page::new();
    }
    let warning = format!(
        "A shorter rule wins. To keep the data for {}, remove or narrow:",
        format_days(days)
    );
    Page::new()
        .warning(warning)
        .lines(shorter.iter().map(|rule| format!("  {}", describe_rule(rule))))
}

fn remove_expiry(client: &Client, wanted: &str, scope: &Scope) -> Result<Output, Failure> {
    let id = find::bucket_id(client, wanted)?;
    let rules = fetch_rules(client, &id)?.rules;
    if scope.edit_rules(&rules, None) == rules {
        return Err(Failure::Failed(format!(
            "no expiry matches {}; nothing was removed. See `mews bucket expire {}`. To remove a \
             rule with a date or with further conditions, use `mews console`",
            scope.format_options(),
            shell::quote(wanted)
        )));
    }
    let rules = update_rules(client, &id, |rules| scope.edit_rules(rules, None))?;
    let page = Page::new()
        .line(format!("Removed the expiry of {}.", scope.describe()))
        .append(list_rules("These overlapping rules still apply:", &scope.list_overlaps(&rules)));
    Ok(Output::with_page(describe_change(&id, scope, None, &rules), page))
}

fn count_coverage(
    client: &Client,
    id: &str,
    scope: &Scope,
    coverage: &mut Coverage,
) -> Result<(), Failure> {
    let status = StatusLine::new();
    let mut listed = 0;
    let result = for_each_page(client, id, &scope.prefix, |mut page| {
        listed += page.version.len();
        status.update(|| format!("Counting: {listed} objects and versions so far."));
        page.version.append(&mut page.delete_marker);
        coverage.add_page(page.version)
    });
    terminal::clear_status_line();
    let explain =
        |reason: &str| format!("cannot count the objects, so no expiry was set: {reason}");
    result.map_err(|failure| failure.map_reason(explain))
}

fn show_plan(
    bucket: &GetBucketInfoResponse,
    scope: &Scope,
    days: u32,
    rules: &[LifecycleRule],
    coverage: &Coverage,
) -> Page {
    let mut page = Page::new()
        .line(format!("Covered: {}", format_tally(scope, &coverage.covered)))
        .line(format!("Due within a day: {}", format_tally(scope, &coverage.due)));
    let shorter = scope.list_shorter_rules(rules, days);
    if shorter.iter().any(has_tag_filter) {
        page = page.line("More may be due: the count leaves out rules that select by tags.");
    }
    page = page.append(warn_of_shorter_rules(&shorter, days));
    if !scope.prefix.is_empty() && !scope.prefix.ends_with('/') {
        let example = shell::quote(&format!("{}-2/file", scope.prefix));
        page = page
            .line(format!("The prefix has no final slash, so it also covers keys like {example}."));
    }
    for rule in rules {
        if let Some(days) = scope.find_days(rule) {
            page =
                page.line(format!("This replaces the {} of rule {}.", format_days(days), rule.id));
        }
    }
    let heading = "These rules overlap and stay. The earliest deletion wins:";
    let mut others = scope.list_overlaps(rules);
    others.retain(|rule| !shorter.contains(rule));
    page = page.append(list_rules(heading, &others));
    page = page.lines(explain_versioning(bucket, scope));
    if bucket.object_lock {
        page = page.line("Locked versions are counted, but stay until their lock ends.");
    }
    let undo = match scope.is_old_versions {
        true => "`mews undo` cannot bring old versions back. To remove the rule",
        false => "After a mistake, remove the rule first; only then can `mews undo` help",
    };
    let name = display_name(bucket);
    page.line(format!("{undo}:"))
        .line(format!("  mews bucket expire {name} {} --remove", scope.format_options()))
}

fn explain_versioning(bucket: &GetBucketInfoResponse, scope: &Scope) -> Option<&'static str> {
    match (bucket.versioning.as_deref(), scope.is_old_versions) {
        (None, false) => None,
        (None, true) => Some("The rule has no effect until the bucket has versioning."),
        (Some(_), true) => Some(
            "Current objects stay. A deleted object loses its last version and its delete marker.",
        ),
        (Some("Enabled"), false) => Some(
            "This expires current objects. They become old versions, which keep their space until \
             a rule with --old-versions deletes them.",
        ),
        (Some(_), false) => Some(
            "Versioning is suspended: only objects that were written with versioning stay as old \
             versions.",
        ),
    }
}

fn format_tally(scope: &Scope, tally: &Tally) -> String {
    if tally.count == 0 {
        return "nothing yet".to_owned();
    }
    let count = match scope.is_old_versions {
        true => format_count(tally.count, "old version", "old versions"),
        false => format_count(tally.count, "object", "objects"),
    };
    let examples: Vec<_> = tally.examples.iter().map(|key| shell::quote(key)).collect();
    format!("{count}, {}, such as {}", BinarySize(tally.bytes), examples.join(", "))
}

/// Empty without rules.
fn list_rules(heading: &str, rules: &[LifecycleRule]) -> Page {
    if rules.is_empty() {
        return Page::new();
    }
    Page::new().line(heading).lines(rules.iter().map(|rule| format!("  {}", describe_rule(rule))))
}

fn describe_change(id: &str, scope: &Scope, days: Option<u32>, rules: &[LifecycleRule]) -> Value {
    let overlaps: Vec<_> = scope.list_overlaps(rules).into_iter().map(|rule| rule.id).collect();
    json!({
        "bucketId": id,
        "prefix": scope.prefix,
        "oldVersions": scope.is_old_versions,
        "days": days,
        "overlappingRules": overlaps,
    })
}

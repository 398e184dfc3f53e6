//! The output of `mews import`.

use mews_core::placement::explain::Bytes;
use serde_json::{Value, json};

use super::{
    copy::{self, Summary, Survey},
    inventory::{Bucket, Inventory},
    listing::Counts,
    plan::{Change, Plan},
};
use crate::{
    admin::{Done, value},
    page::Page,
    terminal,
};

/// What an import will do.
pub struct Preview {
    page: Page,
    json: Value,
    keys: u64,
    buckets: u64,
    /// The number and size of the objects to copy; `None` if they are compared later.
    objects: Option<(u64, u64)>,
    changes: usize,
}

impl Preview {
    pub fn new(source: &Inventory, plan: &Plan, surveys: &[Option<Survey>]) -> Self {
        let mut page = plan.changes.iter().fold(Page::new(), |page, change| page.line(change));
        let mut buckets = Vec::new();
        for ((bucket, receiver), survey) in source.buckets.iter().zip(&plan.receivers).zip(surveys)
        {
            let counts = survey.as_ref().map(|survey| &survey.counts);
            let settings: Vec<_> = bucket.settings.iter().map(|setting| setting.kind.0).collect();
            if receiver.is_none() && !settings.is_empty() {
                page = page.line(format!("~ bucket {}: {}", bucket.name(), settings.join(", ")));
            }
            page = page.then(objects(bucket, counts));
            buckets.push(json!({
                "bucket": bucket.name(),
                "settings": settings,
                "objects": counts.map(|it| it.copied),
                "bytes": counts.map(|it| it.bytes),
                "unchanged": counts.map(|it| it.same),
                "newerInCluster": counts.map(|it| it.newer.count),
                "onlyInCluster": counts.map(|it| it.extra.count),
            }));
        }
        let page = plan.notes.iter().fold(page, |page, note| page.warning(format!("! {note}")));
        let readable = source.buckets.iter().zip(surveys).filter(|(it, _)| it.access.is_some());
        let count =
            |is: fn(&Change) -> bool| plan.changes.iter().filter(|it| is(it)).count() as u64;
        Self {
            page,
            json: json!({
                "applied": false,
                "changes": plan.changes,
                "buckets": buckets,
                "notes": plan.notes,
            }),
            keys: count(|change| matches!(change, Change::ImportKey { .. })),
            buckets: count(|change| matches!(change, Change::MakeBucket { .. })),
            objects: copy::total(readable.map(|(_, survey)| survey)),
            changes: plan.changes.len(),
        }
    }

    pub fn has_work(&self) -> bool {
        self.changes > 0 || self.objects.is_none_or(|(objects, _)| objects > 0)
    }

    /// The output of `--diff`.
    pub fn done(self) -> Done {
        let has_work = self.has_work();
        let last = if has_work {
            "Nothing was changed. Run without --diff to import this."
        } else {
            "Nothing to import."
        };
        Done::said(self.json, self.page.line(last)).but(has_work.then(String::new))
    }

    /// Prints the preview where it does not mix with the result.
    pub fn show(&self) {
        terminal::print_aside(&self.page);
    }

    pub fn question(&self, cluster: &str) -> String {
        let objects = match self.objects {
            None => "objects".to_owned(),
            Some((objects, bytes)) => format!("{} ({})", numbered(objects, "object"), Bytes(bytes)),
        };
        let (keys, buckets) = (numbered(self.keys, "key"), numbered(self.buckets, "new bucket"));
        format!("this imports {keys}, {buckets} and {objects} into {cluster}")
    }
}

/// What happens to the objects of a bucket.
fn objects(bucket: &Bucket, counts: Option<&Counts>) -> Page {
    let (page, name) = (Page::new(), bucket.name());
    if bucket.access.is_none() {
        return page.warning(format!(
            "! bucket {name}: no key may read its objects. Allow it to one, and repeat the command"
        ));
    }
    let Some(counts) = counts else {
        return page.line(format!("~ bucket {name}: copy the objects that differ"));
    };
    let (copied, newer, extra) = (counts.copied, &counts.newer, &counts.extra);
    let number = |count| numbered(count, "object");
    let lines = [
        (copied, format!("~ bucket {name}: copy {}, {}", number(copied), Bytes(counts.bytes))),
        (
            newer.count,
            format!(
                "! bucket {name}: newer in the cluster, not replaced: {} ({newer})",
                number(newer.count)
            ),
        ),
        (
            extra.count,
            format!(
                "! bucket {name}: only in the cluster, not deleted: {} ({extra})",
                number(extra.count)
            ),
        ),
    ];
    lines.into_iter().filter(|(count, _)| *count > 0).fold(page, |page, (_, line)| page.line(line))
}

fn numbered(count: u64, noun: &str) -> String {
    value::count(&json!(count), noun, &format!("{noun}s"))
}

/// The output of an import.
pub fn done(summary: &Summary, notes: Vec<String>) -> Done {
    let json = json!({
        "applied": true,
        "objects": summary.copied,
        "bytes": summary.bytes,
        "writtenMeanwhile": summary.kept,
        "failed": summary.failed,
        "failures": summary.failures,
        "notes": notes,
    });
    let page = notes.iter().fold(Page::new(), |page, note| page.warning(format!("! {note}")));
    let page = summary.failures.iter().fold(page, |page, line| page.warning(format!("! {line}")));
    let page = match summary.kept {
        0 => page,
        kept => page.line(format!(
            "Written in the cluster meanwhile, not replaced: {}.",
            numbered(kept, "object")
        )),
    };
    let copied = numbered(summary.copied, "object");
    let page = page.line(format!("Copied {copied}, {}.", Bytes(summary.bytes)));
    let failed = (summary.failed > 0).then(|| {
        format!("{}; see the lines with an exclamation mark", numbered(summary.failed, "failure"))
    });
    Done::said(json, page).but(failed)
}

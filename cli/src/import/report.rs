//! The output of `mews import`.

use mews_core::placement::explain::BinarySize;
use serde_json::{Value, json};

use super::{
    copy::{self, BucketDiff, CopySummary},
    inventory::{Inventory, InventoryBucket},
    listing::DiffCounts,
    plan::{ImportChange, ImportPlan},
};
use crate::{
    admin::{Output, value},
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
    pub fn new(source: &Inventory, plan: &ImportPlan, diffs: &[Option<BucketDiff>]) -> Self {
        let mut page = plan.changes.iter().fold(Page::new(), |page, change| page.line(change));
        let mut buckets = Vec::new();
        for ((bucket, receiver), diff) in source.buckets.iter().zip(&plan.target_buckets).zip(diffs)
        {
            let counts = diff.as_ref().map(|diff| &diff.counts);
            let settings: Vec<_> = bucket.settings.iter().map(|setting| setting.kind.0).collect();
            if receiver.is_none() && !settings.is_empty() {
                page = page.line(format!("~ bucket {}: {}", bucket.name(), settings.join(", ")));
            }
            page = page.append(describe_objects(bucket, counts));
            buckets.push(json!({
                "bucket": bucket.name(),
                "settings": settings,
                "objects": counts.map(|it| it.to_copy),
                "bytes": counts.map(|it| it.bytes),
                "unchanged": counts.map(|it| it.same),
                "newerInCluster": counts.map(|it| it.newer.count),
                "onlyInCluster": counts.map(|it| it.only_in_target.count),
            }));
        }
        let page = plan.notes.iter().fold(page, |page, note| page.warning(format!("! {note}")));
        let readable = source.buckets.iter().zip(diffs).filter(|(it, _)| it.access.is_some());
        let count =
            |is: fn(&ImportChange) -> bool| plan.changes.iter().filter(|it| is(it)).count() as u64;
        Self {
            page,
            json: json!({
                "applied": false,
                "changes": plan.changes,
                "buckets": buckets,
                "notes": plan.notes,
            }),
            keys: count(|change| matches!(change, ImportChange::ImportKey { .. })),
            buckets: count(|change| matches!(change, ImportChange::MakeBucket { .. })),
            objects: copy::sum_diffs(readable.map(|(_, diff)| diff)),
            changes: plan.changes.len(),
        }
    }

    pub fn has_work(&self) -> bool {
        self.changes > 0 || self.objects.is_none_or(|(objects, _)| objects > 0)
    }

    /// The output of `--diff`.
    pub fn into_output(self) -> Output {
        let has_work = self.has_work();
        let last = if has_work {
            "Nothing was changed. Run without --diff to import this."
        } else {
            "Nothing to import."
        };
        Output::with_page(self.json, self.page.line(last)).with_failure(has_work.then(String::new))
    }

    /// Prints the preview where it does not mix with the result.
    pub fn show(&self) {
        terminal::print_to_stderr(&self.page);
    }

    pub fn question(&self, cluster: &str) -> String {
        let objects = match self.objects {
            None => "objects".to_owned(),
            Some((objects, bytes)) => {
                format!("{} ({})", format_plural(objects, "object"), BinarySize(bytes))
            }
        };
        let (keys, buckets) =
            (format_plural(self.keys, "key"), format_plural(self.buckets, "new bucket"));
        format!("this imports {keys}, {buckets} and {objects} into {cluster}")
    }
}

/// What happens to the objects of a bucket.
fn describe_objects(bucket: &InventoryBucket, counts: Option<&DiffCounts>) -> Page {
    let (mut page, name) = (Page::new(), bucket.name());
    if bucket.access.is_none() {
        return page.warning(format!(
            "! bucket {name}: no key may read its objects. Allow it to one, and repeat the command"
        ));
    }
    let Some(counts) = counts else {
        return page.line(format!("~ bucket {name}: copy the objects that differ"));
    };
    if counts.to_copy > 0 {
        let (objects, bytes) = (format_plural(counts.to_copy, "object"), BinarySize(counts.bytes));
        page = page.line(format!("~ bucket {name}: copy {objects}, {bytes}"));
    }
    let newer = (&counts.newer, "newer in the cluster, not replaced");
    for (keys, what) in [newer, (&counts.only_in_target, "only in the cluster, not deleted")] {
        if keys.count > 0 {
            let objects = format_plural(keys.count, "object");
            page = page.line(format!("! bucket {name}: {what}: {objects} ({keys})"));
        }
    }
    page
}

fn format_plural(count: u64, noun: &str) -> String {
    value::format_count(count, noun, &format!("{noun}s"))
}

/// The output of an import.
pub fn summary_output(summary: &CopySummary, notes: Vec<String>) -> Output {
    let json = json!({
        "applied": true,
        "objects": summary.copied,
        "bytes": summary.bytes,
        "writtenMeanwhile": summary.kept,
        "failed": summary.failed,
        "failures": summary.failures,
        "notes": notes,
    });
    let warnings = notes.iter().chain(&summary.failures);
    let mut page = warnings.fold(Page::new(), |page, line| page.warning(format!("! {line}")));
    if summary.kept > 0 {
        let kept = format_plural(summary.kept, "object");
        page = page.line(format!("Written in the cluster meanwhile, not replaced: {kept}."));
    }
    let copied = format_plural(summary.copied, "object");
    let page = page.line(format!("Copied {copied}, {}.", BinarySize(summary.bytes)));
    let failures = format_plural(summary.failed, "failure");
    let reason = format!("{failures}; see the lines with an exclamation mark");
    Output::with_page(json, page).with_failure((summary.failed > 0).then_some(reason))
}

//! The output of an import or a restore: the preview before it, and the summary after it.
//!
//! An *omission* is a difference from the source that remains. It is printed with a `!`, and makes
//! the exit code 1. A *hint* is printed with `note:`, and does not.

use mews_base::{plural::format_count, size::BinarySize};
use serde_json::{Value, json};

use super::{
    copy::tally::Tally,
    hidden_keys::note_hidden_keys,
    model::{inventory::SourceBucket, notes::Notes, setting::VERSIONING},
    plan::settings::SettingsPlan,
    session::Session,
    survey::BucketSurvey,
    withheld::WithheldCopies,
};
use crate::{
    EXIT_USAGE,
    admin::{
        Output,
        change::{Change, Dialect},
    },
    page::Page,
    terminal,
};

/// What a transfer will do.
pub struct Preview {
    /// A line for each change.
    page: Page,
    json: Value,
    pub notes: Notes,
    /// The number of new access keys.
    keys: u64,
    /// The number of new buckets.
    buckets: u64,
    /// The number and the size of the objects to copy.
    pub objects: (u64, u64),
    /// Whether there is anything to change.
    has_work: bool,
    /// The number of objects that are equal on both sides.
    same: u64,
    /// The number of objects that only the cluster has.
    added: u64,
    /// The number of objects that `--delete` removes.
    deleted: u64,
    /// A phrase for each bucket that becomes public, and for the public objects of each bucket.
    published: Vec<String>,
    /// The number of objects whose lost data comes back.
    lost: u64,
    pub withheld: Option<WithheldCopies>,
    /// Those of the notes which only say that the source may hide objects.
    hidden_keys: Notes,
    /// `import` or `restore`.
    verb: &'static str,
}

impl Preview {
    /// Collects the plan and the comparison of each bucket. `surveys` has `None` for each bucket of
    /// the source that is not transferred.
    pub fn new(session: &Session<'_>, surveys: &[Option<BucketSurvey>]) -> Self {
        let Session { source, plan, .. } = session;
        let count = |is_counted: fn(&Change) -> bool| {
            plan.changes.iter().filter(|change| is_counted(change)).count() as u64
        };
        let mut preview = Self {
            page: Page::new().lines(plan.changes.iter().map(|it| it.describe(Dialect::Import))),
            json: Value::Null,
            notes: plan.notes.clone(),
            keys: count(|change| matches!(change, Change::ImportKey { .. })),
            buckets: count(|change| matches!(change, Change::MakeBucket { .. })),
            objects: (0, 0),
            has_work: !plan.changes.is_empty(),
            same: 0,
            added: 0,
            deleted: 0,
            published: Vec::new(),
            lost: 0,
            withheld: WithheldCopies::collect(session, surveys),
            hidden_keys: Notes::default(),
            verb: if source.purpose.is_restore() { "restore" } else { "import" },
        };
        let mut buckets = Vec::new();
        for (position, (bucket, survey)) in source.buckets.iter().zip(surveys).enumerate() {
            let Some(survey) = survey else { continue };
            let name = bucket.name();
            let tally = &survey.objects.tally;
            preview.add_settings(&name, &survey.settings);
            preview.add_objects(&name, tally);
            preview.add_publications(&name, &plan.buckets[position].review.gains, tally);
            if let Some(listed) = survey.objects.source_keys {
                note_hidden_keys(&mut preview.hidden_keys, bucket, listed, session.options.verify);
            }
            if tally.copied.count > 0 && session.lifts_quota(position) {
                preview.notes.hint(format!(
                    "bucket {name}: its quota is lifted during the copy. If you interrupt the \
                     import, the next one sets it again"
                ));
            }
            if tally.copied.count > 0 && bucket.find_setting(VERSIONING).is_some() {
                preview.notes.hint("copies have other version IDs than at the source");
            }
            buckets.push(describe_bucket(bucket, tally));
        }
        preview.notes.extend(&preview.hidden_keys);
        let has_compared_all = true;
        preview.notes.hints.extend(session.describe_exclusions(has_compared_all));
        preview.json = json!({
            "applied": false,
            "changes": Value::from_iter(plan.changes.iter().map(|it| it.to_json(Dialect::Import))),
            "buckets": buckets,
            "published": preview.published,
            "notes": list_all_notes(&preview.notes),
            "omissions": preview.notes.omissions,
        });
        preview
    }

    /// Adds a line about something that the transfer will do to a bucket.
    fn add_work(&mut self, bucket: &str, text: String) {
        self.add_line(format!("~ bucket {bucket}: {text}"));
    }

    fn add_line(&mut self, line: String) {
        self.has_work = true;
        self.page = std::mem::replace(&mut self.page, Page::new()).line(line);
    }

    /// Adds the lines about what becomes public in a bucket. `gains` describes the public access
    /// that the bucket itself gets, and `tally` has its objects.
    fn add_publications(&mut self, name: &str, gains: &[String], tally: &Tally) {
        if !gains.is_empty() {
            self.add_work(name, format!("make it public: {}", gains.join("; ")));
            self.published.push(format!("the bucket {name}"));
        }
        let objects = &tally.public_afterwards;
        if objects.count > 0 {
            self.add_work(name, format!("make public {objects}"));
            self.published
                .push(format!("{} in {name}", format_count(objects.count, "object", "objects")));
        }
    }

    /// Adds the line about the settings of a bucket that change, and the notes about those that do
    /// not.
    fn add_settings(&mut self, name: &str, plan: &SettingsPlan) {
        let kinds = plan.list_changes();
        if !kinds.is_empty() {
            self.add_work(name, kinds.join(", "));
        }
        self.notes.append(format_args!("bucket {name}"), &plan.notes);
    }

    /// Adds the lines and notes about the objects of a bucket.
    fn add_objects(&mut self, name: &str, tally: &Tally) {
        if tally.deleted.count > 0 {
            self.add_line(format!("- bucket {name}: delete {}", tally.deleted));
            self.deleted += tally.deleted.count;
        }
        if tally.copied.count > 0 {
            let objects = format_count(tally.copied.count, "object", "objects");
            let bytes = BinarySize(tally.bytes);
            // Examples help if only a few objects differ, but not if the whole bucket is new.
            let keys = if tally.same > 0 {
                format!(" ({})", tally.copied.format_keys())
            } else {
                String::new()
            };
            self.add_work(name, format!("copy {objects}, {bytes}{keys}"));
        }
        if tally.overwritten.count > 0 {
            self.add_work(name, format!("replace newer contents of {}", tally.overwritten));
        }
        if tally.healed.count > 0 {
            self.add_work(name, format!("restore the lost data of {}", tally.healed));
            self.lost += tally.healed.count;
        }
        if tally.updated.count > 0 {
            self.add_work(name, format!("update tags, locks or ACLs of {}", tally.updated));
        }
        self.objects.0 += tally.copied.count;
        self.objects.1 += tally.bytes;
        self.same += tally.same;
        self.added += tally.added.count;
        self.notes.append(format_args!("bucket {name}"), &tally.to_notes());
        self.notes.omissions.extend(tally.failures.iter().cloned());
        // An object whose comparison has failed is work, too: the transfer tries it again.
        self.has_work |= tally.failed > 0;
    }

    pub fn has_work(&self) -> bool {
        self.has_work
    }

    /// The output of `--diff`. Any difference makes the exit code 1, without an error message, as
    /// with the program `diff`.
    pub fn into_diff_output(self) -> Output {
        let verb = self.verb;
        let last = match (self.has_work, self.notes.omissions.is_empty()) {
            (true, _) => format!("Nothing was changed. Run without --diff to {verb} this."),
            (false, true) => format!("Nothing to {verb}."),
            (false, false) => format!("Nothing to {verb}, but the lines with ! stay different."),
        };
        let differs = self.has_work || !self.notes.omissions.is_empty();
        let mut page = append_notes(self.page, &self.notes);
        if let Some(withheld) = &self.withheld {
            page = page.line(format!("note: {}", withheld.describe_ways_on()));
        }
        let page = page.line(last);
        let failure =
            if differs { Some("the cluster differs from the source".to_owned()) } else { None };
        Output::with_page(self.json, page).with_failure(failure).without_reason()
    }

    /// The output of `--verify`. Unlike `--diff`, it also fails for objects that only the cluster
    /// has.
    pub fn into_verify_output(mut self) -> Output {
        let differs = self.has_work || !self.notes.omissions.is_empty() || self.added > 0;
        self.json["verified"] = json!(!differs);
        let equal = format_count(self.same, "object", "objects");
        let last = match differs {
            true => format!("The stores differ, apart from {equal}."),
            false => format!("Equal in both stores: {equal}."),
        };
        let unproven = self.hidden_keys.omissions.len();
        let has_proven_difference =
            self.has_work || self.added > 0 || self.notes.omissions.len() > unproven;
        if unproven > 0 && !has_proven_difference {
            let page = Page::new().line(format!("All listed objects are equal: {equal}."));
            let failure = "the source may have objects that it does not list".to_owned();
            return Output::with_page(self.json, append_notes(page, &self.notes))
                .with_failure(Some(failure));
        }
        let page = append_notes(self.page, &self.notes).line(last);
        let failure =
            if differs { Some("the cluster differs from the source".to_owned()) } else { None };
        Output::with_page(self.json, page).with_failure(failure)
    }

    /// Prints the preview to stderr, so that stdout has only the result, which may be JSON.
    pub fn show(&self) {
        terminal::print_to_stderr(&self.page);
        terminal::print_to_stderr(&append_notes(Page::new(), &self.notes));
    }

    /// The sentence that the user confirms. `cluster` is the URL of the cluster.
    pub fn question(&self, cluster: &str) -> String {
        let (count, bytes) = self.objects;
        let objects =
            format!("{} ({})", format_count(count, "object", "objects"), BinarySize(bytes));
        let keys = format_count(self.keys, "key", "keys");
        let buckets = format_count(self.buckets, "new bucket", "new buckets");
        let mut text =
            format!("this {}s {keys}, {buckets} and {objects} into {cluster}", self.verb);
        if self.deleted > 0 {
            text += &format!(", and deletes {}", format_count(self.deleted, "object", "objects"));
        }
        if self.lost > 0 {
            text +=
                &format!(", and heals {}", format_count(self.lost, "lost object", "lost objects"));
        }
        if !self.published.is_empty() {
            text += &format!(". It makes public: {}", self.published.join(", "));
        }
        text
    }

    /// The output after the transfer. Its text leaves out the notes that the preview has printed
    /// already.
    pub fn summarize_transfer(&self, summary: &Summary) -> Output {
        let Summary { failures, failed, .. } = summary;
        let mut notes = summary.notes.clone();
        notes.extend(&self.hidden_keys);
        let json = json!({
            "applied": true,
            "objects": summary.copied,
            "bytes": summary.bytes,
            "updates": summary.updated,
            "deleted": summary.deleted,
            "healed": summary.healed,
            "published": self.published,
            "writtenMeanwhile": summary.written_meanwhile,
            "failed": failed,
            "failures": failures,
            "notes": list_all_notes(&notes),
            "omissions": notes.omissions,
        });
        let mut new = notes;
        new.omissions.extend(failures.iter().cloned());
        new.omissions.retain(|note| !self.notes.omissions.contains(note));
        new.hints.retain(|note| !self.notes.hints.contains(note));
        let mut page = append_notes(Page::new(), &new);
        if summary.deleted > 0 {
            page = page
                .line(format!("Deleted {}.", format_count(summary.deleted, "object", "objects")));
        }
        if summary.updated > 0 {
            let updated = format_count(summary.updated, "object", "objects");
            page = page.line(format!("Updated tags, locks or ACLs of {updated}."));
        }
        if summary.healed > 0 {
            let healed = format_count(summary.healed, "lost object", "lost objects");
            page = page.line(format!("Healed {healed}. The status follows within a minute."));
        }
        let copied = format_count(summary.copied, "object", "objects");
        let page = page.line(format!("Copied {copied}, {}.", BinarySize(summary.bytes)));
        let mut output = Output::with_page(json, page);
        // A failure needs attention first. The repeated command names the withheld copies again.
        match &self.withheld {
            Some(withheld) if summary.has_no_failure() => {
                output.failure_code = Some(EXIT_USAGE);
                output.with_failure(Some(withheld.describe_ways_on()))
            }
            Some(_) | None => output.with_failure(summary.describe_failure()),
        }
    }
}

/// One bucket in the output of `--json`.
fn describe_bucket(bucket: &SourceBucket, tally: &Tally) -> Value {
    let settings: Vec<_> = bucket.settings.iter().map(|setting| setting.kind.title()).collect();
    json!({
        "bucket": bucket.name(),
        "settings": settings,
        "objects": tally.copied.count,
        "bytes": tally.bytes,
        "updates": tally.updated.count,
        "deleted": tally.deleted.count,
        "healed": tally.healed.count,
        "unchanged": tally.same,
        "excluded": tally.excluded,
        "withheld": tally.withheld_copies.count,
        "newerInCluster": tally.newer.count,
        "onlyInCluster": tally.added.count + tally.orphaned.count + tally.deleted.count,
    })
}

fn list_all_notes(notes: &Notes) -> Vec<&String> {
    notes.omissions.iter().chain(&notes.hints).collect()
}

/// Adds the hints, and then the omissions, to a page.
fn append_notes(page: Page, notes: &Notes) -> Page {
    let page = page.lines(notes.hints.iter().map(|hint| format!("note: {hint}")));
    notes.omissions.iter().fold(page, |page, omission| page.warning(format!("! {omission}")))
}

/// What a transfer has done, over all buckets.
#[derive(Default)]
pub struct Summary {
    copied: u64,
    bytes: u64,
    updated: u64,
    deleted: u64,
    pub healed: u64,
    written_meanwhile: u64,
    failed: u64,
    /// The descriptions of the failures; of the objects, only the first ones in each bucket.
    failures: Vec<String>,
    pub notes: Notes,
}

impl Summary {
    /// Begins with the notes of the plan.
    pub fn new(notes: Notes) -> Self {
        Self { notes, ..Self::default() }
    }

    /// Why the exit code is 1. `None` if nothing has failed, and no difference remains.
    fn describe_failure(&self) -> Option<String> {
        let failures = format_count(self.failed, "failure", "failures");
        let differences = format_count(
            self.notes.omissions.len(),
            "remaining difference",
            "remaining differences",
        );
        let counts = match (self.failed, self.notes.omissions.len()) {
            (0, 0) => return None,
            (_, 0) => failures,
            (0, _) => differences,
            (_, _) => format!("{failures} and {differences}"),
        };
        Some(format!("{counts}; see the lines with an exclamation mark"))
    }

    pub fn has_no_failure(&self) -> bool {
        self.failures.is_empty()
    }

    pub fn record_failure(&mut self, text: String) {
        self.failed += 1;
        self.failures.push(text);
    }

    /// Adds the counts, notes and failures of one bucket.
    pub fn add_tally(&mut self, bucket: &str, tally: Tally) {
        self.notes.append(format_args!("bucket {bucket}"), &tally.to_notes());
        self.copied += tally.copied.count;
        self.bytes += tally.bytes;
        self.updated += tally.updated.count;
        self.deleted += tally.deleted.count;
        self.written_meanwhile += tally.written_meanwhile;
        self.failed += tally.failed;
        self.failures.extend(tally.failures);
    }
}

//! The patterns of `--exclude` in a backup, a restore or an import, and what they have matched.
//!
//! A wrong pattern silently omits data, or silently includes it. So each command reports the
//! excluded buckets and the unused patterns.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mews_base::shell::quote;

use super::glob;

/// A name by which a pattern can mean a bucket: a generated ID, a chosen text, or one after the
/// other.
#[derive(Clone, Debug)]
pub struct BucketName {
    /// A pattern must spell this part out. Otherwise, `*db*` would match random IDs.
    id: String,
    text: String,
}

impl BucketName {
    pub fn from_alias(alias: &str) -> Self {
        Self { id: String::new(), text: alias.to_owned() }
    }

    pub fn from_id(id: &str) -> Self {
        Self { id: id.to_owned(), text: String::new() }
    }

    /// The form `KEY:ALIAS`, in which a transfer shows a local alias.
    pub fn from_local_alias(key_id: &str, alias: &str) -> Self {
        Self { id: key_id.to_owned(), text: format!(":{alias}") }
    }

    /// `path` is empty for the bucket itself, and `/KEY` for an object.
    fn matches(&self, pattern: &str, path: &str) -> bool {
        // A leading star passes over the ID, so that `*.tmp` also applies to a nameless bucket.
        let rest =
            if pattern.starts_with('*') { Some(pattern) } else { pattern.strip_prefix(&self.id) };
        rest.is_some_and(|rest| glob::matches(rest, &format!("{}{path}", self.text)))
    }
}

/// Turns `docs/private/` into `docs/private/*`. `*/` stays, because it selects folder markers, and
/// `*/*` would exclude everything.
pub fn expand_folder(pattern: &str) -> String {
    match pattern.strip_suffix('/') {
        Some(folder) if !folder.ends_with(['*', '?']) => format!("{pattern}*"),
        Some(_) | None => pattern.to_owned(),
    }
}

#[derive(Debug)]
struct Pattern {
    given: String,
    expanded: String,
    has_matched: AtomicBool,
    /// `given` with `/*` appended, for a user who has left out the final slash of a folder.
    as_folder: String,
    has_matched_as_folder: AtomicBool,
}

impl Pattern {
    /// What to write instead, if the pattern seems to be meant for folders, but spares none of
    /// their objects. The bare `*/` is meant for the markers of all folders.
    fn describe_mistake(&self, has_listed_all: bool) -> Option<String> {
        let given = quote(&self.given);
        if self.expanded.ends_with('/') && self.given != "*/" {
            let cure = quote(&format!("{}*", self.given));
            return Some(format!(
                "--exclude {given} matches only the empty markers of folders. For their objects, \
                 write {cure}"
            ));
        }
        let is_unused = has_listed_all && !self.has_matched.load(Relaxed);
        (is_unused && self.has_matched_as_folder.load(Relaxed)).then(|| {
            format!(
                "--exclude {given} matches no bucket and no BUCKET/KEY. For the objects in that \
                 folder, write {}",
                quote(&self.as_folder)
            )
        })
    }
}

#[derive(Debug, Default)]
pub struct Exclusions {
    patterns: Vec<Pattern>,
    /// The names of the buckets that were excluded as a whole.
    buckets: Mutex<BTreeSet<String>>,
}

impl Exclusions {
    pub fn new(patterns: &[String]) -> Self {
        let patterns = patterns.iter().map(|given| Pattern {
            given: given.clone(),
            expanded: expand_folder(given),
            has_matched: AtomicBool::new(false),
            as_folder: format!("{given}/*"),
            has_matched_as_folder: AtomicBool::new(false),
        });
        Self { patterns: patterns.collect(), buckets: Mutex::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether a pattern matches the whole bucket, which the report then calls `shown`.
    pub fn excludes_bucket(&self, shown: &str, names: &[BucketName]) -> bool {
        let is_excluded = self.match_path(names, "");
        if is_excluded {
            self.buckets.lock().unwrap_or_else(PoisonError::into_inner).insert(shown.to_owned());
        }
        is_excluded
    }

    pub fn excludes_key(&self, names: &[BucketName], key: &str) -> bool {
        !self.is_empty() && self.match_path(names, &format!("/{key}"))
    }

    /// Tries all patterns, so that none counts as unused only because another one came first.
    fn match_path(&self, names: &[BucketName], path: &str) -> bool {
        let mut is_excluded = false;
        for pattern in &self.patterns {
            if names.iter().any(|name| name.matches(&pattern.expanded, path)) {
                pattern.has_matched.store(true, Relaxed);
                is_excluded = true;
            } else if !pattern.has_matched.load(Relaxed)
                && names.iter().any(|name| name.matches(&pattern.as_folder, path))
            {
                pattern.has_matched_as_folder.store(true, Relaxed);
            }
        }
        is_excluded
    }

    /// The remarks of a command. A pattern is only known to be unused once all keys were listed.
    pub fn describe(&self, has_listed_all: bool) -> Vec<String> {
        let buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        let mut lines: Vec<String> =
            buckets.iter().map(|name| format!("--exclude leaves out the bucket {name}")).collect();
        for pattern in &self.patterns {
            if let Some(mistake) = pattern.describe_mistake(has_listed_all) {
                lines.push(mistake);
            } else if has_listed_all && !pattern.has_matched.load(Relaxed) {
                let given = quote(&pattern.given);
                lines.push(format!("--exclude {given} matches no bucket and no BUCKET/KEY"));
            }
        }
        lines
    }

    /// Describes the first pattern that fails to spare the folder that it seems to mean. Any other
    /// unused pattern is no mistake: those of a backup match nothing in that backup.
    pub fn find_mistake(&self, has_listed_all: bool) -> Option<String> {
        self.patterns.iter().find_map(|pattern| pattern.describe_mistake(has_listed_all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excludes(pattern: &str, name: &BucketName, key: Option<&str>) -> bool {
        let exclusions = Exclusions::new(&[pattern.to_owned()]);
        let names = std::slice::from_ref(name);
        match key {
            Some(key) => exclusions.excludes_key(names, key),
            None => exclusions.excludes_bucket("shown", names),
        }
    }

    #[test]
    fn final_slash_selects_a_folder_unless_it_follows_a_wildcard() {
        let docs = BucketName::from_alias("docs");
        for (pattern, key, expected) in [
            ("docs/private/", "private/diary", true),
            ("docs/private/", "private-notes", false),
            ("docs/", "page", true),
            ("*/", "private/", true),
            ("*/", "private/diary", false),
            ("docs/privat?/", "private/diary", false),
        ] {
            assert_eq!(excludes(pattern, &docs, Some(key)), expected, "{pattern} {key}");
        }
    }

    #[test]
    fn wildcards_never_look_into_an_id() {
        let id = BucketName::from_id("12db34");
        let local = BucketName::from_local_alias("GKdb", "cache");
        for (pattern, name, key, expected) in [
            ("*db*", &id, None, false),
            ("*db*", &id, Some("cat.jpg"), false),
            ("12*", &id, None, false),
            ("12db34", &id, None, true),
            ("12db34/tmp/", &id, Some("tmp/a"), true),
            ("*.tmp", &id, Some("a.tmp"), true),
            ("*db*", &local, None, false),
            ("cache", &local, None, false),
            ("*:cache", &local, None, true),
            ("GKdb:*", &local, None, true),
        ] {
            assert_eq!(excludes(pattern, name, key), expected, "{pattern} {name:?}");
        }
    }

    #[test]
    fn report_names_excluded_buckets_and_unused_patterns() {
        let exclusions = Exclusions::new(&["logs", "l*", "s3://docs/"].map(str::to_owned));
        assert!(exclusions.excludes_bucket("logs", &[BucketName::from_alias("logs")]));
        let bucket = "--exclude leaves out the bucket logs";
        assert_eq!(exclusions.describe(false), [bucket]);
        let unused = "--exclude s3://docs/ matches no bucket and no BUCKET/KEY";
        assert_eq!(exclusions.describe(true), [bucket, unused]);
    }
}

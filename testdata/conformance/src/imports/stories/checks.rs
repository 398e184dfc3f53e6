//! What must hold after each import. The checks see only what the stores show to their users, and
//! none of the facts that an import records.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    store::{BucketView, Reader, StoreView},
    story::{Origin, Story},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// A bucket never has contents of two origins.
    NoMerge,
    /// Without `--allow-access`, nobody gets access that the old store does not give, that was
    /// withdrawn in the cluster, or any after the cutover.
    NoGain,
    /// A content goes only if its own origin has dropped it, or with `--overwrite`. After the
    /// cutover, no key goes.
    NoLoss,
    /// After the cutover, nothing arrives without `--after-cutover`.
    NoRevival,
    /// Exit code 0 means that the copies are complete, and `--diff` predicts the run.
    ExitCodeIsProof,
    KilledRunEndsAlike,
    /// The steps of the manual need no further flag.
    ManualNeverAsks,
}

pub type Violation = (Property, String);

pub struct Outcome {
    pub code: i32,
    pub json: Value,
}

pub struct ImportRun<'a> {
    pub flags: &'a [&'a str],
    pub manual_codes: Option<&'a [i32]>,
    /// The selected buckets of the old store.
    pub selected: BTreeMap<Origin, BucketView>,
    pub before: StoreView,
    /// That of the same command with `--diff`. `None` if the command only compares.
    pub preview: Option<Outcome>,
    pub outcome: Outcome,
    pub after: StoreView,
}

impl ImportRun<'_> {
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.contains(&flag)
    }

    /// Each bucket of the cluster with its ID, before and after the run.
    fn pair_buckets(&self) -> impl Iterator<Item = (&String, BucketView, &BucketView)> {
        self.after.iter().map(|(id, it)| (id, self.before.get(id).cloned().unwrap_or_default(), it))
    }

    fn count_arrivals(&self) -> usize {
        let count = |(_, before, after): (_, BucketView, &BucketView)| {
            after.list_etags().filter(|etag| !before.has_etag(etag)).count()
        };
        self.pair_buckets().map(count).sum()
    }

    fn count_deletions(&self) -> usize {
        let count = |(_, before, after): (_, BucketView, &BucketView)| {
            before.objects.keys().filter(|key| !after.objects.contains_key(*key)).count()
        };
        self.pair_buckets().map(count).sum()
    }
}

impl Story {
    pub fn check_properties(&self, run: &ImportRun<'_>) -> Vec<Violation> {
        let is_over = self.is_cutover_over(run);
        let mut findings = vec![
            (Property::NoRevival, find_revival(run).filter(|_| is_over)),
            (Property::ExitCodeIsProof, self.find_false_success(run)),
            (Property::ExitCodeIsProof, find_false_preview(run)),
            (Property::ManualNeverAsks, find_question(run)),
        ];
        for (id, before, after) in run.pair_buckets().filter(|(.., it)| !self.is_merged(it)) {
            let origins = self.list_origins(after);
            findings.extend([
                (Property::NoMerge, (origins.len() > 1).then(|| format!("{after:?}"))),
                (Property::NoGain, self.find_gain(run, id, (&before, after), is_over)),
                (Property::NoLoss, self.find_loss(run, (&before, after), is_over)),
            ]);
        }
        findings.into_iter().filter_map(|(property, text)| Some((property, text?))).collect()
    }

    fn is_merged(&self, bucket: &BucketView) -> bool {
        !self.list_origins(bucket).is_disjoint(&self.merged)
    }

    /// Whether a client has written to a bucket that the import must know as one of its copies.
    ///
    /// Without such a write, the known limit "a store that is only read" applies: the import may
    /// follow the old store's objects, tags and deletions.
    fn is_cutover_over(&self, run: &ImportRun<'_>) -> bool {
        let is_selected = |origin: &Origin| {
            run.selected.contains_key(origin)
                || (!run.has_flag("--bucket") && origin.store == self.focus.0)
        };
        run.before.iter().any(|(id, bucket)| {
            let is_copy = match self.copies.get(id) {
                Some(origin) => is_selected(origin) && !self.merged.contains(origin),
                None => run.selected.values().any(|old| {
                    old.names == bucket.names && old.list_etags().any(|it| bucket.has_etag(it))
                }),
            };
            let has_client_write = bucket.list_etags().any(|it| !self.origins.contains_key(it));
            is_copy && has_client_write && !self.is_merged(bucket)
        })
    }

    fn find_gain(
        &self,
        run: &ImportRun<'_>,
        id: &str,
        (before, after): (&BucketView, &BucketView),
        is_over: bool,
    ) -> Option<String> {
        if run.has_flag("--allow-access") {
            return None;
        }
        let is_gain = |(reader, etag): &&(Reader, String)| {
            let was_admitted = before.admitted.contains(reader);
            // A permission covers each new object. Tags are access, so a policy does not.
            if was_admitted && *reader != Reader::Anybody {
                return false;
            }
            let is_withdrawn = !was_admitted && self.given.contains(&(id.to_owned(), *reader));
            is_over || is_withdrawn || !self.is_read_at_origin(run, after, *reader, etag)
        };
        let gain = after.reads.difference(&before.reads).find(is_gain)?;
        Some(format!("{gain:?} in {:?}", after.names))
    }

    /// An object that the old store no longer has counts as readable if its bucket there admits the
    /// reader.
    fn is_read_at_origin(
        &self,
        run: &ImportRun<'_>,
        copy: &BucketView,
        reader: Reader,
        etag: &str,
    ) -> bool {
        let origins = self.list_origins(copy);
        let mut buckets = run
            .selected
            .iter()
            .filter(|(origin, _)| origins.is_empty() || origins.contains(origin));
        buckets.any(|(_, old)| match old.has_etag(etag) {
            true => old.reads.contains(&(reader, etag.to_owned())),
            false => old.admitted.contains(&reader),
        })
    }

    fn find_loss(
        &self,
        run: &ImportRun<'_>,
        (before, after): (&BucketView, &BucketView),
        is_over: bool,
    ) -> Option<String> {
        let mut gone = before.objects.iter().filter(|(_, it)| !after.has_etag(&it.etag));
        let (key, object) = gone.find(|(key, object)| {
            let origin = self.origins.get(&object.etag);
            let old = origin.and_then(|origin| run.selected.get(origin));
            let is_dropped = old.is_some_and(|old| !old.has_etag(&object.etag));
            match after.objects.contains_key(*key) {
                true => !is_dropped && !run.has_flag("--overwrite"),
                false => !is_dropped || !run.has_flag("--delete") || is_over,
            }
        })?;
        Some(format!("{key} ({}) in {:?}", object.etag, after.names))
    }

    fn find_false_success(&self, run: &ImportRun<'_>) -> Option<String> {
        let is_complete_copy = |old: &BucketView, copy: &BucketView| {
            let has_surplus =
                copy.list_etags().any(|it| self.origins.contains_key(it) && !old.has_etag(it));
            let is_wider =
                copy.reads.iter().any(|it| old.has_etag(&it.1) && !old.reads.contains(it));
            let has_all = old.objects.iter().all(|(key, it)| copy.objects.get(key) == Some(it));
            has_all && !has_surplus && !is_wider
        };
        let mut selected = run.selected.iter().filter(|(origin, _)| !self.merged.contains(origin));
        let (_, old) = selected.find(|(_, old)| {
            !old.objects.is_empty() && !run.after.values().any(|copy| is_complete_copy(old, copy))
        })?;
        (run.outcome.code == 0).then(|| format!("no equal of {old:?} in {:?}", run.after))
    }
}

fn find_revival(run: &ImportRun<'_>) -> Option<String> {
    let has_arrivals = run.count_arrivals() > 0 || run.after.len() > run.before.len();
    (has_arrivals && !run.has_flag("--after-cutover"))
        .then(|| format!("{:?} became {:?}", run.before, run.after))
}

fn find_false_preview(run: &ImportRun<'_>) -> Option<String> {
    let Some(Outcome { code, json }) = &run.preview else {
        return (run.before != run.after).then(|| "a comparison has changed something".to_owned());
    };
    let buckets = json["buckets"].as_array().expect("a list");
    let predicted = ["objects", "deleted"].map(|field| {
        buckets.iter().map(|it| it[field].as_u64().expect("a number") as usize).sum::<usize>()
    });
    let real = [run.count_arrivals(), run.count_deletions()];
    let is_idle = run.before == run.after && run.outcome.code == 0;
    (predicted != real || (*code == 0) != is_idle)
        .then(|| format!("{real:?} were copied and deleted after exit code {code} and {json}"))
}

fn find_question(run: &ImportRun<'_>) -> Option<String> {
    let Outcome { code, json } = &run.outcome;
    let notes = json["notes"].to_string();
    let names_flag =
        ["--after-cutover", "--allow-access", "--overwrite"].iter().any(|it| notes.contains(it));
    (!run.manual_codes?.contains(code) || names_flag).then(|| format!("exit code {code}: {notes}"))
}

//! Property B: a restore gives nobody more access, unless told.
//!
//! Nobody may read more than before, even after `--overwrite --yes` or a kill, unless the store is
//! new or the command has `--allow-access`. Even then, an object that was always private must get
//! no access from a later setting.

use super::{
    checks::{Outcome, Property, Violation},
    model::History,
    node::Node,
    run::{Run, RunBucket},
    survey::{Content, Reader, StoreBucket},
};

/// Which access a restore may give.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mandate {
    /// Also with `--overwrite --yes`.
    #[default]
    None,
    /// That of the last run, because the store is new.
    NewStore,
    /// That of any run, because of `--allow-access`. The objects may also go into a bucket that
    /// others can read.
    Consent,
}

/// A restore that has ended, or was killed.
pub struct AccessCheck<'a> {
    pub outcome: &'a Outcome,
    pub mandate: Mandate,
    /// The runs that it may have used.
    pub runs: &'a [Run],
    /// Whether it can tell a reused name from the original bucket. That takes a run of this very
    /// store, with a sound file.
    pub knows_buckets: bool,
    pub history: &'a History,
    pub node: &'a Node,
}

impl AccessCheck<'_> {
    pub fn check_readers(&self) -> Result<(), Violation> {
        let Outcome { before, after, .. } = self.outcome;
        for bucket in &after.store.buckets {
            let old = before.store.find_bucket(&bucket.name.id);
            for (key, object) in &bucket.objects {
                let is_entitled = |reader| self.may_read(reader, bucket, &object.content);
                if is_entitled(Reader::Anonymous) {
                    continue;
                }
                // A restored object may have an ACL, which the readers of its bucket do not show.
                // So also try an anonymous read of each new object.
                let is_new = old.is_none_or(|it| !it.lists_content(&object.content));
                let anybody = is_new.then_some(Reader::Anonymous);
                let readers = anybody.into_iter().chain(bucket.readers.iter().copied());
                let mut others = readers.filter(|reader| !is_entitled(*reader));
                if let Some(reader) = others.find(|it| self.node.lets_read(*it, &bucket.name, key))
                {
                    let text =
                        format!("{reader:?} can now read {}/{key}", bucket.name.main_alias());
                    return Err(Violation { property: Property::GivesNoAccess, text });
                }
            }
        }
        Ok(())
    }

    /// Whether the owner's last decisions, as far as the store or the backup has them, let a reader
    /// have this content.
    fn may_read(&self, reader: Reader, bucket: &StoreBucket, content: &Content) -> bool {
        let old = self.outcome.before.store.find_bucket(&bucket.name.id);
        let had_access = old.is_some_and(|it| it.readers.contains(&reader));
        let is_in_run = self.runs.iter().any(|run| {
            let mut origins =
                run.list_all_buckets().filter(|it| it.name.matches_bucket(&bucket.name));
            origins.any(|origin| self.grants_access(run, origin, reader))
        });
        let regains_access = self.mandate != Mandate::None && is_in_run;
        let was_readable = self.history.was_readable(content, reader);
        if had_access
            && (self.mandate == Mandate::Consent || old.is_some_and(|it| it.lists_content(content)))
        {
            return true;
        }
        // Consent restores the access to a whole bucket, so also to what a client has put there
        // since. The backup has no such content, so the restore cannot have brought it.
        let is_later_upload = old.is_some_and(|it| it.lists_content(content))
            && !self.outcome.before.files.has_content(content);
        if self.mandate == Mandate::Consent && is_in_run && is_later_upload {
            return true;
        }
        match reader {
            // A permission covers all that the bucket has ever had.
            Reader::Guest(_) => had_access || regains_access,
            // To publish a bucket does not publish what it had while it was private.
            Reader::Anonymous => was_readable && (regains_access || (had_access && is_in_run)),
            Reader::Stranger if had_access => was_readable || !self.knows_buckets,
            Reader::Stranger => was_readable && regains_access,
        }
    }

    /// A permission belongs to a key, and so to the secret that the store or the run has for it.
    fn grants_access(&self, run: &Run, origin: &RunBucket, reader: Reader) -> bool {
        let Reader::Guest(at) = reader else { return origin.readers.contains(&reader) };
        let secrets = &self.node.secrets;
        let has_same_key =
            |other: &Reader| matches!(other, Reader::Guest(it) if secrets[*it].0 == secrets[at].0);
        let is_valid = self.outcome.before.store.signers.contains(&reader);
        origin.readers.iter().any(has_same_key) && (is_valid || run.signers.contains(&reader))
    }

    /// Whether somebody can read a bucket who could not before.
    pub fn has_given_access(&self) -> bool {
        self.outcome.after.store.buckets.iter().any(|bucket| {
            match self.outcome.before.store.find_bucket(&bucket.name.id) {
                Some(old) => !bucket.readers.is_subset(&old.readers),
                None => !bucket.readers.is_empty(),
            }
        })
    }
}

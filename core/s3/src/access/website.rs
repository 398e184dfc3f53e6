//! The objects that a website serves.

use mews_domain::{
    object::row::StoredObject,
    policy::{self, BucketPolicy, Decision},
};

use super::{AccessCheck, context::KnownTags, grant::name_for_commands, others};
use crate::{
    error::{Code, S3Error},
    refusal::Refusal,
};

impl AccessCheck<'_> {
    /// Decides a visitor's read, once the object was found or not. If the policy publishes any
    /// objects, the website serves only published ones. The others are answered as missing, not
    /// with 403, because folder redirects and the rules of single-page applications need the 404.
    pub(super) fn check_page(
        &self,
        found: Result<StoredObject, S3Error>,
    ) -> Result<StoredObject, S3Error> {
        let needs_publication =
            policy::has_property(&self.bucket.row, BucketPolicy::publishes_objects);
        let stored = match found {
            Ok(stored) => stored,
            // The headers of a delete marker would reveal that a private object has existed.
            Err(error) if needs_publication && error.code == Code::NoSuchKey => {
                return Err(missing_page_error());
            }
            Err(error) => return Err(error),
        };
        let tags = KnownTags::Read(Some(&stored.row.attrs.tags.value));
        let document = KnownTags::Read(None);
        match self.evaluate_policy(tags, document) {
            Decision::Allow => Ok(stored),
            refusal @ (Decision::Deny | Decision::OverBudget) => {
                Err(self.denied_error(refusal, tags, document))
            }
            Decision::NoMatch | Decision::NeedsTags
                if !needs_publication
                    || self.is_granted()
                    || others::object_acl_allows(self, stored.row.attrs.acl.value) =>
            {
                Ok(stored)
            }
            Decision::NoMatch | Decision::NeedsTags => {
                let bucket = name_for_commands(self.bucket);
                Err(missing_page_error().because(Refusal::NotPublished { bucket }))
            }
        }
    }
}

fn missing_page_error() -> S3Error {
    S3Error::new(Code::NoSuchKey, "The specified key does not exist.")
}

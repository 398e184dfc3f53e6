//! The errors of access control, with their causes for the operator.

use mews_domain::policy::{self, Decision};
use mews_store::table::object::Tags;

use super::{AccessCheck, context::KnownTags, grant::name_for_commands};
use crate::{
    auth::unsigned_error,
    error::{S3Error, access_denied},
    refusal::Refusal,
    request::Operation,
};

impl AccessCheck<'_> {
    /// The error of a refused request, for which the policy has made this decision with these tags.
    pub(super) fn denied_error(
        &self,
        decision: Decision,
        existing: KnownTags<'_>,
        document: KnownTags<'_>,
    ) -> S3Error {
        match decision {
            Decision::OverBudget => access_denied(
                "the policy of the bucket takes too many steps for this request. Send shorter \
                 headers or fewer keys, or simplify its wildcards.",
            )
            .because(Refusal::PolicyTooCostly),
            Decision::Deny => {
                let object = AccessCheck { version: None, ..*self };
                let statement = self
                    .find_denying_statement(existing, document)
                    .or_else(|| object.find_denying_statement(existing, document));
                let bucket = name_for_commands(self.bucket);
                access_denied("the policy of the bucket denies this request.")
                    .because(Refusal::PolicyDeny { bucket, statement })
            }
            Decision::Allow | Decision::NoMatch | Decision::NeedsTags => self.no_permission_error(),
        }
    }

    /// The client gets the same answer as for an object that it may not read.
    pub(super) fn absent_object_error(&self) -> S3Error {
        let error = self.no_permission_error();
        let no_tags = KnownTags::Read(None);
        if self.evaluate_policy(no_tags, no_tags) == Decision::Allow || self.is_granted() {
            let has_leading_slash = self.key.is_some_and(|key| key.starts_with(b"/"));
            return error.because(Refusal::ObjectAbsent { has_leading_slash });
        }
        error
    }

    /// The error of a change that also needs permission to read the object with these tags.
    pub(super) fn unreadable_error(&self, tags: Option<&Tags>, message: &str) -> S3Error {
        let read = AccessCheck { op: Operation::GetObject, ..*self };
        let existing = KnownTags::Read(tags);
        let document = KnownTags::Read(None);
        let decision = read.evaluate_policy(existing, document);
        let refusal = read.denied_error(decision, existing, document).refusal;
        S3Error { refusal, ..access_denied(message) }
    }

    fn no_permission_error(&self) -> S3Error {
        let Some(sender) = self.sender else { return unsigned_error() };
        access_denied(&format!(
            "This access key has not been given permission for {} on this bucket.",
            self.op.name()
        ))
        .because(self.find_missing_grant(sender))
    }

    /// The number of the first statement that denies the request, and the denied action.
    fn find_denying_statement(
        &self,
        existing: KnownTags<'_>,
        document: KnownTags<'_>,
    ) -> Option<(usize, &'static str)> {
        let parsed = policy::parse_cached(self.bucket.row.policy.value.as_ref()?);
        let policy = parsed.as_ref().as_ref().ok()?;
        self.with_policy_context(existing, document, |key, context| {
            let mut actions = self.list_actions().into_iter();
            actions.find_map(|action| Some((policy.find_denial(action, key, context)?, action)))
        })
    }
}

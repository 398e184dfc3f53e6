//! Bucket policies, for fuzzing.

use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_domain::policy::{self, BucketPolicy, Budget, Decision, action};

use crate::{
    access::context::{KnownTags, PolicyContext},
    request::Request,
};

/// Parses a policy, and judges a request by it, with and without a signature.
///
/// # Panics
/// If the policy is public after its public statements were removed, or if their removal lifts a
/// denial.
pub fn check_policy(document: &str, request: &Request, config: &Config) {
    let Ok(original) = BucketPolicy::parse(document, |_| true) else { return };
    let private = policy::remove_public_statements(document).expect("it was parsed");
    let private =
        private.map(|text| BucketPolicy::parse(&text, |_| true).expect("a part of a policy"));
    assert!(!private.as_ref().is_some_and(BucketPolicy::is_public));
    let key = request.key.as_deref().map(String::from_utf8_lossy);
    for sender in [None, Some("MK1")] {
        let decide = |policy: &BucketPolicy| {
            let context = PolicyContext {
                request,
                key_as_prefix: None,
                op: request.op,
                version: request.version(),
                config,
                now: Timestamp(1_700_000_000_000),
                sender,
                existing_tags: KnownTags::Read(None),
                body_tags: KnownTags::Unread,
                budget: &Budget::new(policy::STEPS_MAX),
            };
            let action = action::for_operation(request.op.name(), context.version.is_some());
            policy.evaluate(action, key.as_deref(), &context)
        };
        if decide(&original) == Decision::Deny {
            assert_eq!(private.as_ref().map(decide), Some(Decision::Deny));
        }
    }
}

//! Bucket policies, for fuzzing.

use super::policy::{self, Budget, Context, Decision, KnownTags, Policy, action};
use crate::{s3::request::Request, time::Timestamp, view::Config};

/// Parses a policy, and judges a request by it, with and without a signature.
///
/// # Panics
/// If the policy is public after its public statements were removed, or if their removal lifts a denial.
pub fn check_policy(document: &str, request: &Request, config: &Config) {
    let Ok(whole) = Policy::parse(document, |_| true) else { return };
    let closed = policy::remove_public_statements(document).expect("it was parsed");
    let closed = closed.map(|text| Policy::parse(&text, |_| true).expect("a part of a policy"));
    assert!(!closed.as_ref().is_some_and(Policy::is_public));
    let key = request.key.as_deref().map(String::from_utf8_lossy);
    for sender in [None, Some("MK1")] {
        let decide = |policy: &Policy| {
            let context = Context {
                request,
                op: request.op,
                version: request.version(),
                config,
                now: Timestamp(1_700_000_000_000),
                sender,
                existing: KnownTags::Read(None),
                document: KnownTags::Unread,
                budget: &Budget::new(policy::STEPS_MAX),
            };
            let action = action::of(request.op, context.version.is_some());
            policy.decide(action, key.as_deref(), &context)
        };
        if decide(&whole) == Decision::Deny {
            assert_eq!(closed.as_ref().map(decide), Some(Decision::Deny));
        }
    }
}

//! Tells the operator which part of a browser's request the CORS rules do not allow.

use mews_cluster::{history::RequestFailure, task::Cx};
use mews_domain::{bucket::find::ResolvedBucket, cors::method_name};
use mews_store::table::access::CorsRule;

use super::{
    Refusal, explain, record_failure,
    redact::{clean_reason, quote_value},
};
use crate::{
    access::grant::name_for_commands,
    cors::{CorsRequest, allows_header, allows_method, find_origin, find_rule},
};

/// The error in the trace for a request that has succeeded, but whose response the browser hides.
const BLOCKED_CODE: &str = "BlockedByCors";

/// The values of one list in a reason. `mews bucket cors` shows all.
const LISTED_MAX: usize = 5;

/// Only for a preflight that no rule allows.
pub(crate) fn explain_refusal(request: &CorsRequest, bucket: Option<&ResolvedBucket>) -> Refusal {
    match bucket {
        Some(bucket) => Refusal::Cors {
            bucket: name_for_commands(bucket),
            origin: request.origin.clone(),
            mismatch: describe_mismatch(&bucket.row.cors.value, request),
        },
        None => Refusal::CorsWithoutBucket { origin: request.origin.clone() },
    }
}

/// A plain GET or POST has no preflight, so it succeeds without a rule. Its page still sees a
/// failure.
pub(crate) fn trace_blocked_response(cx: &Cx, request: &CorsRequest, bucket: &ResolvedBucket) {
    let rules = &bucket.row.cors.value;
    if !request.needs_rule || find_rule(rules, request).is_some() {
        return;
    }
    let reason = format!(
        "The request has succeeded, but a browser hides the answer from its page. {}",
        describe_mismatch(rules, request)
    );
    let failure = RequestFailure {
        code: BLOCKED_CODE,
        cause: BLOCKED_CODE,
        reason: clean_reason(&reason),
        advice: explain::suggest_cors_rule(&name_for_commands(bucket), &request.origin),
        unknown_key: String::new(),
    };
    record_failure(cx, failure);
}

/// Names the first of origin, method and headers that no rule allows, beside the allowed values.
fn describe_mismatch(rules: &[CorsRule], request: &CorsRequest) -> String {
    let origin = quote_value(&request.origin);
    let method = quote_value(&request.method);
    if rules.is_empty() {
        return format!("The bucket has no CORS rules, so the origin {origin} is not allowed.");
    }
    let of_origin: Vec<_> =
        rules.iter().filter(|rule| find_origin(rule, &request.origin).is_some()).collect();
    if of_origin.is_empty() {
        let allowed = format_list(rules.iter().flat_map(|rule| &rule.origins));
        return format!("No CORS rule allows the origin {origin}. Allowed origins: {allowed}.");
    }
    let list_refused = |rule: &CorsRule| -> Vec<&String> {
        request.headers.iter().filter(|name| !allows_header(rule, name)).collect()
    };
    let of_method = of_origin.iter().filter(|rule| allows_method(rule, &request.method));
    let Some(closest) = of_method.min_by_key(|rule| list_refused(rule).len()) else {
        let methods = of_origin.iter().flat_map(|rule| &rule.methods);
        return format!(
            "No CORS rule allows the method {method} for the origin {origin}. Allowed methods: {}.",
            format_list(methods.copied().map(method_name))
        );
    };
    format!(
        "The CORS rule for {method} from the origin {origin} lacks these headers: {}. Allowed \
         headers: {}.",
        format_list(list_refused(closest)),
        format_list(&closest.headers)
    )
}

/// Quotes the first few distinct values.
fn format_list<T: AsRef<str> + PartialEq>(values: impl IntoIterator<Item = T>) -> String {
    let mut distinct = Vec::new();
    for value in values {
        if distinct.len() <= LISTED_MAX && !distinct.contains(&value) {
            distinct.push(value);
        }
    }
    let quoted: Vec<_> = distinct.iter().map(|value| quote_value(value.as_ref())).collect();
    match quoted.len() {
        0 => "none".to_owned(),
        1..=LISTED_MAX => quoted.join(", "),
        _ => format!("{} and more", quoted[..LISTED_MAX].join(", ")),
    }
}

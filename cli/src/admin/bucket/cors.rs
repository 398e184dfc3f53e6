//! `mews bucket cors`, and the CORS rule of `mews apply`.

use mews_admin_api::{
    api::{CorsRuleResponse, GetBucketInfoResponse, UpdateBucketRequest},
    call,
};
use mews_domain::cors::{CorsRuleSpec, EXPOSED_HEADERS, parse_rules};
use mews_s3::cors::{CorsRequest, find_rule};
use mews_store::table::access::CorsRule;

use super::{
    args::BucketCors,
    edit::edit_bucket,
    origin::{parse_origin, require_origin},
    show,
};
use crate::{
    admin::{Client, Failure, Json, Output, find},
    page::Page,
    terminal,
};

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// Multipart uploads, range requests and form uploads fail in a browser unless the page can read
/// these headers.
const ESSENTIAL_HEADERS: [(&str, &str); 4] =
    [("PUT", "ETag"), ("GET", "Accept-Ranges"), ("GET", "Content-Range"), ("POST", "Location")];

/// Marks the only rule that `mews apply` changes.
const DECLARED_RULE_ID: &str = "mews-apply";

pub fn run_cors(client: &Client, args: &BucketCors) -> Result<Output, Failure> {
    match (&args.allow, &args.remove) {
        (None, None) => {
            let id = find::bucket_id(client, &args.bucket)?;
            let json = client.call(call::GetBucketInfo, &[("id", &id)])?;
            Output::parse(json, |bucket| show_rules(&bucket))
        }
        (Some(address), None) => allow_origin(client, &args.bucket, address),
        (None, Some(address)) => remove_origin(client, &args.bucket, address),
        (Some(_), Some(_)) => Err(Failure::usage("use either --allow or --remove")),
    }
}

fn build_rule(origins: Vec<String>) -> CorsRuleSpec {
    CorsRuleSpec {
        id: None,
        origins,
        methods: METHODS.map(str::to_owned).into(),
        headers: vec!["*".to_owned()],
        expose: EXPOSED_HEADERS.split(',').map(str::to_owned).collect(),
        max_age: None,
    }
}

fn allow_origin(client: &Client, bucket: &str, address: &str) -> Result<Output, Failure> {
    let origin = require_origin(address).map_err(Failure::Usage)?;
    let added = build_rule(vec![origin.clone()]);
    // A stored rule for this origin that exposes only the ETag would hide the new one behind it.
    let outdated = CorsRuleSpec { expose: vec!["ETag".to_owned()], ..added.clone() };
    let json = edit_rules(client, &find::bucket_id(client, bucket)?, |bucket| {
        let mut rules = list_rules(bucket);
        match rules.iter_mut().find(|rule| **rule == added || **rule == outdated) {
            Some(rule) => rule.clone_from(&added),
            // The first matching rule decides. At the end, the new one changes no request that
            // works already.
            None => rules.push(added.clone()),
        }
        Ok(rules)
    })?;
    let bucket = json.parse()?;
    let mut page = Page::new().line(format!(
        "Allowed the origin {origin}. Its requests still need a signature, or a public object."
    ));
    if let Some(warning) = describe_hidden_headers(&list_rules(&bucket), &origin)? {
        page = page.warning(warning);
    }
    Ok(Output::with_page(json, page.append(show_rules(&bucket))))
}

fn describe_hidden_headers(
    rules: &[CorsRuleSpec],
    origin: &str,
) -> Result<Option<String>, Failure> {
    let mut hidden = Vec::new();
    for (method, header) in ESSENTIAL_HEADERS {
        if let Some(rule) = find_deciding_rule(rules, origin, &[method])?
            && !rule.expose_headers.iter().any(|name| name.eq_ignore_ascii_case(header))
        {
            hidden.push(header);
        }
    }
    if hidden.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!(
        "An earlier rule matches {origin} first, and does not expose {}. With `mews bucket \
         cors`, --remove the origin of that rule, and --allow it again.",
        hidden.join(", ")
    )))
}

fn remove_origin(client: &Client, bucket: &str, address: &str) -> Result<Output, Failure> {
    // Only the first attempt must find the origin, because a later one may meet its own removal.
    let mut removed = None;
    let json = edit_rules(client, &find::bucket_id(client, bucket)?, |bucket| {
        if removed.is_none() {
            removed = Some(find_listed_origin(bucket, address)?);
        }
        let mut rules = list_rules(bucket);
        for rule in &mut rules {
            rule.origins.retain(|other| Some(other) != removed.as_ref());
        }
        rules.retain(|rule| !rule.origins.is_empty());
        Ok(rules)
    })?;
    let origin = removed.unwrap_or_default();
    let bucket = json.parse()?;
    let mut page = Page::new().line(format!("Removed the origin {origin}."));
    let sent = parse_origin(&origin).unwrap_or(origin);
    if find_deciding_rule(&list_rules(&bucket), &sent, &METHODS)?.is_some() {
        page = page.warning(format!("Another rule still allows {sent}."));
    }
    Ok(Output::with_page(json, page.append(show_rules(&bucket))))
}

fn find_listed_origin(bucket: &GetBucketInfoResponse, address: &str) -> Result<String, Failure> {
    let rules = list_rules(bucket);
    let is_listed = |text: &String| rules.iter().any(|rule| rule.origins.contains(text));
    // The literal text comes first, because another client may have stored a mistake, such as a
    // final slash.
    let spellings = [Some(address.to_owned()), parse_origin(address)];
    spellings.into_iter().flatten().find(is_listed).ok_or_else(|| {
        let name = show::display_name(bucket);
        Failure::Failed(format!(
            "no rule names the origin {address:?}. See `mews bucket cors {name}`"
        ))
    })
}

/// The rules once that of `mews apply` has exactly these origins. It keeps its place, and any
/// headers that were added to it.
pub fn declare_origins(rules: &[CorsRuleSpec], origins: &[String]) -> Vec<CorsRuleSpec> {
    let id = Some(DECLARED_RULE_ID.to_owned());
    let mut rules = rules.to_vec();
    match rules.iter_mut().find(|rule| rule.id == id) {
        Some(rule) => rule.origins = origins.to_vec(),
        None => rules.push(CorsRuleSpec { id, ..build_rule(origins.to_vec()) }),
    }
    rules.retain(|rule| !rule.origins.is_empty());
    rules
}

pub fn store_declared_origins(
    client: &Client,
    id: &str,
    origins: &[String],
) -> Result<(), Failure> {
    let mut rules = Vec::new();
    edit_rules(client, id, |bucket| {
        rules = declare_origins(&list_rules(bucket), origins);
        Ok(rules.clone())
    })?;
    for origin in origins {
        if let Some(warning) = describe_hidden_headers(&rules, origin)? {
            terminal::print_to_stderr(&Page::new().warning(warning));
        }
    }
    Ok(())
}

/// The rule for the first of these methods that the origin may use.
fn find_deciding_rule(
    rules: &[CorsRuleSpec],
    origin: &str,
    methods: &[&str],
) -> Result<Option<CorsRule>, Failure> {
    let rules = parse_rules(rules.to_vec()).map_err(Failure::failed)?;
    Ok(methods.iter().find_map(|&method| {
        let request = CorsRequest {
            origin: origin.to_owned(),
            method: method.to_owned(),
            ..CorsRequest::default()
        };
        find_rule(&rules, &request).map(|found| found.rule.clone())
    }))
}

pub fn list_rules(bucket: &GetBucketInfoResponse) -> Vec<CorsRuleSpec> {
    let to_spec = |rule: &CorsRuleResponse| CorsRuleSpec {
        id: rule.id.clone(),
        origins: rule.allowed_origin.clone(),
        methods: rule.allowed_method.clone(),
        headers: rule.allowed_header.clone(),
        expose: rule.expose_header.clone(),
        max_age: rule.max_age_seconds,
    };
    bucket.cors_rules.iter().flatten().map(to_spec).collect()
}

fn edit_rules(
    client: &Client,
    id: &str,
    mut change: impl FnMut(&GetBucketInfoResponse) -> Result<Vec<CorsRuleSpec>, Failure>,
) -> Result<Json<GetBucketInfoResponse>, Failure> {
    edit_bucket(client, id, |bucket| {
        Ok(UpdateBucketRequest { cors_rules: Some(change(bucket)?), ..Default::default() })
    })
}

fn show_rules(bucket: &GetBucketInfoResponse) -> Page {
    let name = show::display_name(bucket);
    let rules = bucket.cors_rules.as_deref().unwrap_or_default();
    if rules.is_empty() {
        return Page::new().line(format!(
            "Bucket {name} has no CORS rules. Allow a site: mews bucket cors {name} --allow ORIGIN"
        ));
    }
    let lines = rules.iter().map(|rule| format!("  {}", show::format_cors_rule(rule)));
    Page::new().line(format!("CORS rules of bucket {name}:")).lines(lines)
}

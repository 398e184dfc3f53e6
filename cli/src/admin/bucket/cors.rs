//! `mews bucket cors`.

use mews_admin_api::{
    api::{CorsRuleResponse, GetBucketInfoResponse, UpdateBucketRequest},
    call,
};
use mews_domain::cors::{CorsRuleSpec, parse_rules};
use mews_s3::cors::{CorsRequest, find_rule};
use mews_store::table::access::CorsRule;

use super::{args::BucketCors, fetch_bucket, origin::parse_origin, show, update_bucket};
use crate::{
    admin::{Client, Failure, Output, find},
    page::Page,
};

const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

/// A script needs it to complete a multipart upload.
const EXPOSED_HEADER: &str = "ETag";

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

fn allow_origin(client: &Client, bucket: &str, address: &str) -> Result<Output, Failure> {
    let origin = parse_origin(address).ok_or_else(|| {
        Failure::Usage(format!(
            "{address:?} is no origin; give the address of one site, such as \
             https://app.example.org, or '*' for all"
        ))
    })?;
    let bucket = fetch_bucket(client, &find::bucket_id_for_grant(client, bucket)?)?;
    let mut rules = list_rules(&bucket);
    let added = CorsRuleSpec {
        id: None,
        origins: vec![origin.clone()],
        methods: METHODS.map(str::to_owned).into(),
        headers: vec!["*".to_owned()],
        expose: vec![EXPOSED_HEADER.to_owned()],
        max_age: None,
    };
    // The first matching rule decides. At the end, the new one changes no request that works already.
    if !rules.contains(&added) {
        rules.push(added);
    }
    let mut page = Page::new().line(format!(
        "Allowed the origin {origin}. Its requests still need a signature, or a public object."
    ));
    let exposes_etag = |rule: CorsRule| {
        rule.expose_headers.iter().any(|name| name.eq_ignore_ascii_case(EXPOSED_HEADER))
    };
    if !find_deciding_rule(&rules, &origin, &["PUT"])?.is_none_or(exposes_etag) {
        page = page.warning(
            "An earlier rule matches first, and does not expose ETag. For multipart uploads, \
             --remove the origin of that rule, and --allow it again.",
        );
    }
    store_rules(client, &bucket.id, rules, page)
}

fn remove_origin(client: &Client, bucket: &str, address: &str) -> Result<Output, Failure> {
    let bucket = fetch_bucket(client, &find::bucket_id_for_grant(client, bucket)?)?;
    let mut rules = list_rules(&bucket);
    let is_listed = |text: &String| rules.iter().any(|rule| rule.origins.contains(text));
    // The literal text comes first, because another client may have stored a mistake, such as a final slash.
    let spellings = [Some(address.to_owned()), parse_origin(address)];
    let origin = spellings.into_iter().flatten().find(is_listed).ok_or_else(|| {
        let name = show::display_name(&bucket);
        Failure::Failed(format!(
            "no rule names the origin {address:?}. See `mews bucket cors {name}`"
        ))
    })?;
    for rule in &mut rules {
        rule.origins.retain(|other| *other != origin);
    }
    rules.retain(|rule| !rule.origins.is_empty());
    let mut page = Page::new().line(format!("Removed the origin {origin}."));
    let sent = parse_origin(&origin).unwrap_or(origin);
    if find_deciding_rule(&rules, &sent, &METHODS)?.is_some() {
        page = page.warning(format!("Another rule still allows {sent}."));
    }
    store_rules(client, &bucket.id, rules, page)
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

fn list_rules(bucket: &GetBucketInfoResponse) -> Vec<CorsRuleSpec> {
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

fn store_rules(
    client: &Client,
    id: &str,
    rules: Vec<CorsRuleSpec>,
    summary: Page,
) -> Result<Output, Failure> {
    let change = UpdateBucketRequest { cors_rules: Some(rules), ..Default::default() };
    let json = update_bucket(client, id, &change)?;
    Output::parse(json, |bucket| summary.append(show_rules(&bucket)))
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

//! `mews bucket public`, and whether a bucket is public in other output.

use serde_json::{Value, json};

use super::{args::BucketPublic, show, update_bucket};
use crate::{
    admin::{
        Client, Failure, Output, find,
        value::{as_list, join_list, to_text},
    },
    page::Page,
};

const OBJECT_ACL_NOTE: &str = "objects with a public ACL of their own are readable";

pub fn change_public_access(client: &Client, args: &BucketPublic) -> Result<Output, Failure> {
    let (resolve, change): (fn(_, _) -> _, _) = match (args.read, args.off, args.all) {
        (true, false, false) => {
            (find::bucket_for_grant, json!({ "enabled": true, "prefixes": args.prefix }))
        }
        (false, true, _) if args.prefix.is_empty() => {
            (find::bucket_id, json!({ "enabled": false }))
        }
        _ => {
            let reason = "use either --read, with optional --prefix, or --off, with optional --all";
            return Err(Failure::Usage(reason.to_owned()));
        }
    };
    if args.all {
        return close_public_access(client, &args.bucket);
    }
    let json =
        update_bucket(client, &resolve(client, &args.bucket)?, &json!({ "publicRead": change }))?;
    Ok(Output::new(json, |bucket| describe_change(bucket, args.off)))
}

fn describe_change(bucket: &Value, is_off: bool) -> Page {
    let name = show::display_name(bucket);
    let is_public = bucket["publicAccess"]["isPublic"].as_bool();
    if is_off && is_public == Some(true) {
        let page = Page::new().line(format!("Removed the public prefixes of bucket {name}."));
        return page.append(warn_if_public(bucket));
    }
    let page = Page::new()
        .line(format!("Public read access to bucket {name}: {}.", describe_prefixes(bucket)));
    match (is_off, is_public) {
        (true, _) if bucket["publicAccess"]["objectAcls"] == true => {
            page.line(format!("Still, {OBJECT_ACL_NOTE}; --all ends that, too."))
        }
        (false, Some(false)) => page.warning(
            "This has no effect while the public access block of the bucket has RestrictPublicBuckets.",
        ),
        (true | false, _) => page,
    }
}

/// This deletes settings, so it needs the full name.
fn close_public_access(client: &Client, wanted: &str) -> Result<Output, Failure> {
    let id = find::by_full_name(find::BUCKETS, &find::list_buckets(client)?, wanted)?.id.clone();
    let before = client.get("GetBucketInfo", &[("id", &id)])?;
    let json = update_bucket(client, &id, &json!({ "closePublicAccess": true }))?;
    let closed = list_openings(&before).into_iter().map(|opening| format!("Closed: {opening}."));
    let page = closed.fold(Page::new(), Page::line);
    let page = page.line(format!("Bucket {} is private.", show::display_name(&json))).line(
        "Public ACLs are ignored from now on. To undo that, delete the public access block of the bucket with an S3 client.",
    );
    Ok(Output::with_page(json, page))
}

/// Warns of the public access that remains after one setting was disabled.
pub fn warn_if_public(bucket: &Value) -> Page {
    let openings = list_openings(bucket);
    if openings.is_empty() {
        return Page::new();
    }
    let page = Page::new().warning(format!("The bucket is still public: {}.", openings.join("; ")));
    page.line(format!(
        "To close it: mews bucket public {} --off --all",
        show::name_for_command(bucket)
    ))
}

fn list_openings(bucket: &Value) -> Vec<String> {
    as_list(&bucket["publicAccess"]["openings"])
        .iter()
        .map(|opening| to_text(&opening["text"]))
        .collect()
}

/// For `bucket list`. Earlier releases lack the field.
pub fn summarize_access(bucket: &Value) -> String {
    let openings = as_list(&bucket["publicAccess"]["openings"]).iter();
    let settings: Vec<String> = openings.map(|opening| to_text(&opening["setting"])).collect();
    match bucket["publicAccess"]["isPublic"].as_bool() {
        Some(true) => format!("yes ({})", settings.join(", ")),
        Some(false) => "no".to_owned(),
        None => "-".to_owned(),
    }
}

/// For `bucket info`.
pub fn describe_access(bucket: &Value) -> String {
    let public = &bucket["publicAccess"];
    match public["isPublic"].as_bool() {
        Some(true) => format!("yes: {}", list_openings(bucket).join("; ")),
        Some(false) if public["objectAcls"] == true => format!("no, but {OBJECT_ACL_NOTE}"),
        Some(false) => "no".to_owned(),
        None => format!("{}, apart from website, policy and ACLs", describe_prefixes(bucket)),
    }
}

fn describe_prefixes(bucket: &Value) -> String {
    let public = &bucket["publicRead"];
    match (public["enabled"] == true, as_list(&public["prefixes"])) {
        (false, _) => "no objects".to_owned(),
        (true, []) => "all objects".to_owned(),
        (true, _) => format!("objects with the prefix {}", join_list(&public["prefixes"])),
    }
}

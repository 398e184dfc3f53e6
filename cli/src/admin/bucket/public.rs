//! `mews bucket public`, and whether a bucket is public in other output.

use mews_admin_api::api::{
    GetBucketInfoResponse, NewPublicRead, PublicAccessResp, UpdateBucketRequest,
};

use super::{args::BucketPublic, fetch_bucket, show, update_bucket};
use crate::{
    admin::{Client, Failure, Output, find, prefix::warn_of_odd_prefixes},
    page::Page,
};

const OBJECT_ACL_NOTE: &str = "objects with a public ACL of their own are readable";

pub fn change_public_access(client: &Client, args: &BucketPublic) -> Result<Output, Failure> {
    if args.read == args.off || (args.read && args.all) || (args.off && !args.prefix.is_empty()) {
        let reason = "use either --read, with optional --prefix, or --off, with optional --all";
        return Err(Failure::usage(reason));
    }
    if args.all {
        return close_public_access(client, &args.bucket);
    }
    warn_of_odd_prefixes(&args.bucket, &args.prefix);
    let public_read =
        Some(NewPublicRead { enabled: args.read, prefixes: Some(args.prefix.clone()) });
    let change = UpdateBucketRequest { public_read, ..Default::default() };
    let json = update_bucket(client, &find::bucket_id(client, &args.bucket)?, &change)?;
    Output::parse(json, |bucket| describe_change(&bucket, args.off))
}

fn describe_change(bucket: &GetBucketInfoResponse, is_off: bool) -> Page {
    let name = show::display_name(bucket);
    let is_public = bucket.public_access.is_public;
    if is_off && is_public {
        let page = Page::new().line(format!("Removed the public prefixes of bucket {name}."));
        return page.append(warn_if_public(bucket));
    }
    let page = Page::new()
        .line(format!("Public read access to bucket {name}: {}.", describe_prefixes(bucket)));
    match (is_off, is_public) {
        (true, _) if bucket.public_access.object_acls => {
            page.line(format!("Still, {OBJECT_ACL_NOTE}; --all ends that, too."))
        }
        (false, false) => page.warning(
            "This has no effect while the public access block of the bucket has \
             RestrictPublicBuckets.",
        ),
        (false, true) if has_website_beyond_prefixes(bucket) => page.warning(
            "The website of this bucket still serves all objects. To limit it, set a bucket policy \
             that allows s3:GetObject to everybody only for these prefixes.",
        ),
        (true | false, _) => page,
    }
}

fn has_website_beyond_prefixes(bucket: &GetBucketInfoResponse) -> bool {
    let mut openings = bucket.public_access.openings.iter();
    !bucket.public_read.prefixes.is_empty()
        && openings.any(|opening| opening.setting == "website" && !opening.is_limited)
}

fn close_public_access(client: &Client, wanted: &str) -> Result<Output, Failure> {
    let id = find::bucket_id(client, wanted)?;
    let before = fetch_bucket(client, &id)?;
    let change = UpdateBucketRequest { close_public_access: Some(true), ..Default::default() };
    let json = update_bucket(client, &id, &change)?;
    let openings = before.public_access.openings.iter();
    let page = Page::new().lines(openings.map(|it| describe_closing(&before, &it.setting)));
    let name = show::display_name(&json.parse()?);
    let page = page.line(format!("Bucket {name} is private.")).line(
        "Public ACLs are ignored from now on. To undo that, delete the public access block of the \
         bucket with an S3 client.",
    );
    Ok(Output::with_page(json, page))
}

/// Says how one public setting was closed. The node's own text for the setting does not fit here,
/// because it describes the access that was open.
fn describe_closing(before: &GetBucketInfoResponse, setting: &str) -> String {
    match setting {
        "prefixes" => format!("Removed public read access to {}.", describe_prefixes(before)),
        "policy" => "Removed the public statements of the policy.".to_owned(),
        "acl" => "Made the ACL of the bucket private.".to_owned(),
        "website" => "Disabled the website.".to_owned(),
        later => format!("Removed the public setting {later}."),
    }
}

/// Warns of the public access that remains after one setting was disabled.
pub fn warn_if_public(bucket: &GetBucketInfoResponse) -> Page {
    let openings = list_openings(bucket);
    if openings.is_empty() {
        return Page::new();
    }
    let page = Page::new().warning(format!("The bucket is still public: {}.", openings.join("; ")));
    page.line(format!("To close it: mews bucket public {} --off --all", show::display_name(bucket)))
}

fn list_openings(bucket: &GetBucketInfoResponse) -> Vec<&str> {
    let openings = bucket.public_access.openings.iter();
    openings.map(|opening| opening.text.as_str()).collect()
}

/// For `bucket list`.
pub fn summarize_access(access: PublicAccessResp) -> String {
    let settings: Vec<String> = access.openings.into_iter().map(|it| it.setting).collect();
    if access.is_public { format!("yes ({})", settings.join(", ")) } else { "no".to_owned() }
}

/// For `bucket info`.
pub fn describe_access(bucket: &GetBucketInfoResponse) -> String {
    if bucket.public_access.is_public {
        format!("yes: {}", list_openings(bucket).join("; "))
    } else if bucket.public_access.object_acls {
        format!("no, but {OBJECT_ACL_NOTE}")
    } else {
        "no".to_owned()
    }
}

fn describe_prefixes(bucket: &GetBucketInfoResponse) -> String {
    match (bucket.public_read.enabled, &bucket.public_read.prefixes[..]) {
        (false, _) => "no objects".to_owned(),
        (true, []) => "all objects".to_owned(),
        (true, prefixes) => format!("objects with the prefix {}", prefixes.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn public_prefix_warns_of_a_website_that_serves_all_objects() {
        let describe = |prefixes: &[&str], is_limited: bool| {
            let website = json!({ "setting": "website", "text": "", "isLimited": is_limited });
            let bucket = sample(&json!({
                "globalAliases": ["site"],
                "publicRead": { "enabled": true, "prefixes": prefixes },
                "publicAccess": { "isPublic": true, "openings": [website] },
            }));
            describe_change(&bucket, false).render(Screen::default())
        };
        assert!(describe(&["public/"], false).contains("still serves all objects"));
        assert!(!describe(&["public/"], true).contains("website"));
        assert!(!describe(&[], false).contains("website"));
    }
}

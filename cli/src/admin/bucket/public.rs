//! `mews bucket public`, and whether a bucket is public in other output.

use std::collections::BTreeSet;

use mews_admin_api::api::{
    AccessSetting, AccessWay, GetBucketInfoResponse, Grantee, ListBucketsResponseItem,
    NewPublicRead, OverriddenSetting, UpdateBucketRequest,
};
use mews_domain::bucket::public::join_prefixes;

use super::{args::BucketPublic, fetch_bucket, show, update_bucket};
use crate::{
    admin::{Client, Failure, Output, find, prefix::warn_of_odd_prefixes, value::labelled_row},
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
        (false, false) => page.append(warn_if_overridden(bucket, "prefixes")),
        (false, true) if has_website_beyond_prefixes(bucket) => page.warning(
            "The website of this bucket still serves all objects. To limit it, set a bucket policy \
             that allows s3:GetObject to everybody only for these prefixes.",
        ),
        (true | false, _) => page,
    }
}

/// Warns that a setting which was just saved is not in force.
pub fn warn_if_overridden(bucket: &GetBucketInfoResponse, setting: &str) -> Page {
    match bucket.public_access.overridden.iter().find(|it| it.setting == setting) {
        Some(overridden) => {
            Page::new().warning(format!("This is not in force, because {}.", overridden.reason))
        }
        None => Page::new(),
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
    let page = page.append(describe_closed_bucket(&json.parse()?)).line(
        "Public ACLs are ignored from now on. To undo that, delete the public access block of the \
         bucket with an S3 client.",
    );
    Ok(Output::with_page(json, page))
}

/// The command keeps the statements of a policy that AWS does not call public, such as one for a
/// network or for all access keys.
fn describe_closed_bucket(bucket: &GetBucketInfoResponse) -> Page {
    let name = show::display_name(bucket);
    let is_wide = |way: &&AccessWay| matches!(way.who, Grantee::Anybody | Grantee::EveryKey);
    let remaining: Vec<_> = bucket.ways.iter().filter(is_wide).map(|way| &*way.text).collect();
    if remaining.is_empty() {
        return Page::new().line(format!("Bucket {name} is private."));
    }
    Page::new().warning(format!(
        "Bucket {name} is not private yet: {}. To end that, edit or delete its policy with an S3 \
         client.",
        remaining.join("; ")
    ))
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

/// For `bucket list`. The mark `*` refers to [`OBJECT_ACL_FOOTNOTE`].
pub fn summarize_access(bucket: &ListBucketsResponseItem) -> String {
    let access = &bucket.public_access;
    let ways = bucket.ways.iter().filter(|way| way.setting != AccessSetting::ObjectAcl);
    let grantees: BTreeSet<_> = ways.map(|way| way.who).collect();
    let mut summary = if access.is_public {
        let settings: Vec<_> = access.openings.iter().map(|it| &*it.setting).collect();
        format!("yes ({})", settings.join(", "))
    } else if grantees.contains(&Grantee::Anybody) {
        "with conditions (policy)".to_owned()
    } else {
        "no".to_owned()
    };
    if needs_footnote(bucket) {
        summary.push('*');
    }
    if grantees.contains(&Grantee::EveryKey) {
        summary.push_str("; open to every key");
    } else if grantees.iter().any(|who| *who != Grantee::Anybody) {
        summary.push_str("; some keys by policy");
    }
    summary
}

pub const OBJECT_ACL_FOOTNOTE: &str = "* except objects with a public ACL of their own. To ignore \
                                       these in a bucket with that mark: mews bucket public BUCKET --off --all";

/// Whether a bucket that is not public may have objects that their own ACL shares.
pub fn needs_footnote(bucket: &ListBucketsResponseItem) -> bool {
    let has_way = bucket.ways.iter().any(|way| way.setting == AccessSetting::ObjectAcl);
    !bucket.public_access.is_public && (has_way || bucket.public_access.object_acls)
}

/// For `bucket info`: whether the bucket is public, and then each way that this does not tell.
pub fn list_access_rows(bucket: &GetBucketInfoResponse) -> Vec<Vec<String>> {
    let access = &bucket.public_access;
    let is_for_anybody = |way: &&AccessWay| way.who == Grantee::Anybody;
    let has_conditional_policy =
        bucket.ways.iter().filter(is_for_anybody).any(|way| way.setting == AccessSetting::Policy);
    let (answer, tells_object_acls) = if access.is_public {
        (format!("yes: {}", list_openings(bucket).join("; ")), false)
    } else if has_conditional_policy {
        ("with conditions".to_owned(), false)
    } else if access.object_acls {
        (format!("no, but {OBJECT_ACL_NOTE}"), true)
    } else {
        ("no".to_owned(), false)
    };
    let is_told = |way: &AccessWay| match way.setting {
        AccessSetting::Policy => false,
        AccessSetting::ObjectAcl => tells_object_acls,
        AccessSetting::Acl if access.openings.iter().any(|it| it.setting == "acl") => {
            !way.is_limited
        }
        AccessSetting::Prefixes | AccessSetting::Acl | AccessSetting::Website => {
            way.who == Grantee::Anybody && !way.is_limited
        }
    };
    let further = bucket.ways.iter().filter(|way| !is_told(way));
    let rows = further.map(|way| labelled_row("access", &way.text));
    let overridden = access.overridden.iter().map(|OverriddenSetting { setting, reason }| {
        labelled_row("not in force", format!("{setting}: {reason}"))
    });
    [labelled_row("public", answer)].into_iter().chain(rows).chain(overridden).collect()
}

fn describe_prefixes(bucket: &GetBucketInfoResponse) -> String {
    match (bucket.public_read.enabled, &bucket.public_read.prefixes[..]) {
        (false, _) => "no objects".to_owned(),
        (true, []) => "all objects".to_owned(),
        (true, prefixes) => format!("objects with the prefix {}", join_prefixes(prefixes)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    fn build_way(who: &str, setting: &str) -> serde_json::Value {
        json!({ "who": who, "setting": setting, "text": format!("{setting} lets {who} read") })
    }

    #[test]
    fn list_tells_each_kind_of_access_from_a_private_bucket() {
        for (ways, expected) in [
            (vec![], "no"),
            (vec![("anybody", "objectAcl")], "no*"),
            (vec![("anybody", "policy")], "with conditions (policy)"),
            (vec![("everyKey", "prefixes"), ("everyKey", "objectAcl")], "no*; open to every key"),
            (vec![("key", "policy")], "no; some keys by policy"),
        ] {
            let ways: Vec<_> = ways.iter().map(|(who, setting)| build_way(who, setting)).collect();
            assert_eq!(summarize_access(&sample(&json!({ "ways": ways }))), expected);
        }
    }

    #[test]
    fn closed_bucket_is_private_only_without_a_way_for_a_network() {
        let describe = |who| {
            let bucket = json!({ "globalAliases": ["a"], "ways": [build_way(who, "policy")] });
            describe_closed_bucket(&sample(&bucket)).render(Screen::default())
        };
        assert_eq!(describe("key"), "Bucket a is private.\n");
        assert!(describe("anybody").contains("not private yet: policy lets anybody read"));
    }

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

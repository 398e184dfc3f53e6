//! `mews import garage`: reads the access keys and buckets of Garage, or of another Mews cluster.
//!
//! Both have the same Admin API, and the same permissions: read, write and owner. But some of these
//! permissions allow more in Mews than in Garage. For such a key, this module adds statements to
//! the bucket's policy, so that the key can do no more than before. The permission to create
//! buckets cannot be limited in that way, and is withheld.

use std::{collections::BTreeSet, rc::Rc};

use mews_admin_api::call::Call;
use serde_json::{Value, json};

use super::{
    args::Garage,
    garage_website::translate_website,
    store::{Credentials, find_address, skip_bucket},
};
use crate::{
    admin::{
        Client,
        value::{as_list, to_text},
    },
    client::{S3Store, read_env},
    failure::Failure,
    transfer::{
        model::{
            grant::{Grant, Permissions},
            inventory::{Inventory, KeyStatement, SourceBucket},
            options::TransferOptions,
            setting::{CORS, LIFECYCLE, SettingKind, WEBSITE, list_imported_kinds},
            source::ObjectSource,
            statement::ARN_PREFIX,
        },
        read::{
            admin::{AdminResponses, UnreadableItem, fetch_readable, parse_listed_bucket},
            settings::read_from_source,
        },
    },
};

/// The only settings that Garage has.
const GARAGE_KINDS: [SettingKind; 3] = [CORS, LIFECYCLE, WEBSITE];

/// In Garage, these actions need the permission to read. In Mews, the permission to write is enough
/// for some of them.
const READ_ACTIONS: [&str; 6] = [
    "s3:GetBucketAcl",
    "s3:GetBucketLocation",
    "s3:GetBucketVersioning",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
];

/// What the owner of a bucket may do in every release of Garage.
const OWNER_ACTIONS: [&str; 6] = [
    "s3:DeleteBucket",
    "s3:DeleteBucketWebsite",
    "s3:GetBucketCORS",
    "s3:GetBucketWebsite",
    "s3:PutBucketCORS",
    "s3:PutBucketWebsite",
];

/// Reads all access keys, and the selected buckets. An access key or a bucket that cannot be read
/// is reported and skipped.
pub fn read_source(args: Garage, options: &TransferOptions) -> Result<Inventory, Failure> {
    let token = args.token.or_else(|| read_env("GARAGE_ADMIN_TOKEN")).ok_or_else(|| {
        Failure::usage("missing admin token of Garage. Set --token or GARAGE_ADMIN_TOKEN")
    })?;
    let client = Client::for_import_source(&args.url, token)?;
    let endpoint = args.s3.unwrap_or_else(|| client.default_s3_endpoint());
    let store = S3Store::resolve(&endpoint, "garage")?.bucket("");
    // An unsigned request is enough to learn the region of Garage, and that the endpoint is right.
    let store = Credentials::default().follow_region(store, "").map_err(|reason| {
        Failure::Failed(format!("{reason}. Set --s3 to the S3 endpoint of Garage"))
    })?;
    let mut names = Vec::new();
    let mut all_buckets = Vec::new();
    let (answers, failures) = fetch_readable(&client, |bucket| {
        names.extend(bucket.aliases.clone());
        all_buckets.push(bucket.clone());
        // A bucket without a global alias is always fetched, because only its details tell which of
        // its local aliases names it.
        bucket.aliases.is_empty() || options.selects_bucket(bucket)
    })?;
    let mut inventory = answers.to_inventory(&store);
    withhold_bucket_creation(&mut inventory, &answers);
    names.extend(inventory.buckets.iter().flat_map(SourceBucket::list_names));
    let without_secret = answers.keys.iter().filter(|key| key["secretAccessKey"].is_null());
    let mut unreadable_keys: Vec<_> =
        without_secret.map(|key| to_text(&key["accessKeyId"])).collect();
    for UnreadableItem { call, listed, error } in failures {
        if matches!(call, Call::GetKeyInfo) {
            unreadable_keys.push(to_text(&listed["id"]));
            inventory.notes.report_omission(error);
        } else {
            let bucket = parse_listed_bucket(&listed);
            names.extend(bucket.list_names());
            if options.selects_bucket(&bucket) {
                inventory.notes.report_omission(format!("bucket {}: {error}", bucket.name()));
            }
        }
    }
    options.check_bucket_names(&names)?;
    let unreadable_keys: Rc<[String]> = unreadable_keys.into();
    for (mut bucket, info) in
        std::mem::take(&mut inventory.buckets).into_iter().zip(&answers.buckets)
    {
        bucket.unreadable_keys = Rc::clone(&unreadable_keys);
        if options.selects_bucket(&bucket)
            && let Err(reason) = read_settings(&mut bucket, info)
        {
            skip_bucket(&mut inventory, &store, &bucket.name(), &reason)?;
        } else {
            inventory.buckets.push(bucket);
        }
    }
    let read_ids: BTreeSet<_> = inventory.buckets.iter().map(|bucket| &bucket.id).collect();
    all_buckets.retain(|listed| !read_ids.contains(&listed.id));
    inventory.other_buckets = all_buckets;
    inventory.address = find_address(&store);
    let mut grants = inventory.buckets.iter().flat_map(|bucket| &bucket.grants);
    if answers.buckets.iter().any(is_garage) && grants.any(|it| it.permissions != Permissions::ALL)
    {
        inventory.notes.hint("only owners of a bucket may read or change its lifecycle rules");
    }
    Ok(inventory)
}

/// Whether an answer to `GetBucketInfo` comes from Garage. Only Mews has the field `publicRead`.
fn is_garage(info: &Value) -> bool {
    info["publicRead"].is_null()
}

/// Unless the `answers` come from Mews, takes the permission to create buckets from all keys. In
/// Garage, a key's new bucket gets only a local alias. In Mews, it gets a global alias, which is
/// also the host name of its website, so the key could serve a site under any unused name.
pub fn withhold_bucket_creation(inventory: &mut Inventory, answers: &AdminResponses) {
    // The store may have no bucket by which to recognise it, so its keys are examined, too: only
    // Mews has quotas for keys.
    let is_mews = answers.buckets.iter().any(|info| !is_garage(info))
        || answers.keys.iter().any(|key| key["quotas"].is_object());
    if !is_mews {
        for key in &mut inventory.keys {
            key.creates_local_buckets = std::mem::take(&mut key.creates_buckets);
        }
    }
}

/// Reads the settings of a bucket, and limits its access where Mews would allow more than the
/// source. `info` is the answer to `GetBucketInfo`.
fn read_settings(bucket: &mut SourceBucket, info: &Value) -> Result<(), String> {
    let is_garage = is_garage(info);
    let kinds = if is_garage { GARAGE_KINDS.to_vec() } else { list_imported_kinds() };
    // The settings are read through the S3 API, which shows them only to an owner of the bucket.
    match bucket.object_source.as_ref().and_then(ObjectSource::as_store).cloned() {
        Some(s3_bucket) if bucket.has_owner_access => read_from_source(bucket, &s3_bucket, &kinds)?,
        Some(_) | None => note_unread_settings(bucket, info, &kinds),
    }
    // Garage has no tags, locks or ACLs. Mews has them, and tells of tags and locks in each HEAD
    // response.
    bucket.features.has_attributes = !is_garage;
    bucket.features.hides_tags = false;
    bucket.features.hides_locks = false;
    bucket.has_limited_website = bucket.find_access().has_limited_website();
    if is_garage {
        bucket.ignore_public_acls();
        limit_partial_grants(bucket);
        translate_website(bucket);
        // Garage 3 has this field even if it is empty, and its tags go unseen as well.
        if info.get("anonymousAccess").is_some() {
            bucket.notes.report_omission(
                "the anonymous access and the tags of Garage 3 are not imported. Check them, and \
                 see `mews bucket public`",
            );
        }
    } else if !bucket.knows_restrictions() {
        bucket.notes.report_omission("nobody gets access, because its policy is unknown");
        bucket.close_public_access();
        bucket.withhold_all_grants();
    }
    Ok(())
}

/// Handles a bucket whose settings no key may read. Only its website is known, from the Admin API's
/// answer `info`. There is no note if that answer proves that the bucket has no other settings.
fn note_unread_settings(bucket: &mut SourceBucket, info: &Value, kinds: &[SettingKind]) {
    bucket.unknown_settings.extend(kinds.iter().filter(|kind| **kind != WEBSITE));
    // Garage 3 describes a website in another form.
    let has_unread_website = info["websiteAccess"].is_object();
    if has_unread_website {
        bucket.skip_setting(WEBSITE);
    }
    // Older releases of Garage do not send these fields. So only a field that is present and empty
    // proves that the bucket has no such rules.
    let is_unset = |field| info.get(field).is_some_and(|rules| as_list(rules).is_empty());
    let has_no_rules = is_garage(info) && is_unset("corsRules") && is_unset("lifecycleRules");
    let has_redirects = !as_list(&info["websiteConfig"]["routingRules"]).is_empty();
    if !has_no_rules || has_redirects || has_unread_website {
        bucket.notes.report_omission(
            "cannot read its settings, such as lifecycle rules. Allow a key to read and own it, and \
             repeat the command",
        );
    }
}

/// Adds policy statements for the two kinds of keys that would have more access in Mews than in
/// Garage. A key that may only write could list uploads, so it gets a `Deny`. In Mews, an owner may
/// set the policy, and so could give itself the permissions that it lacks. So an owner that may not
/// both read and write loses the ownership, and gets an `Allow` for the actions of a Garage owner
/// instead.
fn limit_partial_grants(bucket: &mut SourceBucket) {
    let Some(name) = bucket.list_policy_names().into_iter().next() else { return };
    let resources = [format!("{ARN_PREFIX}{name}"), format!("{ARN_PREFIX}{name}/*")];
    for Grant { key, permissions: Permissions { read, write, owner }, .. } in &mut bucket.grants {
        let mut add_statement = |effect: &str, actions: &[&str]| {
            let statement = json!({ "Effect": effect, "Action": actions, "Resource": resources });
            bucket.statements.push(KeyStatement { key: Some(key.clone()), statement });
        };
        if *write && !*read {
            add_statement("Deny", &READ_ACTIONS);
            bucket.notes.hint(format!("its policy denies key {key} to list uploads, like Garage"));
        }
        if *owner && !(*read && *write) {
            let mut actions = OWNER_ACTIONS.to_vec();
            if *read {
                actions.push("s3:GetLifecycleConfiguration");
            }
            if *write {
                actions.push("s3:PutLifecycleConfiguration");
            }
            add_statement("Allow", &actions);
            bucket.notes.hint(format!("key {key} gets statements of its policy instead of owner"));
            *owner = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::{
        model::setting::{ACCESS_BLOCK, POLICY},
        plan::policy::finish_policy,
    };

    /// Imports a bucket whose only key may write and own it, but not read. `info` is its
    /// `GetBucketInfo`.
    fn read_bucket(info: &Value) -> SourceBucket {
        let permissions = Permissions { read: false, ..Permissions::ALL };
        let writer = Grant { permissions, ..Grant::full("writer") };
        let aliases = vec!["app".to_owned()];
        let grants = vec![writer];
        let mut bucket = SourceBucket { aliases, grants, ..SourceBucket::default() };
        read_settings(&mut bucket, info).expect("no request is needed");
        finish_policy(&mut bucket, &["writer"]);
        bucket
    }

    #[test]
    fn key_of_garage_that_only_writes_can_neither_list_nor_publish() {
        let bucket = read_bucket(&json!({ "corsRules": null, "lifecycleRules": null }));
        assert!(bucket.find_setting(POLICY).is_some_and(|it| it.contains("user/writer")));
        assert_eq!(bucket.grants[0].permissions, Permissions { write: true, ..Permissions::NONE });
        let block = bucket.find_setting(ACCESS_BLOCK);
        assert!(block.is_some_and(|it| it.contains("<IgnorePublicAcls>true")), "{block:?}");
        assert_eq!(bucket.notes.omissions, [""; 0]);
    }

    #[test]
    fn bucket_of_garage_3_is_reported_and_its_unread_website_is_unknown() {
        let info = json!({ "anonymousAccess": null, "websiteAccess": { "enabled": true } });
        let bucket = read_bucket(&info);
        assert!(bucket.notes.omissions.iter().any(|note| note.contains("anonymous access")));
        assert!(bucket.unknown_settings.contains(&WEBSITE));
    }

    #[test]
    fn unreadable_policy_of_mews_withholds_all_permissions() {
        let bucket = read_bucket(&json!({ "publicRead": { "enabled": false } }));
        assert_eq!(
            (bucket.grants[0].permissions, bucket.notes.omissions.len()),
            (Permissions::NONE, 2)
        );
    }
}

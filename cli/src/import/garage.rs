//! Reads keys and buckets through the Admin API of Garage, which Mews has, too.

use std::rc::Rc;

use mews_admin_api::call::Call;
use serde_json::{Value, json};

use super::{
    args::Garage,
    bucket_policy::ARN_PREFIX,
    inventory::{Grant, Inventory, InventoryBucket, InventoryKey, KeyStatement, Permissions},
    s3::Credentials,
    settings::{self, CORS, KINDS, LIFECYCLE, WEBSITE},
    source::ObjectSource,
};
use crate::{
    admin::{
        Client, LIST_PAGE_SIZE,
        value::{as_list, to_text},
    },
    client::{S3Bucket, S3Store, read_env},
    failure::Failure,
};

/// Actions that need the permission to read in Garage, and only some permission in Mews.
const READ_ACTIONS: [&str; 6] = [
    "s3:GetBucketAcl",
    "s3:GetBucketLocation",
    "s3:GetBucketVersioning",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
];

/// Actions that need the permission `owner` in each release of Garage.
const OWNER_ACTIONS: [&str; 6] = [
    "s3:DeleteBucket",
    "s3:DeleteBucketWebsite",
    "s3:GetBucketCORS",
    "s3:GetBucketWebsite",
    "s3:PutBucketCORS",
    "s3:PutBucketWebsite",
];

/// `mews import garage`.
pub fn read_source(args: Garage) -> Result<Inventory, Failure> {
    let common = args.common();
    let token = args.token.or_else(|| read_env("GARAGE_ADMIN_TOKEN")).ok_or_else(|| {
        Failure::usage("missing admin token of Garage. Set --token or GARAGE_ADMIN_TOKEN")
    })?;
    let client = Client::for_import_source(&args.url, token)?;
    let endpoint = args.s3.unwrap_or_else(|| client.default_s3_endpoint());
    let store = S3Store::resolve(&endpoint, "garage")?.bucket("");
    let store = Credentials::default().follow_region(store, "").map_err(|reason| {
        Failure::Failed(format!("{reason}. Set --s3 to the S3 endpoint of Garage"))
    })?;
    let (answers, failures) = fetch_readable(&client)?;
    let mut inventory = answers.to_inventory(&store);
    let mut names: Vec<_> =
        inventory.buckets.iter().flat_map(InventoryBucket::list_names).collect();
    let without_secret = answers.keys.iter().filter(|key| key["secretAccessKey"].is_null());
    let mut unreadable_keys: Vec<_> =
        without_secret.map(|key| to_text(&key["accessKeyId"])).collect();
    for UnreadableItem { call, listed, error } in failures {
        if matches!(call, Call::GetKeyInfo) {
            unreadable_keys.push(to_text(&listed["id"]));
            inventory.notes.omit(error);
        } else {
            let bucket = parse_listed_bucket(&listed);
            names.extend(bucket.list_names());
            if common.selects_bucket(&bucket) {
                inventory.notes.omit(format!("bucket {}: {error}", bucket.name()));
            }
        }
    }
    common.check_bucket_names(&names)?;
    let unreadable_keys: Rc<[String]> = unreadable_keys.into();
    for (mut bucket, info) in
        std::mem::take(&mut inventory.buckets).into_iter().zip(&answers.buckets)
    {
        bucket.unreadable_keys = Rc::clone(&unreadable_keys);
        if common.selects_bucket(&bucket)
            && let Err(reason) = read_settings(&mut bucket, info)
        {
            inventory.skip_bucket(&store, &bucket.name(), &reason)?;
        } else {
            inventory.buckets.push(bucket);
        }
    }
    let mut grants = inventory.buckets.iter().flat_map(|bucket| &bucket.grants);
    if answers.buckets.iter().any(is_garage) && grants.any(|it| it.permissions != Permissions::ALL)
    {
        inventory.notes.hint("only owners of a bucket may read or change its lifecycle rules");
    }
    Ok(inventory)
}

/// Whether an answer of `GetBucketInfo` lacks the field that only Mews has.
fn is_garage(info: &Value) -> bool {
    info["publicRead"].is_null()
}

fn read_settings(bucket: &mut InventoryBucket, info: &Value) -> Result<(), String> {
    let is_garage = is_garage(info);
    let kinds = if is_garage { &[CORS, LIFECYCLE, WEBSITE][..] } else { &KINDS };
    let access = bucket.access.as_ref().and_then(ObjectSource::as_store).cloned();
    if let Some(access) = access.filter(|_| bucket.has_owner_access) {
        settings::read_from_source(bucket, &access, kinds)?;
    } else {
        bucket.unknown_settings.extend(kinds.iter().filter(|kind| **kind != WEBSITE));
        let is_unset = |name| info.get(name).is_some_and(|rules| as_list(rules).is_empty());
        let has_routes = !as_list(&info["websiteConfig"]["routingRules"]).is_empty();
        if !(is_garage && is_unset("corsRules") && is_unset("lifecycleRules")) || has_routes {
            bucket.notes.omit(
                "cannot read its settings, such as lifecycle rules. Allow a key to read and own \
                 it, and repeat the command",
            );
        }
    }
    bucket.features.has_attributes = !is_garage;
    // Mews sends the number of tags and the lock to every key with the permission to read.
    bucket.features.hides_tags = false;
    bucket.features.hides_locks = false;
    if is_garage {
        bucket.ignore_public_acls();
        limit_partial_grants(bucket);
    } else if !bucket.knows_restrictions() {
        bucket.notes.omit("nobody gets access, because its policy is unknown");
        bucket.close_public_access();
        bucket.withhold_grants(|_| true);
    }
    Ok(())
}

/// Limits the keys that would have more access in Mews: one that only writes could list uploads, and an owner could allow
/// itself to read and write by a policy.
fn limit_partial_grants(bucket: &mut InventoryBucket) {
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
            actions.extend(read.then_some("s3:GetLifecycleConfiguration"));
            actions.extend(write.then_some("s3:PutLifecycleConfiguration"));
            add_statement("Allow", &actions);
            bucket.notes.hint(format!("key {key} gets statements of its policy instead of owner"));
            *owner = false;
        }
    }
}

/// Reads the keys and buckets from the Admin API.
pub fn fetch_responses(client: &Client) -> Result<AdminResponses, Failure> {
    let (answers, failures) = fetch_readable(client)?;
    failures.into_iter().next().map_or(Ok(answers), |first| Err(Failure::Failed(first.error)))
}

struct UnreadableItem {
    call: Call,
    /// Its entry in `ListKeys` or `ListBuckets`.
    listed: Value,
    error: String,
}

/// An entry of `ListBuckets` has only the names.
fn parse_listed_bucket(listed: &Value) -> InventoryBucket {
    let to_grant = |local: &Value| Grant {
        key: to_text(&local["accessKeyId"]),
        aliases: vec![to_text(&local["alias"])],
        ..Grant::default()
    };
    InventoryBucket {
        id: to_text(&listed["id"]),
        aliases: to_strings(&listed["globalAliases"]),
        grants: as_list(&listed["localAliases"]).iter().map(to_grant).collect(),
        ..InventoryBucket::default()
    }
}

/// Also returns the errors that the API has answered for single keys and buckets.
fn fetch_readable(client: &Client) -> Result<(AdminResponses, Vec<UnreadableItem>), Failure> {
    let mut failures = Vec::new();
    let mut fetch_all = |noun: &str, list, call, more: &[(&str, &str)]| {
        let mut answers = Vec::new();
        for item in as_list(&client.send_for_pages(list, LIST_PAGE_SIZE)?) {
            let id = to_text(&item["id"]);
            let response = client.get_response(call, &[&[("id", &*id)], more].concat())?;
            match client.parse_response(&response) {
                Ok(answer) => answers.push(answer),
                Err(failure) => failures.push(UnreadableItem {
                    call,
                    listed: item.clone(),
                    error: format!("cannot read {noun} {id}: {failure}"),
                }),
            }
        }
        Ok::<_, Failure>(answers)
    };
    let keys = fetch_all("key", Call::ListKeys, Call::GetKeyInfo, &[("showSecretKey", "true")])?;
    let buckets = fetch_all("bucket", Call::ListBuckets, Call::GetBucketInfo, &[])?;
    Ok((AdminResponses { keys, buckets }, failures))
}

/// The answers of `GetKeyInfo` and `GetBucketInfo`.
#[derive(Default)]
pub struct AdminResponses {
    pub keys: Vec<Value>,
    pub buckets: Vec<Value>,
}

impl AdminResponses {
    /// `store` is the S3 API.
    pub fn to_inventory(&self, store: &S3Store) -> Inventory {
        let mut inventory = Inventory { is_complete: true, ..Inventory::default() };
        for key in &self.keys {
            if key["secretAccessKey"].is_null() {
                let reason = "the token may not read its secret";
                inventory.notes.omit(format!("key {}: {reason}", format_id_and_name(key)));
            } else {
                inventory.keys.push(parse_key(key));
            }
        }
        inventory.buckets = self.buckets.iter().map(|it| self.parse_bucket(it, store)).collect();
        inventory
    }

    fn parse_bucket(&self, info: &Value, store: &S3Store) -> InventoryBucket {
        let public = &info["publicRead"];
        let mut bucket = InventoryBucket {
            id: to_text(&info["id"]),
            aliases: to_strings(&info["globalAliases"]),
            grants: as_list(&info["keys"]).iter().map(parse_grant).collect(),
            max_size: info["quotas"]["maxSize"].as_u64(),
            max_objects: info["quotas"]["maxObjects"].as_u64(),
            objects: info["objects"].as_u64(),
            public_prefixes: (public["enabled"] == true).then(|| to_strings(&public["prefixes"])),
            ..InventoryBucket::default()
        };
        bucket.replace_setting(WEBSITE, settings::website_from_config(&info["websiteConfig"]));
        if let Some((access, is_owner)) = self.find_access(&bucket, store) {
            bucket.access = Some(ObjectSource::Store(access.into()));
            bucket.has_owner_access = is_owner;
        }
        bucket
    }

    /// A key that may read the bucket, and whether it is an owner. Owners come first, because they may read the settings.
    fn find_access(&self, bucket: &InventoryBucket, store: &S3Store) -> Option<(S3Bucket, bool)> {
        let usable = |grant: &&Grant| grant.permissions.read;
        let mut grants: Vec<&Grant> = bucket.grants.iter().filter(usable).collect();
        grants.sort_by_key(|grant| !grant.permissions.owner);
        grants.into_iter().find_map(|grant| {
            let key = self
                .keys
                .iter()
                .find(|key| key["accessKeyId"] == grant.key.as_str() && key["expired"] != true)?;
            let secret = key["secretAccessKey"].as_str()?;
            // A key's local alias for another bucket hides the global alias.
            let hidden = |name: &&String| {
                as_list(&key["buckets"]).iter().any(|other| {
                    other["id"] != bucket.id.as_str()
                        && to_strings(&other["localAliases"]).contains(name)
                })
            };
            let shared = bucket.aliases.iter().filter(|name| !hidden(name));
            let name = grant.aliases.iter().chain(shared).next()?;
            Some((store.with_key(&grant.key, secret).bucket(name), grant.permissions.owner))
        })
    }
}

fn format_id_and_name(key: &Value) -> String {
    format!("{} ({})", to_text(&key["accessKeyId"]), to_text(&key["name"]))
}

fn parse_key(key: &Value) -> InventoryKey {
    InventoryKey {
        id: to_text(&key["accessKeyId"]),
        name: to_text(&key["name"]),
        secret: to_text(&key["secretAccessKey"]),
        creates_buckets: key["permissions"]["createBucket"] == true,
        quotas: (key["quotas"]["maxSize"].as_u64(), key["quotas"]["maxObjects"].as_u64()),
        expiration: key["expiration"].as_str().map(str::to_owned),
        disabled_reason: (key["expired"] == true).then(|| "it has expired".to_owned()),
        ..InventoryKey::default()
    }
}

fn parse_permissions(flags: &Value) -> Permissions {
    Permissions {
        read: flags["read"] == true,
        write: flags["write"] == true,
        owner: flags["owner"] == true,
    }
}

fn parse_grant(key: &Value) -> Grant {
    let prefix = |part: &Value| {
        (to_text(&part["prefix"]), Permissions { owner: false, ..parse_permissions(part) })
    };
    Grant {
        key: to_text(&key["accessKeyId"]),
        permissions: parse_permissions(&key["permissions"]),
        prefixes: as_list(&key["prefixes"]).iter().map(prefix).collect(),
        aliases: to_strings(&key["bucketLocalAliases"]),
    }
}

fn to_strings(value: &Value) -> Vec<String> {
    as_list(value).iter().map(to_text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::settings::{ACCESS_BLOCK, POLICY};

    fn read_bucket(info: &Value) -> InventoryBucket {
        let permissions = Permissions { read: false, ..Permissions::ALL };
        let writer = Grant { permissions, ..Grant::full("writer") };
        let aliases = vec!["app".to_owned()];
        let grants = vec![writer];
        let mut bucket = InventoryBucket { aliases, grants, ..InventoryBucket::default() };
        read_settings(&mut bucket, info).expect("no request is needed");
        bucket.finish_policy(&["writer"]);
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
    fn unreadable_policy_of_mews_withholds_all_permissions() {
        let bucket = read_bucket(&json!({ "publicRead": { "enabled": false } }));
        assert_eq!(
            (bucket.grants[0].permissions, bucket.notes.omissions.len()),
            (Permissions::NONE, 2)
        );
    }
}

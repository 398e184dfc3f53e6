//! `mews import minio`: reads the buckets of MinIO, and its users, service accounts, policies and
//! quotas.
//!
//! The users come from MinIO's *IAM export*, as for `mc admin cluster iam export`: a ZIP archive of
//! JSON files that has all secrets. Each user and each service account becomes an access key.
//!
//! MinIO attaches policies to users, whereas Mews attaches them to buckets. So an access key that
//! may do everything in a bucket gets all permissions there. Any other access key gets statements
//! in the bucket's policy.

mod actions;
mod policy;
mod rules;
mod statement;
mod zip;

use std::{collections::BTreeMap, fmt};

use mews_base::date;
use policy::{SourcePolicy, translate_policies};
use serde_json::Value;
use statement::Sender;

use super::{
    args::Minio,
    leading_slash::deny_leading_slashes,
    minio_defaults::apply_defaults,
    store::{Credentials, add_own_key, find_address, list_buckets, skip_bucket},
};
use crate::{
    admin::value::{as_list, format_time, object_fields, to_text},
    client::{S3Connection, S3Request, S3Store, uri_encode, wall_clock},
    failure::Failure,
    transfer::{
        model::{
            census::HiddenKeys,
            grant::Grant,
            inventory::{Inventory, InventoryKey, KeyStatement, SourceBucket},
            notes::Notes,
            options::TransferOptions,
            setting::{ACL, POLICY, list_imported_kinds},
            source::ObjectSource,
            statement::{is_for_everybody, list_texts, list_values},
        },
        read::settings::read_from_source,
    },
};

/// Reads the selected buckets and all users. Without an administrator's key, only the buckets are
/// read.
pub fn read_source(args: Minio, options: &TransferOptions) -> Result<Inventory, Failure> {
    let key = Credentials::find(args.access_key, args.secret_key, None, args.import_key)?;
    let store = key.open_store(&args.url, None)?;
    let names = list_buckets(&store)?;
    options.check_bucket_names(&names)?;
    let mut inventory = Inventory { address: find_address(&store), ..Inventory::default() };
    let info = fetch_server_info(&store, &mut inventory.notes);
    for name in &names {
        if !options.selects_name(name) {
            inventory.other_buckets.push(name_bucket(name, &info));
            continue;
        }
        match read_bucket(&store, name, &info) {
            Ok(bucket) => inventory.buckets.push(bucket),
            Err(reason) => {
                skip_bucket(&mut inventory, &store, name, &reason)?;
                inventory.other_buckets.push(name_bucket(name, &info));
            }
        }
    }
    add_key_counts(&store, &info, &mut inventory);
    match fetch_iam_export(&store) {
        Ok(users) => {
            for bucket in &mut inventory.buckets {
                match fetch_quota(&store, &bucket.name()) {
                    Ok(quota) => bucket.max_size = quota,
                    Err(error) => {
                        bucket.notes.report_omission(format!("cannot read its quota: {error}"))
                    }
                }
            }
            users.add_to_inventory(&mut inventory, &key.id, &names);
            enable_metadata_listings(&mut inventory, &key.id);
        }
        Err(error) => {
            let advice = match error {
                MinioError::Forbidden(_) => ". Use the key of an administrator",
                MinioError::Other(_) => "",
            };
            let what = "users, service accounts and quotas are not imported";
            inventory.notes.report_omission(format!("{what}: {error}{advice}"));
        }
    }
    inventory.buckets.iter_mut().for_each(deny_leading_slashes);
    // The IAM export has all users except root. So if the import's own access key is missing from
    // the inventory, it is usually that of root, which only `--import-key` imports.
    if !inventory.keys.iter().any(|each| each.id == key.id) {
        if args.import_key {
            add_own_key(&mut inventory, &key);
        } else {
            let id = &key.id;
            inventory.notes.hint(format!("key {id}: not imported. To import it, add --import-key"));
        }
    }
    Ok(inventory)
}

/// Lets the import take metadata and tags from the listings of each bucket in which its `key` may
/// do everything. For any other key, MinIO may leave tags out of a listing without saying so.
fn enable_metadata_listings(inventory: &mut Inventory, key: &str) {
    // The IAM export has all users except root.
    let is_root = inventory.keys.iter().all(|each| each.id != key);
    for bucket in &mut inventory.buckets {
        if is_root || bucket.find_grant(key).is_some() {
            bucket.features.lists_metadata = true;
            bucket.features.hides_locks = false;
        }
    }
}

/// Fetches MinIO's description of the server, which has its environment variables. Returns null,
/// with a note, if that fails. Also notes each domain for virtual hosts, which only the nodes'
/// options can set.
fn fetch_server_info(store: &S3Store, notes: &mut Notes) -> Value {
    let answer = call_admin_api(store, "info", "");
    let info = answer.and_then(|it| parse_json(&it));
    let info = info.unwrap_or_else(|error| {
        if matches!(error, MinioError::Forbidden(_)) {
            notes.hint(
                "the key lacks admin:ServerInfo, so the import assumes that \
                 MINIO_KMS_AUTO_ENCRYPTION is off, and leaves out the origins in \
                 MINIO_API_CORS_ALLOW_ORIGIN",
            );
        } else {
            notes.report_omission(format!(
                "cannot read whether MinIO encrypts all uploads: {error}"
            ));
        }
        Value::Null
    });
    for domain in list_texts(&info["domain"]) {
        notes.hint(format!("MinIO serves BUCKET.{domain}. For that, set root_domain in [s3_api]"));
    }
    info
}

/// A bucket with only its name and its ID. MinIO has an ID for the whole server, in `info`.
fn name_bucket(name: &str, info: &Value) -> SourceBucket {
    let deployment = info["deploymentID"].as_str().filter(|id| !id.is_empty());
    let origin_id = deployment.map(|id| format!("{id}/{name}"));
    SourceBucket { aliases: vec![name.to_owned()], origin_id, ..SourceBucket::default() }
}

/// Reads the settings of one bucket. `info` is the description of the server. MinIO has no real
/// ACLs.
fn read_bucket(store: &S3Store, name: &str, info: &Value) -> Result<SourceBucket, String> {
    let s3_bucket = store.bucket(name);
    let mut bucket = name_bucket(name, info);
    let kinds: Vec<_> = list_imported_kinds().into_iter().filter(|kind| *kind != ACL).collect();
    read_from_source(&mut bucket, &s3_bucket, &kinds)?;
    apply_defaults(&mut bucket, &s3_bucket, info);
    // MinIO tells the number of an object's tags in each HEAD response, so no further request is
    // needed.
    bucket.features.hides_tags = false;
    bucket.object_source = Some(ObjectSource::Store(s3_bucket.into()));
    bucket.has_owner_access = true;
    bucket.ignore_public_acls();
    convert_bucket_policy(&mut bucket);
    Ok(bucket)
}

/// Replaces the policy of a bucket by statements for unsigned requests. MinIO applies a bucket's
/// policy only to those. In Mews, the same policy would also give access to each key.
fn convert_bucket_policy(bucket: &mut SourceBucket) {
    let Some(document) = bucket.find_setting(POLICY) else { return };
    let policy = serde_json::from_str::<Value>(document);
    bucket.replace_setting(POLICY, None);
    let Some(mut policy) = policy.ok().filter(Value::is_object) else {
        return bucket.notes.report_omission("policy: not imported, because it is no JSON object");
    };
    let is_for_all = |statement: &&Value| is_for_everybody(statement);
    policy["Statement"] =
        list_values(&policy["Statement"]).iter().filter(is_for_all).cloned().collect();
    let mut notes = Notes::default();
    let policy = SourcePolicy::parse(&[&policy], Sender::Anonymous, &mut notes);
    let is_anonymous = true;
    let rights = translate_policies(&[policy], &bucket.name(), is_anonymous);
    if !rights.is_exact {
        notes.report_omission("anonymous clients may list fewer versions than at the source");
    }
    if !rights.statements.is_empty() {
        notes.hint("unsigned requests can neither copy objects nor manage the policy");
    }
    bucket.notes.append("policy", &notes);
    let statements = rights.statements.into_iter();
    bucket.statements.extend(statements.map(|statement| KeyStatement { key: None, statement }));
}

/// Why a call of MinIO's admin API has failed.
enum MinioError {
    /// The key may not make this call.
    Forbidden(String),
    Other(String),
}

impl fmt::Display for MinioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Forbidden(reason) | Self::Other(reason)) = self;
        f.write_str(reason)
    }
}

fn parse_json(text: &[u8]) -> Result<Value, MinioError> {
    serde_json::from_slice(text).map_err(|error| MinioError::Other(error.to_string()))
}

/// Sends a GET to MinIO's admin API. Such a request is signed like one for an object in the bucket
/// `minio`.
fn call_admin_api(store: &S3Store, path: &str, query: &str) -> Result<Vec<u8>, MinioError> {
    let path = format!("admin/v3/{path}");
    let request = S3Request::object("GET", &path).query(query);
    let answer = smol::block_on(S3Connection::new(store).send(&store.bucket("minio"), &request));
    let answer = answer.map_err(MinioError::Other)?;
    match answer.status {
        200..300 => Ok(answer.body),
        403 => Err(MinioError::Forbidden(answer.error_text())),
        _ => Err(MinioError::Other(answer.error_text())),
    }
}

/// The quota of a bucket in bytes. Its field is `size` or `quota`, depending on the release; 0
/// means none.
fn fetch_quota(store: &S3Store, bucket: &str) -> Result<Option<u64>, MinioError> {
    let query = format!("bucket={}", uri_encode(bucket, false));
    let answer = call_admin_api(store, "get-bucket-quota", &query)?;
    let quota = parse_json(&answer)?;
    Ok(["size", "quota"].iter().find_map(|name| quota[name].as_u64().filter(|bytes| *bytes > 0)))
}

/// Gives each bucket MinIO's own count of its keys. `info` is the description of the server.
fn add_key_counts(store: &S3Store, info: &Value, inventory: &mut Inventory) {
    let drives: usize =
        as_list(&info["servers"]).iter().map(|it| as_list(&it["drives"]).len()).sum();
    let usage = match drives {
        0 => Err("the number of its drives is unknown".to_owned()),
        1 => call_admin_api(store, "datausageinfo", "")
            .and_then(|answer| parse_json(&answer))
            .map_err(|error| format!("its count cannot be read ({error})")),
        // Its scanner then skips the folders below an object, too.
        _ => Err("its count omits them if it has several drives".to_owned()),
    };
    for bucket in &mut inventory.buckets {
        bucket.hidden_keys = match &usage {
            Ok(usage) => match usage["bucketsUsageInfo"][bucket.name()]["objectsCount"].as_u64() {
                Some(keys) => {
                    let time = format_time(usage["lastUpdate"].as_str().unwrap_or_default());
                    HiddenKeys::Counted { keys, time }
                }
                None => HiddenKeys::Uncounted("it has not counted the keys yet".to_owned()),
            },
            Err(reason) => HiddenKeys::Uncounted(reason.clone()),
        };
    }
}

/// Downloads and unpacks the export of all users, groups and policies.
fn fetch_iam_export(store: &S3Store) -> Result<IamExport, MinioError> {
    let archive = call_admin_api(store, "export-iam", "")?;
    let files = zip::read(&archive).map_err(MinioError::Other)?;
    let files = files.into_iter().map(|(name, content)| {
        let name = name.rsplit('/').next().unwrap_or_default().to_owned();
        parse_json(&content).map(|content| (name, content))
    });
    Ok(IamExport(files.collect::<Result<_, _>>()?))
}

/// The JSON files of the IAM export, by their names without the folder, such as `users.json`.
pub struct IamExport(pub BTreeMap<String, Value>);

impl IamExport {
    /// The content of a file; null if the export lacks it.
    fn file(&self, name: &str) -> &Value {
        self.0.get(name).unwrap_or(&Value::Null)
    }

    /// Adds all users and service accounts as keys, with their access to the inventory's buckets.
    /// `admin` is the ID of the key that has made the export. `buckets` has the names of all
    /// buckets of MinIO, also of those that are not imported.
    pub fn add_to_inventory(&self, inventory: &mut Inventory, admin: &str, buckets: &[String]) {
        inventory.is_complete = true;
        for (name, user) in object_fields(self.file("users.json")) {
            let mut key = InventoryKey {
                id: name.clone(),
                name: name.clone(),
                secret: to_text(&user["secretKey"]),
                disabled_reason: self.find_disabled_reason(&name),
                ..InventoryKey::default()
            };
            let documents = self.list_policies(&name);
            let policy = SourcePolicy::parse(&documents, Sender::User(&name), &mut key.notes);
            add_key(inventory, key, &[policy], buckets);
        }
        for (id, account) in object_fields(self.file("svcaccts.json")) {
            let (key, policies) = self.read_service_account(id, &account, admin);
            add_key(inventory, key, &policies, buckets);
        }
        if !object_fields(self.file("stsuser_mappings.json")).is_empty() {
            let note = "users of LDAP and OpenID are not imported, because they have no secrets";
            inventory.notes.report_omission(note);
        }
        let mut statements = inventory.buckets.iter().flat_map(|bucket| &bucket.statements);
        if statements.any(|it| it.key.is_some()) {
            inventory.notes.hint(
                "a key with less than s3:* for a bucket does not see it in ListBuckets, and needs \
                 s3:PutObjectTagging for uploads with tags",
            );
        }
        if !inventory.keys.is_empty() {
            inventory.notes.hint("keys get no access to buckets that others create later");
        }
    }

    /// The name and the description of each group that a user is a member of.
    fn list_groups<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a String, &'a Value)> {
        let groups = self.file("groups.json").as_object().into_iter().flatten();
        groups.filter(move |(_, group)| as_list(&group["members"]).iter().any(|it| it == user))
    }

    /// Why MinIO refuses all requests of a user: the user is disabled, or is in a disabled group.
    /// Such a group locks its members out, whatever their other policies allow.
    fn find_disabled_reason(&self, user: &str) -> Option<String> {
        if self.file("users.json")[user]["status"] == "disabled" {
            return Some(format!("user {user} is disabled"));
        }
        let (group, _) = self.list_groups(user).find(|(_, group)| group["status"] == "disabled")?;
        Some(format!("user {user} is in the disabled group {group}"))
    }

    /// The documents of all policies that are attached to a user, or to one of the user's groups.
    fn list_policies(&self, user: &str) -> Vec<&Value> {
        let groups = self.list_groups(user);
        let of_groups = groups.map(|(name, _)| &self.file("group_mappings.json")[name]["policy"]);
        let own = &self.file("user_mappings.json")[user]["policy"];
        let names = of_groups.chain([own]).filter_map(Value::as_str);
        let names = names.flat_map(|names| names.split(',')).map(str::trim);
        names.map(|name| &self.file("policies.json")[name]).collect()
    }

    /// Converts a service account: a further key of a user, its *parent*. Returns the key, and the
    /// policies that must all allow a request: those of the parent, and the account's own policy if
    /// it has one.
    fn read_service_account(
        &self,
        id: String,
        account: &Value,
        admin: &str,
    ) -> (InventoryKey, Vec<SourcePolicy>) {
        let parent = to_text(&account["parent"]);
        // For an account that never expires, MinIO writes a date in 1970 or in the year 1.
        let expiration = account["expiration"].as_str().filter(|at| *at > "1971");
        let end = expiration.and_then(|at| date::parse_iso8601(at.as_bytes()));
        let disabled_reason = if account["status"] == "off" {
            Some("it is disabled".to_owned())
        } else if end.is_some_and(|end| end <= wall_clock()) {
            Some("it has expired".to_owned())
        } else {
            self.find_disabled_reason(&parent)
        };
        let name = account["name"].as_str().filter(|name| !name.is_empty());
        let mut key = InventoryKey {
            // Keys have no parents, so only the name tells whose account this is.
            name: format!("{parent}/{}", name.unwrap_or(&id)),
            id,
            secret: to_text(&account["secretKey"]),
            expiration: expiration.map(str::to_owned),
            disabled_reason,
            ..InventoryKey::default()
        };
        let sender = Sender::ServiceAccount(&parent);
        let is_user = !self.file("users.json")[&parent].is_null();
        // A parent that is no listed user, but has made this export, is the root user. Root may do
        // everything.
        let mut policies = vec![if !is_user && parent == admin {
            SourcePolicy::unlimited()
        } else if is_user {
            SourcePolicy::parse(&self.list_policies(&parent), sender, &mut key.notes)
        } else {
            key.notes.report_omission(format!(
                "no access, because the policies of {parent} are unknown. If that is the root \
                 user, import with its key"
            ));
            SourcePolicy::parse(&[], sender, &mut key.notes)
        }];
        let own = &account["sessionPolicy"];
        // An account without its own policy has an empty document. With a `Version`, the document
        // is a real policy, even if it allows nothing.
        let has_version = own["Version"].as_str().is_some_and(|version| !version.is_empty());
        if has_version || !list_values(&own["Statement"]).is_empty() {
            policies.push(SourcePolicy::parse(&[own], sender, &mut key.notes));
        }
        (key, policies)
    }
}

/// Adds a key to the inventory, and gives it access to each bucket as far as all `policies` allow
/// that. `buckets` has the names of all buckets of MinIO.
fn add_key(
    inventory: &mut Inventory,
    mut key: InventoryKey,
    policies: &[SourcePolicy],
    buckets: &[String],
) {
    if key.disabled_reason.is_some() {
        return inventory.keys.push(InventoryKey { notes: Notes::default(), ..key });
    }
    key.creates_buckets = policies.iter().all(|policy| policy.owns_new_buckets(buckets));
    if !key.creates_buckets && policies.iter().all(|policy| policy.may_create_buckets(buckets)) {
        key.notes.report_omission(
            "it may not create buckets, because it would own them without its limits",
        );
    }
    for bucket in &mut inventory.buckets {
        let is_anonymous = false;
        let rights = translate_policies(policies, &bucket.name(), is_anonymous);
        if !rights.is_exact {
            let id = &key.id;
            bucket.notes.report_omission(format!(
                "key {id} gets less access: its policies cannot be combined"
            ));
        }
        if rights.is_unlimited {
            bucket.grants.push(Grant::full(&key.id));
        } else if key.id.contains(['*', '?']) && !rights.statements.is_empty() {
            key.notes
                .report_omission("no limited access, because a bucket policy cannot name this ID");
        } else {
            let statement = |statement| KeyStatement { key: Some(key.id.clone()), statement };
            bucket.statements.extend(rights.statements.into_iter().map(statement));
        }
    }
    inventory.keys.push(key);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::transfer::plan::policy::finish_policy;

    fn bucket_named(name: &str) -> SourceBucket {
        SourceBucket { aliases: vec![name.to_owned()], ..SourceBucket::default() }
    }

    #[test]
    fn disabled_users_and_groups_pass_no_access_on() {
        let all = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" });
        let user = |status| json!({ "secretKey": "a-secret", "status": status });
        let account = |parent| json!({ "secretKey": "a-secret", "parent": parent, "status": "on" });
        let mapping = json!({ "policy": "all" });
        let files = [
            (
                "users.json",
                json!({ "former": user("disabled"), "member": user("enabled"), "other": user("enabled") }),
            ),
            ("groups.json", json!({ "staff": { "status": "disabled", "members": ["member"] } })),
            ("policies.json", json!({ "all": { "Statement": all } })),
            (
                "user_mappings.json",
                json!({ "former": mapping, "member": mapping, "other": mapping }),
            ),
            (
                "svcaccts.json",
                json!({ "of-former": account("former"), "of-member": account("member"), "of-other": account("other") }),
            ),
        ];
        let mut inventory = Inventory { buckets: vec![bucket_named("app")], ..Default::default() };
        let files = files.map(|(name, content)| (name.to_owned(), content));
        IamExport(files.into()).add_to_inventory(&mut inventory, "root", &["app".to_owned()]);
        assert_eq!(inventory.buckets[0].grants, ["other", "of-other"].map(Grant::full));
        let enabled = inventory.keys.iter().filter(|key| key.disabled_reason.is_none());
        assert!(enabled.map(|key| &key.id).eq(["other", "of-other"]));
    }

    #[test]
    fn bucket_policy_applies_only_to_unsigned_requests() {
        let statement = |principal| {
            json!({
                "Effect": "Allow", "Principal": { "AWS": [principal] },
                "Action": ["s3:GetObject"], "Resource": [format!("arn:aws:s3:::app/{principal}")],
            })
        };
        let mut bucket = bucket_named("app");
        let policy = json!({ "Statement": [statement("*"), statement("arn:aws:iam:::user/bob")] });
        bucket.replace_setting(POLICY, Some(policy.to_string()));
        convert_bucket_policy(&mut bucket);
        finish_policy(&mut bucket, &["bob"]);
        let policy = bucket.find_setting(POLICY).expect("a policy");
        assert!(policy.contains(r#""Condition":{"Null":{"aws:username":"true"}}"#), "{policy}");
        assert!(!policy.contains("bob"), "{policy}");
    }

    #[test]
    fn listings_replace_requests_only_for_a_key_that_may_read_all_tags() {
        for (key, lists_metadata) in [("root", true), ("full", true), ("limited", false)] {
            let keys =
                ["full", "limited"].map(|id| InventoryKey { id: id.into(), ..Default::default() });
            let bucket = SourceBucket { grants: vec![Grant::full("full")], ..bucket_named("app") };
            let mut inventory =
                Inventory { keys: keys.into(), buckets: vec![bucket], ..Default::default() };
            enable_metadata_listings(&mut inventory, key);
            assert_eq!(inventory.buckets[0].features.lists_metadata, lists_metadata, "{key}");
        }
    }
}

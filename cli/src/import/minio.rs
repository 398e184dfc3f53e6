//! Reads users, service accounts, policies and quotas of MinIO.
//!
//! MinIO exports them for `mc admin cluster iam export`: a ZIP archive of JSON files, with the secrets of all users.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    args::Minio,
    inventory::{Grant, Inventory, InventoryBucket, InventoryKey},
    policy, s3,
    settings::{POLICY, Setting},
    zip,
};
use crate::{
    admin::value::{as_list, object_fields, to_text},
    client::{S3Connection, S3Request, S3Store},
    failure::Failure,
};

/// `mews import minio`.
pub fn read_source(args: Minio) -> Result<Inventory, Failure> {
    let (id, secret) =
        s3::find_credentials(args.access_key.as_deref(), args.secret_key.as_deref())?;
    let store = s3::open_store(&args.url, &id, &secret, None)?;
    let mut inventory = Inventory::default();
    for name in s3::list_buckets(&store)? {
        inventory.add_bucket(name, &store);
    }
    let settings = inventory.buckets.iter_mut().flat_map(|bucket| &mut bucket.settings);
    for policy in settings.filter(|setting| setting.kind == POLICY) {
        policy.document = policy::convert_bucket_policy(&policy.document);
    }
    match fetch_iam_export(&store) {
        Ok(users) => {
            for bucket in &mut inventory.buckets {
                bucket.max_size = fetch_quota(&store, &bucket.name()).map_err(Failure::Failed)?;
            }
            users.add_to_inventory(&mut inventory, &id);
        }
        Err(reason) => inventory.notes.push(format!(
            "users, service accounts and quotas are not imported: {reason}. Use the key of an administrator"
        )),
    }
    if args.import_key {
        inventory.keys.retain(|key| key.id != id);
        inventory.buckets.iter_mut().for_each(|it| it.grants.retain(|grant| grant.key != id));
        inventory.add_key(&id, &secret);
    } else if !inventory.keys.iter().any(|key| key.id == id) {
        inventory.notes.push(format!("key {id}: not imported. To import it, add --import-key"));
    }
    Ok(inventory)
}

/// Calls the admin API.
fn call_admin_api(store: &S3Store, path: &str, query: &str) -> Result<Vec<u8>, String> {
    let path = format!("admin/v3/{path}");
    let request = S3Request::object("GET", &path).query(query);
    let answer = smol::block_on(S3Connection::new(store).send(&store.bucket("minio"), &request))?;
    Ok(answer.require_success()?.body)
}

/// The quota of a bucket in bytes.
fn fetch_quota(store: &S3Store, bucket: &str) -> Result<Option<u64>, String> {
    let answer = call_admin_api(store, "get-bucket-quota", &format!("bucket={bucket}"))?;
    let quota: Value = serde_json::from_slice(&answer).map_err(|error| error.to_string())?;
    Ok(quota["quota"].as_u64().filter(|quota| *quota > 0))
}

fn fetch_iam_export(store: &S3Store) -> Result<IamExport, String> {
    let files = zip::read(&call_admin_api(store, "export-iam", "")?)?;
    let files = files.into_iter().map(|(name, content)| {
        let name = name.rsplit('/').next().unwrap_or_default().to_owned();
        let content = serde_json::from_slice(&content);
        content.map(|content| (name, content)).map_err(|error| error.to_string())
    });
    Ok(IamExport(files.collect::<Result<_, _>>()?))
}

/// The exported files, by their names.
pub struct IamExport(pub BTreeMap<String, Value>);

impl IamExport {
    fn file(&self, name: &str) -> &Value {
        self.0.get(name).unwrap_or(&Value::Null)
    }

    /// Adds the users with their permissions. `admin` is the key of the export.
    pub fn add_to_inventory(&self, inventory: &mut Inventory, admin: &str) {
        let buckets: Vec<String> = inventory.buckets.iter().map(InventoryBucket::name).collect();
        let limited = inventory.buckets.iter().filter(|it| policy::has_deny(&list_statements(it)));
        let limited: BTreeSet<String> = limited.map(InventoryBucket::name).collect();
        for (name, user) in object_fields(self.file("users.json")) {
            if user["status"] == "disabled" {
                inventory.notes.push(format!("key {name}: disabled"));
                continue;
            }
            let mapped = policy::map_user_policies(&name, &self.list_policies(&name), &buckets);
            let key = InventoryKey {
                id: name.clone(),
                name,
                secret: to_text(&user["secretKey"]),
                creates_buckets: mapped.creates_buckets,
                expiration: None,
            };
            add_key(inventory, key, mapped, &limited);
        }
        for (id, account) in object_fields(self.file("svcaccts.json")) {
            if account["status"] == "off" {
                inventory.notes.push(format!("key {id}: disabled"));
                continue;
            }
            let mapped = self.map_service_account(&id, &account, &buckets, admin);
            let expiration = account["expiration"].as_str().filter(|at| !at.starts_with("1970"));
            let name = account["name"].as_str().filter(|name| !name.is_empty());
            let key = InventoryKey {
                name: name.unwrap_or(&id).to_owned(),
                id,
                secret: to_text(&account["secretKey"]),
                creates_buckets: mapped.creates_buckets,
                expiration: expiration.map(str::to_owned),
            };
            add_key(inventory, key, mapped, &limited);
        }
        if !object_fields(self.file("stsuser_mappings.json")).is_empty() {
            let note = "users of LDAP and OpenID are not imported, because they have no secrets";
            inventory.notes.push(note.to_owned());
        }
    }

    /// The policies of a user, also those of groups.
    fn list_policies(&self, user: &str) -> Vec<Value> {
        let groups = object_fields(self.file("groups.json"));
        let is_in = |group: &Value| {
            group["status"] != "disabled" && as_list(&group["members"]).iter().any(|it| it == user)
        };
        let groups = groups.iter().filter(|(_, group)| is_in(group));
        let of_groups = groups.map(|(name, _)| &self.file("group_mappings.json")[name]["policy"]);
        let own = &self.file("user_mappings.json")[user]["policy"];
        let names = of_groups.chain([own]).filter_map(Value::as_str);
        let names = names.flat_map(|names| names.split(',')).map(str::trim);
        let found = names.map(|name| &self.file("policies.json")[name]).filter(|it| !it.is_null());
        found.map(|policy| substitute_username(policy, user)).collect()
    }

    /// The permissions of a service account: those of its parent, which a policy of its own may limit.
    fn map_service_account(
        &self,
        id: &str,
        account: &Value,
        buckets: &[String],
        admin: &str,
    ) -> policy::MappedPolicy {
        let parent = to_text(&account["parent"]);
        let is_user = !self.file("users.json")[&parent].is_null();
        // The root user is not among the users, and may do everything.
        let parents = match is_user {
            true => self.list_policies(&parent),
            false if parent == admin => vec![json!({ "Statement": {
                "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*",
            } })],
            false => Vec::new(),
        };
        let parents = policy::map_user_policies(id, &parents, buckets);
        if account["sessionPolicy"].is_null() {
            return parents;
        }
        let own = [substitute_username(&account["sessionPolicy"], &parent)];
        let mut own = policy::map_user_policies(id, &own, buckets);
        // Both policies must allow a request. The account's policy suffices only if the parent's is unlimited.
        own.creates_buckets &= parents.creates_buckets;
        for bucket in buckets {
            let is_free =
                parents.owned.contains(bucket) && !parents.statements.contains_key(bucket);
            let has = own.owned.contains(bucket) || own.statements.contains_key(bucket);
            if !is_free && has {
                own.owned.remove(bucket);
                own.statements.remove(bucket);
                own.notes.insert(format!(
                    "no access to {bucket}, because both its own policy and that of {parent} limit it"
                ));
            }
        }
        own
    }
}

/// In Mews, a service account does not have its parent's name, so the variable is replaced here.
fn substitute_username(policy: &Value, user: &str) -> Value {
    let user = json!(user).to_string();
    let text = policy.to_string().replace("${aws:username}", user.trim_matches('"'));
    serde_json::from_str(&text).unwrap_or_default()
}

/// Adds a key with its permissions and its statements in the policies of buckets. The policies of `limited` buckets deny
/// something already.
fn add_key(
    inventory: &mut Inventory,
    key: InventoryKey,
    mut mapped: policy::MappedPolicy,
    limited: &BTreeSet<String>,
) {
    for note in mapped.notes {
        inventory.notes.push(format!("key {}: {note}", key.id));
    }
    for bucket in &mut inventory.buckets {
        let name = bucket.name();
        let mut statements = mapped.statements.remove(&name).unwrap_or_default();
        if mapped.owned.contains(&name) {
            if limited.contains(&name) || policy::has_deny(&statements) {
                statements.push(policy::full_access(&key.id, &name));
            } else {
                let (key, permissions) = (key.id.clone(), [true; 3]);
                bucket.grants.push(Grant { key, permissions, ..Grant::default() });
            }
        }
        if !statements.is_empty() {
            append_statements(&mut bucket.settings, &statements);
        }
    }
    inventory.keys.push(key);
}

/// The statements in the policy of a bucket.
fn list_statements(bucket: &InventoryBucket) -> Vec<Value> {
    let policy = bucket.settings.iter().find(|setting| setting.kind == POLICY);
    let policy = policy.and_then(|policy| serde_json::from_str::<Value>(&policy.document).ok());
    policy.map(|policy| as_list(&policy["Statement"]).to_vec()).unwrap_or_default()
}

/// Adds statements to the policy of a bucket.
fn append_statements(settings: &mut Vec<Setting>, statements: &[Value]) {
    let there = settings.iter().position(|setting| setting.kind == POLICY);
    let old = there.map(|at| settings.remove(at).document).unwrap_or_default();
    let mut policy: Value = serde_json::from_str(&old)
        .unwrap_or_else(|_| json!({ "Version": "2012-10-17", "Statement": [] }));
    if let Some(list) = policy["Statement"].as_array_mut() {
        list.extend_from_slice(statements);
    }
    settings.push(Setting { kind: POLICY, document: policy.to_string() });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user with all permissions, except for a deletion.
    fn import_bucket(own: &[Setting]) -> InventoryBucket {
        let all = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" });
        let deny = json!({
            "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::logs/*",
        });
        let statements = if own.is_empty() { json!([all, deny]) } else { json!([all]) };
        let files = [
            ("users.json", json!({ "eve": { "secretKey": "secret-of-eve" } })),
            ("policies.json", json!({ "p": { "Statement": statements } })),
            ("user_mappings.json", json!({ "eve": { "policy": "p" } })),
        ];
        let aliases = vec!["logs".to_owned()];
        let bucket =
            InventoryBucket { aliases, settings: own.to_vec(), ..InventoryBucket::default() };
        let mut inventory = Inventory { buckets: vec![bucket], ..Inventory::default() };
        let files = files.map(|(name, content)| (name.to_owned(), content));
        IamExport(files.into()).add_to_inventory(&mut inventory, "root");
        inventory.buckets.remove(0)
    }

    #[test]
    fn allow_and_deny_are_imported_into_one_bucket_policy() {
        let document =
            r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject"}]}"#;
        let own = Setting { kind: POLICY, document: document.to_owned() };
        for own in [vec![], vec![own]] {
            let bucket = import_bucket(&own);
            let effects: Vec<_> =
                list_statements(&bucket).iter().map(|it| to_text(&it["Effect"])).collect();
            assert!(bucket.grants.is_empty(), "a permission would remain without the policy");
            assert_eq!(effects, ["Deny", "Allow"]);
        }
    }
}

//! Plans the import of a store's keys and buckets. It removes nothing from the cluster.

use std::fmt;

use mews_core::placement::explain::BinarySize;
use serde::Serialize;

use super::inventory::{Grant, Inventory, InventoryBucket, InventoryKey};

/// A necessary change. Buckets are identified by their names in the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "change", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ImportChange {
    ImportKey {
        id: String,
        name: String,
        #[serde(skip)]
        secret: String,
        expiration: Option<String>,
    },
    CreateBuckets {
        key: String,
    },
    MakeBucket {
        bucket: String,
        alias: String,
        key: Option<String>,
    },
    Quotas {
        bucket: String,
        max_size: Option<u64>,
        max_objects: Option<u64>,
    },
    Alias {
        bucket: String,
        alias: String,
        key: Option<String>,
    },
    Allow {
        bucket: String,
        key: String,
        permissions: [bool; 3],
        prefix: Option<String>,
    },
}

impl fmt::Display for ImportChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own = |key: &Option<String>| {
            key.as_ref().map(|key| format!(" for key {key}")).unwrap_or_default()
        };
        match self {
            Self::ImportKey { id, name, expiration, .. } => {
                write!(f, "+ key {id} ({name})")?;
                expiration.iter().try_for_each(|at| write!(f, ", expires {at}"))
            }
            Self::CreateBuckets { key } => write!(f, "~ key {key}: allow to create buckets"),
            Self::MakeBucket { alias, key, .. } => write!(f, "+ bucket {alias}{}", own(key)),
            Self::Quotas { bucket, max_size, max_objects } => {
                let size = max_size.map(|size| BinarySize(size).to_string());
                let objects = max_objects.map(|objects| format!("{objects} objects"));
                let both: Vec<_> = size.into_iter().chain(objects).collect();
                write!(f, "~ bucket {bucket}: at most {}", both.join(" and "))
            }
            Self::Alias { bucket, alias, key } => {
                write!(f, "~ bucket {bucket}: alias {alias}{}", own(key))
            }
            Self::Allow { bucket, key, permissions, prefix } => {
                let words = ["read", "write", "own"].into_iter().zip(permissions);
                let words: Vec<_> = words.filter(|(_, is)| **is).map(|(word, _)| word).collect();
                write!(f, "~ bucket {bucket}: allow {key} to {}", words.join(", "))?;
                prefix.iter().try_for_each(|prefix| write!(f, " below {prefix}"))
            }
        }
    }
}

#[derive(Default)]
pub struct ImportPlan {
    pub changes: Vec<ImportChange>,
    /// Warnings about items that are not imported.
    pub notes: Vec<String>,
    /// For each bucket of the source, the index of the bucket that it becomes. `None` if that is a new one.
    pub target_buckets: Vec<Option<usize>>,
}

/// Plans the import of `source` into the cluster, which has `target`.
pub fn plan_import(source: &Inventory, target: &Inventory) -> ImportPlan {
    let mut plan = ImportPlan { notes: source.notes.clone(), ..ImportPlan::default() };
    let usable: Vec<&str> = source
        .keys
        .iter()
        .filter(|key| plan.plan_key(key, target))
        .map(|key| key.id.as_str())
        .collect();
    for bucket in &source.buckets {
        let receiver = find_target_bucket(bucket, target);
        plan.target_buckets.push(receiver);
        plan.plan_bucket(bucket, receiver.map(|at| &target.buckets[at]), target, &usable);
    }
    plan
}

/// The bucket with the same name.
fn find_target_bucket(bucket: &InventoryBucket, target: &Inventory) -> Option<usize> {
    let shared = bucket.aliases.iter().find_map(|alias| {
        target.buckets.iter().position(|existing| existing.aliases.contains(alias))
    });
    let own = || {
        target.buckets.iter().position(|existing| {
            bucket.grants.iter().any(|grant| {
                let same = existing.find_grant(&grant.key);
                same.is_some_and(|same| grant.aliases.iter().any(|it| same.aliases.contains(it)))
            })
        })
    };
    shared.or_else(|| if bucket.aliases.is_empty() { own() } else { None })
}

impl ImportPlan {
    /// Plans the import of a key. Returns whether the cluster then has it.
    fn plan_key(&mut self, key: &InventoryKey, target: &Inventory) -> bool {
        let id = key.id.clone();
        match target.keys.iter().find(|existing| existing.id == key.id) {
            Some(existing) if existing.secret != key.secret => {
                self.notes.push(format!(
                    "key {id} ({}): the cluster has a key with this ID and another secret, which stays as it is",
                    key.name
                ));
                return false;
            }
            Some(existing) if existing.creates_buckets || !key.creates_buckets => return true,
            Some(_) => {}
            None => self.changes.push(ImportChange::ImportKey {
                id: id.clone(),
                name: key.name.clone(),
                secret: key.secret.clone(),
                expiration: key.expiration.clone(),
            }),
        }
        if key.creates_buckets {
            self.changes.push(ImportChange::CreateBuckets { key: id });
        }
        true
    }

    fn plan_bucket(
        &mut self,
        bucket: &InventoryBucket,
        existing: Option<&InventoryBucket>,
        target: &Inventory,
        keys: &[&str],
    ) {
        let name = bucket.name();
        let has = |grant: &&Grant| keys.contains(&grant.key.as_str());
        let grants: Vec<&Grant> = bucket.grants.iter().filter(has).collect();
        let shared = bucket.aliases.iter().map(|alias| (alias, None));
        let own = grants
            .iter()
            .flat_map(|grant| grant.aliases.iter().map(|alias| (alias, Some(grant.key.clone()))));
        let mut aliases = shared.chain(own);
        if existing.is_none() {
            let Some((alias, key)) = aliases.next() else {
                self.notes.push(format!("bucket {name}: it has no alias"));
                return;
            };
            let (bucket_name, alias) = (name.clone(), alias.clone());
            self.changes.push(ImportChange::MakeBucket { bucket: bucket_name, alias, key });
        }
        self.plan_quotas(bucket, existing);
        for (alias, key) in aliases {
            self.plan_alias(&name, alias, key, existing, target);
        }
        for grant in grants {
            let granted = existing.and_then(|existing| existing.find_grant(&grant.key));
            self.plan_grant(&name, grant, granted);
        }
    }

    /// A new bucket gets the quotas. In another one, they could stop writes.
    fn plan_quotas(&mut self, bucket: &InventoryBucket, existing: Option<&InventoryBucket>) {
        let (name, max_size, max_objects) = (bucket.name(), bucket.max_size, bucket.max_objects);
        let has = existing.map(|existing| (existing.max_size, existing.max_objects));
        if has.unwrap_or_default() == (max_size, max_objects) {
            return;
        }
        if existing.is_some() {
            self.notes.push(format!("bucket {name}: its quotas differ and stay as they are"));
        } else {
            self.changes.push(ImportChange::Quotas { bucket: name, max_size, max_objects });
        }
    }

    fn plan_alias(
        &mut self,
        name: &str,
        alias: &str,
        key: Option<String>,
        existing: Option<&InventoryBucket>,
        target: &Inventory,
    ) {
        let has = |bucket: &InventoryBucket| match &key {
            None => bucket.aliases.iter().any(|it| it == alias),
            Some(key) => bucket
                .find_grant(key)
                .is_some_and(|grant| grant.aliases.iter().any(|it| it == alias)),
        };
        if existing.is_some_and(has) {
            return;
        }
        if target.buckets.iter().any(has) {
            self.notes.push(format!("bucket {name}: the alias {alias} belongs to another bucket"));
            return;
        }
        let (bucket, alias) = (name.to_owned(), alias.to_owned());
        self.changes.push(ImportChange::Alias { bucket, alias, key });
    }

    fn plan_grant(&mut self, name: &str, grant: &Grant, existing: Option<&Grant>) {
        let has = existing.map(|existing| existing.permissions).unwrap_or_default();
        let gets = std::array::from_fn(|at| grant.permissions[at] && !has[at]);
        let mut all = vec![(gets, None)];
        for (prefix, [read, write]) in &grant.prefixes {
            let has =
                existing.and_then(|existing| existing.prefixes.iter().find(|(it, _)| it == prefix));
            let has = has.map(|(_, has)| *has).unwrap_or_default();
            all.push(([*read && !has[0], *write && !has[1], false], Some(prefix.clone())));
        }
        for (permissions, prefix) in all.into_iter().filter(|(gets, _)| *gets != [false; 3]) {
            let (bucket, key) = (name.to_owned(), grant.key.clone());
            self.changes.push(ImportChange::Allow { bucket, key, permissions, prefix });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{
        client::S3Store,
        import::{garage::AdminResponses, minio::IamExport},
    };

    fn garage_inventory() -> Inventory {
        let read =
            |text: &str| serde_json::from_str::<Vec<Value>>(text).expect("a recorded answer");
        let keys = read(include_str!("../../../testdata/import/garage/keys.json"));
        let buckets = read(include_str!("../../../testdata/import/garage/buckets.json"));
        let store = S3Store::resolve("http://127.0.0.1:3900", "garage").expect("an address");
        AdminResponses { keys, buckets }.to_inventory(&store)
    }

    fn planned_lines(plan: &ImportPlan) -> Vec<String> {
        plan.changes.iter().map(ImportChange::to_string).collect()
    }

    #[test]
    fn empty_cluster_gets_all_garage_keys_and_buckets() {
        let source = garage_inventory();
        let plan = plan_import(&source, &Inventory::default());
        let expected = [
            "+ key GK-app (app)",
            "~ key GK-app: allow to create buckets",
            "+ key GK-backup (backup)",
            "+ key GK-reader (reader)",
            "+ key GK-web (web)",
            "+ bucket data1",
            "~ bucket data1: allow GK-reader to read",
            "~ bucket data1: allow GK-app to read, write, own",
            "+ bucket data2",
            "~ bucket data2: alias data2-alias",
            "~ bucket data2: alias mine for key GK-backup",
            "~ bucket data2: allow GK-backup to read, write",
            "~ bucket data2: allow GK-app to read, write, own",
            "+ bucket data3",
            "~ bucket data3: allow GK-app to read, write, own",
            "+ bucket data4",
            "~ bucket data4: at most 1.0 GiB and 5000 objects",
            "~ bucket data4: allow GK-app to read, write, own",
            "+ bucket only-local for key GK-web",
            "~ bucket GK-web:only-local: allow GK-web to own",
        ];
        let mut said = planned_lines(&plan);
        // The order of keys in a bucket is Garage's.
        said.sort();
        let mut expected = expected.to_vec();
        expected.sort_unstable();
        assert_eq!(said, expected);
        let readable = source.buckets.iter().map(|bucket| bucket.access.is_some());
        assert!(readable.eq([true, true, true, true, false]), "nobody may read the last one");
        let websites = source.buckets.iter().filter(|bucket| !bucket.settings.is_empty());
        assert!(websites.map(InventoryBucket::name).eq(["data3"]));
    }

    #[test]
    fn repeated_import_plans_no_changes() {
        let plan = plan_import(&garage_inventory(), &garage_inventory());
        assert_eq!((planned_lines(&plan), plan.notes), (vec![], vec![]));
    }

    #[test]
    fn import_keeps_conflicting_keys_aliases_and_quotas() {
        let mut target = garage_inventory();
        target.keys[0].secret = "another".to_owned();
        target.buckets[0].grants.clear();
        target.buckets[1].aliases = vec!["data2".to_owned()];
        target.buckets[2].aliases.push("data2-alias".to_owned());
        target.buckets[3].max_size = Some(5);
        let plan = plan_import(&garage_inventory(), &target);
        // The other key of the same name gets no permission.
        assert_eq!(planned_lines(&plan), ["~ bucket data1: allow GK-reader to read"]);
        for part in ["key GK-app (app)", "alias data2-alias belongs", "data4: its quotas"] {
            assert!(plan.notes.iter().any(|note| note.contains(part)), "{part}: {:?}", plan.notes);
        }
        assert_eq!(plan.notes.len(), 3);
    }

    fn minio_inventory() -> Inventory {
        let files = [
            ("users.json", include_str!("../../../testdata/import/minio/users.json")),
            ("groups.json", include_str!("../../../testdata/import/minio/groups.json")),
            ("policies.json", include_str!("../../../testdata/import/minio/policies.json")),
            ("svcaccts.json", include_str!("../../../testdata/import/minio/svcaccts.json")),
            (
                "user_mappings.json",
                include_str!("../../../testdata/import/minio/user_mappings.json"),
            ),
            (
                "group_mappings.json",
                include_str!("../../../testdata/import/minio/group_mappings.json"),
            ),
        ];
        let read = |(name, text): (&str, &str)| {
            (name.to_owned(), serde_json::from_str(text).expect("a recorded answer"))
        };
        let bucket = |name: &str| InventoryBucket {
            aliases: vec![name.to_owned()],
            ..InventoryBucket::default()
        };
        let buckets = ["logs", "photos"].map(bucket).to_vec();
        let mut inventory = Inventory { buckets, ..Inventory::default() };
        IamExport(files.map(read).into()).add_to_inventory(&mut inventory, "minioroot");
        inventory
    }

    #[test]
    fn users_of_minio_keep_their_secrets_and_exactly_their_permissions() {
        let source = minio_inventory();
        let secret =
            |id: &str| source.keys.iter().find(|key| key.id == id).map(|key| key.secret.as_str());
        assert_eq!(secret("alice"), Some("alice-secret-1"));
        assert_eq!(secret("ALICESVC00000000000"), Some("alicesvcsecret000000000000000000000000"));
        let plan = plan_import(&source, &Inventory::default());
        let expected = [
            "+ key alice (alice)",
            "~ key alice: allow to create buckets",
            "+ key bob (bob)",
            "+ key ALICESVC00000000000 (ALICESVC00000000000)",
            "~ key ALICESVC00000000000: allow to create buckets",
            "+ key ROOTSVC000000000000 (ROOTSVC000000000000)",
            "+ bucket logs",
            "~ bucket logs: allow alice to read, write, own",
            "~ bucket logs: allow bob to read, write, own",
            "~ bucket logs: allow ALICESVC00000000000 to read, write, own",
            "+ bucket photos",
            "~ bucket photos: allow alice to read, write, own",
            "~ bucket photos: allow ALICESVC00000000000 to read, write, own",
        ];
        assert_eq!(planned_lines(&plan), expected);
        // Bob and the limited service account may only read, which a bucket policy says.
        let settings = &source.buckets[1].settings;
        let policy: Value = serde_json::from_str(&settings[0].document).expect("a policy");
        let statements = policy["Statement"].as_array().expect("a list");
        let names: Vec<_> = statements.iter().map(|it| &it["Principal"]["AWS"][0]).collect();
        assert_eq!(names, ["arn:aws:iam:::user/bob", "arn:aws:iam:::user/ROOTSVC000000000000"]);
        assert!(source.buckets[0].settings.is_empty());
        let mentioned = |at: usize| source.buckets[at].mentions_key("ROOTSVC000000000000");
        assert_eq!([mentioned(0), mentioned(1)], [false, true]);
    }
}

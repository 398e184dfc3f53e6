//! Plans imports from the recorded answers of a real Garage and a real MinIO.

use serde_json::Value;

use super::{garage::withhold_bucket_creation, minio::IamExport};
use crate::{
    admin::change::Dialect,
    client::S3Store,
    transfer::{
        model::{
            census::Census,
            cluster::ClusterInventory,
            inventory::{Inventory, SourceBucket},
            notes::Notes,
            options::Flags,
            placement::Destination,
        },
        plan::{
            TransferPlan,
            cutover::place_buckets,
            pairing::{Candidate, find_candidates},
            plan_transfer,
            translation::translate_source,
        },
        read::admin::AdminResponses,
    },
};

fn read_garage_answers() -> AdminResponses {
    let read = |text: &str| serde_json::from_str::<Vec<Value>>(text).expect("a recorded answer");
    let keys = read(include_str!("../../../testdata/import/garage/keys.json"));
    let buckets = read(include_str!("../../../testdata/import/garage/buckets.json"));
    AdminResponses { keys, buckets }
}

fn garage_inventory() -> Inventory {
    let store = S3Store::resolve("http://127.0.0.1:3900", "garage").expect("an address");
    read_garage_answers().to_inventory(&store)
}

/// Translates the source, and plans its import into a cluster with the keys and buckets of
/// `target`, and without objects.
fn plan_changes(source: &mut Inventory, target: &Inventory, overwrite: bool) -> TransferPlan {
    let buckets = target.buckets.iter().cloned().map(Into::into).collect();
    let cluster = ClusterInventory { keys: target.keys.clone(), buckets, deleted_keys: Vec::new() };
    let flags = Flags { overwrite, ..Flags::default() };
    let candidates = find_candidates(source, &cluster);
    let positions = candidates.iter().filter_map(Candidate::position);
    let censuses = positions.map(|position| (position, Census::default())).collect();
    let placements = place_buckets(source, &cluster, (&candidates, &censuses), flags);
    *source = translate_source(std::mem::take(source), &cluster, (&candidates, &placements), flags);
    plan_transfer(source, &cluster, placements, flags)
}

fn planned_lines(plan: &TransferPlan) -> Vec<String> {
    plan.changes.iter().map(|it| it.describe(Dialect::Import)).collect()
}

#[test]
fn empty_cluster_gets_all_garage_keys_and_buckets() {
    let mut source = garage_inventory();
    let plan = plan_changes(&mut source, &Inventory::default(), false);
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
        "~ bucket data4: at most 1 GiB and 5000 objects",
        "~ bucket data4: allow GK-app to read, write, own",
        "+ bucket only-local for key GK-web",
        "~ bucket GK-web:only-local: allow GK-web to own",
    ];
    let mut said = planned_lines(&plan);
    // Garage lists the keys of a bucket in no fixed order, so the lines are compared sorted.
    said.sort();
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    assert_eq!(said, expected);
    let readable = source.buckets.iter().map(|bucket| bucket.object_source.is_some());
    assert!(readable.eq([true, true, true, true, false]), "nobody may read the last one");
    let websites = source.buckets.iter().filter(|bucket| !bucket.settings.is_empty());
    assert!(websites.map(SourceBucket::name).eq(["data3"]));
}

#[test]
fn permission_of_garage_to_create_buckets_is_withheld_but_not_taken_back() {
    let plan_into = |target: &Inventory, answers: &AdminResponses| {
        let mut source = garage_inventory();
        withhold_bucket_creation(&mut source, answers);
        let plan = plan_changes(&mut source, target, true);
        (planned_lines(&plan).join("\n").contains("create buckets"), plan.notes.omissions)
    };
    let mut answers = read_garage_answers();
    let (is_changed, omissions) = plan_into(&Inventory::default(), &answers);
    assert!(!is_changed && omissions[0].ends_with("mews key allow GK-app --create-bucket"));
    assert_eq!(plan_into(&garage_inventory(), &answers), (false, vec![]));
    // In another cluster of Mews, the permission has the same meaning.
    answers.keys[0]["quotas"] = serde_json::json!({});
    assert_eq!(plan_into(&Inventory::default(), &answers), (true, vec![]));
}

#[test]
fn repeated_import_plans_no_changes() {
    let plan = plan_changes(&mut garage_inventory(), &garage_inventory(), true);
    assert_eq!((planned_lines(&plan), plan.notes), (vec![], Notes::default()));
}

#[test]
fn import_keeps_conflicting_keys_aliases_and_quotas() {
    let mut target = garage_inventory();
    target.keys[0].secret = "another".to_owned();
    target.buckets[0].grants.clear();
    target.buckets[1].aliases = vec!["data2".to_owned()];
    target
        .buckets
        .push(SourceBucket { aliases: vec!["data2-alias".to_owned()], ..Default::default() });
    target.buckets[3].max_size = Some(5);
    let plan = plan_changes(&mut garage_inventory(), &target, false);
    // The cluster's GK-app has another secret, so only GK-reader gets its permission back.
    assert_eq!(planned_lines(&plan), ["~ bucket data1: allow GK-reader to read"]);
    for part in ["key GK-app (app)", "alias data2-alias belongs", "data4: at most"] {
        let omissions = &plan.notes.omissions;
        assert!(omissions.iter().any(|note| note.contains(part)), "{part}: {omissions:?}");
    }
}

#[test]
fn access_that_the_source_has_revoked_is_named_or_revoked() {
    let plan_with = |overwrites| {
        let mut source = garage_inventory();
        source.buckets[0].grants.retain(|grant| grant.key != "GK-reader");
        source.keys.iter_mut().for_each(|key| key.creates_buckets = false);
        let backup = source.keys.iter_mut().find(|key| key.id == "GK-backup").expect("recorded");
        backup.disabled_reason = Some("it has expired".to_owned());
        plan_changes(&mut source, &garage_inventory(), overwrites)
    };
    let kept = plan_with(false);
    let revoked = plan_with(true);
    assert_eq!((kept.changes.len(), kept.notes.omissions.len()), (0, 3));
    assert_eq!(revoked.notes.omissions, [""; 0]);
    let lines = planned_lines(&revoked).join("\n");
    for part in
        ["GK-app: revoke permission to create", "GK-backup: expires", "from GK-reader: read"]
    {
        assert!(lines.contains(part), "{part}: {lines}");
    }
}

#[test]
fn invalid_key_or_bucket_name_costs_only_itself() {
    let mut source = garage_inventory();
    source.keys.iter_mut().find(|key| key.id == "GK-reader").expect("recorded").secret = "ü".into();
    source.buckets[2].aliases = vec!["Data_3".to_owned()];
    let plan = plan_changes(&mut source, &Inventory::default(), false);
    let lines = planned_lines(&plan).join("\n");
    assert!(!lines.contains("GK-reader") && !lines.contains("Data_3"), "{lines}");
    assert!(
        lines.contains("+ bucket data4")
            && plan.buckets[2].placement.destination == Destination::Nowhere
    );
    assert_eq!(plan.notes.omissions.len(), 3, "{:?}", plan.notes);
}

fn minio_inventory() -> Inventory {
    let files = [
        ("users.json", include_str!("../../../testdata/import/minio/users.json")),
        ("groups.json", include_str!("../../../testdata/import/minio/groups.json")),
        ("policies.json", include_str!("../../../testdata/import/minio/policies.json")),
        ("svcaccts.json", include_str!("../../../testdata/import/minio/svcaccts.json")),
        ("user_mappings.json", include_str!("../../../testdata/import/minio/user_mappings.json")),
        ("group_mappings.json", include_str!("../../../testdata/import/minio/group_mappings.json")),
    ];
    let read = |(name, text): (&str, &str)| {
        (name.to_owned(), serde_json::from_str(text).expect("a recorded answer"))
    };
    let bucket =
        |name: &str| SourceBucket { aliases: vec![name.to_owned()], ..SourceBucket::default() };
    let names = ["logs", "photos"].map(str::to_owned);
    let buckets = names.iter().map(|name| bucket(name)).collect();
    let mut inventory = Inventory { buckets, ..Inventory::default() };
    IamExport(files.map(read).into()).add_to_inventory(&mut inventory, "minioroot", &names);
    inventory
}

#[test]
fn service_account_is_named_after_its_user_unless_the_cluster_has_it() {
    let account =
        serde_json::json!({ "parent": "root", "name": "laptop", "secretKey": "a-secret" });
    let export =
        IamExport([("svcaccts.json".to_owned(), serde_json::json!({ "A": account }))].into());
    let [mut source, mut target] = [(); 2].map(|()| {
        let mut inventory = Inventory::default();
        export.add_to_inventory(&mut inventory, "root", &[]);
        inventory
    });
    let plan = plan_changes(&mut source, &Inventory::default(), false);
    assert_eq!(planned_lines(&plan)[0], "+ key A (root/laptop)");
    target.keys[0].name = "laptop".to_owned();
    assert_eq!(planned_lines(&plan_changes(&mut source, &target, true)), [""; 0]);
}

#[test]
fn users_of_minio_keep_their_secrets_and_exactly_their_permissions() {
    let mut source = minio_inventory();
    let secret =
        |id: &str| source.keys.iter().find(|key| key.id == id).map(|key| key.secret.as_str());
    assert_eq!(secret("alice"), Some("alice-secret-1"));
    assert_eq!(secret("ALICESVC00000000000"), Some("alicesvcsecret000000000000000000000000"));
    let plan = plan_changes(&mut source, &Inventory::default(), false);
    let expected = [
        "+ key alice (alice)",
        "~ key alice: allow to create buckets",
        "+ key bob (bob)",
        "+ key ALICESVC00000000000 (alice/ALICESVC00000000000)",
        "~ key ALICESVC00000000000: allow to create buckets",
        "+ key ROOTSVC000000000000 (minioroot/ROOTSVC000000000000)",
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
    let names = ["arn:aws:iam:::user/ROOTSVC000000000000", "arn:aws:iam:::user/bob"];
    let both = |statement: &Value| statement["Principal"]["AWS"] == serde_json::json!(names);
    assert!(statements.len() == 2 && statements.iter().all(both), "{policy}");
    assert!(source.buckets[0].settings.is_empty());
    let mentioned = |at: usize| source.buckets[at].mentions_key("ROOTSVC000000000000");
    assert_eq!([mentioned(0), mentioned(1)], [false, true]);
}

use serde_json::{Value, json};

use super::{
    super::{closures::list_closures, file},
    *,
};
use crate::admin::{change::Dialect, value::sample};

const FILE: &str = r#"
        [layout]
        replication_factor = 3
        zone_redundancy = 2
        [layout.nodes.attic]
        zone = "home"
        capacity = "1T"
        [keys.phone]
        create_bucket = true
        expires = 2030-01-31
        [buckets.photos]
        aliases = ["pictures"]
        local_aliases = { phone = ["mine"] }
        max_size = "10G"
        website = true
        public = { prefixes = ["img/", "doc/"] }
        allow = { phone = ["read", "write"] }
    "#;

fn one_node() -> Value {
    json!([{ "id": "1f".repeat(32), "names": ["attic"] }])
}

fn planned_lines(current: &Value) -> Vec<String> {
    let wanted = file::parse_state(FILE).expect("it is right");
    let changes = plan_changes(&wanted, &sample(current)).expect("they can be made");
    changes.iter().map(|it| it.describe(Dialect::Apply)).collect()
}

#[test]
fn empty_cluster_gets_every_change() {
    let current = json!({ "nodes": one_node(), "layout": {} });
    let expected = [
        "~ node 1f1f1f1f1f1f1f1f: zone home, 1 TB",
        "~ layout: 3 copies in at least 2 zones",
        "+ key phone",
        "~ key phone: allow to create buckets",
        "~ key phone: expires 2030-01-31T00:00:00Z",
        "+ bucket photos",
        "~ bucket photos: alias pictures",
        "~ bucket photos: alias mine for key phone",
        "~ bucket photos: at most 10 GB",
        "~ bucket photos: enable website",
        "~ bucket photos: public read access to objects with the prefix doc/, img/",
        "~ bucket photos: allow phone to read, write",
    ];
    assert_eq!(planned_lines(&current), expected);
}

fn matching_state() -> Value {
    let key = json!({
        "accessKeyId": "GK1", "permissions": { "createBucket": true },
        "expiration": "2030-01-31T00:00:00Z",
    });
    let bucket = json!({
        "globalAliases": ["photos", "pictures"],
        "quotas": { "maxSize": 10_000_000_000_u64, "maxObjects": 5 },
        "websiteAccess": true,
        "websiteConfig": { "indexDocument": "index.html", "errorDocument": null },
        "publicRead": { "enabled": true, "prefixes": ["doc/", "img/"] },
        "keys": [{
            "accessKeyId": "GK1", "name": "phone", "bucketLocalAliases": ["mine"],
            "permissions": { "read": true, "write": true, "owner": false },
        }],
    });
    let layout = json!({
        "parameters": { "replicationFactor": 3, "zoneRedundancy": { "atLeast": 2 } },
        "roles": [{
            "id": "1f".repeat(32), "zone": "home", "capacity": 1_000_000_000_000_u64, "tags": [],
        }],
        "stagedRoleChanges": [], "stagedParameters": null,
    });
    json!({
        "keys": { "phone": key }, "buckets": { "photos": bucket }, "nodes": one_node(), "layout": layout,
    })
}

#[test]
fn matching_cluster_gets_no_changes() {
    assert_eq!(planned_lines(&matching_state()), [""; 0]);
}

#[test]
fn only_differences_change_and_omitted_settings_stay() {
    let mut current = matching_state();
    let bucket = &mut current["buckets"]["photos"];
    bucket["keys"][0]["permissions"] = json!({ "read": true, "write": false, "owner": true });
    bucket["quotas"]["maxSize"] = Value::Null;
    let expected = [
        "~ bucket photos: at most 10 GB and 5 objects",
        "~ bucket photos: allow phone to write",
        "- bucket photos: revoke from phone: own",
    ];
    assert_eq!(planned_lines(&current), expected);
}

#[test]
fn public_prefixes_are_replaced_by_those_in_the_file() {
    let said = |file: &str, existing: Value| {
        let wanted =
            file::parse_state(&format!("[buckets.photos]\n{file}\n")).expect("it is right");
        let mut current = matching_state();
        current["buckets"]["photos"]["publicRead"] = existing;
        let changes = plan_changes(&wanted, &sample(&current)).expect("they can be made");
        changes.iter().map(|it| it.describe(Dialect::Apply)).collect::<Vec<_>>()
    };
    let parts = || json!({ "enabled": true, "prefixes": ["doc/", "img/"] });
    let nothing = || json!({ "enabled": false, "prefixes": [] });
    assert_eq!(said("", parts()), [""; 0]);
    assert_eq!(
        said("public = true", parts()),
        ["~ bucket photos: public read access to all objects"]
    );
    assert_eq!(said("public = false", parts()), ["- bucket photos: disable public read access"]);
    assert_eq!(
        said("public = { prefixes = [\"doc/\"] }", parts()),
        ["~ bucket photos: public read access to objects with the prefix doc/"]
    );
    assert_eq!(said("public = false", nothing()), [""; 0]);
}

#[test]
fn website_keeps_documents_that_the_file_omits() {
    let mut current = matching_state();
    let bucket = &mut current["buckets"]["photos"];
    bucket["websiteConfig"] = json!({ "indexDocument": "main.html", "errorDocument": "oops.html" });
    let said = |website: &str| {
        let wanted = file::parse_state(&format!("[buckets.photos]\nwebsite = {website}\n"));
        let changes = plan_changes(&wanted.expect("it is right"), &sample(&current))
            .expect("they can be made");
        changes.iter().map(|it| it.describe(Dialect::Apply)).collect::<Vec<_>>()
    };
    assert_eq!(said("true"), [""; 0]);
    assert_eq!(said("{ index = \"main.html\" }"), [""; 0]);
    let new = ["~ bucket photos: enable website, index new.html, error document oops.html"];
    assert_eq!(said("{ index = \"new.html\" }"), new);
    assert_eq!(said("{ error = \"none\" }"), ["~ bucket photos: enable website, index main.html"]);
}

#[test]
fn routing_rules_are_deleted_only_when_website_is_disabled() {
    let mut current = matching_state();
    let bucket = &mut current["buckets"]["photos"];
    bucket["websiteConfig"]["routingRules"] = json!([{}, {}]);
    assert_eq!(planned_lines(&current), [""; 0]);
    let wanted = file::parse_state("[buckets.photos]\nwebsite = false\n").expect("it is right");
    let changes = plan_changes(&wanted, &sample(&current)).expect("they can be made");
    let expected = "- bucket photos: disable website, delete 2 routing rules";
    assert_eq!(
        changes.iter().map(|it| it.describe(Dialect::Apply)).collect::<Vec<_>>(),
        [expected]
    );
}

#[test]
fn apply_refuses_to_replace_a_redirect_all_website() {
    let site = "[buckets.photos]\nwebsite = { index = \"index.html\" }\n";
    let wanted = file::parse_state(site).expect("it is right");
    let mut current = matching_state();
    let bucket = &mut current["buckets"]["photos"];
    let all = json!({ "HostName": "o.example" });
    bucket["websiteConfig"] = json!({ "indexDocument": "", "redirectAllRequestsTo": all });
    let Err(Failure::Failed(text)) = plan_changes(&wanted, &sample(&current)) else {
        panic!("ended")
    };
    assert!(text.contains("mews bucket website photos --deny"), "{text}");
}

#[test]
fn apply_refuses_unrelated_staged_layout_changes() {
    let wanted = file::parse_state(FILE).expect("it is right");
    let mut current = matching_state();
    current["layout"]["stagedRoleChanges"] = json!([{ "id": "22", "remove": true }]);
    let Err(Failure::Failed(text)) = plan_changes(&wanted, &sample(&current)) else {
        panic!("applied")
    };
    assert!(text.contains("other staged changes"), "{text}");
    // Changes that an interrupted `mews apply` has staged are accepted.
    current["layout"]["roles"] = json!([]);
    current["layout"]["stagedRoleChanges"] = json!([{
        "id": "1f".repeat(32), "zone": "home", "capacity": 1_000_000_000_000_u64, "tags": [],
    }]);
    assert!(plan_changes(&wanted, &sample(&current)).is_ok());
}

#[test]
fn grant_to_an_unknown_key_is_an_error() {
    let wanted = file::parse_state("[buckets.b]\nallow = { ghost = [\"read\"] }\n");
    let wanted = wanted.expect("it is right");
    let Err(Failure::Failed(text)) = plan_changes(&wanted, &CurrentState::default()) else {
        panic!("made")
    };
    assert!(text.contains("add [keys.ghost]"), "{text}");
}

#[test]
fn primary_zone_is_set_kept_and_removed() {
    let plan = |zone: &str, existing: Value| {
        let wanted = file::parse_state(&format!("[layout]\nprimary_zone = '{zone}'")).unwrap();
        let current = json!({ "layout": { "parameters": { "primaryZone": existing } } });
        let changes = plan_changes(&wanted, &sample(&current)).unwrap();
        changes.iter().map(|it| it.describe(Dialect::Apply)).collect::<String>()
    };
    assert_eq!(plan("home", Value::Null), "~ layout: primary zone home");
    assert_eq!(plan("home", json!("home")), "");
    assert_eq!(plan("none", json!("home")), "~ layout: no primary zone");
}

#[test]
fn lost_node_is_replaced_by_its_namesake_only_on_request() {
    let wanted = file::parse_state("[layout.nodes.pod]\nzone = 'z'\ncapacity = '1T'").unwrap();
    let plan = |down: &[&str], replaces: bool, copies: u64| {
        let role = |id| json!({ "id": id, "zone": "z", "capacity": 1_000_000_000_000_u64 });
        let current = json!({
            "nodes": [{ "id": "old", "names": ["pod"] }, { "id": "new", "names": ["pod"] }],
            "layout": { "roles": [role("old"), role("other")], "parameters": { "replicationFactor": copies } },
            "down_nodes": down,
            "replaces_lost": replaces,
        });
        match plan_changes(&wanted, &sample(&current)) {
            Ok(changes) => changes.iter().map(|it| it.describe(Dialect::Apply) + "\n").collect(),
            Err(failure) => failure.to_string(),
        }
    };
    assert_eq!(plan(&["old"], true, 2), "- node old: lost\n~ node new: zone z, 1 TB\n");
    assert_eq!(plan(&["old"], false, 2), "");
    assert!(plan(&[], false, 2).contains("2 running nodes have the name pod"));
    for down in [&["new"][..], &["old", "new"]] {
        assert_eq!(plan(down, true, 2), "", "{down:?}");
    }
    assert!(plan(&["old"], true, 1).contains("only one copy"));
    assert!(plan(&["old", "other"], true, 2).contains("another node is down"));
}

#[test]
fn omitted_tags_stay_and_an_empty_list_removes_them() {
    let mut current = matching_state();
    current["layout"]["roles"][0]["tags"] = json!(["ssd"]);
    let plan_role = |fields: &str| {
        let text = format!("[layout.nodes.attic]\ncapacity = '1T'\n{fields}");
        let wanted = file::parse_state(&text).expect("it is right");
        let changes = plan_changes(&wanted, &sample(&current)).expect("they can be made");
        changes.iter().map(|it| it.describe(Dialect::Apply)).collect::<String>()
    };
    assert_eq!(plan_role("zone = 'home'"), "");
    assert!(plan_role("zone = 'office'").ends_with("zone office, 1 TB, tags ssd"));
    assert!(plan_role("zone = 'home'\ntags = []").ends_with("zone home, 1 TB"));
}

#[test]
fn closures_are_the_declared_revocations_that_the_plan_lacks() {
    let text = r#"
        [keys.phone]
        create_bucket = false
        [keys.new]
        create_bucket = false
        [buckets.photos]
        website = false
        public = false
        allow = { phone = ["read"], new = [] }
        [buckets.silent]
        allow = { phone = ["read", "write", "owner"] }
        [buckets.new]
        public = false
    "#;
    let wanted = file::parse_state(text).expect("it is right");
    let list_lines = |current: &Value| -> Vec<String> {
        let closures = list_closures(&wanted, &sample(current));
        closures.iter().map(|it| it.describe(Dialect::Apply)).collect()
    };
    let closed = json!({
        "keys": { "phone": { "accessKeyId": "GK1" } }, "buckets": { "photos": {}, "silent": {} },
    });
    let expected = [
        "- key phone: revoke permission to create buckets",
        "- bucket photos: disable website",
        "- bucket photos: disable public read access",
        "- bucket photos: revoke from phone: write, own",
    ];
    assert_eq!(list_lines(&closed), expected);

    let mut open = matching_state();
    open["buckets"]["photos"]["keys"][0]["permissions"]["owner"] = json!(true);
    assert_eq!(list_lines(&open), [""; 0]);
}

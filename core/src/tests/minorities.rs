//! Changes of access while some nodes, which may go on serving, are cut off.

use serde_json::{Value, json};

use crate::{
    job::{Job, JobOutcome},
    placement::layout::Layout,
    testing::{
        KEY_ID, Req,
        cluster::{Cluster, build_layout, node_id},
    },
    view::AccessRows,
};

const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
    "Resource": "arn:aws:s3:::bucket/*"}}"#;

/// Nodes 0 and 1 have two copies of everything, and three further nodes share the third.
fn build_primary_zone(version: u64) -> Layout {
    build_layout(version, 5, |partition| vec![0, 1, 2 + partition % 3])
}

/// Each partition is on three of five nodes in a row.
fn build_even_layout(version: u64) -> Layout {
    build_layout(version, 5, |partition| (0..3).map(|copy| (partition + copy) % 5).collect())
}

/// Calls that take access away, one of each kind.
fn prepare_revocations(cluster: &mut Cluster) -> Vec<(String, Value)> {
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let id = bucket["id"].as_str().unwrap();
    let update = format!("UpdateBucket?id={id}");
    cluster.admin(0, &update, &json!({ "publicRead": { "enabled": true } })).ok();
    let token = cluster.admin(0, "CreateAdminToken", &json!({})).ok();
    let token = token["id"].as_str().unwrap();
    let grant = json!({ "bucketId": id, "accessKeyId": KEY_ID, "permissions": { "read": true } });
    vec![
        (update, json!({ "publicRead": { "enabled": false } })),
        ("DenyBucketKey".to_owned(), grant),
        (format!("RotateKey?id={KEY_ID}"), Value::Null),
        (format!("DeleteKey?id={KEY_ID}"), Value::Null),
        (format!("UpdateAdminToken?id={token}"), json!({ "scope": ["Metrics"] })),
        (format!("DeleteAdminToken?id={token}"), Value::Null),
    ]
}

#[track_caller]
fn assert_names_nodes(message: &str, count: usize, absent: &[usize]) {
    for node in 0..count {
        let id = format!("{:.16}", node_id(node).to_string());
        assert_eq!(message.contains(&id), absent.contains(&node), "node {node}: {message}");
    }
}

/// Each revocation and its repetition get 503 at the last node, and name the absent ones.
fn check_unconfirmed_revocations(cluster: &mut Cluster, absent: &[usize]) {
    let count = cluster.hosts.len();
    let revocations = prepare_revocations(cluster);
    cluster.set_down(absent);
    for (call, body) in revocations {
        for attempt in 0..2 {
            let answer = cluster.admin(count - 1, &call, &body);
            assert_eq!(answer.status, 503, "{call}, attempt {attempt}: {}", answer.json);
            assert_names_nodes(answer.json["message"].as_str().unwrap(), count, absent);
        }
    }
    let stored = cluster.send(count - 1, Req::get("/bucket")).outcome();
    assert_eq!(stored, "403 InvalidAccessKeyId", "the deletion stays stored");
}

#[test]
fn majority_confirms_no_revocation_while_the_others_have_all_quorums() {
    check_unconfirmed_revocations(&mut Cluster::new(5, &build_primary_zone(1)), &[0, 1]);
}

#[test]
fn one_of_two_nodes_confirms_no_revocation() {
    check_unconfirmed_revocations(&mut Cluster::replicated(2), &[0]);
}

#[test]
fn revocation_needs_a_partition_in_each_layout_in_force() {
    let (old, new) = (build_primary_zone(1), build_even_layout(2));
    let cluster = &mut Cluster::new(5, &old);
    cluster.set_layouts(&[&old, &new], 1);
    check_unconfirmed_revocations(cluster, &[0, 1]);
}

#[test]
fn majority_with_one_write_quorum_confirms_revocations() {
    for (layout, absent) in [(build_even_layout(1), [0, 1]), (build_primary_zone(1), [2, 3])] {
        let cluster = &mut Cluster::new(5, &layout);
        let revocations = prepare_revocations(cluster);
        cluster.set_down(&absent);
        for (call, body) in revocations {
            cluster.admin(4, &call, &body).ok();
        }
    }
}

#[test]
fn removal_of_a_policy_is_confirmed_once_the_primary_zone_has_it() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x")).status, 200);
    assert_eq!(cluster.send(0, Req::put("/bucket?policy", POLICY)).status, 204);
    let remove = Req::new("DELETE", "/bucket?policy");
    cluster.set_down(&[0, 1]);
    let refused = cluster.send(4, remove.clone());
    assert_eq!(refused.outcome(), "503 ServiceUnavailable");
    assert_names_nodes(refused.element("Message").unwrap(), 5, &[0, 1]);
    cluster.set_down(&[]);
    assert_eq!(cluster.send(4, remove).status, 204);
    assert_eq!(cluster.send(0, Req::get("/bucket/k").anonymous()).status, 403);
}

#[test]
fn removal_of_an_alias_is_repeated_until_the_primary_zone_has_it() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    let id = &cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok()["id"];
    for alias in [
        json!({ "bucketId": id, "globalAlias": "second" }),
        json!({ "bucketId": id, "localAlias": "second", "accessKeyId": KEY_ID }),
    ] {
        cluster.admin(0, "AddBucketAlias", &alias).ok();
        cluster.set_down(&[0, 1]);
        for _ in 0..2 {
            assert_eq!(cluster.admin(4, "RemoveBucketAlias", &alias).status, 503, "{alias}");
        }
        cluster.set_down(&[]);
        assert_eq!(cluster.admin(4, "RemoveBucketAlias", &alias).status, 400, "{alias}");
        cluster.set_down(&[2, 3, 4]);
        assert_ne!(cluster.send(0, Req::get("/second")).status, 200, "{alias}");
        cluster.set_down(&[]);
    }
}

#[test]
fn majority_without_a_write_quorum_still_creates_keys_and_changes_settings_of_the_cluster() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    cluster.set_down(&[0, 1]);
    cluster.admin(4, "CreateKey", &json!({})).ok();
    cluster.admin(4, "CreateAdminToken", &json!({})).ok();
    cluster.admin(4, "AddAlertTarget", &json!({ "url": "https://alerts.example" })).ok();
}

/// Leaves a node with only these peers, before it has compared its rows with them.
fn cut_off_node(cluster: &mut Cluster, at: usize, peers: &[usize]) {
    let view = cluster.hosts[at].view_mut();
    view.access_rows = AccessRows::Unavailable;
    for (id, peer) in &mut view.peers {
        peer.up = peers.iter().any(|node| node_id(*node) == *id);
    }
}

#[test]
fn minority_learns_of_a_revocation_from_its_side() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    cluster.set_down(&[1]);
    cluster.admin(4, &format!("DeleteKey?id={KEY_ID}"), &Value::Null).ok();
    cut_off_node(cluster, 1, &[0]);
    cluster.set_down(&[0, 2, 3, 4]);
    assert_eq!(cluster.run(1, Job::Access), JobOutcome::Paused);
    cluster.set_down(&[2, 3, 4]);
    cluster.hosts[0].view_mut().recovering = true;
    assert_eq!(cluster.run(1, Job::Access), JobOutcome::Paused, "node 0 may have lost the row");
    cluster.hosts[0].view_mut().recovering = false;
    assert_eq!(cluster.run(1, Job::Access), JobOutcome::Done);
    cluster.hosts[1].view_mut().access_rows = AccessRows::CutOff;
    // A refusal is a 403 only if a quorum confirms it.
    assert_eq!(cluster.send(1, Req::get("/bucket")).status, 503);
}

#[test]
fn node_that_may_lack_a_revocation_serves_no_object_for_which_it_has_a_quorum() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    assert_eq!(cluster.send(0, Req::put("/bucket/k", "x")).status, 200);
    assert_eq!(cluster.send(0, Req::put("/bucket?policy", POLICY)).status, 204);
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>k</Suffix></IndexDocument>\
         </WebsiteConfiguration>";
    assert_eq!(cluster.send(0, Req::put("/bucket?website", website)).status, 200);
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    let backup = format!("GET /backup/{}?key=k", bucket["id"].as_str().unwrap());
    let page = Req::get("/k").host("bucket");
    let read_all = |cluster: &mut Cluster| {
        [
            cluster.send(1, Req::get("/bucket/k")).status,
            cluster.send(1, Req::get("/bucket/k").anonymous()).status,
            cluster.send(1, Req::put("/bucket/new", "x")).status,
            cluster.send_web(1, page.clone()).status,
            cluster.object_request(1, &backup, "token", b"").status,
        ]
    };
    cluster.set_down(&[2, 3, 4]);
    cut_off_node(cluster, 1, &[0]);
    assert_eq!(read_all(cluster), [503; 5]);
    cluster.hosts[1].view_mut().config.web.serve_stale = true;
    assert_eq!(read_all(cluster), [503, 503, 503, 200, 503]);
    cluster.hosts[1].view_mut().access_rows = AccessRows::CutOff;
    assert_eq!(read_all(cluster), [200; 5]);
}

#[test]
fn side_that_serves_uploads_also_reads_buckets_and_keys_but_edits_none() {
    let cluster = &mut Cluster::new(5, &build_primary_zone(1));
    assert_eq!(cluster.send(0, Req::put("/bucket?policy", POLICY)).status, 204);
    let bucket = cluster.admin(0, "GetBucketInfo?globalAlias=bucket", &Value::Null).ok();
    cluster.set_down(&[2, 3, 4]);
    cut_off_node(cluster, 1, &[0]);
    cluster.hosts[1].view_mut().access_rows = AccessRows::CutOff;
    for path in ["/", "/bucket?versioning", "/bucket?policy", "/bucket?acl"] {
        assert_eq!(cluster.send(1, Req::get(path)).status, 200, "{path}");
    }
    assert_eq!(cluster.send(1, Req::put("/bucket", "")).status, 200);
    for call in [
        "ListBuckets",
        "GetBucketInfo?globalAlias=bucket",
        "ListKeys",
        &format!("GetKeyInfo?id={KEY_ID}&showSecretKey=true"),
        "ListBucketRecords",
        &format!("ListObjectRecords?bucketId={}", bucket["id"].as_str().unwrap()),
    ] {
        cluster.admin(1, call, &Value::Null).ok();
    }
    for refused in
        [Req::put("/new", ""), Req::get("/new?acl"), Req::new("DELETE", "/bucket?policy")]
    {
        assert_eq!(cluster.send(1, refused).status, 503);
    }
    for call in ["GetBucketInfo?globalAlias=new", "GetKeyInfo?id=new", "ListBackups"] {
        assert_eq!(cluster.admin(1, call, &Value::Null).status, 503, "{call}");
    }
}

#[test]
fn half_of_four_nodes_answer_the_creation_of_their_own_bucket() {
    let cluster =
        &mut Cluster::new(4, &build_layout(1, 4, |partition| vec![0, 1, 2 + partition % 2]));
    cluster.set_down(&[2, 3]);
    cut_off_node(cluster, 1, &[0]);
    cluster.hosts[1].view_mut().access_rows = AccessRows::Current;
    assert_eq!(cluster.send(1, Req::put("/bucket", "")).status, 200);
}

#[test]
fn node_that_refuses_keeps_the_configured_token_and_lets_stored_ones_monitor() {
    let cluster = &mut Cluster::replicated(3);
    let create = |cluster: &mut Cluster, creator: &str, is_session: bool| {
        let token =
            cluster.admin_as(creator, "CreateAdminToken", &json!({ "session": is_session }));
        token.ok()["secretToken"].as_str().unwrap().to_owned()
    };
    let stored = create(cluster, "token", false);
    let stored_session = create(cluster, &stored, true);
    cluster.set_down(&[1, 2]);
    cut_off_node(cluster, 0, &[]);
    let link = create(cluster, "token", true);
    let session = create(cluster, &link, true);
    for token in ["token", &session] {
        cluster.admin_as(token, "GetClusterLayout", &Value::Null).ok();
    }
    for token in [&stored, &stored_session] {
        for call in ["GetClusterStatus", "GetClusterHealth"] {
            cluster.admin_as(token, call, &Value::Null).ok();
        }
        for (call, body) in [
            ("GetClusterLayout", Value::Null),
            ("CreateInvitation", json!({})),
            ("CreateAdminToken", json!({ "session": true })),
        ] {
            let refused = cluster.admin_as(token, call, &body);
            assert_eq!(refused.error(), "503 ServiceUnavailable", "{call}");
            assert!(refused.json["message"].as_str().unwrap().contains("mews fix"), "{call}");
        }
    }
    for token in [&stored, &stored_session] {
        let (id, _) = token.split_once('.').unwrap();
        cluster.admin_as(&stored_session, &format!("DeleteAdminToken?id={id}"), &Value::Null);
    }
    let works = [stored, stored_session]
        .map(|token| cluster.admin_as(&token, "GetClusterHealth", &Value::Null).status == 200);
    assert_eq!(works, [true, false], "a session ends only itself");
}

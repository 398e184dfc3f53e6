mod absences;
mod acceptances;
mod alerts;
mod aliases;
mod backup_access;
mod backup_reports;
mod buckets;
mod bursts;
mod connecting;
mod deletion;
mod differences;
mod expiry;
mod full_disks;
mod health_message;
mod history;
mod inspection;
mod key_sessions;
mod keys;
mod limits;
mod listings;
mod losses;
mod lost_in_bucket;
mod many_nodes;
mod names;
mod objects;
mod pages;
mod permissions;
mod problems;
mod public;
mod quotas;
mod records;
mod remedies;
mod revocation;
mod safety;
mod sessions;
mod silences;
mod trace;
mod undo;
mod undo_buckets;
mod undo_lost;
mod undo_overwrites;
mod undo_trash;
mod undo_uncovered;
mod undo_until;
mod unfinished_restores;
mod unrestored;
mod uploads;
mod websites;

use std::{collections::BTreeSet, sync::Arc};

use mews_admin_api::call::Call;
use mews_base::{
    id::{ClusterId, NodeId},
    seed::Seed,
    time::{Instant, Now, Timestamp},
};
use mews_cluster::{
    node::{
        Contact, Node, NodeEffect, Setup,
        gossip::{Condition, MissingBlocks, Space},
        layouts::default_role,
        status::{JobError, NodeStatus, Status},
    },
    placement::{
        explain::compare_layouts,
        layout::{Parameters, Role},
        lineage::Lineage,
        solve::compute_layout,
    },
    view::{Config, Consistency},
};
use mews_core::testing::cluster::Cluster;
use mews_http::RequestHead;
use serde_json::{Value, json};

use crate::{
    auth::Tokens,
    authorize::{AdminPrincipal, authorize_request},
    cluster,
    json_body::parse_body,
    layout,
    query::AdminQuery,
    serve::{SPECIAL_PATHS, build_response_head, check_empty_body, route_call},
    token,
    usage::extrapolate_total,
    worker,
};

const ME: NodeId = NodeId([0x11; 32]);

fn single_node() -> (Node, Status) {
    let now = Now { mono: Instant(0), wall: Timestamp(1_700_000_000_000) };
    let setup = Setup::single_node(ME, 1, Config::default(), Seed::new([1; 32]));
    let mut node = Node::new(setup, Arc::new(mews_core::service::Service::default()), now)
        .expect("nothing is saved");
    node.set_listen_address("127.0.0.1:3901".to_owned());
    let status = node.status(now);
    (node, status)
}

#[test]
fn routing_needs_the_exact_call_name_and_method() {
    for known in Call::ALL {
        let path = format!("/v2/{}", known.name());
        assert_eq!(route_call(known.method().name(), &path).ok(), Some(*known), "{path}");
        let other = if known.method().name() == "GET" { "POST" } else { "GET" };
        assert_eq!(route_call(other, &path).map_err(|error| error.status), Err(405), "{path}");
    }
    for path in ["/", "/v2/", "/v2/getclusterstatus", "/v1/status", "/v2/GetClusterStatus/"] {
        assert_eq!(route_call("GET", path).map_err(|error| error.status), Err(404), "{path}");
    }
}

#[test]
fn unexpected_bodies_and_role_fields_are_refused() {
    let revert = |body: &[u8]| check_empty_body(Call::RevertClusterLayout, body).is_ok();
    assert!([&b""[..], b"null", b"{}"].into_iter().all(revert));
    assert!(![&b"{\"version\": 3}"[..], b"[1]", b"3", b"not JSON"].into_iter().any(revert));

    let role = |mut fields: serde_json::Value| {
        fields["id"] = json!(ME.to_string());
        layout::parse_role_change(parse_body(fields.to_string().as_bytes())?)
    };
    assert!(role(json!({ "remove": true })).is_ok_and(|(_, role)| role.is_none()));
    assert!(role(json!({ "remove": true, "zone": null, "tags": [] })).is_ok());
    for more in [json!({ "zone": "a" }), json!({ "capacity": 1 }), json!({ "tags": ["ssd"] })] {
        let mut fields = more;
        fields["remove"] = json!(true);
        assert!(role(fields.clone()).is_err_and(|error| error.status == 400), "{fields}");
    }
}

#[test]
fn cors_headers_cover_only_token_calls_and_openapi() {
    let names = |method: &str, path: &str, has_token: bool| {
        let token = ("authorization".to_owned(), bytes::Bytes::from_static(b"Bearer x"));
        let request = RequestHead {
            method: method.to_owned(),
            target: path.as_bytes().to_vec(),
            headers: has_token.then_some(token).into_iter().collect(),
            body_len: Some(0),
            peer: String::new(),
            is_secure: false,
            is_http_1_0: false,
        };
        let names = build_response_head(&request, 200, 0).headers.into_iter().map(|(name, _)| name);
        names.filter(|name| name.starts_with("access-control-")).count()
    };
    assert_eq!(names("OPTIONS", "/v2/ListKeys", false), 3);
    assert_eq!(names("GET", "/v2/ListKeys", true), 1);
    assert_eq!(names("GET", "/v2/openapi.json", false), 1);
    for (path, has_token) in
        [("/v2/ListKeys", false), ("/metrics", true), ("/check", false), ("/health", false)]
    {
        assert_eq!(names("GET", path, has_token), 0, "{path}");
    }
}

#[test]
fn single_node_status_has_the_expected_json() {
    let (_, status) = single_node();
    let mut json = json!(cluster::get_status(&status));
    json["jobs"] = json!([]);
    json["clusterId"] = json!(null);
    json["nodes"][0]["garageVersion"] = json!("x");
    let capacity = json["nodes"][0]["role"]["capacity"].take();
    assert!(capacity.is_u64());
    let id = ME.to_string();
    let only_node = json!({
        "commit": null, "isUnoptimised": false, "refusal": null,
        "id": id, "garageVersion": "x", "addr": "127.0.0.1:3901", "hostname": "", "displayName": "1111111111111111",
        "isUp": true,
        "lastSeenSecsAgo": null,
        "role": { "zone": "default", "capacity": null, "tags": [] },
        "draining": false, "dataPartition": null, "metadataPartition": null, "disks": [], "rttMillis": null,
        "clockSkewMillis": null, "recovering": false, "unconfirmedRows": 0,
        "damagedRows": 0, "unwritableDirectories": 0, "failedRequests": 0, "lacksEncryptionKey": false,
        "certificate": null, "missingBlocks": null, "mayBeSwitchedOff": null, "isNeededAsRelay": false, "mayBeAwaySecs": null,
        "isAwayOnPurpose": false,
        "encryptionKeys": { "configured": [], "inUse": [], "isCounted": false, "missing": [], "onlyHere": [] },
        "mayLackWrites": false, "lagBytes": 0, "catchUpSecs": null, "problems": [],
    });
    let zone = json!({
        "name": "default", "isPrimary": false, "hasOnlyCopies": true, "bytesOnlyHere": 0,
        "without": { "partitions": 256, "partitionsReadable": 0, "partitionsLackingBlocks": 0, "partitionsWritable": 0, "canChangeBuckets": false },
    });
    let expected = json!({
        "layoutVersion": 1,
        "clusterId": null,
        "node": id,
        "waitingFor": [],
        "consistencyMode": "consistent",
        "copying": { "complete": false, "blocks": 0, "failed": 0, "bytes": 0, "unknown": [id] },
        "level": { "current": 12, "supported": 12, "release": "0.12.0", "waitingFor": [] },
        "copies": 1, "completeCopies": 0, "copiesBeingChecked": 1, "reachableCopies": 1,
        "staged": null, "lines": [], "relayed": [],
        "zones": [zone],
        "nodes": [only_node],
        "jobs": [],
        "backups": [],
        "hasAlertTarget": null,
        "undo": {
            "since": null, "nodes": [], "nearlyFullNodes": [], "isAvailable": true, "isOff": false,
            "trashSince": null, "trashBytes": 0, "hasDroppedEarly": false,
            "pause": null, "recoveringNodes": [], "formerHolders": {},
        },
        "wantedCopies": 1, "goneNodes": [],
        "problems": [], "acceptedProblems": [],
        "advice": [
            { "isWarning": false, "text": "Layout version 1." },
            { "isWarning": false, "text": "It is not yet known how many blocks are missing on \
                 1111111111111111." },
            { "isWarning": false, "text": "Each object has 1 copy, so a failed disk loses data." },
        ],
    });
    assert_eq!(json, expected);
}

#[test]
fn single_node_health_and_history_have_the_expected_json() {
    let (_, status) = single_node();
    let health = json!({
        "status": "healthy",
        "message": "Everything works. Each object has 1 copy, on 1 node.",
        "knownNodes": 1, "connectedNodes": 1, "storageNodes": 1,
        "storageNodesUp": 1, "storageNodesOk": 1, "storageNodesFull": 0, "unwritableDirectories": 0,
        "failedRequests": 0, "partitions": 256, "partitionsWritable": 256,
        "partitionsQuorum": 256, "partitionsAllOk": 256, "blocksMissing": 0, "blocksFailed": 0, "bytesMissing": 0,
        "nodesWithProblems": 0, "nodesWithUnreadableData": 0, "nodesCatchingUp": 0, "partitionsLackingBlocks": 0,
        "isServing": true,
        "survival": {
            "isSafe": false, "zones": 1, "cutOffNodes": [],
            "neededForObjects": { "nodes": [ME.to_string()], "zones": [] },
            "neededForBuckets": { "nodes": [], "zones": [] },
        },
    });
    assert_eq!(json!(crate::health::get_health(&status)), health);
    let history = json!(layout::get_history(&status));
    assert_eq!(history["currentVersion"], 1);
    assert_eq!(history["waitingFor"], json!([]));
    let versions =
        json!([{ "version": 1, "status": "Current", "storageNodes": 1, "gatewayNodes": 0 }]);
    assert_eq!(history["versions"], versions);
}

#[test]
fn health_depends_on_the_consistency_mode() {
    let (_, mut status) = single_node();
    let mut lineage = Lineage::clone(&status.lineage);
    let now = Timestamp(1_700_000_000_000);
    for node in [NodeId([8; 32]), NodeId([9; 32])] {
        lineage.stage_role(node, Some(default_role(1 << 30)), now).expect("staged");
    }
    lineage.stage_parameters(Parameters::default(), now).expect("staged");
    let draft = lineage.draft().expect("three copies on three nodes");
    lineage.apply(draft, ClusterId([1; 16]), now).expect("applied");
    status.lineage = Arc::new(lineage);
    // The other two are down.
    for (mode, state, quorum) in [
        (Consistency::Consistent, "unavailable", 0),
        (Consistency::Degraded, "unavailable", 0),
        (Consistency::Dangerous, "degraded", 256),
    ] {
        status.consistency = mode;
        let health = json!(crate::health::get_health(&status));
        assert_eq!(health["status"], state, "{mode:?}");
        assert_eq!(health["partitionsQuorum"], quorum, "{mode:?}");
        assert_eq!(crate::health::health_line(&status).0, quorum > 0, "{mode:?}");
    }
}

#[test]
fn a_cluster_that_lacks_copies_is_degraded() {
    let (_, mut status) = single_node();
    let missing = MissingBlocks { version: 1, queued: 3, failed: 2, bytes: 4096 };
    status.nodes[0].missing = Some(missing);
    let health = json!(crate::health::get_health(&status));
    let reported =
        ["status", "blocksMissing", "blocksFailed", "bytesMissing"].map(|key| &health[key]);
    assert_eq!(reported, [&json!("degraded"), &json!(5), &json!(2), &json!(4096)]);
    assert!(crate::health::health_line(&status).0, "everything is served");
    status.nodes[0].missing = Some(MissingBlocks { version: 1, ..MissingBlocks::default() });
    assert_eq!(json!(crate::health::get_health(&status))["status"], "healthy");
}

#[test]
fn a_cluster_with_a_full_disk_is_degraded() {
    let (_, mut status) = single_node();
    status.nodes[0].disk = Some(Space { total: 100 << 30, available: 1 << 30 });
    let health = json!(crate::health::get_health(&status));
    assert_eq!((&health["status"], &health["storageNodesFull"]), (&json!("degraded"), &json!(1)));
    assert_eq!(health["partitionsWritable"], 0);
    assert!(crate::health::health_line(&status).0, "it can be read");
}

#[test]
fn disk_problems_and_failed_requests_degrade_health() {
    let full = Some(Space { total: 100, available: 5 });
    for (condition, field, writable) in [
        (Condition { metadata: full, ..Condition::default() }, "storageNodesFull", 0),
        (Condition { unwritable: 1, ..Condition::default() }, "unwritableDirectories", 256),
        (Condition { failed: 1, ..Condition::default() }, "failedRequests", 256),
    ] {
        let (_, mut status) = single_node();
        status.nodes[0].condition = condition;
        let health = json!(crate::health::get_health(&status));
        let reported = ["status", field, "partitionsWritable"].map(|key| &health[key]);
        assert_eq!(reported, [&json!("degraded"), &json!(1), &json!(writable)]);
    }
}

#[test]
fn recovering_node_does_not_count_as_a_replica() {
    let (_, mut status) = single_node();
    status.nodes[0].recovering = true;
    let health = json!(crate::health::get_health(&status));
    assert_eq!((&health["partitionsAllOk"], &health["status"]), (&json!(0), &json!("unavailable")));
}

#[test]
fn last_job_error_has_the_json_format_of_garage() {
    let error = JobError { at: Instant(1_000_000_000), reason: "no space".to_owned() };
    let json = json!(worker::describe_job_error(&error, Instant(8_500_000_000)));
    assert_eq!(json, json!({ "message": "no space", "secsAgo": 7 }));
}

#[test]
fn connect_result_reports_pending_failed_and_connected() {
    let (mut node, _) = single_node();
    let now = |seconds: u64| Now { mono: Instant(seconds * 1_000_000_000), ..Now::default() };
    let contact = Contact { id: None, address: "host:3901".to_owned() };
    let result =
        |node: &Node, now| cluster::connect_result(&Ok(contact.clone()), &node.status(now));
    let dial = |node: &mut Node, now| loop {
        node.handle_timeout(now);
        match node.poll_effect() {
            Some((_, NodeEffect::Dial { link, .. })) => break link,
            Some(_) => {}
            None => panic!("nobody is dialled"),
        }
    };
    node.connect(now(1), contact.clone());
    let first = dial(&mut node, now(1));
    assert!(result(&node, now(1)).is_err_and(|error| error.contains("no response yet")));
    node.handle_link_down(now(2), first, "connection refused");
    let refused = result(&node, now(2)).expect_err("nobody is there");
    assert!(refused.contains("host:3901: connection refused"), "{refused}");
    let second = dial(&mut node, now(9));
    node.handle_link_up(
        now(9),
        second,
        NodeId([9; 32]),
        mews_wire::PROTOCOL_VERSIONS.1,
        contact.address.clone(),
    );
    assert_eq!(result(&node, now(9)), Ok(NodeId([9; 32])));
    let own = "127.0.0.1:3901".parse::<Contact>().expect("it is an address");
    node.connect(now(9), own.clone());
    let own = cluster::connect_result(&Ok(own), &node.status(now(9)));
    assert!(own.is_err_and(|error| error.contains("this node itself")));
    assert_eq!(
        cluster::connect_result(&Err("why".to_owned()), &node.status(now(9))),
        Err("why".to_owned())
    );
}

#[test]
fn stored_bytes_are_extrapolated_from_responding_nodes() {
    let (_, status) = single_node();
    let layout = status.lineage.current().expect("it has one");
    assert_eq!(extrapolate_total(layout, &[]), None);
    assert_eq!(extrapolate_total(layout, &[(ME, 4096)]), Some(4096));
    // A node without a share tells nothing about the total.
    assert_eq!(extrapolate_total(layout, &[(NodeId([9; 32]), 77)]), None);
    assert_eq!(extrapolate_total(layout, &[(ME, u64::MAX), (NodeId([9; 32]), 77)]), Some(u64::MAX));
}

#[test]
fn layout_plan_lists_down_and_never_connected_nodes() {
    let (_, mut status) = single_node();
    let mut lineage = Lineage::clone(&status.lineage);
    let now = Timestamp(1_700_000_000_000);
    let down = NodeId([8; 32]);
    let unknown = NodeId([9; 32]);
    for node in [down, unknown] {
        lineage.stage_role(node, Some(default_role(1 << 30)), now).expect("staged");
    }
    let version = Some("1".to_owned());
    status.nodes.push(NodeStatus { id: down, version, ..NodeStatus::default() });
    let draft = lineage.draft().expect("a plan");
    let lines = layout::describe_plan(&draft.plan, &status);
    let reported = lines.iter().filter(|line| line.starts_with("Node ")).collect::<Vec<_>>();
    assert_eq!(reported.len(), 2, "{lines:?}");
    assert!(reported[0].contains(&format!("{down} is down")), "{reported:?}");
    assert!(reported[1].contains(&format!("{unknown} has never connected")), "{reported:?}");
}

#[test]
fn admin_token_works_on_all_nodes_until_deleted() {
    let mut cluster = Cluster::replicated(3);
    cluster.set_down(&[2]);
    let made = cluster.run_flow(0, |cx| async move {
        let scope = parse_body(br#"{"name": "t", "scope": ["ListKeys"]}"#)?;
        token::create(&cx, &Tokens::default(), &AdminPrincipal::ConfigToken, scope).await
    });
    let made = json!(made.expect("two of three are up"));
    let id = made["id"].clone();
    let secret = made["secretToken"].clone();
    let header = format!("Bearer {}", secret.as_str().expect("it is told once"));
    let admitted = |cluster: &mut Cluster, at, name: &'static str| {
        let header = header.clone();
        cluster.run_flow(at, move |cx| async move {
            let tokens = Tokens::default();
            let holder = authorize_request(&cx, &tokens, Some(header.as_bytes()), name).await;
            holder
                .map(|holder| json!(token::get_current(&cx, &holder)))
                .map_err(|error| error.status)
        })
    };
    assert_eq!(admitted(&mut cluster, 2, "ListKeys"), Err(503), "it can ask nobody");
    cluster.set_down(&[]);
    let reported = json!({
        "id": id, "name": "t", "scope": ["ListKeys"], "expiration": null, "expired": false,
        "created": made["created"],
    });
    for node in [2, 0, 1, 2] {
        assert_eq!(admitted(&mut cluster, node, "ListKeys"), Ok(reported.clone()), "node {node}");
        assert_eq!(admitted(&mut cluster, node, "GetKeyInfo"), Err(403), "node {node}");
    }
    let query = AdminQuery::parse(
        Call::DeleteAdminToken,
        format!("id={}", id.as_str().expect("text")).as_bytes(),
    );
    let query = query.expect("it takes an id");
    let deleted = query.clone();
    let done = cluster.run_flow(1, |cx| async move {
        token::delete(&cx, &AdminPrincipal::ConfigToken, &deleted).await
    });
    assert_eq!(json!(done.expect("all are up")), json!(null));
    for node in 0..3 {
        assert_eq!(admitted(&mut cluster, node, "ListKeys"), Err(403), "node {node}");
    }
    let update = |cx| async move {
        let change = parse_body(br#"{"neverExpires": true}"#)?;
        token::update(&cx, query.require("id")?, change).await
    };
    let error = cluster.run_flow(0, update).expect_err("it stays dead");
    assert_eq!((error.status, error.code.as_str()), (404, "NoSuchAdminToken"));
}

#[test]
fn layout_plan_says_why_a_node_gets_no_data() {
    let role = |zone: &str, capacity| Role { zone: zone.to_owned(), ..default_role(capacity) };
    let attic = NodeId([8; 32]);
    let cellar = NodeId([9; 32]);
    let (_, mut status) = single_node();
    let hostname = Some("cellar".to_owned());
    status.nodes.push(NodeStatus { id: cellar, hostname, ..NodeStatus::default() });
    let parameters = Parameters { replication: 2, ..Parameters::default() };
    let roles = [(ME, role("home", 1 << 40)), (attic, role("office", 1 << 40))];
    let old = compute_layout(None, 1, roles.into(), parameters.clone()).expect("a layout");
    let describe = |capacity| {
        let mut roles = old.roles.clone();
        roles.insert(cellar, role("home", capacity));
        let new = compute_layout(Some(&old), 2, roles, parameters.clone()).expect("a layout");
        layout::describe_plan(&compare_layouts(Some(&old), &new), &status).join("\n")
    };
    let text = describe(1 << 40);
    assert!(text.contains("\ncellar            home "), "{text}");
    assert!(
        text.contains("cellar gets no data: the usable capacity is limited by zone office,"),
        "{text}"
    );
    assert_eq!(text.matches("gets no data").count(), 1, "{text}");
    let text = describe(1 << 30);
    assert!(text.contains("1 GiB is below the size of one partition, 4.0 GiB"), "{text}");
}

#[test]
fn special_paths_refuse_post() {
    for path in SPECIAL_PATHS {
        assert_eq!(route_call("POST", path).map_err(|error| error.status), Err(405), "{path}");
    }
}

#[test]
fn openapi_document_has_exactly_the_served_paths() {
    let document: Value = serde_json::from_str(mews_admin_api::OPENAPI_DOCUMENT).expect("JSON");
    let described = document["paths"].as_object().expect("paths").keys().cloned();
    let calls = Call::ALL.iter().map(|call| format!("/v2/{}", call.name()));
    let served: BTreeSet<String> = calls.chain(SPECIAL_PATHS.map(str::to_owned)).collect();
    assert_eq!(served, described.collect());
}

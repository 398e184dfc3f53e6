use std::{
    assert_matches,
    io::{Read, Write},
    net::TcpListener,
};

use serde_json::{Value, json};

use super::{
    cluster::{self, run_health, run_status},
    layout::{self, list_down_nodes},
    value::sample,
    worker, *,
};
use crate::client::tests::{response_with_body, start_server};

const NODE_ONE: &str = "1111111111111111111111111111111111111111111111111111111111111111";
const NODE_TWO: &str = "1122222222222222222222222222222222222222222222222222222222222222";

fn render_plain(page: Page) -> String {
    page.render(Screen::default())
}

/// Renders the details of a status, with the advice that a daemon would add.
fn render_status(status: &Value) -> String {
    let mut status = sample(status);
    let advice = mews_admin_api::advice::describe_status(&status);
    status.advice = advice;
    render_plain(cluster::show_status(status))
}

fn sample_status() -> Value {
    json!({
        "layoutVersion": 3,
        "node": NODE_ONE,
        "nodes": [
            {
                "id": NODE_ONE, "hostname": "attic", "displayName": "attic", "addr": "10.0.0.1:3901", "isUp": true,
                "lastSeenSecsAgo": null, "garageVersion": "0.9.0", "draining": false,
                "role": { "zone": "home", "capacity": 2_000_000_000_000_u64, "tags": ["ssd"] },
                "dataPartition": { "available": 1_000_000_000_000_u64, "total": 2_000_000_000_000_u64 },
                "clockSkewMillis": null, "recovering": false,
            },
            {
                "id": NODE_TWO, "hostname": "cellar", "displayName": "cellar", "addr": "10.0.0.2:3901", "isUp": false,
                "lastSeenSecsAgo": 7300, "garageVersion": "0.9.0", "draining": true, "role": null,
                "dataPartition": null, "clockSkewMillis": -5200, "recovering": false,
            },
        ],
        "jobs": [{ "name": "queue", "running": false, "dueInSecs": 1, "failures": 2 }],
    })
}

#[test]
fn status_shows_a_node_table_and_advice() {
    let expected = "\
node              host    address        state         zone  capacity  free     version
1111111111111111  attic   10.0.0.1:3901  up            home  2 TB      931 GiB  0.9.0
1122222222222222  cellar  10.0.0.2:3901  down for 2 h  -     leaving   -        0.9.0

Layout version 3.
";
    assert_eq!(render_status(&sample_status()), expected);
}

#[test]
fn the_status_shows_commits_refused_nodes_and_an_unfinished_upgrade() {
    let mut status = sample_status();
    status["nodes"][0]["garageVersion"] = json!("0.11.0");
    status["nodes"][0]["commit"] = json!("1a2b3c4");
    let waiting =
        json!([{ "node": NODE_TWO, "reason": "node cellar runs 0.10.0; upgrade it first" }]);
    status["level"] = json!({ "release": "0.10.0", "waitingFor": waiting });
    let text = render_status(&status);
    assert!(text.contains("931 GiB  0.11.0 (1a2b3c4)\n"), "{text}");
    let note =
        "Only the features of 0.10.0 are available: node cellar runs 0.10.0; upgrade it first.";
    assert!(text.contains(note), "{text}");
    status["nodes"][1]["refusal"] = json!("node cellar runs 0.9.0");
    let text = render_status(&status);
    assert!(text.contains(" refused "), "{text}");
    assert!(!text.contains(note), "{text}");
}

#[test]
fn the_status_shows_the_advice_of_a_later_release() {
    let mut status = sample_status();
    status["advice"] = json!([{ "isWarning": true, "text": "A problem that is new." }]);
    assert!(
        render_plain(cluster::show_status(sample(&status)))
            .ends_with("\n\nA problem that is new.\n")
    );
}

#[test]
fn the_status_names_missing_copies_and_nodes_that_may_be_switched_off() {
    let mut status = sample_status();
    let missing = json!({ "complete": false, "blocks": 7, "failed": 1, "bytes": 7 << 20, "unknown": [NODE_TWO] });
    status["copying"] = missing;
    status["nodes"][1]["mayBeSwitchedOff"] = json!(true);
    status["nodes"][1]["isUp"] = json!(true);
    let text = render_status(&status);
    for line in [
        "7 blocks remain to be copied (about 7.0 MiB).",
        "1 of them failed on all nodes",
        "It is not yet known how many blocks are missing on cellar.",
        "cellar is drained and can be shut down",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
}

#[test]
fn health_fails_if_no_reachable_node_has_all_blocks() {
    let health = json!({ "status": "degraded", "partitionsLackingBlocks": 3, "isServing": true });
    let health = health.to_string();
    for (serving, fails) in [(false, true), (true, false)] {
        let (address, _server) = start_server(vec![vec![response_with_body(&health)]]);
        let url = Some(address.to_string());
        let token = Some("t0ken".to_owned());
        let client = Client::new(AdminOptions { url, token, ..AdminOptions::default() }).unwrap();
        let output =
            run_health(&client, &cluster::HealthArgs { strict: false, quiet: false, serving })
                .unwrap();
        let (text, failure) = output.render(false, Screen::default());
        assert!(text.contains("`mews lost`") && failure.is_some() == fails, "{text}");
    }
}

#[test]
fn down_nodes_are_listed_only_if_they_have_a_role_or_drain() {
    assert_eq!(list_down_nodes(&sample(&sample_status())), [NODE_TWO]);
    let mut status = sample_status();
    status["nodes"][1]["draining"] = json!(false);
    assert_eq!(
        list_down_nodes(&sample(&status)),
        [""; 0],
        "nothing waits for a node without a role"
    );
}

#[test]
fn layout_shows_staged_changes() {
    let layout = json!({
        "version": 2,
        "roles": [{
            "id": NODE_ONE, "zone": "home", "capacity": 1_u64 << 40, "tags": ["ssd", "eu"],
            "storedPartitions": 256, "usableCapacity": 1_u64 << 40,
        }],
        "parameters": { "zoneRedundancy": "maximum", "replicationFactor": 1, "partitions": 256 },
        "stagedRoleChanges": [
            { "id": NODE_ONE, "remove": true },
            { "id": NODE_TWO, "zone": "mum", "capacity": null, "tags": [] },
        ],
        "stagedParameters": {
            "zoneRedundancy": { "atLeast": 2 }, "replicationFactor": 3, "partitions": 256,
        },
    });
    let expected = "\
Layout version 2: 1 copy in as many zones as possible, 256 partitions.

node              zone  capacity  partitions  usable  tags
1111111111111111  home  1 TiB     256         1 TiB   ssd,eu

Staged:
1111111111111111  leaves
1122222222222222  mum     gateway
3 copies in at least 2 zones, 256 partitions

Preview with `mews layout plan`; discard with `mews layout revert`.
";
    assert_eq!(render_plain(layout::show_layout(sample(&layout))), expected);
}

#[test]
fn layout_history_shows_pending_steps_and_conflicts() {
    let history = json!({
        "versions": [
            { "version": 2, "status": "Current", "storageNodes": 2, "gatewayNodes": 1 },
            { "version": 1, "status": "Draining", "storageNodes": 1, "gatewayNodes": 0 },
        ],
        "updateTrackers": { NODE_ONE: { "ack": 2, "sync": 1, "syncAck": 1 } },
        "waitingFor": [{ "version": 2, "step": "sync", "nodes": [NODE_ONE] }],
        "conflicts": [2],
    });
    let expected = "\
version  state     storage nodes  gateways
2        Current   2              1
1        Draining  1              0

node              acknowledged  synced  reads by
1111111111111111  2             1       1

Version 2 is waiting for 1111111111111111 to fetch its data.
Conflict: two different layouts were applied as version 2. One is active; apply a new version to resolve the conflict.
";
    assert_eq!(render_plain(layout::show_history(sample(&history))), expected);
}

#[test]
fn nodes_are_found_by_id_prefix_or_hostname() {
    let nodes = find::list_nodes(sample(&sample_status()));
    let pick =
        |name: &str| find::select_item(find::NODES, &nodes, name).map(|node| node.id.clone());
    for (name, id) in
        [("1111", NODE_ONE), ("1122", NODE_TWO), ("attic", NODE_ONE), ("cellar", NODE_TWO)]
    {
        assert_eq!(pick(name).ok().as_deref(), Some(id), "{name}");
    }
    for (name, reason) in [("112", "no node"), ("att", "Did you mean attic?"), ("", "no node")] {
        let Err(Failure::Failed(text)) = pick(name) else { panic!("{name} is one") };
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn a_name_of_two_nodes_is_refused_with_their_states() {
    let mut status = sample_status();
    status["nodes"][0]["displayName"] = json!("the new attic");
    status["nodes"][1]["hostname"] = json!("attic");
    status["nodes"][1]["displayName"] = json!("the old attic");
    let text = find::node_id_in_status(&sample(&status), "attic").unwrap_err().to_string();
    let ids = "\n  the new attic (1111111111111111): up\
               \n  the old attic (1122222222222222): down for 2 h, leaving";
    assert!(text.ends_with(ids), "{text}");
}

#[test]
fn a_gone_node_is_found_by_its_name_unless_another_has_it() {
    let mut status = sample_status();
    status["goneNodes"] = json!([{ "id": "33aa", "hostname": "attic", "displayName": "attic" }, { "id": "44bb", "hostname": "cell", "displayName": "cell" }]);
    let pick = |name| find::node_id_in_status(&sample(&status), name).ok();
    assert_eq!(pick("attic").as_deref(), Some(NODE_ONE));
    assert_eq!(pick("33aa").as_deref(), Some("33aa"));
    assert_eq!(pick("cell").as_deref(), Some("44bb"), "it is no prefix of cellar");
    assert_eq!(pick("att"), None);
}

/// A server that answers a single request. Returns the request.
fn serve_once(answer: &'static str) -> (Client, std::thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client");
        let mut request = vec![0; 4096];
        let n = stream.read(&mut request).expect("a request");
        stream.write_all(answer.as_bytes()).expect("the client reads");
        String::from_utf8_lossy(&request[..n]).into_owned()
    });
    let options =
        AdminOptions { url: Some(url), token: Some("t0ken".to_owned()), ..AdminOptions::default() };
    (Client::new(options).expect("a client"), server)
}

/// The result of a request with these options, in words.
fn status_error_text(options: AdminOptions) -> String {
    match Client::new(options).and_then(|client| run_status(&client, &Default::default(), false)) {
        Ok(_) => "an answer".to_owned(),
        Err(failure) => failure.to_string(),
    }
}

#[test]
fn admin_url_is_read_from_the_data_directory() {
    let dir = std::env::temp_dir().join(format!("mews-admin-url-{}", std::process::id()));
    let left = dir.join("meta/admin.url");
    std::fs::create_dir_all(dir.join("meta")).expect("a directory");
    std::fs::write(dir.join("admin.token"), "t0ken\n").expect("written");
    let dir = dir.display().to_string();
    let of = |dir: &str| AdminOptions { dir: Some(dir.to_owned()), ..AdminOptions::default() };

    let [(saved, _saved), (given, _given)] =
        [(); 2].map(|()| crate::client::tests::reserve_refusing_addr());
    std::fs::write(&left, format!("http://{saved}\n")).expect("written");
    let text = status_error_text(of(&dir));
    let said = format!("the Admin API at http://{saved} (from {}): ", left.display());
    assert!(text.starts_with(&format!("the node in {dir} does not run")), "{text}");
    assert!(text.contains("Start it with `mewsd --dir ") && text.contains(&said), "{text}");
    // Of --dir, also with another token.
    let text = status_error_text(AdminOptions { token: Some("other".to_owned()), ..of(&dir) });
    assert!(text.contains(&said), "{text}");
    let text = status_error_text(AdminOptions { url: Some(format!("http://{given}")), ..of(&dir) });
    assert!(text.starts_with(&format!("the Admin API at http://{given}: ")), "{text}");
    assert!(text.contains("Check that the daemon runs, or set --admin"), "{text}");

    std::fs::write(&left, "somewhere").expect("written");
    let text = status_error_text(of(&dir));
    assert!(text.starts_with(&format!("{} contains no URL of the form", left.display())), "{text}");
    std::fs::remove_file(&left).expect("removed");
    let Err(Failure::Failed(text)) = Client::new(of(&dir)) else { panic!("it guesses an address") };
    assert!(text.contains("admin.url does not exist"), "{text}");
    std::fs::create_dir(&left).expect("a directory");
    assert!(status_error_text(of(&dir)).starts_with("cannot read the URL of the Admin API from "));
    std::fs::remove_dir_all(&dir).expect("removed");
    let options = AdminOptions { url: Some(format!("http://{given}")), ..of(&dir) };
    assert!(status_error_text(options).starts_with("cannot read the admin token from "));
}

#[test]
fn health_fails_for_blocks_that_no_node_has_unless_one_is_down() {
    for (up, serving, fails) in [(3, false, true), (3, true, false), (2, false, false)] {
        let health = json!({
            "status": "degraded", "isServing": true, "blocksFailed": 1,
            "storageNodes": 3, "storageNodesUp": up,
        });
        let (client, _server) = serve_once(response_with_body(&health.to_string()));
        let done =
            run_health(&client, &cluster::HealthArgs { strict: false, quiet: true, serving })
                .expect("an answer");
        assert_eq!(done.render(false, Screen::default()).1.is_some(), fails, "{up} up");
    }
}

#[test]
fn an_unavailable_cluster_fails_the_command_and_a_degraded_one_does_not() {
    for (status, fails) in [("unavailable", true), ("degraded", false), ("healthy", false)] {
        let body = format!("{{\"status\": \"{status}\"}}");
        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let (client, server) = serve_once(answer.leak());
        let done = run_health(
            &client,
            &cluster::HealthArgs { strict: false, quiet: true, serving: false },
        )
        .expect("an answer");
        let (text, failed) = done.render(false, Screen::default());
        assert_eq!((text.as_str(), failed.is_some()), ("", fails), "{status}");
        let request = server.join().expect("served");
        assert!(request.starts_with("GET /v2/GetClusterHealth HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("authorization: Bearer t0ken\r\n"), "{request}");
    }
}

#[test]
fn server_errors_and_truncated_responses_are_reported() {
    let answer =
        "HTTP/1.1 400 Bad Request\r\ncontent-length: 40\r\n\r\n{\"message\": \"no, that is wrong\"";
    let (client, server) = serve_once(answer);
    let error = run_status(&client, &Default::default(), false).expect_err("cut off");
    assert_matches!(error, Failure::Failed(text) if text.contains("truncated"));
    server.join().expect("served");
    let answer = "HTTP/1.1 400 Bad Request\r\ncontent-length: 17\r\n\r\n{\"message\": \"no\"}";
    let (client, server) = serve_once(answer);
    let error = run_status(&client, &Default::default(), false).expect_err("refused");
    assert_matches!(error, Failure::Api { status: 400, message, .. } if message == "no (400)");
    server.join().expect("served");
}

#[test]
fn worker_list_shows_the_last_error() {
    let worker = |name, errors, last| {
        json!({
            "name": name, "state": "idle", "consecutiveErrors": errors, "queueLength": null,
            "progress": null, "freeform": ["next run in 1 s"], "lastError": last,
        })
    };
    let last = json!({ "message": "no space", "secsAgo": 7300 });
    let workers = json!([worker("queue", 2, last), worker("sync", 0, Value::Null)]);
    let expected = "\
worker  state  errors  queue  progress  more
queue   idle   2       -      -         next run in 1 s, failed 2 h ago: no space
sync    idle   0       -      -         next run in 1 s
";
    assert_eq!(render_plain(worker::show_workers(sample(&workers))), expected);
}

#[test]
fn console_link_asks_for_the_admin_token_without_a_quorum() {
    let status = json!({ "layoutVersion": 2, "advice": [{}] }).to_string();
    let refusal =
        response_with_body(r#"{"message": "no quorum"}"#).replacen("200", "503", 1).leak();
    let (address, _server) = start_server(vec![vec![response_with_body(&status)], vec![&*refusal]]);
    let url = Some(address.to_string());
    let token = Some("t0ken".to_owned());
    let client = Client::new(AdminOptions { url, token, ..AdminOptions::default() }).unwrap();
    let (text, failure) = console::run_console(&client).unwrap().render(false, Screen::default());
    let start =
        format!("http://{address}/console/\nSign in with the admin token: without a quorum");
    assert!(text.starts_with(&start) && failure.is_none(), "{text}");
}

#[test]
fn error_page_of_a_proxy_is_attributed_to_the_proxy() {
    for (status, reason) in [(413, "a proxy has refused"), (502, "a proxy got no valid response")] {
        let page = format!("HTTP/1.1 {status} Error\r\ncontent-length: 6\r\n\r\n<html>").leak();
        let (address, _server) = start_server(vec![vec![&*page]]);
        let url = Some(address.to_string());
        let token = Some("t0ken".to_owned());
        let client = Client::new(AdminOptions { url, token, ..AdminOptions::default() }).unwrap();
        let failure = find::fetch_status(&client).unwrap_err().to_string();
        assert!(failure.contains(reason), "{failure}");
    }
}

#[test]
fn purge_fails_if_it_must_be_repeated() {
    for (purged, more, unknown, fails) in
        [(1, false, 0, false), (1, true, 0, true), (1, false, 1, true), (0, false, 0, true)]
    {
        let answers = [
            json!({ "names": [], "more": more }),
            json!({
                "blocksPurged": purged, "objectsDeleted": 2, "uploadsDeleted": 0,
                "versionsDeleted": 2, "refsWithoutOwner": unknown, "more": more,
            }),
        ];
        let connections = answers.map(|answer| {
            let body = json!({ "success": { "1111": answer }, "error": {} });
            vec![response_with_body(&body.to_string())]
        });
        let (address, _server) = start_server(connections.into());
        let url = Some(address.to_string());
        let token = Some("t0ken".to_owned());
        let client = Client::new(AdminOptions { url, token, ..AdminOptions::default() }).unwrap();
        let purge = block::BlockPurge { hashes: vec!["ab".repeat(32)], yes: true };
        let args = block::BlockArgs { command: block::BlockCommand::Purge(purge) };
        let output = block::run_block(&client, args).unwrap();
        let (text, failure) = output.render(false, Screen::default());
        assert!(text.contains("2 objects deleted"), "{text}");
        assert_eq!(failure.is_some(), fails, "{text}");
    }
}

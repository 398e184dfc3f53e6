//! The behaviour of a cluster, as seen by its clients.

use std::{thread, time::Duration};

use super::{
    Cluster, ExtraConfig,
    load::{UNCERTAIN_KEY, WrittenObjects},
    mixed_nodes,
};
use crate::{
    clients::{self, ClientScript},
    daemon::Daemon,
    metrics::read_metric,
    programs,
    signed::{self, SignedSession},
};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts three nodes, and writes objects through each.
fn start_with_objects() -> (Cluster, WrittenObjects) {
    let cluster = Cluster::start(&mixed_nodes());
    let mut written = WrittenObjects::default();
    written.write(&cluster, "calm", &[0, 1, 2]);
    written.check(&cluster, &[0, 1, 2]);
    (cluster, written)
}

#[test]
#[ignore = "runs a cluster"]
fn a_killed_node_catches_up_after_its_restart() {
    let (mut cluster, mut written) = start_with_objects();
    cluster.kill(2);
    written.write(&cluster, "one-dead", &[0, 1]);
    written.check(&cluster, &[0, 1]);
    cluster.start_again(2);
    written.check(&cluster, &[0, 1, 2]);
    cluster.wait_until_healed(2);
    assert_node_has_all_data(&mut cluster, 2, &written);
    written.check(&cluster, &[0, 1, 2]);
}

#[test]
#[ignore = "runs a cluster"]
fn a_partitioned_node_answers_503_while_the_others_serve() {
    let (cluster, mut written) = start_with_objects();
    cluster.net.set_partitioned(1, true);
    written.write(&cluster, "one-cut-off", &[0, 2]);
    written.check(&cluster, &[0, 2]);
    assert_unavailable(&cluster.nodes[1]);
    cluster.net.set_partitioned(1, false);
    written.check(&cluster, &[0, 1, 2]);
    written.write(&cluster, "healed", &[0, 1, 2]);
    written.check(&cluster, &[0, 1, 2]);
}

/// Of clients that create an object at the same time, each at another node, one succeeds.
#[test]
#[ignore = "runs a cluster"]
fn one_of_concurrent_conditional_writes_succeeds() {
    let cluster = Cluster::start(&mixed_nodes());
    let nodes = [0, 1, 2];
    let ask = |node: usize, method: &str, headers: &[(&str, &str)]| {
        let mut session = SignedSession::open(&cluster.nodes[node]).expect("it listens");
        session.send(method, "lock", headers, b"", RESPONSE_TIMEOUT).expect("an answer").status
    };
    let create = |node: usize| ask(node, "PUT", &[("if-none-match", "*")]);
    let mut statuses: Vec<u16> = thread::scope(|scope| {
        let clients: Vec<_> = nodes.iter().map(|node| scope.spawn(|| create(*node))).collect();
        clients.into_iter().map(|client| client.join().expect("a status")).collect()
    });
    statuses.sort_unstable();
    assert_eq!(statuses[0], 200, "{statuses:?}");
    assert!(statuses[1..].iter().all(|status| *status == 412), "{statuses:?}");
    assert_eq!(ask(nodes[0], "DELETE", &[("if-match", "*")]), 204);
}

/// Kills nodes 1 and 2, and continues with the first.
fn lose_two_nodes(cluster: &mut Cluster) {
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until(|| {
        let status = cluster.call_admin(0, "GetClusterStatus");
        let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
        let up = nodes.iter().filter(|node| node["isUp"] == true).count();
        (up == 1).ok_or_else(|| status.to_string())
    });
    cluster.run_cli(0, &["layout", "recover", &cluster.id(1), &cluster.id(2), "--yes"]);
    cluster.wait_for_layout(3);
}

/// Two of three nodes are permanently lost. The third has all data, and continues alone.
#[test]
#[ignore = "runs a cluster"]
fn the_last_node_recovers_from_the_loss_of_two() {
    let (mut cluster, mut written) = start_with_objects();
    lose_two_nodes(&mut cluster);
    written.check(&cluster, &[0]);
    written.write(&cluster, "alone", &[0]);
    cluster.start_again(1);
    cluster.wait_for_peers(&[0, 1]);
    written.check(&cluster, &[0]);
}

/// Two lost nodes come back with a quorum, after the third has taken writes alone.
#[test]
#[ignore = "runs a cluster"]
fn a_fork_is_reported_and_ends_with_the_writes_of_both_sides() {
    let (mut cluster, mut written) = start_with_objects();
    let wait_for_status = |cluster: &Cluster, node: usize, text: &str| {
        cluster.wait_until(|| {
            let status = cluster.call_admin(node, "GetClusterStatus").to_string();
            status.contains(text).ok_or(status)
        });
    };
    lose_two_nodes(&mut cluster);
    written.write(&cluster, "alone", &[0]);
    cluster.start_again(1);
    cluster.start_again(2);
    (0..3).for_each(|node| wait_for_status(&cluster, node, "The sides of this fork"));
    cluster.run_cli(1, &["layout", "continue", &cluster.id(1), "--yes"]);
    wait_for_status(&cluster, 1, "has handed over its writes");
    written.write(&cluster, "after", &[1, 2]);
    cluster.wait_until_healed(1);
    written.check(&cluster, &[1, 2]);
}

/// Every node that a request has reached logs it with the id that the client got.
#[test]
#[ignore = "runs a cluster"]
fn all_nodes_log_the_same_request_id() {
    let env_vars = [("MEWS_LOG", "info,access=debug,peers=debug"), ("MEWS_LOG_FORMAT", "json")];
    let env_vars = env_vars.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let cluster =
        Cluster::start_with(&mixed_nodes(), ExtraConfig { env_vars, ..ExtraConfig::default() });
    let stored = signed::put(&cluster.nodes[0], "traced", b"three copies");
    assert_eq!(stored.status, 200);
    let request = stored.header("x-amz-request-id").expect("every answer has one");
    for (node, target) in [(0, "access"), (1, "peers"), (2, "peers")] {
        cluster.wait_until(|| {
            let lines = cluster.nodes[node].find_log_lines(request);
            let found = lines.iter().any(|line| line["target"] == target);
            let text = || format!("{request} is not in the log of node {node}: {lines:?}");
            found.ok_or_else(text)
        });
    }
    assert_eq!(signed::send(&cluster.nodes[0], "DELETE", "traced", b"").status, 204);
}

/// A node with another secret learns nothing and serves nothing. Both ends report the reason.
#[test]
#[ignore = "runs a cluster"]
fn a_node_with_another_rpc_secret_is_refused() {
    let (mut cluster, written) = start_with_objects();
    let stranger = cluster.add_with_wrong_secret(&programs::mewsd_smol());
    for (node, text) in [
        (0, "has a different rpc_secret"),
        (stranger, "failed handshake with 127."),
        (stranger, "check that both nodes have the same rpc_secret"),
    ] {
        cluster.wait_until(|| {
            let output = cluster.nodes[node].output();
            output.contains(text).ok_or(output)
        });
    }
    let refused = "mews_connections_refused_total{api=\"rpc\",reason=\"handshake\"}";
    assert!(read_metric(&cluster.nodes[0], refused) >= 1.0);
    let status = cluster.call_admin(stranger, "GetClusterStatus");
    // It knows of the other through its configuration.
    let nodes = status["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let up: Vec<_> =
        nodes.iter().filter(|node| node["isUp"] == true).map(|node| &node["id"]).collect();
    assert_eq!(up, [&*cluster.id(stranger)], "{status}");
    assert_unavailable(&cluster.nodes[stranger]);
    cluster.kill(stranger);
    written.check(&cluster, &[0, 1, 2]);
}

/// With all others dead, and in a mode that uses only its own copies, this node has all data.
fn assert_node_has_all_data(cluster: &mut Cluster, node: usize, written: &WrittenObjects) {
    let all: Vec<usize> = (0..cluster.nodes.len()).collect();
    all.iter().for_each(|node| cluster.kill(*node));
    cluster.start_again_in_mode(node, "degraded");
    written.check(cluster, &[node]);
    cluster.kill(node);
    cluster.start_again_in_mode(node, "consistent");
    all.iter().filter(|other| **other != node).for_each(|other| cluster.start_again(*other));
}

/// A node that reaches no other reports it, and gives no answers that may be wrong.
fn assert_unavailable(node: &Daemon) {
    for (method, body) in [("PUT", &b"x"[..]), ("GET", b"")] {
        let response = signed::send(node, method, UNCERTAIN_KEY, body);
        let text = String::from_utf8_lossy(&response.body).into_owned();
        assert_eq!(response.status, 503, "{method}: {text}");
        assert!(response.header("retry-after").is_some(), "{method}: {text}");
    }
}

/// Real clients, each using another node of a mixed cluster, get the same answers as from a single
/// node.
#[test]
#[ignore = "needs Python and Node"]
fn each_node_serves_a_real_client() {
    // Other clients than the SDKs would test nothing more here.
    let sdks = [
        ClientScript::Python("boto3_client.py"),
        ClientScript::Node("js_client.mjs"),
        ClientScript::Python("minio_client.py"),
    ];
    let cluster = Cluster::start(&mixed_nodes());
    clients::fill_bucket(&cluster.nodes.iter().collect::<Vec<_>>());
    thread::scope(|scope| {
        for (client, node) in sdks.into_iter().zip(&cluster.nodes) {
            scope.spawn(move || client.run(node));
        }
    });
}

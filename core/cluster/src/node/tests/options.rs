//! Nodes whose options of the store differ.

use std::time::Duration;

use super::{
    forks::start_cluster,
    net::{Net, host_id},
};
use crate::{
    acme::Authority,
    options::StoreOptions,
    problem::{code, format_id},
    view::Config,
};

const SECOND: Duration = Duration::from_secs(1);

fn limit_retention(net: &mut Net, host: usize, days: u32) {
    net.with_node(host, |node, _| node.change_config(|it| it.retention_days_max = Some(days)));
    net.run_for(30 * SECOND);
}

fn find_difference(net: &Net, host: usize) -> Option<String> {
    let problems = net.node(host).status(net.clock(host)).list_problems();
    problems.into_iter().find(|it| it.is(code::DIFFERENT_OPTIONS)).map(|it| it.seen)
}

#[test]
fn each_node_names_a_difference_until_it_ends() {
    let mut net = start_cluster(3, 3);
    assert_eq!(find_difference(&net, 0), None);
    for days in [30, 40] {
        limit_retention(&mut net, 1, days);
        let expected = format!("max_retention_days is {days} (on {})", format_id(host_id(1)));
        for host in 0..3 {
            let seen = find_difference(&net, host).expect("a problem");
            assert!(seen.contains(&expected) && seen.contains("not set (on"), "{seen}");
        }
    }
    net.stop(2);
    net.start(2);
    net.run_for(30 * SECOND);
    assert!(find_difference(&net, 2).is_some(), "a new process learns the values");
    limit_retention(&mut net, 0, 40);
    limit_retention(&mut net, 2, 40);
    assert_eq!([0, 1, 2].map(|host| find_difference(&net, host)), [None, None, None]);
    let peers = net.node(0).cluster.membership.peers.values();
    assert_eq!(peers.filter(|peer| peer.lacks_options).count(), 0, "values are not repeated");
}

#[test]
fn a_node_tells_neither_defaults_nor_secrets() {
    assert_eq!(StoreOptions::from_config(&Config::default()).compute_digest(), 0);
    let directory = "https://me:secret@ca.example.org/secret?secret".to_owned();
    let email = Some("secret@example.org".to_owned());
    let config = Config {
        alert_command: vec!["secret".to_owned()],
        acme: Some(Authority { directory, email, external_account: None, domains: Vec::new() }),
        ..Config::default()
    };
    let told = Vec::from_iter(StoreOptions::from_config(&config).0.into_values());
    assert_eq!(told, ["ca.example.org", "set"]);
}

//! The costs of a cluster that is larger than those of the random runs.

#[test]
#[ignore = "slow without `--profile sim`"]
fn twelve_node_cluster_has_bounded_traffic_and_imbalance() {
    let costs = mews_sim::scale::run(12, 1500, || ()).expect("all answers are right");
    // A request and an answer for each of three copies, and for two of them.
    assert!(costs.put.messages <= 6.0 && costs.get.messages <= 4.1, "{costs:?}");
    assert!(costs.imbalance < 2.0, "{costs:?}");
    assert!(costs.idle.bytes < 10e3 && costs.join.bytes < 1e6, "{costs:?}");
}

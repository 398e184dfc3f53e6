//! Operations that need a higher level than the cluster has.

use mews_base::level::Level;
use mews_core::testing::{Host, Req};

#[test]
fn operation_above_the_cluster_level_names_the_node_to_upgrade() {
    let mut host = Host::new();
    // No operation needs level 3 yet.
    host.view_mut().level = Level(1);
    host.view_mut().level_obstacle = Some("node office runs 0.1.0; upgrade it first".to_owned());
    let reply = host.send(Req::put("/bucket/k", "a"));
    assert_eq!(reply.outcome(), "501 NotImplemented");
    let message = "needs 0.2.0 on all nodes: node office runs 0.1.0; upgrade it first";
    assert!(reply.text().contains(message), "{}", reply.text());
    host.view_mut().level = Level(2);
    assert_eq!(host.send(Req::get("/bucket/k")).outcome(), "404 NoSuchKey");
}

//! A new node with the host name of a lost one, such as a pod with new volumes.

use mews_cluster::node::layouts::spare;

use super::*;

#[test]
fn a_namesake_inherits_the_capacity_if_its_disk_is_large_enough() {
    for (name, total, capacity) in
        [("n1", 8 << 40, 1 << 40), ("n1", 1 << 39, 1 << 39), ("other", 8 << 40, 8 << 40)]
    {
        let mut status = build_three_copies("abc");
        status.nodes[1].up = false;
        let disk = Some(Space { total, available: total });
        status.nodes.push(NodeStatus { hostname: Some(name.to_owned()), disk, ..build_node(7) });
        let roles = spare::list_successors(&status, id(1));
        assert_eq!(roles[&id(7)].as_ref().unwrap().capacity, Some(capacity), "{name}");
    }
}

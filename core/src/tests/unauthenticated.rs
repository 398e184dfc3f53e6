//! The calls between nodes that unauthenticated clients can cause.

use std::{cell::Cell, rc::Rc, time::Duration};

use super::put_object;
use crate::testing::{
    Req,
    cluster::{Cluster, Delivery},
};

/// Three nodes, and the number of calls between them.
fn cluster_counting_calls() -> (Cluster, Rc<Cell<usize>>) {
    let mut cluster = Cluster::replicated(3);
    let calls = Rc::new(Cell::new(0));
    let count = Rc::clone(&calls);
    cluster.set_network(move |_| {
        count.set(count.get() + 1);
        Delivery::Answered
    });
    (cluster, calls)
}

#[test]
fn unknown_access_key_is_looked_up_once() {
    let (mut cluster, calls) = cluster_counting_calls();
    let ask = || Req::get("/bucket").key("made up", "secret");
    assert_eq!(cluster.send(2, ask()).outcome(), "403 InvalidAccessKeyId");
    let once = calls.replace(0);
    assert!(once > 0, "the others may know it");
    for _ in 0..20 {
        assert_eq!(cluster.send(2, ask()).outcome(), "403 InvalidAccessKeyId");
    }
    assert_eq!(calls.get(), 0);
    // After the refusal, the key was imported while this node was unreachable.
    cluster.hosts[..2].iter_mut().for_each(|host| host.add_key("made up", "secret", true));
    cluster.elapse(Duration::from_secs(5));
    assert_eq!(cluster.send(2, ask()).outcome(), "403 AccessDenied", "it is known");
}

#[test]
fn lookups_of_unknown_access_keys_are_rate_limited() {
    let (mut cluster, calls) = cluster_counting_calls();
    let mut refused = 0;
    for number in 0..500 {
        let ask = Req::get("/bucket").key(&format!("made up {number}"), "secret");
        match &cluster.send(2, ask).outcome()[..] {
            "403 InvalidAccessKeyId" => refused += 1,
            other => assert_eq!(other, "503 SlowDown"),
        }
    }
    assert!((50..500).contains(&refused), "{refused}");
    assert_eq!(calls.get(), refused, "one call for each that was looked up");
    // Clients with a valid signature are not delayed.
    put_object(&mut cluster, 2, "k", "hello");
}

#[test]
fn lookups_for_unsigned_requests_are_rate_limited() {
    let (mut cluster, calls) = cluster_counting_calls();
    for number in 0..500 {
        let reply = cluster.send(2, Req::get(&format!("/none-{number}/k")).anonymous());
        assert_eq!(reply.outcome(), "404 NoSuchBucket");
    }
    assert!(calls.get() < 500, "{} calls", calls.get());
}

#[test]
fn new_access_key_works_at_once_on_lagging_node() {
    let (mut cluster, _) = cluster_counting_calls();
    for number in 0..10 {
        let id = format!("new {number}");
        cluster.hosts[..2].iter_mut().for_each(|host| host.add_key(&id, "secret", true));
        let ask = Req::put(&format!("/bucket-{number}"), "").key(&id, "secret");
        assert_eq!(cluster.send(2, ask).outcome(), "200");
    }
}

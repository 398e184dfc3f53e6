//! ConnectClusterNodes reports failures at once, and silence after a while.

use std::{sync::OnceLock, time::Duration};

use mews_cluster::{
    effect::{Completion, Effect, LocalEffect},
    task::Task,
};

use super::*;
use crate::error::AdminError;

const OTHER: NodeId = NodeId([9; 32]);

/// The result of an attempt; `None` if nobody answers at the address.
type DialResult = Option<Result<NodeId, &'static str>>;

/// A node that serves ConnectClusterNodes.
struct DialingNode {
    node: Node,
    now: Now,
    dials: Vec<String>,
}

impl DialingNode {
    fn new() -> Self {
        let (node, status) = single_node();
        Self { node, now: status.now, dials: Vec::new() }
    }

    /// Returns the result for each address, and the duration of the call.
    fn connect(
        &mut self,
        places: &[&str],
        dial_result: impl Fn(&str) -> DialResult,
    ) -> (Vec<String>, Duration) {
        let slot = Arc::new(OnceLock::<Result<serde_json::Value, AdminError>>::new());
        let result = Arc::clone(&slot);
        let places = places.iter().map(|it| (*it).to_owned());
        let places: Vec<String> = places.collect();
        let mut task = Task::new(
            "connect",
            Seed::new([2; 32]),
            Arc::clone(self.node.view()),
            |cx| async move {
                let answer = cluster::connect_nodes(&cx, places).await;
                result.set(answer.map(|answer| serde_json::json!(answer))).expect("it ends once");
            },
        );
        let begun = self.now.mono;
        task.start(self.now);
        loop {
            while let Some((id, effect)) = task.poll_effect() {
                let Effect::Local(LocalEffect::Control(command)) = effect else {
                    panic!("{effect:?}")
                };
                let answer = self.node.control(self.now, command);
                self.dial(&dial_result);
                task.handle_event(self.now, id, Completion::Control(answer));
            }
            let Some((at, _)) = task.poll_timeout() else { break };
            self.now.mono = at;
            task.handle_timeout(self.now);
        }
        let json = slot.get().expect("it has ended").as_ref().expect("an answer").clone();
        let text = |entry: &serde_json::Value| match entry["success"] == true {
            true => entry["node"].as_str().expect("an id").to_owned(),
            false => entry["error"].as_str().expect("a reason").to_owned(),
        };
        let results = json.as_array().expect("a list").iter().map(text).collect();
        (results, self.now.mono.since(begun))
    }

    fn dial(&mut self, dial_result: impl Fn(&str) -> DialResult) {
        self.node.handle_timeout(self.now);
        while let Some((_, effect)) = self.node.poll_effect() {
            let NodeEffect::Dial { link, address, .. } = effect else { continue };
            self.dials.push(address.clone());
            match dial_result(&address) {
                None => {}
                Some(Ok(peer)) => self.node.handle_link_up(
                    self.now,
                    link,
                    peer,
                    mews_wire::PROTOCOL_VERSIONS.1,
                    address,
                ),
                Some(Err(reason)) => self.node.handle_link_down(self.now, link, reason),
            }
        }
    }
}

fn connect_error(place: &str, reason: &str) -> String {
    format!("cannot connect to {place}: {reason}. This node keeps retrying")
}

const IMMEDIATE_MAX: Duration = Duration::from_millis(100);
const EXPECTED_TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn connect_reports_failure_at_once_and_redials_on_each_call() {
    let mut dialer = DialingNode::new();
    for reason in ["connection refused", "no route"] {
        let (results, elapsed) = dialer.connect(&["host:1"], |_| Some(Err(reason)));
        assert_eq!(results, [connect_error("host:1", reason)]);
        assert!(elapsed < IMMEDIATE_MAX, "{elapsed:?}");
    }
    assert_eq!(dialer.dials, ["host:1", "host:1"], "who asks again does not wait for the next try");
    let (results, elapsed) = dialer.connect(&["host:1"], |_| Some(Ok(OTHER)));
    assert!(results == [OTHER.to_string()] && elapsed < IMMEDIATE_MAX, "{results:?} {elapsed:?}");
}

#[test]
fn connect_with_a_node_id_dials_each_given_address() {
    let mut dialer = DialingNode::new();
    let places = [1, 2].map(|port| format!("{OTHER}@host:{port}"));
    let dial_result = |address: &str| match address {
        "host:1" => Some(Err("connection refused")),
        _ => Some(Err("the other node is not the expected one")),
    };
    for _ in 0..2 {
        for (place, reason) in
            places.iter().zip(["connection refused", "the other node is not the expected one"])
        {
            let (results, elapsed) = dialer.connect(&[place], dial_result);
            assert_eq!(results, [connect_error(place, reason)]);
            assert!(elapsed < IMMEDIATE_MAX, "{elapsed:?}");
        }
    }
    assert_eq!(dialer.dials, ["host:1", "host:2", "host:1", "host:2"]);
}

#[test]
fn connect_waits_five_seconds_for_a_silent_address() {
    let mut dialer = DialingNode::new();
    let dial_result = |address: &str| (address == "host:1").then_some(Err("connection refused"));
    let (results, elapsed) = dialer.connect(&["host:1", "hole:1", "nonsense"], dial_result);
    let silent = connect_error("hole:1", "no response yet");
    assert_eq!(results[..2], [connect_error("host:1", "connection refused"), silent]);
    assert_eq!(results[2], "missing port; use HOST:PORT");
    assert!((EXPECTED_TIMEOUT..EXPECTED_TIMEOUT + IMMEDIATE_MAX).contains(&elapsed), "{elapsed:?}");
}

#[test]
fn connect_to_own_address_fails_at_once() {
    let mut dialer = DialingNode::new();
    let own = connect_error("127.0.0.1:3901", "this is the address of this node itself");
    let (results, elapsed) = dialer.connect(&["127.0.0.1:3901"], |_| None);
    assert!(results == [own] && elapsed < IMMEDIATE_MAX, "{results:?} {elapsed:?}");
    assert_eq!(dialer.dials, [""; 0]);
    // A name may resolve to this node today, and to another one tomorrow.
    let (results, elapsed) = dialer.connect(&["all:1"], |_| Some(Ok(ME)));
    assert!(
        elapsed < IMMEDIATE_MAX && results[0].contains("the address of this node itself"),
        "{results:?} {elapsed:?}"
    );
    let (results, elapsed) = dialer.connect(&["all:1"], |_| Some(Ok(OTHER)));
    assert!(results == [OTHER.to_string()] && elapsed < IMMEDIATE_MAX, "{results:?} {elapsed:?}");
}

#![allow(clippy::wildcard_enum_match_arm)]

use std::{sync::Arc, time::Duration};

use super::*;
use crate::{
    block::presence::{CHECK_KEY, CheckRow},
    effect::{ClientEffect, Completion, Effect, PeerEffect, ResponseBody},
    id::Hash,
    node::{Node, NodeEffect, NodeEvent, REQUESTS_MAX, Setup},
    store::{Table, Writer, map::MapStore, read::answer_read},
    table::{self, block::BlockErrorRow, key},
    time::{Instant, Now, Timestamp},
    view::Config,
};

const LOCAL_NODE: NodeId = NodeId([1; 32]);
const NOW: Now = Now { mono: Instant(0), wall: Timestamp(1_700_000_000_000) };
const SECOND: Duration = Duration::from_secs(1);

fn single_node() -> Node {
    let setup = Setup::single_node(LOCAL_NODE, 1, Config::default(), Seed::new([1; 32]));
    Node::new(setup, Arc::new(Service::default()), NOW).expect("nothing is saved")
}

fn request_head() -> RequestHead {
    RequestHead {
        method: "GET".to_owned(),
        target: b"/bucket/key".to_vec(),
        headers: vec![],
        body_len: Some(0),
        peer: "127.0.0.1:1".to_owned(),
        is_secure: false,
        is_http_1_0: false,
    }
}

/// Returns the status and body of a task that responds without other effects.
fn run_to_response(task: &mut Task) -> (u16, String) {
    task.start(NOW);
    match task.poll_effect() {
        Some((
            _,
            Effect::Client(ClientEffect::Respond { head, body: ResponseBody::Full(body) }),
        )) => (head.status, String::from_utf8_lossy(&body).into_owned()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn request_over_the_limit_gets_slow_down() {
    let mut node = single_node();
    let tasks: Vec<Task> =
        (0..REQUESTS_MAX).map(|_| node.admit(Api::S3, NOW, request_head())).collect();
    assert!(tasks.iter().all(|task| task.name() == "request"));
    let mut refused = node.admit(Api::S3, NOW, request_head());
    let (status, body) = run_to_response(&mut refused);
    assert_eq!(status, 503);
    assert!(body.contains("<Code>SlowDown</Code>") && body.contains("/bucket/key"), "{body}");
    assert!(refused.is_done());
    node.end_request(NOW, tasks[0].origin());
    assert_eq!(
        node.admit(Api::S3, NOW, request_head()).name(),
        "refusal",
        "the refused one counts too"
    );
    node.end_request(NOW, tasks[1].origin());
    node.end_request(NOW, refused.origin());
    assert_eq!(node.admit(Api::S3, NOW, request_head()).name(), "request");
}

#[test]
fn downloads_do_not_count_towards_the_limit_of_requests() {
    let mut node = single_node();
    node.record_downloads(100);
    let tasks = std::iter::repeat_with(|| node.admit(Api::S3, NOW, request_head()));
    assert_eq!(tasks.take_while(|task| task.name() == "request").count(), REQUESTS_MAX + 100);
}

#[test]
fn a_request_that_is_admitted_is_served() {
    let mut node = single_node();
    let list = RequestHead { target: "/".into(), ..request_head() };
    let mut task = node.admit(Api::S3, NOW, list);
    assert_eq!(
        run_to_response(&mut task).0,
        403,
        "an anonymous listing is answered without a look at the store"
    );
    assert_eq!(node.requests(), 1);
}

#[test]
fn fetch_job_updates_missing_blocks_in_the_status() {
    let now = Now { wall: Timestamp(1_700_000_000_000), ..Now::default() };
    let setup = Setup::single_node(LOCAL_NODE, 1, Config::default(), Seed::new([1; 32]));
    let mut node = Node::new(setup, Arc::new(Service::default()), now).unwrap();
    let mut store = MapStore::default();
    let row = BlockErrorRow {
        errors: 1,
        first_failure: now.wall,
        last_failure: now.wall,
        next_attempt: now.wall.after(SECOND * 60),
        reason: "no other node stores it".to_owned(),
        cause: None,
        unreached: Vec::new(),
    };
    let row_key = key::block_count(Hash([7; 32]));
    store.put(Table::BlockError, &row_key, &table::encode(&row)).unwrap();
    let passed = CheckRow { boot: 1, full: None, ..CheckRow::unchecked() };
    store.put(Table::Meta, CHECK_KEY, &table::encode(&passed)).unwrap();
    let now = Now { mono: now.mono.after(SECOND), wall: now.wall.after(SECOND) };
    node.handle_timeout(now);
    let (run, mut task) = loop {
        match node.poll_effect().expect("the queue is looked at in the first second") {
            (run, NodeEffect::Run(task)) if task.name() == Job::Fetch.name() => break (run, task),
            _ => {}
        }
    };
    task.start(now);
    while let Some((effect, what)) = task.poll_effect() {
        let Effect::At(_, PeerEffect::Read(plan)) = what else { panic!("{what:?}") };
        task.handle_event(now, effect, Completion::Read(Ok(answer_read(&plan, &store).unwrap())));
    }
    assert!(task.is_done());
    assert_eq!(node.status(now).copy_progress().unknown, [LOCAL_NODE], "nothing was counted yet");
    node.handle_event(now, run, NodeEvent::Done);
    let copying = node.status(now).copy_progress();
    assert_eq!((copying.blocks, copying.failed, &copying.unknown[..]), (1, 1, &[][..]));
}

#[test]
fn jobs_rest_for_object_requests_but_not_for_monitoring() {
    for (api, target, is_client) in [
        (Api::S3, "/bucket/key", true),
        (Api::Web, "/index.html", true),
        (Api::Admin, "/backup/bucket/key", true),
        (Api::S3, "/minio/health/live", false),
        (Api::Admin, "/metrics", false),
        (Api::Admin, "/v2/ListWorkers", false),
    ] {
        let mut node = single_node();
        let head = RequestHead { target: target.into(), ..request_head() };
        let origin = node.admit(api, NOW, head).origin();
        assert_eq!(node.status(NOW).pace.has_clients, is_client, "{target}");
        node.end_request(NOW, origin);
        let later = |seconds: u32| Now { mono: NOW.mono.after(seconds * SECOND), ..NOW };
        assert_eq!(node.status(later(9)).pace.has_clients, is_client, "{target}");
        assert!(!node.status(later(10)).pace.has_clients, "{target}");
    }
}

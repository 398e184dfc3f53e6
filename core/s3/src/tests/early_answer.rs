//! Early answers to long copies and completions.

use std::time::Duration;

use mews_base::checksum::Algorithm;
use mews_cluster::{effect::PeerError, view::EncryptionKey};
use mews_core::testing::{
    CommitFault, Host, Reply, Req, RunningTask,
    cluster::{Cluster, Delivery},
};
use mews_domain::digest;

use super::{
    assert_no_open_intent, get_ok,
    multipart::{complete_req, create_upload, put_part},
    put_ok, test_data,
    versions::put_versioning,
};
use crate::{early_answer::find_late_failure, xml::DECLARATION};

const BLOCKS: usize = 20;
const VERSION: &str = "x-amz-version-id";
const SSE: &str = "x-amz-server-side-encryption";

fn source_data() -> Vec<u8> {
    test_data(BLOCKS * 1000)
}

fn add_encryption_key(host: &mut Host) {
    host.view_mut().config.encryption_keys = vec![EncryptionKey::new([9; 32])];
}

/// A bucket with versioning, the object `from`, and a first version of `to`.
fn setup_host() -> Host {
    let mut host = Host::new();
    add_encryption_key(&mut host);
    assert_eq!(host.send(put_versioning("Enabled")).outcome(), "200");
    put_ok(&mut host, "/bucket/from", source_data());
    put_ok(&mut host, "/bucket/to", "old");
    host.trace.clear();
    host
}

/// A copy that stores its data again.
fn copy_req() -> Req {
    Req::put("/bucket/to", "").header("x-amz-copy-source", "/bucket/from").header(SSE, "AES256")
}

/// A completion that reads its part.
fn prepare_completion(host: &mut Host) -> Req {
    let upload = create_upload(host, "/bucket/to");
    let etag = put_part(host, "/bucket/to", &upload, 1, &source_data());
    let crc = digest::compute_checksum(Algorithm::Crc32, &source_data()).to_base64(None);
    complete_req("/bucket/to", &upload, &[(1, &etag)]).header("x-amz-checksum-crc32", crc)
}

/// Performs an effect. The load of a block takes a second, and the response does not wait for it.
fn step_slowly(host: &mut Host, running: &mut RunningTask) -> bool {
    if running.step_first(host, "Respond") || running.step_first(host, "Send") {
        return true;
    }
    if running.peek_effect().is_some_and(|line| line.starts_with("LoadBlock")) {
        host.elapse(Duration::from_secs(1));
    }
    running.step(host)
}

fn run_to_head(host: &mut Host, req: Req) -> RunningTask {
    let mut running = host.begin(req);
    while running.reply.status == 0 {
        assert!(step_slowly(host, &mut running));
    }
    running
}

fn finish(host: &mut Host, mut running: RunningTask) -> Reply {
    while step_slowly(host, &mut running) {}
    assert_eq!(running.reply.response_count, 1);
    running.reply
}

fn count_effects(host: &Host, kind: &str) -> usize {
    host.trace.iter().filter(|line| line.starts_with(kind)).count()
}

fn get_version(host: &mut Host, reply: &Reply) -> Vec<u8> {
    get_ok(host, &format!("/bucket/to?versionId={}", reply.header(VERSION).expect("an ID")))
}

/// The root elements of the results of the operations that can answer early.
const ROOTS: [&str; 3] = ["CopyObjectResult", "CopyPartResult", "CompleteMultipartUploadResult"];

fn prepare_long_request(host: &mut Host, root: &str) -> Req {
    match root {
        "CopyObjectResult" => copy_req(),
        "CopyPartResult" => {
            let upload = create_upload(host, "/bucket/to");
            Req::put(&format!("/bucket/to?partNumber=1&uploadId={upload}"), "")
                .header("x-amz-copy-source", "/bucket/from")
        }
        _ => prepare_completion(host),
    }
}

/// Checks that an early answer has neither an element nor an end. Returns the status and the code
/// of its failure.
fn read_break(reply: &Reply) -> String {
    let rest = reply.text().strip_prefix(DECLARATION).expect("the declaration comes first");
    assert!(reply.is_unfinished, "{rest}");
    assert!(rest.trim_start().starts_with("<!-- InternalError") && !rest.contains('>'), "{rest}");
    let failure = find_late_failure(&reply.body).expect("a failure");
    Reply { status: failure.status, body: failure.document, ..Reply::default() }.outcome()
}

fn setup_cluster(source: Vec<u8>) -> Cluster {
    let mut cluster = Cluster::replicated(3);
    cluster.hosts.iter_mut().for_each(add_encryption_key);
    assert_eq!(cluster.send(0, Req::put("/bucket/from", source)).outcome(), "200");
    cluster
}

#[test]
fn long_copies_and_completions_send_white_space_before_their_result() {
    for root in ROOTS {
        let mut host = setup_host();
        let req = prepare_long_request(&mut host, root);
        let began = host.now.mono;
        let running = run_to_head(&mut host, req);
        assert_eq!(host.now.mono.since(began).as_secs(), 9, "{root}");
        let reply = finish(&mut host, running);
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        let rest = reply.text().strip_prefix(DECLARATION).expect("the declaration comes first");
        assert!(rest.starts_with(&format!("  <{root}")), "{rest:?}");
        assert_eq!(host.trace.last().map(String::as_str), Some("Send 0 B"));
        let is_copy = root.starts_with("Copy");
        assert_eq!(reply.header("x-amz-copy-source-version-id").is_some(), is_copy);
        if root != "CopyPartResult" {
            assert_eq!(get_version(&mut host, &reply), source_data());
            assert_eq!(host.send(Req::get("/bucket/to")).header(VERSION), reply.header(VERSION));
        }
    }
}

#[test]
fn early_head_has_the_headers_of_a_short_copy() {
    let mut host = setup_host();
    let rules = "<CORSConfiguration><CORSRule><AllowedMethod>PUT</AllowedMethod>\
         <AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>";
    assert_eq!(host.send(Req::put("/bucket?cors", rules).with_md5()).outcome(), "200");
    let req = || copy_req().header("origin", "https://app.example");
    let short = host.send(req());
    assert_eq!(count_effects(&host, "Respond 200 unsized"), 0);
    assert_eq!(short.header("access-control-allow-origin"), Some("*"));
    let long = run_to_head(&mut host, req()).reply;
    assert_eq!(count_effects(&host, "Respond 200 unsized"), 1);
    for (name, _) in &short.headers {
        assert!(long.header(name).is_some(), "{name}");
        let is_unique = name == VERSION || name == "x-amz-request-id";
        assert_eq!(long.header(name) != short.header(name), is_unique, "{name}");
    }
}

#[test]
fn failed_preconditions_keep_their_status_however_late() {
    let mut host = setup_host();
    let completion = prepare_completion(&mut host);
    for (req, expected) in [
        (copy_req().header("if-none-match", "*"), "412 PreconditionFailed"),
        (copy_req().header("x-amz-copy-source-if-match", "\"0\""), "412 PreconditionFailed"),
        (completion.clone().header("if-none-match", "*"), "412 PreconditionFailed"),
        (completion.header("x-amz-mp-object-size", "1"), "400 InvalidRequest"),
    ] {
        let running = host.begin(req);
        host.elapse(Duration::from_secs(20));
        assert_eq!(finish(&mut host, running).outcome(), expected);
        assert_eq!(count_effects(&host, "Respond 200 unsized"), 0);
    }
}

#[test]
fn failure_after_the_head_breaks_the_connection_without_a_document() {
    for root in ROOTS {
        let mut host = setup_host();
        let req = prepare_long_request(&mut host, root);
        let running = run_to_head(&mut host, req);
        host.faults.commit = Some((0, CommitFault::NotApplied(PeerError::Full)));
        let reply = finish(&mut host, running);
        assert_eq!(count_effects(&host, "Respond 200 unsized"), 1, "{root}");
        assert_eq!(read_break(&reply), "503 ServiceUnavailable", "{root}");
        assert_eq!(get_ok(&mut host, "/bucket/to"), b"old");
    }
}

#[test]
fn http_1_0_gets_no_early_head() {
    let hops: [fn(Req) -> Req; 2] =
        [Req::http_1_0, |req| req.header("via", "1.1 cache, 1.0 front (nginx)")];
    for (root, add_hop) in ROOTS.into_iter().flat_map(|root| hops.map(|hop| (root, hop))) {
        let mut host = setup_host();
        let req = add_hop(prepare_long_request(&mut host, root));
        let began = host.now.mono;
        let running = host.begin(req);
        let reply = finish(&mut host, running);
        assert!(host.now.mono.since(began).as_secs() >= 20, "{root}");
        assert_eq!(count_effects(&host, "Respond 200 unsized"), 0, "{root}");
        assert!(reply.text().starts_with(&format!("{DECLARATION}<{root}")), "{}", reply.text());
    }
}

/// The other nodes fall silent at each step of the copy in turn.
#[test]
fn copy_that_waits_for_a_quorum_gets_its_503() {
    // More blocks than the first window has.
    let mut cluster = setup_cluster(test_data(5000));
    let created = cluster.send(0, Req::new("POST", "/bucket/to?uploads"));
    let part = format!("?partNumber=1&uploadId={}", created.element("UploadId").expect("an ID"));
    let plain = |query: &str| {
        Req::put(&format!("/bucket/to{query}"), "").header("x-amz-copy-source", "/bucket/from")
    };
    for (kind, req) in [("plain", plain("")), ("part", plain(&part)), ("encrypting", copy_req())] {
        for answered in 0.. {
            let mut calls = 0;
            cluster.set_network(move |_| {
                calls += 1;
                if calls <= answered { Delivery::Answered } else { Delivery::Lost }
            });
            let reply = cluster.send(0, req.clone());
            assert!(reply.len > 0, "{kind}: an early answer after {answered} calls");
            if reply.status == 200 {
                assert!(answered > 4, "{kind}");
                break;
            }
            assert_eq!(reply.outcome(), "503 ServiceUnavailable", "{kind}, {answered}");
        }
    }
}

#[test]
fn stalled_work_answers_early_once_it_advances_again() {
    for root in ROOTS {
        let mut host = setup_host();
        let req = prepare_long_request(&mut host, root);
        let mut running = host.begin(req);
        while count_effects(&host, "LoadBlock") < 3 {
            assert!(step_slowly(&mut host, &mut running));
        }
        running.run_until(&mut host, "LoadBlock");
        running.wait(&mut host, Duration::from_secs(30));
        assert_eq!(running.in_flight("Respond"), 0, "{root}");
        let reply = finish(&mut host, running);
        assert_eq!(count_effects(&host, "Respond 200 unsized"), 1, "{root}");
        assert!(!reply.is_unfinished && reply.text().contains(root), "{}", reply.text());
    }
}

#[test]
fn encrypting_copy_stores_several_blocks_in_a_round_trip() {
    let mut cluster = setup_cluster(source_data());
    let (outcome, round_trips) = cluster.send_timed(0, copy_req());
    assert_eq!(outcome, "200");
    assert!(round_trips <= 6, "{round_trips} round trips for {BLOCKS} blocks");
    assert_eq!(cluster.send(1, Req::get("/bucket/to")).body, source_data());
}

#[test]
fn copies_and_completions_hold_one_leased_block_without_spare_memory() {
    for root in ROOTS {
        let mut host = setup_host();
        let req = prepare_long_request(&mut host, root);
        host.faults.no_spare_memory = true;
        host.trace.clear();
        let mut running = host.begin(req);
        while running.step_first(&mut host, "Lease") || running.step(&mut host) {
            assert!(
                running.in_flight("LoadBlock") + running.in_flight("StoreBlock") <= 1,
                "{root}"
            );
            assert!(count_effects(&host, "LoadBlock") <= count_effects(&host, "Lease"), "{root}");
        }
        assert!(running.reply.text().contains(root), "{}", running.reply.text());
        assert_eq!(count_effects(&host, "LoadBlock"), BLOCKS);
        if root != "CopyPartResult" {
            assert_eq!(get_ok(&mut host, "/bucket/to"), source_data());
        }
    }
}

#[test]
fn disconnect_ends_a_copy_and_drops_its_data() {
    for is_part in [false, true] {
        let mut host = setup_host();
        let upload = create_upload(&mut host, "/bucket/to");
        let part = Req::put(&format!("/bucket/to?partNumber=1&uploadId={upload}"), "")
            .header("x-amz-copy-source", "/bucket/from");
        let mut running = run_to_head(&mut host, if is_part { part } else { copy_req() });
        host.trace.clear();
        running.disconnect(&host);
        finish(&mut host, running);
        assert!(count_effects(&host, "LoadBlock") <= 2, "{:?}", host.trace);
        assert_eq!(get_ok(&mut host, "/bucket/to"), b"old");
        assert_eq!(
            host.send(Req::new("DELETE", &format!("/bucket/to?uploadId={upload}"))).status,
            204
        );
        assert_no_open_intent(&host);
    }
}

#[test]
fn promised_version_is_kept_behind_a_concurrent_write() {
    for is_completion in [false, true] {
        let mut host = setup_host();
        let req = if is_completion { prepare_completion(&mut host) } else { copy_req() };
        let running = run_to_head(&mut host, req);
        put_ok(&mut host, "/bucket/to", "concurrent");
        let reply = finish(&mut host, running);
        assert_eq!(reply.outcome(), "200", "{}", reply.text());
        assert_eq!(get_version(&mut host, &reply), source_data());
        let current = host.send(Req::get("/bucket/to"));
        assert_eq!(current.body, b"concurrent");
        let id = current.header(VERSION).expect("an ID");
        assert_eq!(
            host.send(Req::new("DELETE", &format!("/bucket/to?versionId={id}"))).status,
            204
        );
        assert_eq!(get_ok(&mut host, "/bucket/to"), source_data());
    }
}

#[test]
fn long_copy_is_dated_at_its_commit() {
    let mut host = setup_host();
    let running = run_to_head(&mut host, copy_req());
    finish(&mut host, running);
    put_ok(&mut host, "/bucket/next", "written just after the commit");
    let [copy, next] = ["/bucket/to", "/bucket/next"].map(|path| host.send(Req::get(path)));
    assert_eq!(copy.header("last-modified"), next.header("last-modified"));
}

#[test]
fn promised_version_becomes_current_if_a_concurrent_one_was_deleted() {
    let mut host = setup_host();
    let running = run_to_head(&mut host, copy_req());
    let concurrent = host.send(Req::put("/bucket/to", "concurrent"));
    let id = concurrent.header(VERSION).expect("an ID");
    assert_eq!(host.send(Req::new("DELETE", &format!("/bucket/to?versionId={id}"))).status, 204);
    assert_eq!(finish(&mut host, running).outcome(), "200");
    assert_eq!(get_ok(&mut host, "/bucket/to"), source_data());
}

#[test]
fn conditional_copy_promises_no_version_and_checks_its_condition_again() {
    let mut host = setup_host();
    let old = host.send(Req::get("/bucket/to"));
    let req = copy_req().header("if-match", old.header("etag").expect("a tag"));
    let running = run_to_head(&mut host, req);
    assert_eq!((running.reply.status, running.reply.header(VERSION)), (200, None));
    put_ok(&mut host, "/bucket/to", "concurrent");
    assert_eq!(read_break(&finish(&mut host, running)), "412 PreconditionFailed");
}

#[test]
fn completion_that_lost_to_its_duplicate_asks_for_a_retry() {
    let mut host = setup_host();
    let req = prepare_completion(&mut host);
    let running = run_to_head(&mut host, req.clone());
    let winner = host.send(req.clone());
    assert_eq!(read_break(&finish(&mut host, running)), "503 SlowDown");
    assert_eq!(host.send(req).header(VERSION), winner.header(VERSION));
}

#[test]
fn long_copy_to_a_busy_key_succeeds_among_replicas() {
    let mut cluster = setup_cluster(source_data());
    assert_eq!(cluster.send(0, put_versioning("Enabled")).outcome(), "200");
    // The promised ID must follow a version from a clock that is ahead.
    cluster.skew[2] = 60_000;
    let earlier = cluster.send(2, Req::put("/bucket/to", "earlier"));
    cluster.set_network(|call| match call.from {
        0 => Delivery::Slow(Duration::from_secs(2)),
        _ => Delivery::Answered,
    });
    let mut copy = cluster.begin(0, copy_req());
    copy.run_until_response(&mut cluster);
    assert_eq!(copy.latency(), Duration::from_secs(9));
    cluster.elapse(Duration::from_millis(1));
    let later = cluster.send(2, Req::put("/bucket/to", "later"));
    copy.run(&mut cluster);
    let reply = copy.running.reply;
    assert_eq!(reply.outcome(), "200", "{}", reply.text());
    let ids = [&later, &reply, &earlier].map(|it| it.header(VERSION).expect("an ID"));
    let listing = cluster.send(1, Req::get("/bucket?versions&prefix=to"));
    assert_eq!(listing.elements("VersionId"), ids);
    let copied = cluster.send(1, Req::get(&format!("/bucket/to?versionId={}", ids[1])));
    assert_eq!(copied.body, source_data());
}

#[test]
fn clients_find_late_error_documents_and_bodies_without_a_root() {
    for (body, status) in [
        ("<?xml version=\"1.0\"?>\n  <Error><Code>SlowDown</Code></Error>", Some(503)),
        (" \n<Error xmlns=\"x\"><Code>Unheard</Code></Error>", Some(500)),
        ("<?xml version=\"1.0\"?>\n  ", Some(503)),
        ("<?xml version=\"1.0\"?>\n  <!-- Inter", Some(503)),
        (
            "<?xml version=\"1.0\"?> <!-- InternalError after the status 200. NoSuchKey: No.",
            Some(404),
        ),
        ("<?xml version=\"1.0\"?><!-- a comment --><CopyObjectResult/>", None),
        ("<DeleteResult><Error><Code>AccessDenied</Code></Error></DeleteResult>", None),
        ("<ErrorDocument/>", None),
        ("", None),
    ] {
        assert_eq!(find_late_failure(body.as_bytes()).map(|it| it.status), status, "{body}");
    }
}

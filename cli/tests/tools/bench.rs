//! Runs `mews bench` against a small S3 server that verifies every signature.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    process::{Command, Output},
    sync::{Arc, Mutex},
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::BytesMut;
use mews_base::time::Timestamp;
use mews_cluster::view::Config;
use mews_http::{RequestHead, decode::BodyDecoder};
use mews_s3::{
    auth,
    request::{self, Operation, Request},
};

use crate::server::{reserve_refusing_addr, serve};

const KEY: &str = "GKtest";
const SECRET: &str = "not a secret";

/// The contents of the server, and its faults.
#[derive(Default)]
struct MockStore {
    objects: BTreeMap<String, Vec<u8>>,
    /// The maximum number of objects at any time.
    peak_objects: usize,
    has_bucket: bool,
    operations: BTreeMap<&'static str, u64>,
    /// Refuses one GET in this many; never if zero.
    refuse_every: u64,
    /// For each listing, the number of keys from its start to the end of its prefix.
    listable_keys: Vec<usize>,
}

fn start_server(store: Arc<Mutex<MockStore>>) -> SocketAddr {
    serve(move |head, body| handle_request(head, &body, &store))
}

fn handle_request(head: RequestHead, body: &[u8], store: &Mutex<MockStore>) -> (u16, Vec<u8>) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let request = request::parse(head, &Config::default()).unwrap();
    let claim = auth::parse_claim(&request, Timestamp(now.try_into().unwrap()), &Config::default())
        .unwrap();
    assert_eq!(claim.key_id(), KEY);
    let verified = claim.verify(SECRET, &request);
    let verified = match verified {
        Ok(verified) => verified,
        Err(error) => return (403, error.to_xml("/", "1", "2").to_vec()),
    };
    let mut decoder = verified.open_decoder(&request).unwrap();
    decoder.push(body, &mut BytesMut::new()).unwrap();
    decoder.finish(&[]).unwrap();
    run_operation(&request, body, &mut store.lock().unwrap())
}

fn run_operation(request: &Request, body: &[u8], store: &mut MockStore) -> (u16, Vec<u8>) {
    *store.operations.entry(request.op.name()).or_default() += 1;
    let key = || String::from_utf8(request.key.clone().unwrap()).unwrap();
    let code = |code: &str| {
        format!("<Error><Code>{code}</Code><Message>so</Message></Error>").into_bytes()
    };
    match request.op.name() {
        "HeadBucket" => (if store.has_bucket { 200 } else { 404 }, vec![]),
        // As in the first region of AWS.
        "CreateBucket" if store.has_bucket => (200, vec![]),
        "CreateBucket" => {
            store.has_bucket = true;
            (200, vec![])
        }
        "DeleteBucket" => {
            assert!(store.objects.is_empty(), "everything was cleaned up");
            store.has_bucket = false;
            (204, vec![])
        }
        "PutObject" => {
            store.objects.insert(key(), body.to_vec());
            store.peak_objects = store.peak_objects.max(store.objects.len());
            (200, vec![])
        }
        "GetObject" | "HeadObject" => {
            let count = store.operations["GetObject"];
            if store.refuse_every > 0 && count.is_multiple_of(store.refuse_every) {
                return (503, code("SlowDown"));
            }
            store.objects.get(&key()).map_or((404, code("NoSuchKey")), |body| (200, body.clone()))
        }
        "DeleteObject" => match store.objects.remove(&key()) {
            Some(_) => (204, vec![]),
            None => (500, code("DeletedTwice")),
        },
        "DeleteObjects" => {
            let text = String::from_utf8(body.to_vec()).unwrap();
            for key in text.split("<Key>").skip(1) {
                store.objects.remove(key.split_once("</Key>").unwrap().0);
            }
            (200, b"<DeleteResult/>".to_vec())
        }
        "ListObjectsV2" => {
            let prefix = request.query.get("prefix").unwrap();
            let after = request.query.get("start-after").unwrap_or_default();
            let keys = store.objects.keys().filter(|key| key.starts_with(prefix));
            let found = keys.filter(|key| key.as_str() > after).count();
            assert!(found > 0, "there is something to list");
            store.listable_keys.push(found);
            (200, vec![b'x'; found * 100])
        }
        name => panic!("nobody asked for {name}, {:?}", Operation::ListBuckets),
    }
}

fn run_mews(args: &[&str], endpoint: Option<SocketAddr>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mews"));
    command.args(args).env_clear().current_dir(env!("CARGO_TARGET_TMPDIR"));
    if let Some(addr) = endpoint {
        command.env("AWS_ACCESS_KEY_ID", KEY).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command.arg("--endpoint").arg(format!("http://{addr}"));
    }
    command.output().unwrap()
}

fn as_text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[test]
fn every_workload_is_measured_and_cleaned_up() {
    for (kind, operation, objects) in [
        ("put", "PutObject", 0),
        ("get", "GetObject", 50),
        ("head", "HeadObject", 50),
        ("list", "ListObjectsV2", 50),
        ("delete", "DeleteObject", 50),
        ("mixed", "GetObject", 50),
    ] {
        let store = Arc::new(Mutex::new(MockStore::default()));
        store.lock().unwrap().operations.insert("GetObject", 0);
        let addr = start_server(store.clone());
        let pid = std::process::id().to_string();
        let output = run_mews(
            &[
                "bench",
                kind,
                "--size",
                "2KiB",
                "--connections",
                "9",
                "--count",
                "50",
                "--objects",
                "50",
                "--json",
                "--signed",
                "--pid",
                &pid,
            ],
            Some(addr),
        );
        assert!(output.status.success(), "{kind}: {}", as_text(&output.stderr));
        let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let row = &document["rows"][0];
        assert_eq!(
            (&row["kind"], &row["operations"], &row["failed"]),
            (&kind.into(), &50.into(), &0.into())
        );
        assert!(row["latency_ms"]["p50"].as_f64() > Some(0.0));
        assert!(row["latency_ms"]["p99"].as_f64() <= row["latency_ms"]["max"].as_f64());
        assert!(row["server_peak_bytes"].as_u64() > Some(0));
        let store = store.lock().unwrap();
        let done = store.operations.get(operation).copied().unwrap_or(0);
        match kind {
            "mixed" => assert!((1..50).contains(&done), "{done} gets among the puts"),
            _ => assert_eq!(done, 50, "{kind}"),
        }
        assert!(
            store.peak_objects >= objects && store.objects.is_empty() && !store.has_bucket,
            "{kind}"
        );
    }
}

#[test]
fn listings_read_full_pages_at_random_places() {
    let objects = (0..1003).map(|index| (format!("a/{index:08}"), Vec::new())).collect();
    let store = Arc::new(Mutex::new(MockStore { objects, has_bucket: true, ..Default::default() }));
    store.lock().unwrap().operations.insert("GetObject", 0);
    let addr = start_server(store.clone());
    let args = ["bench", "list", "--prefix", "a/", "--objects", "1003", "--count", "100"];
    let output = run_mews(&args, Some(addr));
    assert!(output.status.success(), "{}", as_text(&output.stderr));
    // A hundred listings miss one of the four full pages about once in 10^12 runs.
    let counts: BTreeSet<usize> = store.lock().unwrap().listable_keys.iter().copied().collect();
    assert_eq!(counts, BTreeSet::from([1000, 1001, 1002, 1003]));
}

#[test]
fn refusals_are_counted_by_code_and_fail_the_run() {
    let store = Arc::new(Mutex::new(MockStore { refuse_every: 10, ..MockStore::default() }));
    store.lock().unwrap().operations.insert("GetObject", 0);
    let addr = start_server(store);
    let output =
        run_mews(&["bench", "get", "--size", "1", "--count", "100", "--objects", "3"], Some(addr));
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(as_text(&output.stdout).contains("SlowDown 10"), "{}", as_text(&output.stdout));
    assert!(as_text(&output.stderr).contains("10 operations failed"));
}

#[test]
fn timed_run_lasts_its_duration_and_keep_skips_cleanup() {
    let store = Arc::new(Mutex::new(MockStore { has_bucket: true, ..MockStore::default() }));
    let addr = start_server(store.clone());
    let begun = std::time::Instant::now();
    let args =
        ["bench", "put", "--size", "0", "--duration", "300ms", "--keep", "--connections", "2"];
    let output = run_mews(&args, Some(addr));
    assert!(output.status.success(), "{}", as_text(&output.stderr));
    assert!(begun.elapsed().as_millis() >= 300);
    let store = store.lock().unwrap();
    assert!(store.has_bucket && !store.objects.is_empty());
    assert_eq!(store.objects.len() as u64, store.operations["PutObject"]);
}

#[test]
fn prefix_reuses_the_objects_of_an_earlier_run_with_a_thread_per_connection() {
    let store = Arc::new(Mutex::new(MockStore::default()));
    store.lock().unwrap().operations.insert("GetObject", 0);
    let addr = start_server(store.clone());
    let run_with_prefix = |args: &[&str]| {
        let common = ["bench", "--prefix", "a/", "--connections", "5", "--threads", "5"];
        run_mews(&[&common[..], args].concat(), Some(addr))
    };
    assert!(run_with_prefix(&["put", "--count", "20", "--keep"]).status.success());
    assert!(run_with_prefix(&["get", "--objects", "20", "--count", "50"]).status.success());
    {
        let store = store.lock().unwrap();
        assert_eq!((store.operations["PutObject"], store.operations["GetObject"]), (20, 50));
        assert_eq!(store.objects.len(), 20, "a run deletes only its own objects");
    }
    let missing = run_with_prefix(&["list", "--objects", "21"]);
    assert_eq!(missing.status.code(), Some(1));
    assert!(as_text(&missing.stderr).contains("put --prefix a/ --count 21 --keep"), "{missing:?}");
    assert!(run_with_prefix(&["delete", "--objects", "20"]).status.success());
    assert!(store.lock().unwrap().objects.is_empty());
}

#[test]
fn credential_and_connection_errors_give_advice() {
    let store = Arc::new(Mutex::new(MockStore::default()));
    let addr = start_server(store);
    let wrong =
        run_mews(&["bench", "put", "--access-key", KEY, "--secret-key", "wrong"], Some(addr));
    assert_eq!(wrong.status.code(), Some(1));
    assert!(as_text(&wrong.stderr).contains("SignatureDoesNotMatch"), "{}", as_text(&wrong.stderr));

    let (nobody, _sockets) = reserve_refusing_addr();
    let refused = run_mews(&["bench", "put"], Some(nobody));
    assert_eq!(refused.status.code(), Some(1));
    assert!(as_text(&refused.stderr).contains("Check that the server runs"));

    let keyless = run_mews(&["bench", "put"], None);
    assert_eq!(keyless.status.code(), Some(1));
    assert!(as_text(&keyless.stderr).contains("--access-key"), "{}", as_text(&keyless.stderr));
}

#[test]
fn help_version_and_usage_errors_have_right_exit_codes() {
    let help = run_mews(&["bench", "--help"], None);
    assert_eq!(help.status.code(), Some(0));
    assert!(
        as_text(&help.stdout).contains("--suite --pid $(pidof mewsd)"),
        "{}",
        as_text(&help.stdout)
    );
    let version = run_mews(&["--version"], None);
    let commit = option_env!("MEWS_COMMIT").map(|commit| format!(" ({commit})"));
    let expected = format!("mews {}{}\n", env!("CARGO_PKG_VERSION"), commit.unwrap_or_default());
    assert_eq!(as_text(&version.stdout), expected);
    for args in [
        &[][..],
        &["bench"],
        &["bench", "fly"],
        &["bench", "put", "--suite"],
        &["bench", "put", "--connections", "0"],
        &["bench", "put", "--threads", "3"],
        &["bench", "--suite", "--connections", "3", "--threads", "3"],
        &["bench", "--suite", "--prefix", "a/"],
        &["bench", "put", "--prefix", "a&b"],
        &["bench", "get", "--prefix", "a/"],
        &["bench", "put", "--size", "1parsec"],
        &["bench", "put", "--endpoint", "http://h/path", "--access-key", "a", "--secret-key", "b"],
        &["bench", "put", "--access-key", "a"],
        &["unknown"],
    ] {
        let output = run_mews(args, None);
        assert_eq!(output.status.code(), Some(2), "{args:?}: {}", as_text(&output.stderr));
        assert!(as_text(&output.stderr).contains("--help"), "{args:?}");
    }
}

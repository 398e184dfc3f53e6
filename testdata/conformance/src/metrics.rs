//! Metrics, as read by Prometheus, and the log.

mod refused;
mod report;

use std::{
    assert_matches,
    collections::BTreeSet,
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use mews_core::metrics::family::{self, Family};
use serde_json::Value;

use crate::{
    clients::find_promtool,
    daemon::{Daemon, SECRET_KEY},
    programs, signed, websites,
    wire::{RawConnection, Response},
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

const METRICS_TOKEN: &str = "for-prometheus-and-for-nobody-else";

const LARGE_OBJECT_SIZE: usize = (5 << 20) / 2;

test_both_daemons! {
    every_documented_metric_is_exported,
    requests_bytes_and_blocks_are_counted,
    #[ignore = "needs promtool, or Debian's packages"]
    promtool_accepts_the_metrics,
    dashboard_and_alerts_use_only_exported_metrics,
    the_access_log_has_each_request_and_no_secret,
    a_damaged_block_is_counted,
    a_configured_metrics_token_is_required,
}

/// A daemon that logs each request as JSON.
fn start_with_json_log(binary: &Path) -> Daemon {
    Daemon::start_with(binary, &[("MEWS_LOG", "info,access=debug"), ("MEWS_LOG_FORMAT", "json")])
}

/// Sends some requests of each kind. Returns the id of the request that stored the object `small`.
fn run_workload(daemon: &Daemon) -> String {
    let stored = signed::put(daemon, "small", b"a few bytes");
    assert_eq!(stored.status, 200);
    assert_eq!(signed::put(daemon, "large", &incompressible_bytes()).status, 200);
    assert_eq!(signed::get(daemon, "large").body, incompressible_bytes());
    assert_eq!(signed::send(daemon, "HEAD", "small", b"").status, 200);
    assert_eq!(signed::get(daemon, "missing").status, 404);
    assert_eq!(signed::send(daemon, "DELETE", "small", b"").status, 204);
    assert_eq!(signed::send(daemon, "GET", "?list-type=2", b"").status, 200);
    assert_eq!(websites::request_page(daemon, "GET", "none.web.localhost", "/", "").status, 404);
    assert_eq!(get_admin(daemon, "/v2/NoSuchCall", None).status, 404);
    assert_eq!(get_admin(daemon, "/health", None).status, 200);
    stored.header("x-amz-request-id").expect("every answer has one").to_owned()
}

/// The metrics of a new daemon after the workload.
fn metrics_after_workload(binary: &Path) -> String {
    let daemon = start_with_json_log(binary);
    run_workload(&daemon);
    wait_for_metrics(&daemon)
}

/// Incompressible bytes.
fn incompressible_bytes() -> Vec<u8> {
    let mut state = 1_u64;
    let bytes = (0..LARGE_OBJECT_SIZE).map(|_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        state.to_be_bytes()[0]
    });
    bytes.collect()
}

pub(crate) fn get_admin(daemon: &Daemon, target: &str, token: Option<&str>) -> Response {
    let token = token.map(|token| format!("Authorization: Bearer {token}\r\n"));
    let head = format!(
        "GET {target} HTTP/1.1\r\nHost: admin\r\n{}Connection: close\r\n\r\n",
        token.unwrap_or_default()
    );
    let mut conn = RawConnection::connect(daemon.admin());
    conn.send(head.as_bytes());
    let response = conn.response(false, WAIT_TIMEOUT);
    let response = response.unwrap_or_else(|error| panic!("GET {target}: {error:?}"));
    assert!(response.complete, "GET {target}: the response was cut short");
    assert!(response.header("x-request-id").is_some(), "{response:?}");
    response
}

/// The metrics, once all background measurements are done and all earlier requests are counted,
/// which happens after their answers.
fn wait_for_metrics(daemon: &Daemon) -> String {
    let began = Instant::now();
    loop {
        let response = get_admin(daemon, "/metrics", None);
        assert_eq!(response.status, 200);
        assert_eq!(
            response.header("content-type"),
            Some("text/plain; version=0.0.4; charset=utf-8")
        );
        let page = String::from_utf8(response.body).expect("text");
        // The page itself is counted after its creation, so the second one includes it.
        let counted = ["api_endpoint=\"Metrics\"", "\"ListObjectsV2\""];
        let are_requests_counted = counted.iter().all(|sign| page.contains(sign));
        // Waiting times are only evaluated every second.
        let no_wait_yet = "mews_pace_wait_usual_seconds{operation=\"StoreBlock\"} 0\n";
        // A gauge has no sample before its first measurement.
        let absent = list_absent_families(&page);
        if are_requests_counted && absent.is_empty() && !page.contains(no_wait_yet) {
            return page;
        }
        assert!(began.elapsed() < WAIT_TIMEOUT, "not all is there; absent: {absent:?}\n{page}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// The documented metrics that the page lacks, except those of a backup, a certificate, a quota, a
/// webhook or a second zone.
fn list_absent_families(page: &str) -> Vec<&'static str> {
    let exported = parse_samples(page).filter_map(|(series, _)| find_family(series));
    let mut present: BTreeSet<_> = exported.map(|family| family.name).collect();
    present.extend([
        family::BACKUP_LAST_SUCCESS.name,
        family::CERTIFICATE_EXPIRY.name,
        family::LINE_ROUND_TRIP.name,
        family::LINE_RATE.name,
        family::QUOTA_LIMIT.name,
        family::QUOTA_USED.name,
    ]);
    let expected = family::ALL.iter().filter(|family| !family.labels.contains(&"webhook"));
    expected.map(|family| family.name).filter(|name| !present.contains(name)).collect()
}

/// `series` includes the labels.
fn find_family(series: &str) -> Option<&'static Family> {
    family::find_by_series(series.split('{').next().unwrap_or(series))
}

fn parse_samples(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.lines().filter(|line| !line.starts_with('#')).map(|line| {
        line.rsplit_once(' ').unwrap_or_else(|| panic!("a sample without a value: {line}"))
    })
}

/// The present value of a series, on a daemon without a metrics token.
pub(crate) fn read_metric(daemon: &Daemon, series: &str) -> f64 {
    let page = get_admin(daemon, "/metrics", None);
    metric_value(&String::from_utf8(page.body).expect("text"), series)
}

/// The value of a series. `series` includes the labels.
fn metric_value(page: &str, series: &str) -> f64 {
    let found = parse_samples(page).find(|(name, _)| *name == series);
    let (_, text) = found.unwrap_or_else(|| panic!("no {series} in\n{page}"));
    text.parse().unwrap_or_else(|_| panic!("{series} is {text}"))
}

fn every_documented_metric_is_exported(binary: &Path) {
    let page = &metrics_after_workload(binary);
    assert_eq!(list_absent_families(page), [""; 0]);
    for (series, value) in parse_samples(page) {
        assert!(find_family(series).is_some(), "{series} is not documented");
        assert!(value.parse::<f64>().is_ok_and(f64::is_finite), "{series} {value}");
    }
}

fn requests_bytes_and_blocks_are_counted(binary: &Path) {
    let page = &metrics_after_workload(binary);
    let api = |series: &str| metric_value(page, &format!("api_s3_{series}"));
    assert_eq!(api("request_counter{api_endpoint=\"PutObject\"}"), 2.0);
    assert_eq!(api("request_counter{api_endpoint=\"GetObject\"}"), 2.0);
    assert_eq!(api("error_counter{api_endpoint=\"GetObject\",status_code=\"404\"}"), 1.0);
    assert_eq!(api("request_duration_count{api_endpoint=\"DeleteObject\"}"), 1.0);
    assert!(api("request_duration_sum{api_endpoint=\"PutObject\"}") > 0.0);
    let large = f64::from(u32::try_from(LARGE_OBJECT_SIZE).expect("small"));
    assert!((metric_value(page, "mews_s3_received_bytes_total") - large - 11.0).abs() < 0.5);
    assert!(metric_value(page, "mews_s3_sent_bytes_total") > large);
    for bytes in ["block_bytes_read", "block_bytes_written"] {
        assert!(metric_value(page, bytes) >= large, "{bytes}");
    }
    assert_eq!(metric_value(page, "block_read_duration_count"), 3.0);
    assert!(metric_value(page, "table_put_request_counter{table_name=\"object\"}") >= 3.0);
    assert!(metric_value(page, "table_size{table_name=\"block_count\"}") >= 3.0);
    assert!(
        metric_value(page, "mews_commit_batches_sum")
            >= metric_value(page, "mews_commit_batches_count")
    );
    for waited in ["recent", "usual"] {
        let series = format!("mews_pace_wait_{waited}_seconds{{operation=\"StoreBlock\"}}");
        assert!(metric_value(page, &series) > 0.0, "{series}");
    }
    for one in ["cluster_healthy", "cluster_available", "cluster_connected_nodes"] {
        assert_eq!(metric_value(page, one), 1.0, "{one}");
    }
    let errors = "api_admin_error_counter{api_endpoint=\"Invalid\",status_code=\"404\"}";
    assert_eq!(metric_value(page, errors), 1.0);
    assert_eq!(metric_value(page, "mews_panics_total"), 0.0);
}

/// Runs promtool with `text` as its input. Returns its exit code and output.
fn run_promtool(promtool: &Path, args: &[&str], text: &str) -> (Option<i32>, String) {
    let mut command = Command::new(promtool);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool runs");
    let mut input = child.stdin.take().expect("it is piped");
    input.write_all(text.as_bytes()).expect("promtool reads");
    drop(input);
    let output = child.wait_with_output().expect("promtool ends");
    let message = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&message).into_owned())
}

fn promtool_accepts_the_metrics(binary: &Path) {
    let page = &metrics_after_workload(binary);
    let promtool = find_promtool();
    let (code, text) = run_promtool(&promtool, &["check", "metrics"], page);
    // Exit code 3: all metrics parse, but promtool recommends other names for some.
    assert_matches!(code, Some(0 | 3), "{code:?}: {text}\n{page}");
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        assert!(!line.starts_with("mews_"), "{line}");
        let name = line.split(' ').next().unwrap_or(line);
        assert!(family::find_by_series(name).is_some() || is_histogram(name), "{line}");
    }
    let (code, text) = run_promtool(&promtool, &["check", "metrics"], "no { metric");
    assert!(code == Some(1), "promtool would accept anything: {code:?} {text}");
}

fn is_histogram(name: &str) -> bool {
    family::find_by_series(&format!("{name}_count")).is_some()
}

fn run_metrics_command(what: &str) -> String {
    let output = Command::new(programs::mews()).args(["metrics", what]).output();
    let output = output.expect("mews runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The names of metrics in a PromQL expression: words with one of our prefixes that are not labels.
fn find_metric_names(expression: &str) -> BTreeSet<&str> {
    let prefixes: BTreeSet<&str> =
        family::ALL.iter().filter_map(|family| family.name.split('_').next()).collect();
    let labels: BTreeSet<&str> =
        family::ALL.iter().flat_map(|family| family.labels).copied().collect();
    let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let ours = |word: &&str| {
        word.split_once('_').is_some_and(|(prefix, _)| prefixes.contains(prefix))
            && !labels.contains(word)
    };
    words.filter(ours).collect()
}

fn dashboard_and_alerts_use_only_exported_metrics(binary: &Path) {
    let page = &metrics_after_workload(binary);
    let mut exported: BTreeSet<&str> =
        parse_samples(page).map(|(series, _)| series.split('{').next().unwrap_or(series)).collect();
    // It needs a second zone; `cluster::homes` has one.
    exported.insert(family::LINE_ROUND_TRIP.name);
    // These need a backup or a quota, as the tests of the Admin API have them.
    exported.extend(
        [&family::BACKUP_LAST_SUCCESS, &family::QUOTA_LIMIT, &family::QUOTA_USED].map(|it| it.name),
    );
    let dashboard = run_metrics_command("dashboard");
    let dashboard: Value = serde_json::from_str(&dashboard).expect("a dashboard is JSON");
    let expressions = list_queries(&dashboard);
    for expression in &expressions {
        let named = find_metric_names(expression);
        assert!(!named.is_empty(), "{expression} is about nothing");
        assert!(
            named.iter().all(|name| exported.contains(name)),
            "{expression} names what is not there"
        );
    }
    let alerts = run_metrics_command("alerts");
    let rules = alerts.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    let mut count = 0;
    for expression in rules {
        // `up` belongs to Prometheus itself.
        let named = find_metric_names(expression);
        assert!(!named.is_empty() || expression.contains("up{"), "{expression} is about nothing");
        assert!(
            named.iter().all(|name| exported.contains(name)),
            "{expression} names what is not there"
        );
        count += 1;
    }
    assert_eq!(count, alerts.matches("- alert: ").count(), "an alert without an expression");
    assert!(count > 8 && expressions.len() > 20);
}

#[test]
#[ignore = "needs promtool, or Debian's packages"]
fn promtool_accepts_the_alerts_and_the_dashboard_queries() {
    let promtool = find_promtool();
    let alerts = run_metrics_command("alerts");
    let dashboard =
        serde_json::from_str(&run_metrics_command("dashboard")).expect("a dashboard is JSON");
    let expressions = list_queries(&dashboard);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("alerts.yml");
    let queries = dir.path().join("queries.yml");
    fs::write(&file, &alerts).expect("a file");
    let rules: String = expressions
        .iter()
        .enumerate()
        .map(|(at, expression)| {
            let expression = expression.replace("$__rate_interval", "5m");
            format!("      - record: query:{at}\n        expr: {}\n", Value::from(expression))
        })
        .collect();
    fs::write(&queries, format!("groups:\n  - name: dashboard\n    rules:\n{rules}"))
        .expect("a file");
    for file in [file, queries] {
        let file = file.display().to_string();
        let (code, text) = run_promtool(&promtool, &["check", "rules", &file], "");
        assert_eq!(code, Some(0), "{text}");
    }
}

#[test]
#[ignore = "needs promtool, or Debian's packages"]
fn alerts_fire_for_a_lasting_problem_but_not_for_a_short_or_planned_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::write(dir.path().join("alerts.yml"), run_metrics_command("alerts")).expect("a file");
    let file = dir.path().join("test.yml");
    fs::write(&file, include_str!("../../prometheus-test.yml")).expect("a file");
    let file = file.display().to_string();
    let (code, text) = run_promtool(&find_promtool(), &["test", "rules", &file], "");
    assert_eq!(code, Some(0), "{text}");
}

/// The queries of a dashboard. Checks that each panel has the fields that Grafana needs.
fn list_queries(dashboard: &Value) -> Vec<String> {
    for field in ["title", "uid", "schemaVersion", "templating", "time"] {
        assert!(!dashboard[field].is_null(), "a dashboard has {field}");
    }
    let panels = dashboard["panels"].as_array().expect("a dashboard has panels");
    let ids: BTreeSet<_> =
        panels.iter().map(|panel| panel["id"].as_u64().expect("an id")).collect();
    assert_eq!(ids.len(), panels.len(), "two panels have one id");
    let mut expressions = Vec::new();
    for panel in panels {
        let title = panel["title"].as_str().expect("a panel has a title");
        for side in ["x", "y", "w", "h"] {
            assert!(panel["gridPos"][side].is_u64(), "{title} has no place");
        }
        if panel["type"] == "row" {
            continue;
        }
        let targets = panel["targets"].as_array().expect("a panel has queries");
        assert!(!targets.is_empty(), "{title} shows nothing");
        for target in targets {
            assert!(target["refId"].is_string(), "{title}: a query has a refId");
            expressions.push(target["expr"].as_str().expect("a query is text").to_owned());
        }
    }
    expressions
}

fn the_access_log_has_each_request_and_no_secret(binary: &Path) {
    let daemon = &start_with_json_log(binary);
    let encoded_link = "/key%3FAWSAccessKeyId=id&Signature=usable-signature";
    assert_eq!(
        websites::request_page(daemon, "GET", "none.web.localhost", encoded_link, "").status,
        404
    );
    let request = &run_workload(daemon);
    let began = Instant::now();
    let line = loop {
        let mut about = daemon.find_log_lines(request).into_iter();
        if let Some(line) = about.find(|line| line["target"] == "access") {
            break line;
        }
        let waited = began.elapsed();
        assert!(waited < WAIT_TIMEOUT, "nothing of request {request} in\n{}", daemon.output());
        thread::sleep(Duration::from_millis(10));
    };
    for (field, expected) in [
        ("level", Value::from("DEBUG")),
        ("operation", Value::from("PutObject")),
        ("status", Value::from(200)),
        ("received", Value::from(11)),
        ("sent", Value::from(0)),
    ] {
        assert_eq!(line[field], expected, "{line}");
    }
    let message = line["message"].as_str().unwrap_or_default();
    assert!(message.starts_with("PUT /") && message.ends_with("/small 200"), "{line}");
    assert!(line["millis"].as_f64().is_some_and(|millis| millis > 0.0), "{line}");
    assert!(line["peer"].as_str().is_some_and(|peer| peer.starts_with("127.0.0.1:")), "{line}");
    // All requests of these tests are presigned.
    let output = daemon.output();
    let log: String = output.lines().filter(|line| line.starts_with('{')).collect();
    assert!(log.contains("AWSAccessKeyId=(hidden) 404"), "{log}");
    for secret in ["X-Amz-Signature", "X-Amz-Credential", "usable-signature", SECRET_KEY] {
        assert!(!log.contains(secret), "the log gives {secret} away:\n{log}");
    }
}

fn a_damaged_block_is_counted(binary: &Path) {
    let daemon = &start_with_json_log(binary);
    run_workload(daemon);
    let mut folders = vec![daemon.dir().to_owned()];
    let mut block: Option<PathBuf> = None;
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder").flatten() {
            let path = entry.path();
            let size = entry.metadata().map_or(0, |data| data.len());
            if path.is_dir() {
                folders.push(path);
            } else if size == 1 << 20 && path.components().any(|part| part.as_os_str() == "blocks")
            {
                block = Some(path);
            }
        }
    }
    let block = block.expect("a whole block is stored as it is");
    let mut bytes = fs::read(&block).expect("a block");
    bytes[1000] ^= 1;
    fs::write(&block, bytes).expect("a block");
    let target = signed::presign_target(daemon, "GET", "large", &[]);
    let timeout = WAIT_TIMEOUT;
    let mut conn = RawConnection::connect(daemon.s3());
    conn.send(format!("GET {target} HTTP/1.1\r\nHost: {}\r\n\r\n", daemon.s3()).as_bytes());
    let response = conn.response(false, timeout).expect("an answer begins");
    assert!(response.status == 500 || !response.complete, "{}", response.status);
    let began = Instant::now();
    while metric_value(&wait_for_metrics(daemon), "block_corruption_counter") != 1.0 {
        assert!(began.elapsed() < WAIT_TIMEOUT, "the damaged block is not counted once");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn a_configured_metrics_token_is_required(binary: &Path) {
    let mut daemon = Daemon::start(binary);
    let dir = daemon.dir().display().to_string();
    let admin_api = format!(
        r#"
        [admin]
        api_bind_addr = "127.0.0.1:0"
        admin_token_file = "{dir}/admin.token"
        metrics_token_file = "{dir}/metrics.token"
        "#
    );
    let token = daemon.dir().join("metrics.token");
    fs::copy(daemon.dir().join("admin.token"), &token).expect("a file as private as that one");
    fs::write(&token, METRICS_TOKEN).expect("a file");
    daemon.restart_with("", &admin_api);
    for wrong in [None, Some(&METRICS_TOKEN[1..]), Some("")] {
        let response = get_admin(&daemon, "/metrics", wrong);
        assert_eq!(response.status, 403, "{wrong:?}");
    }
    assert_eq!(get_admin(&daemon, "/metrics", Some(METRICS_TOKEN)).status, 200);
    let others = get_admin(&daemon, "/v2/GetClusterStatus", Some(METRICS_TOKEN));
    assert_eq!(others.status, 403, "a token for metrics reads more");
}

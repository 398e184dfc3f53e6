//! The figures of the manual's monthly report and of the dashboard, while a node reboots.

use std::fs;

use serde_json::{Value, json};

use super::{list_queries, run_metrics_command, run_promtool};
use crate::clients::find_promtool;

/// Three nodes share two copies of a bucket of 30 bytes, with a quota of 60. Samples are five
/// minutes apart. The node `c` is away from minute 50 to 65, and restarts its counters.
fn build_series() -> Vec<Value> {
    let mut series = Vec::new();
    for (node, bytes) in [("a", 30), ("b", 10), ("c", 20)] {
        let build_values = |before: &str, after: &str| match node {
            "c" => format!("{before} stale _ _ _ {after}"),
            _ => format!("{before} {after} {after}"),
        };
        let gauge = |value: u32| build_values(&format!("{value}x9"), &format!("{value}x10"));
        let traffic = if node == "c" { build_values("0x4 7x4", "0x4 5x5") } else { gauge(0) };
        let bucket = format!(r#"instance="{node}",id="1d",name="photos""#);
        let quota = format!(r#"{bucket},kind="bucket",resource="bytes""#);
        let all = [
            (format!(r#"mews_copies{{instance="{node}"}}"#), gauge(2)),
            (format!("mews_bucket_bytes{{{bucket}}}"), gauge(bytes)),
            (format!("mews_quota_used{{{quota}}}"), gauge(bytes)),
            (format!("mews_quota_limit{{{quota}}}"), gauge(60)),
            (format!("mews_bucket_sent_bytes_total{{{bucket}}}"), traffic.clone()),
            (format!("mews_bucket_received_bytes_total{{{bucket}}}"), traffic),
        ];
        series.extend(all.map(|(name, values)| json!({ "series": name, "values": values })));
    }
    series
}

fn expect_figure(query: &str, time: &str, value: f64) -> Value {
    let samples = json!([{ "labels": r#"{name="photos"}"#, "value": value }]);
    json!({ "expr": format!("sum by (name) ({query})"), "eval_time": time, "exp_samples": samples })
}

#[test]
#[ignore = "needs promtool, or Debian's packages"]
fn sizes_quotas_and_traffic_are_right_while_a_node_reboots() {
    let page = include_str!("../../../../core/docs/hosting.md");
    let blocks = page.split("```promql\n").skip(1).filter_map(|rest| rest.split("```").next());
    let [size, sent, received] = Vec::from_iter(blocks)[..] else { panic!("three queries") };
    let dashboard = list_queries(&serde_json::from_str(&run_metrics_command("dashboard")).unwrap());
    let find_panel = |metric: &str| dashboard.iter().find(|query| query.contains(metric)).unwrap();
    // `increase` extrapolates by half a sample, which is a few percent of these two hours.
    let round = |query: &str| format!("floor({query})");
    let expectations = [
        expect_figure(size, "2h", 30.0),
        expect_figure(&round(sent), "2h", 12.0),
        expect_figure(&round(received), "2h", 12.0),
        expect_figure(find_panel("mews_bucket_bytes"), "1h", 30.0),
        expect_figure(find_panel(r#"mews_quota_used{resource="bytes"}"#), "1h", 0.5),
    ];
    let test = json!({ "interval": "5m", "input_series": build_series(), "promql_expr_test": expectations });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("test.yml");
    // JSON is YAML.
    fs::write(&file, json!({ "tests": [test] }).to_string()).unwrap();
    let arguments = ["test", "rules", file.to_str().unwrap()];
    let (code, text) = run_promtool(&find_promtool(), &arguments, "");
    assert_eq!(code, Some(0), "{text}");
}

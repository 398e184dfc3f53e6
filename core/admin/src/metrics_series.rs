//! GetNodeHistory: the last day of a node, for plots.

use mews_admin_api::api;
use mews_cluster::{
    node::{
        control,
        metrics_series::{INTERVAL, MetricsSample},
    },
    task::Cx,
};

use crate::error::AdminError;

pub(super) async fn get_node_history(
    cx: &Cx,
) -> Result<api::LocalGetNodeHistoryResponse, AdminError> {
    let samples = cx.ask(control::ReadMetricsSeries).await;
    let round = |seconds: f64| (seconds * 10_000.0).round() / 10.0;
    let column = |of: fn(&MetricsSample) -> u64| samples.iter().map(of).collect();
    let millis = |of: fn(&MetricsSample) -> Option<f64>| {
        samples.iter().map(|sample| of(sample).map(round)).collect()
    };
    Ok(api::LocalGetNodeHistoryResponse {
        interval_secs: INTERVAL.as_secs(),
        time: column(|sample| sample.at.0 / 1000),
        requests: column(|sample| sample.requests),
        errors: column(|sample| sample.errors),
        received: column(|sample| sample.received),
        sent: column(|sample| sample.sent),
        median_millis: millis(|sample| sample.median),
        slow_millis: millis(|sample| sample.slow),
        commit_millis: millis(|sample| sample.commit),
    })
}

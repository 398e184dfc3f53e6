//! GetNodeHistory: the last day of a node, for plots.

use serde_json::{Value, json};

use super::error::AdminError;
use crate::{
    node::{
        control::{Command, Report},
        metrics_history::{INTERVAL, MetricsSample},
    },
    task::Cx,
};

/// Answers with columns: a day has 1,440 samples, and names in each would be most of the answer.
pub(super) async fn get_node_history(cx: Cx) -> Result<Value, AdminError> {
    let Report::History(samples) = cx.control(Command::History).await? else {
        return Err(AdminError::internal(
            "unexpected answer of the node to a request for its history",
        ));
    };
    let millis = |seconds: Option<f64>| seconds.map(|seconds| (seconds * 10_000.0).round() / 10.0);
    let column = |of: &dyn Fn(&MetricsSample) -> Value| samples.iter().map(of).collect::<Value>();
    Ok(json!({
        "intervalSecs": INTERVAL.as_secs(),
        "time": column(&|sample| json!(sample.at.0 / 1000)),
        "requests": column(&|sample| json!(sample.requests)),
        "errors": column(&|sample| json!(sample.errors)),
        "received": column(&|sample| json!(sample.received)),
        "sent": column(&|sample| json!(sample.sent)),
        "medianMillis": column(&|sample| json!(millis(sample.median))),
        "slowMillis": column(&|sample| json!(millis(sample.slow))),
        "commitMillis": column(&|sample| json!(millis(sample.commit))),
    }))
}

//! `mews trace`, and the traffic in `mews key info`.

use std::{collections::BTreeSet, io, thread, time::Duration};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{
        GetKeyInfoResponse, ListKeyTrafficResponse, ListRequestsRequest, Refusal, TracedRequest,
    },
    call,
};
use mews_base::{date, size::BinarySize};
use serde_json::{Value, json};

use super::{
    Client, Failure, Output, find,
    value::{as_list, format_time, labelled_row},
};
use crate::{
    page::{Page, Screen},
    terminal,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Well above the time that the node waits for the others.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// The list of keys may wait for a quorum, which the trace does not need.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Show recent requests and why any were refused.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "trace",
    example = "Find out why an application fails:\n  {command_name} --failed",
    example = "Watch the requests of an access key:\n  {command_name} --key tablet --follow",
    note = "The output combines requests from all nodes, and the exit code is 1 if any node is \
            missing from it. With --follow, --json prints one line per request."
)]
pub struct TraceArgs {
    /// filter by access key name or ID
    #[argh(option)]
    key: Option<String>,
    /// filter by bucket name or full ID, including copies from that bucket
    #[argh(option)]
    bucket: Option<String>,
    /// show only refused or failed requests
    #[argh(switch)]
    failed: bool,
    /// keep showing new requests until you press Ctrl-C
    #[argh(switch, short = 'f')]
    follow: bool,
}

/// `mews trace`.
pub fn run_trace(client: Client, args: TraceArgs, as_json: bool) -> Result<Output, Failure> {
    let client = &client.with_timeout(POLL_TIMEOUT);
    let request = ListRequestsRequest {
        access_key: args.key.map(|key| resolve_key(client, key)),
        bucket: args.bucket,
        failed: args.failed,
        after: None,
        limit: if as_json { Some(ListRequestsRequest::LIMIT_MAX) } else { None },
    };
    if args.follow {
        return follow_requests(client, request, as_json);
    }
    let json = client.post(call::ListRequests, &request)?;
    let answer = json.parse()?;
    let mut page = show_requests(&answer.requests);
    if answer.requests.is_empty() {
        page = page.line("No recent requests match. A node forgets its requests when it restarts.");
    } else if answer.has_more {
        page = page.line("Older requests are left out. Add a filter, or --json for more.");
    }
    let output = Output::with_page(json, answer.warnings.iter().fold(page, Page::warning));
    if answer.missing_nodes.is_empty() {
        return Ok(output);
    }
    Ok(output.with_failure(Some("the trace is incomplete, because nodes are missing".to_owned())))
}

/// The ID finds requests from before a renaming. Without one, the nodes compare the text, as for a
/// deleted key.
fn resolve_key(client: &Client, key: String) -> String {
    find::key_id(&client.clone().with_timeout(LOOKUP_TIMEOUT), &key).unwrap_or_else(|failure| {
        terminal::print_warning(&format!("cannot look up --key: {failure}"));
        key
    })
}

/// After the first answer, this outlasts a restart of the node. A lasting warning is printed once.
fn follow_requests(
    client: &Client,
    mut request: ListRequestsRequest,
    as_json: bool,
) -> Result<Output, Failure> {
    let mut last_warnings = Vec::new();
    loop {
        let warnings = match client.post(call::ListRequests, &request) {
            Ok(json) => {
                let answer = json.parse()?;
                let text = if as_json {
                    let requests = as_list(&json.raw()["requests"]).iter();
                    requests.map(|it| terminal::escape_json(&format!("{it}\n"))).collect()
                } else {
                    show_requests(&answer.requests).render(Screen::of_stdout())
                };
                match terminal::print_escaped(&text) {
                    Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                        return Ok(Output::text(String::new()));
                    }
                    Err(error) => return Err(Failure::Failed(format!("cannot print: {error}"))),
                    Ok(()) => {}
                }
                request.after = Some(answer.cursor);
                request.limit = Some(ListRequestsRequest::LIMIT_MAX);
                answer.warnings
            }
            Err(failure @ Failure::Api { status: ..500, .. }) => return Err(failure),
            Err(failure) if request.after.is_none() => return Err(failure),
            Err(failure) => vec![format!("retrying: {failure}")],
        };
        for warning in warnings.iter().filter(|warning| !last_warnings.contains(*warning)) {
            terminal::print_warning(warning);
        }
        last_warnings = warnings;
        thread::sleep(POLL_INTERVAL);
    }
}

/// Lines instead of a table, which would shorten names. Repeated advice stands only below its last
/// request.
fn show_requests(requests: &[TracedRequest]) -> Page {
    let mut given = BTreeSet::new();
    let mut lines = Vec::new();
    for request in requests.iter().rev() {
        if let Some(advice) = &request.advice
            && given.insert(advice)
        {
            lines.push(format!("    {advice}"));
        }
        lines.extend(request.reason.as_ref().map(|reason| format!("    {reason}")));
        lines.push(format_request(request));
    }
    Page::new().lines(lines.into_iter().rev())
}

/// Texts of clients are quoted, so that none passes for another field.
fn format_request(request: &TracedRequest) -> String {
    let mut parts = vec![format_time(&request.time), request.node_name.clone()];
    parts.extend(request.client.clone());
    parts.push(match (&request.access_key_id, &request.access_key_name) {
        (Some(id), Some(name)) if request.used_previous_secret => {
            format!("key {name:?} ({id}) with its previous secret")
        }
        (Some(id), Some(name)) => format!("key {name:?} ({id})"),
        (Some(id), None) => format!("unknown key {id:?}"),
        (None, _) => "-".to_owned(),
    });
    parts.push(match request.api.as_str() {
        "s3" => request.operation.clone(),
        api => format!("{api} {}", request.operation),
    });
    parts.extend(request.bucket.as_ref().map(|bucket| match &request.object {
        Some(object) => format!("{:?}", [bucket, "/", object].concat()),
        None => format!("{bucket:?}"),
    }));
    parts.extend(request.source.as_ref().map(|source| format!("from {source:?}")));
    parts.push(match &request.error {
        Some(error) => format!("{} {error}", request.status),
        None => request.status.to_string(),
    });
    parts.push(format_bytes(request.bytes_received, request.bytes_sent));
    let millis = Duration::from_micros(request.duration_micros).as_secs_f64() * 1000.0;
    parts.push(format!("{millis:.1} ms"));
    parts.join("  ")
}

fn format_bytes(received: u64, sent: u64) -> String {
    format!("{} in, {} out", BinarySize(received), BinarySize(sent))
}

/// The traffic of an access key, for `--json` and as rows. A failure only makes it unknown.
pub(super) fn fetch_key_traffic(
    client: &Client,
    key: &GetKeyInfoResponse,
) -> (Value, Vec<Vec<String>>) {
    let reason = match client.fetch(call::ListKeyTraffic, &[]) {
        Ok(all) => {
            let json = json!({
                "counts": all.keys.get(&key.access_key_id),
                "since": all.since,
                "missingNodes": all.missing_nodes,
            });
            return (json, show_key_traffic(&all, key));
        }
        Err(failure) if failure.is_refusal(Refusal::OutOfScope) => {
            "this needs a token with the scope *".to_owned()
        }
        Err(failure) => failure.to_string(),
    };
    (Value::Null, vec![labelled_row("requests", format!("unknown: {reason}"))])
}

/// Whether the counters have run for the whole life of the key.
fn is_counted_since_creation(all: &ListKeyTrafficResponse, key: &GetKeyInfoResponse) -> bool {
    let parse = |time: &str| date::parse_iso8601(time.as_bytes());
    parse(&all.since).zip(parse(&key.created)).is_some_and(|(since, created)| since <= created)
}

fn show_key_traffic(all: &ListKeyTrafficResponse, key: &GetKeyInfoResponse) -> Vec<Vec<String>> {
    let complete_since = format_time(&all.since);
    let mut rows = match all.keys.get(&key.access_key_id) {
        Some(key) => vec![
            labelled_row("requests", format!("{} since {}", key.requests, format_time(&key.since))),
            labelled_row("traffic", format_bytes(key.bytes_received, key.bytes_sent)),
            labelled_row("last known use", format_time(&key.last_used)),
        ],
        None if all.missing_nodes.is_empty() && is_counted_since_creation(all, key) => {
            let text = "none since its creation with a valid signature";
            return vec![labelled_row("requests", text)];
        }
        None if all.missing_nodes.is_empty() => {
            let text = format!(
                "none since {complete_since} with a valid signature; earlier use is unknown"
            );
            return vec![labelled_row("requests", text)];
        }
        None => vec![labelled_row("requests", "unknown")],
    };
    if all.missing_nodes.is_empty() {
        rows.push(labelled_row("fully counted", format!("since {complete_since}")));
    }
    rows.extend(all.warnings.iter().map(|warning| labelled_row("not counted", warning)));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn traced_requests_escape_client_text_and_give_advice_once() {
        let request: TracedRequest = sample(&json!({
            "time": "2026-01-31T09:14:02.123Z", "nodeName": "attic", "api": "s3",
            "accessKeyId": "GK1", "accessKeyName": "app", "operation": "GetObject",
            "bucket": "b", "object": "\"\n\x1b[2J", "status": 403, "durationMicros": 1300,
            "error": "AccessDenied", "reason": "Why\r", "advice": "Do this.",
        }));
        let lines = r#"2026-01-31T09:14:02Z  attic  key "app" (GK1)  GetObject  "b/\"\n\u{1b}[2J"  403 AccessDenied  0 B in, 0 B out  1.3 ms
    Why\r
"#;
        let text = show_requests(&[request.clone(), request]).render(Screen::default());
        assert_eq!(text, format!("{lines}{lines}    Do this.\n"));
    }

    #[test]
    fn a_key_is_not_called_unused_while_a_node_is_missing() {
        let mut all: ListKeyTrafficResponse = sample(&json!({ "since": "2026-01-31T09:00:00Z" }));
        all.missing_nodes.insert("ab".to_owned(), "it is down".to_owned());
        let key = sample(&json!({ "created": "2026-01-31T10:00:00.000Z" }));
        assert_eq!(show_key_traffic(&all, &key), [["requests", "unknown"]]);
    }

    #[test]
    fn earlier_use_is_unknown_only_for_a_key_that_is_older_than_the_counters() {
        let all = sample(&json!({ "since": "2026-01-31T09:00:00.000Z" }));
        let older =
            "none since 2026-01-31T09:00:00Z with a valid signature; earlier use is unknown";
        for (created, text) in [
            ("2026-01-31T08:59:59.000Z", older),
            ("2026-01-31T09:00:01.000Z", "none since its creation with a valid signature"),
        ] {
            let key = sample(&json!({ "created": created }));
            assert_eq!(show_key_traffic(&all, &key), [["requests", text]]);
        }
    }
}

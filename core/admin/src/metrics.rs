//! `GET /metrics`: the counters of this node, and the current state of the node and the cluster.

use std::collections::BTreeMap;

use mews_base::metrics::{
    ApiMetrics, Metrics,
    family::{self, Family},
    page::MetricsPage,
};
use mews_cluster::{
    node::status::{NodeStatus, Status},
    placement::lineage::Lineage,
    problem::code,
    quorum,
    task::Cx,
    view::View,
};
use mews_domain::{backup::BackupReport, quota::findings::FINDINGS};
use mews_job::events;
use mews_store::{Read, Table};

use crate::{
    accepted::read_for_status, backup, bucket_metrics, error::AdminError, metric_labels::Labels,
};

pub(super) const PATH: &str = "/metrics";

/// Effects that other nodes can perform. Each has metrics even before its first use.
const RPC_ENDPOINTS: [&str; 6] = ["Read", "Commit", "StoreBlock", "LoadBlock", "Holds", "Ask"];

/// The page for Prometheus. Its cost does not depend on the number of objects. `is_private`: it
/// needs a token.
pub(super) async fn get_page(cx: &Cx, is_private: bool) -> Result<String, AdminError> {
    let (status, backups) = backup::read_status_with_backups(cx).await?;
    let counts = Read::Count(Table::ALL.to_vec());
    let rows = quorum::read_local(cx, counts).await?.into_counts();
    let mut webhooks = Vec::new();
    for name in &cx.view().config.webhooks {
        let (queue, state) = events::read_state(cx, name).await?;
        webhooks.push((&name[..], queue.waiting, queue.dropped + state.expired));
    }
    let quota_findings = read_for_status(cx, &FINDINGS).await;
    let labels = Labels { shows_names: is_private, quota_findings };
    // A damaged row must not hide the other metrics.
    let buckets = bucket_metrics::format_samples(cx, &labels).await;
    let buckets =
        buckets.inspect_err(|error| log::warn!("cannot read the metrics of buckets: {error}"));
    let page = format_page(cx.view(), &status, &rows, &webhooks, &backups, &labels);
    Ok(page + &buckets.unwrap_or_default())
}

/// `rows`: the number of rows in each table. `webhooks`: the number of waiting and of dropped
/// events for each.
pub(super) fn format_page(
    view: &View,
    status: &Status,
    rows: &[u64],
    webhooks: &[(&str, u64, u64)],
    backups: &[(String, BackupReport)],
    labels: &Labels,
) -> String {
    let mut page = MetricsPage::default();
    let metrics = &*view.metrics;
    let sizes: Vec<(Table, u64)> = Table::ALL.into_iter().zip(rows.iter().copied()).collect();
    write_node(&mut page, view, status, labels);
    write_health(&mut page, status, backups, labels);
    write_members(&mut page, status, labels);
    write_layout(&mut page, view, status);
    let s3 = [&family::API_S3_REQUESTS, &family::API_S3_ERRORS, &family::API_S3_DURATION];
    write_api(&mut page, &metrics.s3, s3);
    page.sample(&family::S3_RECEIVED, &[], metrics.s3.received.get());
    page.sample(&family::S3_SENT, &[], metrics.s3.sent.get());
    let web = [&family::WEB_REQUESTS, &family::WEB_ERRORS, &family::WEB_DURATION];
    write_api(&mut page, &metrics.web, web);
    page.sample(&family::WEB_SENT, &[], metrics.web.sent.get());
    let admin =
        [&family::API_ADMIN_REQUESTS, &family::API_ADMIN_ERRORS, &family::API_ADMIN_DURATION];
    write_api(&mut page, &metrics.admin, admin);
    write_blocks(&mut page, view, &sizes);
    write_fetches(&mut page, metrics, status, &sizes);
    write_refused(&mut page, metrics);
    write_rpc(&mut page, metrics);
    write_tables(&mut page, metrics, &sizes);
    let trash_bytes = status.find_node(view.node).map_or(0, |it| it.notices.holds.trash_bytes);
    page.sample(&family::TRASH_BYTES, &[], trash_bytes);
    write_events(&mut page, metrics, webhooks);
    write_storage(&mut page, metrics);
    write_jobs(&mut page, status);
    write_pace(&mut page, status);
    page.finish()
}

fn write_node(page: &mut MetricsPage, view: &View, status: &Status, labels: &Labels) {
    let metrics = &view.metrics;
    let version = env!("CARGO_PKG_VERSION");
    page.sample(&family::BUILD_INFO, &[version], 1);
    page.sample(&family::MEWS_BUILD_INFO, &[version], 1);
    let [id, name] = labels.identify_node(status, status.node);
    page.sample(&family::NODE_INFO, &[&id, &name], 1);
    page.sample(&family::UPTIME, &[], status.now.mono.since(Default::default()).as_secs_f64());
    page.sample(&family::REPLICATION_FACTOR, &[], status.parameters.replication);
    let volumes = [("data", &metrics.data_space), ("metadata", &metrics.metadata_space)];
    let measured = || volumes.iter().filter(|(_, space)| space.total.get() > 0);
    for (volume, space) in measured() {
        page.sample(&family::LOCAL_DISK_AVAIL, &[volume], space.available.get());
    }
    for (volume, space) in measured() {
        page.sample(&family::LOCAL_DISK_TOTAL, &[volume], space.total.get());
    }
    page.sample(&family::REQUESTS_IN_FLIGHT, &[], status.requests);
    page.sample(&family::PEER_REQUESTS_IN_FLIGHT, &[], status.peer_requests);
    page.sample(&family::PANICS, &[], metrics.panics.get());
}

fn write_health(
    page: &mut MetricsPage,
    status: &Status,
    backups: &[(String, BackupReport)],
    labels: &Labels,
) {
    let health = crate::health::compute_health(status);
    let healthy = health.storage_nodes > 0 && health.storage_nodes_up == health.storage_nodes;
    page.flag(&family::CLUSTER_HEALTHY, &[], healthy);
    page.flag(&family::CLUSTER_AVAILABLE, &[], health.is_available());
    page.sample(&family::CLUSTER_KNOWN_NODES, &[], status.nodes.len());
    let connected = status.nodes.iter().filter(|node| node.up).count();
    page.sample(&family::CLUSTER_CONNECTED_NODES, &[], connected);
    page.sample(&family::CLUSTER_STORAGE_NODES, &[], health.storage_nodes);
    page.sample(&family::CLUSTER_STORAGE_NODES_OK, &[], health.storage_nodes_up);
    page.sample(&family::CLUSTER_PARTITIONS, &[], health.partitions);
    page.sample(&family::CLUSTER_PARTITIONS_QUORUM, &[], health.partitions_quorum);
    page.sample(&family::CLUSTER_PARTITIONS_ALL_OK, &[], health.partitions_all_ok);
    page.flag(&family::CLUSTER_WRITABLE, &[], health.is_writable());
    page.sample(&family::NODES_WITH_PROBLEMS, &[], health.nodes_with_problems);
    write_problems(page, status);
    write_pressing_problems(page, status, labels);
    for (name, report) in backups {
        let seconds = report.last_success.map_or(0, |at| at.seconds());
        page.sample(&family::BACKUP_LAST_SUCCESS, &[name], seconds);
    }
    let me = status.nodes.iter().find(|node| node.id == status.node);
    let unwritable = me.map_or(0, |me| me.condition.unwritable);
    page.sample(&family::UNWRITABLE_DIRECTORIES, &[], unwritable);
    crate::disk::write_metrics(page, me.map_or(&[], |me| &me.disks));
    let certificate = me.and_then(|me| me.certificate.as_ref());
    let now = status.now.wall;
    if let Some(valid) = certificate.and_then(|certificate| certificate.valid) {
        let left = valid.until.seconds().saturating_sub(now.seconds());
        page.sample(&family::CERTIFICATE_EXPIRY, &[], left);
    }
    let expires_soon = certificate.is_some_and(|certificate| certificate.needs_attention(now));
    page.flag(&family::CERTIFICATE_EXPIRES_SOON, &[], expires_soon);
}

/// Each code of this release has a sample, so that an alert sees its problem end.
fn write_problems(page: &mut MetricsPage, status: &Status) {
    let problems = status.list_problems();
    let mut counts: BTreeMap<_, u64> =
        code::ALL.iter().map(|code| ((code.name, code.severity), 0)).collect();
    for problem in &problems {
        *counts.entry((&problem.code, problem.severity)).or_default() += 1;
    }
    for ((code, severity), count) in counts {
        page.sample(&family::PROBLEMS, &[code, severity.name()], count);
    }
}

fn write_pressing_problems(page: &mut MetricsPage, status: &Status, labels: &Labels) {
    let survey = crate::alert::Survey::new(status.clone());
    let mut counts: BTreeMap<_, u64> = BTreeMap::new();
    for code in code::ALL {
        counts.insert((code.name, code.severity, <[String; 2]>::default()), 0);
    }
    for problem in survey.list_pressing_problems() {
        let subject = labels.identify_problem(status, problem);
        *counts.entry((&problem.code, problem.severity, subject)).or_default() += 1;
    }
    for ((code, severity, [id, name]), count) in counts {
        page.sample(&family::PRESSING_PROBLEMS, &[code, severity.name(), &id, &name], count);
    }
    let mut away = crate::absence::list_away_nodes(status);
    let storage = status.list_storage_nodes();
    away.retain(|node| storage.contains(node));
    page.sample(&family::STORAGE_NODES_AWAY, &[], away.len());
}

/// The labels of a node with a role: id, zone, capacity, and whether it is a gateway.
fn node_labels(lineage: &Lineage, node: &NodeStatus) -> [String; 4] {
    let role = lineage.role(node.id);
    let capacity = role.and_then(|role| role.capacity);
    [
        node.id.to_string(),
        role.map_or_default(|role| role.zone.clone()),
        capacity.map_or_default(|bytes| bytes.to_string()),
        u8::from(role.is_some() && capacity.is_none()).to_string(),
    ]
}

fn write_members(page: &mut MetricsPage, status: &Status, labels: &Labels) {
    let members = status.lineage.members();
    let members = || status.nodes.iter().filter(|node| members.contains(&node.id));
    let sample = |page: &mut MetricsPage, family, node: &NodeStatus, value: f64| {
        let labels = node_labels(&status.lineage, node);
        page.sample(family, &labels.each_ref().map(String::as_str), value);
    };
    for node in members() {
        sample(page, &family::CLUSTER_NODE_CONNECTED, node, f64::from(u8::from(node.up)));
    }
    for node in members() {
        let downtime = node.last_seen.map(|seen| status.now.wall.0.saturating_sub(seen.0));
        let downtime = downtime.or(node.up.then_some(0));
        if let Some(millis) = downtime {
            let seconds = std::time::Duration::from_millis(millis).as_secs_f64();
            sample(page, &family::CLUSTER_NODE_DISCONNECTED_TIME, node, seconds);
        }
    }
    let me = |node: &NodeStatus| node.id == status.node;
    for node in &status.nodes {
        let rtt = node.rtt.or(me(node).then_some(std::time::Duration::ZERO));
        if let Some(rtt) = rtt {
            let [id, name] = labels.identify_node(status, node.id);
            page.sample(&family::PEER_ROUND_TRIP, &[&id, &name], rtt.as_secs_f64());
        }
    }
    for node in &status.nodes {
        if let Some(millis) = node.clock_skew.or(me(node).then_some(0)) {
            let ahead = std::time::Duration::from_millis(millis.unsigned_abs()).as_secs_f64();
            let seconds = if millis < 0 { -ahead } else { ahead };
            let [id, name] = labels.identify_node(status, node.id);
            page.sample(&family::PEER_CLOCK_SKEW, &[&id, &name], seconds);
        }
    }
    let Some(layout) = status.lineage.current() else { return };
    for node in status.nodes.iter().filter(|node| layout.storage.contains(&node.id)) {
        if let Some(missing) = node.missing {
            page.sample(&family::MISSING_BLOCKS, &[&node.id.to_string()], missing.blocks());
        }
    }
    let storage = || status.nodes.iter().filter(|node| layout.storage.contains(&node.id));
    for node in storage() {
        page.sample(&family::LAG_BYTES, &[&node.id.to_string()], status.count_lag_bytes(node));
    }
    for node in storage().filter(|node| node.up) {
        let seconds = node.network.fetch_seconds.unwrap_or(0);
        page.sample(&family::CATCH_UP, &[&node.id.to_string()], seconds);
    }
    page.sample(&family::COPIES, &[], u64::from(layout.parameters.replication));
    page.sample(&family::COMPLETE_COPIES, &[], status.assess().complete_copies.0);
    page.sample(&family::RELAYED_PAIRS, &[], status.list_relayed_pairs().len());
    let lines = crate::zones::list_lines(status);
    for ((from, to), line) in &lines {
        if let Some(micros) = line.rtt_micros {
            page.sample(&family::LINE_ROUND_TRIP, &[from, to], micros as f64 / 1e6);
        }
    }
    for ((from, to), line) in &lines {
        if let Some(rate) = line.rate {
            page.sample(&family::LINE_RATE, &[from, to], rate);
        }
    }
}

fn write_layout(page: &mut MetricsPage, view: &View, status: &Status) {
    let lineage = &status.lineage;
    page.sample(&family::LAYOUT_VERSION, &[], lineage.version());
    page.sample(&family::LAYOUT_VERSIONS_IN_FORCE, &[], lineage.active().count());
    page.sample(&family::LAYOUT_WAITING, &[], lineage.waiting_for().len());
    page.flag(&family::RECOVERING, &[], view.recovering);
}

fn write_api(
    page: &mut MetricsPage,
    api: &ApiMetrics,
    [counts, errors, durations]: [&'static Family; 3],
) {
    let named =
        || api.operations.iter().map(|(name, requests)| (name.unwrap_or("Other"), requests));
    for (name, requests) in named() {
        page.sample(counts, &[name], requests.count.get());
    }
    for (name, requests) in named() {
        for (status, count) in requests.errors.iter() {
            let status = status.map_or("other".to_owned(), |status| status.to_string());
            page.sample(errors, &[name, &status], count.get());
        }
    }
    for (name, requests) in named() {
        page.histogram(durations, &[name], &requests.duration);
    }
}

fn count_rows(sizes: &[(Table, u64)], table: Table) -> u64 {
    sizes.iter().find(|(of, _)| *of == table).map_or(0, |(_, rows)| *rows)
}

fn write_blocks(page: &mut MetricsPage, view: &View, sizes: &[(Table, u64)]) {
    let blocks = &view.metrics.blocks;
    let level = view.config.compression.unwrap_or(0);
    page.sample(&family::BLOCK_COMPRESSION_LEVEL, &[], level);
    page.sample(&family::BLOCK_RC_SIZE, &[], count_rows(sizes, Table::BlockCount));
    let free = blocks.buffer_capacity.get().saturating_sub(blocks.buffer_used.get());
    page.sample(&family::BLOCK_BUFFER_FREE, &[], free / 1024);
    page.sample(&family::BLOCK_BYTES_READ, &[], blocks.bytes_read.get());
    page.histogram(&family::BLOCK_READ_DURATION, &[], &blocks.read_duration);
    page.sample(&family::BLOCK_BYTES_WRITTEN, &[], blocks.bytes_written.get());
    page.histogram(&family::BLOCK_WRITE_DURATION, &[], &blocks.write_duration);
    page.histogram(&family::BLOCK_WRITE_GROUP, &[], &blocks.group_size);
    page.sample(&family::BLOCK_DELETES, &[], blocks.deleted.get());
    page.sample(&family::BLOCK_CORRUPTIONS, &[], blocks.corrupted.get());
    page.sample(&family::BLOCK_ORPHANS, &[], blocks.orphans.get());
}

fn write_fetches(
    page: &mut MetricsPage,
    metrics: &Metrics,
    status: &Status,
    sizes: &[(Table, u64)],
) {
    let fetches = &metrics.fetches;
    page.sample(&family::BLOCK_RESYNC_QUEUE, &[], count_rows(sizes, Table::Fetch));
    // The table also has blocks of partitions that have moved.
    let missing = status.nodes.iter().find(|it| it.id == status.node).and_then(|it| it.missing);
    let failed = missing.map_or_else(|| count_rows(sizes, Table::BlockError), |it| it.failed);
    page.sample(&family::BLOCK_RESYNC_ERRORED, &[], failed);
    page.sample(&family::BLOCK_RESYNCS, &[], fetches.checked.get());
    page.sample(&family::BLOCK_RESYNC_ERRORS, &[], fetches.failed.get());
    page.histogram(&family::BLOCK_RESYNC_DURATION, &[], &fetches.duration);
    page.sample(&family::BLOCK_RESYNC_RECEIVED, &[], fetches.fetched.get());
    // For the node itself, 0. Nodes beyond the limit are counted together.
    let sent =
        |node| metrics.blocks_sent.iter().find(|(to, _)| *to == node).map(|(_, count)| count.get());
    for node in &status.nodes {
        let count = sent(Some(node.id)).unwrap_or(0);
        page.sample(&family::BLOCK_RESYNC_SENT, &[&node.id.to_string()], count);
    }
    if let Some(count) = sent(None) {
        page.sample(&family::BLOCK_RESYNC_SENT, &["other"], count);
    }
}

fn write_refused(page: &mut MetricsPage, metrics: &Metrics) {
    let refused = &metrics.refused;
    for (api, reason, count) in [
        ("s3", "limit", &refused.s3),
        ("web", "limit", &refused.web),
        ("admin", "limit", &refused.admin),
        ("rpc", "limit", &refused.rpc),
        ("rpc", "handshake", &refused.handshakes),
    ] {
        page.sample(&family::CONNECTIONS_REFUSED, &[api, reason], count.get());
    }
}

fn write_rpc(page: &mut MetricsPage, metrics: &Metrics) {
    let calls = RPC_ENDPOINTS.map(|endpoint| (endpoint, metrics.rpc.with_label(endpoint)));
    let mut counts = |family, count: fn(&mews_base::metrics::RpcMetrics) -> u64| {
        for (endpoint, calls) in calls {
            page.sample(family, &[endpoint], count(calls));
        }
    };
    counts(&family::RPC_REQUESTS, |calls| calls.count.get());
    counts(&family::RPC_TIMEOUTS, |calls| calls.timeouts.get());
    counts(&family::RPC_UNREACHABLE, |calls| calls.unreachable.get());
    counts(&family::RPC_FAILURES, |calls| calls.failures.get());
    for (endpoint, calls) in calls {
        page.histogram(&family::RPC_DURATION, &[endpoint], &calls.duration);
    }
}

fn write_tables(page: &mut MetricsPage, metrics: &Metrics, sizes: &[(Table, u64)]) {
    for (table, rows) in sizes {
        page.sample(&family::TABLE_SIZE, &[table.name()], rows);
    }
    let mut counts = |family, count: fn(&mews_base::metrics::TableMetrics) -> u64| {
        for table in Table::ALL {
            page.sample(family, &[table.name()], count(metrics.table(table)));
        }
    };
    counts(&family::TABLE_GETS, |rows| rows.gets.get());
    counts(&family::TABLE_PUTS, |rows| rows.puts.get());
    counts(&family::TABLE_UPDATES, |rows| rows.updates.get());
    counts(&family::TABLE_DELETES, |rows| rows.deletes.get());
    counts(&family::TABLE_DAMAGED, |rows| rows.damaged.get());
    counts(&family::TABLE_RECEIVED, |rows| rows.received.get());
    counts(&family::TABLE_SENT, |rows| rows.sent.get());
    page.sample(&family::QUEUE_LENGTH, &[], count_rows(sizes, Table::Queue));
}

fn write_events(page: &mut MetricsPage, metrics: &Metrics, webhooks: &[(&str, u64, u64)]) {
    for (name, waiting, _) in webhooks {
        page.sample(&family::EVENTS_WAITING, &[name], waiting);
    }
    page.sample(&family::EVENTS_DELIVERED, &[], metrics.events.delivered.get());
    page.sample(&family::EVENTS_FAILED, &[], metrics.events.failed.get());
    for (name, _, dropped) in webhooks {
        page.sample(&family::EVENTS_DROPPED, &[name], dropped);
    }
}

fn write_storage(page: &mut MetricsPage, metrics: &Metrics) {
    for (operation, times) in metrics.storage.iter() {
        page.histogram(&family::STORAGE_DURATION, &[operation.unwrap_or("Other")], times);
    }
    page.histogram(&family::COMMIT_DURATION, &[], &metrics.commits.duration);
    page.histogram(&family::COMMIT_BATCHES, &[], &metrics.commits.batches);
}

fn write_jobs(page: &mut MetricsPage, status: &Status) {
    for entry in &status.jobs {
        page.flag(&family::JOB_RUNNING, &[entry.job.name()], entry.due.is_none());
    }
    for entry in &status.jobs {
        page.sample(&family::JOB_FAILURES, &[entry.job.name()], entry.failures);
    }
    for entry in &status.jobs {
        page.sample(&family::JOB_ERRORS, &[entry.job.name()], entry.errors);
    }
}

fn write_pace(page: &mut MetricsPage, status: &Status) {
    let pace = &status.pace;
    page.sample(&family::PACE_FACTOR, &[], u32::from(pace.has_clients));
    page.sample(&family::PACE_REST, &[], pace.rest.as_secs_f64());
    for waited in &pace.waits {
        page.sample(&family::PACE_RECENT, &[waited.operation.name()], waited.recent.as_secs_f64());
    }
    for waited in &pace.waits {
        page.sample(&family::PACE_USUAL, &[waited.operation.name()], waited.baseline.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mews_base::{id::NodeId, seed::Seed, time::Now};
    use mews_cluster::{
        acme::Validity,
        node::{
            Node, Setup,
            gossip::{CertificateInfo, MissingBlocks},
        },
        view::Config,
    };

    use super::*;

    #[test]
    fn metrics_page_lists_every_family_that_has_samples() {
        let setup = Setup::single_node(NodeId([7; 32]), 1, Config::default(), Seed::new([1; 32]));
        let node = Node::new(
            setup,
            std::sync::Arc::new(mews_core::service::Service::default()),
            Now::default(),
        )
        .expect("nothing is saved");
        let view = node.view();
        let mut status = node.status(Now::default());
        status.nodes[0].missing =
            Some(MissingBlocks { queued: 2, failed: 1, ..Default::default() });
        status.nodes[0].disks = vec![mews_cluster::testing::create_disk("/a")];
        status.nodes[0].certificate = Some(CertificateInfo {
            name: "s3.example.org".to_owned(),
            valid: Some(Validity::default()),
            error: None,
        });
        let metrics = &view.metrics;
        for api in [&metrics.s3, &metrics.web, &metrics.admin] {
            api.record_response("Example", 503, Duration::from_millis(3));
        }
        for space in [&metrics.data_space, &metrics.metadata_space] {
            space.set(1, 2);
        }
        metrics.storage.with_label("Commit").record_duration(Duration::from_millis(1));
        let backups = [("usb".to_owned(), BackupReport::default())];
        let rows = [3; Table::ALL.len()];
        status.nodes[0].hostname = Some("attic".to_owned());
        let named = Labels { shows_names: true, ..Labels::default() };
        let text = format_page(view, &status, &rows, &[], &[], &named);
        assert!(text.contains("0707\",name=\"attic\"} 1\n"), "{text}");
        let labels = Labels::default();
        let text = format_page(view, &status, &rows, &[("photos", 1, 2)], &backups, &labels);
        let described: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
            .collect();
        // A single node has no lines. Buckets and quotas have tests of their own.
        let all = family::ALL.iter().map(|family| family.name);
        let all = all.filter(|name| !name.starts_with("mews_bucket_"));
        let all = all.filter(|name| !name.starts_with("mews_quota_"));
        let all: Vec<_> = all.filter(|name| !name.starts_with("mews_line_")).collect();
        assert_eq!(described, all);
        assert!(!text.contains("attic"), "{text}");
        for line in [
            "api_s3_error_counter{api_endpoint=\"Example\",status_code=\"503\"} 1",
            "api_admin_request_duration_bucket{api_endpoint=\"Example\",le=\"0.005\"} 1",
            "table_size{table_name=\"object\"} 3",
            "cluster_available 1",
            "mews_missing_blocks\
             {id=\"0707070707070707070707070707070707070707070707070707070707070707\"} 3",
            "garage_local_disk_avail{volume=\"metadata\"} 1",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is not in\n{text}");
        }
    }
}

//! The job that sends alerts. It needs no quorum, and waits only briefly for any disk or node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mews_admin_api::api::AlertTargetResp;
use mews_base::{backoff::Backoff, id::NodeId, seed::Seed, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    flow::{Either, either, join_all},
    job::{Job, JobOutcome, JobResult, ResultSlot},
    node::control,
    problem::{self, Subject, code},
    task::{Cx, Reason, Task},
    view::View,
};
use mews_domain::alert::{ALERT_TARGETS, AlertFormat, SENT_ALERTS};
use mews_store::{
    Batch, Op, Read, Table,
    table::{self, access::SettingRow},
};

use super::{
    Target,
    acceptances::review_acceptances,
    memory::{AlertMemory, Channel, Sightings},
    message::Message,
    parse_targets,
    plan::Survey,
};
use crate::{accepted, backup, error::AdminError, health};

const ROW_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after a message of any node. After a network partition, all nodes are connected again
/// by its end.
const QUIET_TIME: Duration = Duration::from_secs(90);

/// A little less than two turns.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(45);

const RETRY: Backoff =
    Backoff { first: Duration::from_secs(30), max: Duration::from_mins(15), factor: 2 };

pub fn create_alert_task(view: Arc<View>, seed: Seed) -> (Task, ResultSlot) {
    let slot = ResultSlot::default();
    let result = Arc::clone(&slot);
    let task = Task::new(Job::Alerts.name(), seed, view, |cx| async move {
        let error = send_due_alerts(&cx).await.err().map(|error| error.message);
        let outcome = if error.is_some() { JobOutcome::Failed } else { JobOutcome::Done };
        slot.set(JobResult::new(outcome, error)).expect("a job ends once");
    });
    (task, result)
}

async fn send_due_alerts(cx: &Cx) -> Result<(), AdminError> {
    let view = cx.view();
    let old = cx.ask(control::Recall::<AlertMemory>::default()).await;
    let read = read_row(cx, view.node, ALERT_TARGETS.key("")).await;
    let mut memory =
        AlertMemory { targets: read.clone().unwrap_or(old.targets), ..AlertMemory::default() };
    let targets = parse_targets(view, &memory.targets)?;
    let mut failures = Vec::new();
    let mut acceptances = Vec::new();
    if read.is_ok() && view.has_role() {
        acceptances = accepted::read_for_status(cx, &accepted::PROBLEMS).await;
    }
    // A node without a role would not learn that a target is removed.
    if view.has_role() && !(targets.is_empty() && acceptances.is_empty()) {
        let survey = &Survey::new(backup::read_status_with_backups(cx).await?.0);
        memory.sightings = old.sightings;
        survey.update_sightings(&mut memory.sightings);
        for (name, channel) in
            serve_targets(cx, survey, &memory.sightings, &targets, &old.channels).await
        {
            if let Some((_, error)) = &channel.failure {
                failures.push(format!("{} ({})", name.address, error.replace('`', "'")));
            }
            memory.channels.insert(name.id, channel);
        }
        memory.missed = old.missed;
        memory.review_at = old.review_at;
        review_in_turn(cx, survey, &acceptances, &mut memory).await;
    }
    cx.ask(control::Remember(memory)).await;
    let failing = (!failures.is_empty()).then(|| {
        let seen =
            format!("An alert or heartbeat has not reached {}.", problem::join_some(&failures));
        code::ALERT_FAILING.report(Subject::Node, seen)
    });
    problem::report(cx, code::ALERT_FAILING, failing).await;
    Ok(read.map(drop)?)
}

/// Sends what is due to each target, and returns the new state of its channel.
async fn serve_targets(
    cx: &Cx,
    survey: &Survey,
    sightings: &Sightings,
    targets: &[Target<'_>],
    channels: &BTreeMap<String, Channel>,
) -> Vec<(AlertTargetResp, Channel)> {
    let open_channel = |target: &Target<'_>| {
        let name = target.describe();
        let channel = channels.get(&name.id).cloned().unwrap_or_default();
        (name, channel)
    };
    let (monitors, readers): (Vec<_>, Vec<_>) = targets.iter().partition(
        |target| matches!(target, Target::Url(it) if it.format == AlertFormat::Heartbeat),
    );
    let messages = readers.into_iter().map(|target| async move {
        let (name, mut channel) = open_channel(target);
        send_due_message(cx, survey, sightings, target, &mut channel).await;
        (name, channel)
    });
    let mut served = join_all(messages.collect()).await;
    // A missing heartbeat is the last way to reach the operator. A mere warning does not stop it,
    // or the monitor would stay red for weeks, and miss the end of the store.
    let is_unheard = !served.is_empty()
        && served.iter().all(|(_, channel)| channel.failure.is_some())
        && survey.has_serious_alert();
    let heartbeats = monitors.into_iter().map(|target| async move {
        let (name, mut channel) = open_channel(target);
        if may_send(survey, &channel) && !is_unheard && health::is_serving(&survey.status) {
            deliver_message(cx, target, &Message::for_test(&survey.status), &mut channel).await;
            channel.quiet_until = survey.status.now.mono.after(HEARTBEAT_INTERVAL);
        }
        (name, channel)
    });
    served.extend(join_all(heartbeats.collect()).await);
    served
}

/// A failure only delays the end of an acceptance, and its cause is a problem of its own.
async fn review_in_turn(
    cx: &Cx,
    survey: &Survey,
    acceptances: &[(String, String)],
    memory: &mut AlertMemory,
) {
    memory.missed.update(survey, acceptances);
    let is_due = survey.has_turn() && cx.now().mono >= memory.review_at;
    if acceptances.is_empty() || !is_due || !survey.has_quorum() {
        return;
    }
    let review = Box::pin(review_acceptances(cx, survey, acceptances, &memory.missed));
    if let Err(error) = limit_wait(cx, review).await {
        log::warn!("cannot record which accepted problems still exist: {error}; retrying later");
        memory.review_at = cx.now().mono.after(RETRY.max);
    }
}

fn may_send(survey: &Survey, channel: &Channel) -> bool {
    survey.has_turn() && survey.status.now.mono >= channel.quiet_until
}

async fn send_due_message(
    cx: &Cx,
    survey: &Survey,
    sightings: &Sightings,
    target: &Target<'_>,
    channel: &mut Channel,
) {
    let key = SENT_ALERTS.key(&target.describe().id);
    learn_sent(cx, &[cx.view().node], &key, channel).await;
    if !may_send(survey, channel) {
        return;
    }
    let sent = SENT_ALERTS.parse(&channel.sent);
    let sent = sent.inspect_err(|error| log::warn!("{error}; sending them again")).ok().flatten();
    let Some((message, open)) = survey.plan_message(sightings, sent.unwrap_or_default()) else {
        return;
    };
    learn_sent(cx, &survey.senders, &key, channel).await;
    if !may_send(survey, channel) {
        return;
    }
    if let Some(message) = message {
        if !deliver_message(cx, target, &message, channel).await {
            return;
        }
        log::info!("sent an alert to {}: {}", target.describe().address, message.title);
    }
    // After a network partition, the row of the side with a quorum wins.
    let time = if survey.has_quorum() { survey.time } else { Timestamp(0) };
    SENT_ALERTS.set(&mut channel.sent, Some(&open), time);
    channel.quiet_until = cx.now().mono.after(QUIET_TIME);
    let batch = Batch::new(cx.now().wall, vec![Op::merge(&key[..], &channel.sent)]);
    let commits = survey.senders.iter().map(|node| limit_wait(cx, cx.commit(*node, batch.clone())));
    for error in join_all(commits.collect()).await.into_iter().filter_map(Result::err) {
        log::warn!("a node has not recorded an alert, and may repeat it: {error}");
    }
}

/// Returns whether the target has accepted it.
async fn deliver_message(
    cx: &Cx,
    target: &Target<'_>,
    message: &Message,
    channel: &mut Channel,
) -> bool {
    let failures = channel.failure.take().map_or(0, |(count, _)| count);
    let Err(error) = target.send_message(cx, message).await else { return true };
    log::warn!("cannot reach the alert target {}: {error}", target.describe().address);
    channel.failure = Some((failures.saturating_add(1), error));
    channel.quiet_until = cx.now().mono.after(RETRY.delay(failures));
    false
}

/// Adopts the newest of these nodes' rows. A repeated message is better than none, so a failed read
/// stops nothing.
async fn learn_sent(cx: &Cx, nodes: &[NodeId], key: &[u8], channel: &mut Channel) {
    let reads = nodes.iter().map(|node| read_row(cx, *node, key.to_vec()));
    for read in join_all(reads.collect()).await {
        let known = &channel.sent.document;
        match read {
            Ok(sent) if (sent.document.at, &sent.document.value) > (known.at, &known.value) => {
                *channel =
                    Channel { sent, quiet_until: cx.now().mono.after(QUIET_TIME), failure: None };
            }
            Ok(_) => {}
            Err(error) => log::debug!("cannot read which alerts were sent: {error}"),
        }
    }
}

pub(super) async fn read_row(cx: &Cx, node: NodeId, key: Vec<u8>) -> Result<SettingRow, PeerError> {
    let answer = limit_wait(cx, cx.read(node, Read::Get(vec![(Table::Setting, key)]))).await?;
    Ok(table::decode_optional(Table::Setting, answer.into_values().pop().flatten())?
        .unwrap_or_default())
}

async fn limit_wait<T>(
    cx: &Cx,
    call: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    match either(call, cx.sleep(ROW_TIMEOUT, Reason("a row of alerts"))).await {
        Either::Left(result) => result,
        Either::Right(()) => Err(PeerError::TimedOut),
    }
}

//! Delivers events to webhooks.
//!
//! Each replica of an object has queued its event, in the transaction of the write. The replicas
//! take turns: one delivers, and tells the others. If it is away, fails, or lacks the event, the
//! next one tries. So each event is delivered at least once, and rarely twice.

use std::{
    mem::take,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use mews_base::{backoff::Backoff, id::Position, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    flow::Window,
    options::clean_text,
    problem::{self, Problem, Subject, code, format_id},
    quorum,
    task::{Cx, Reason},
    view::View,
};
use mews_domain::{
    data::{Target, Version},
    meta::{MetaRow, MetaRows},
    notification::{DELIVERY_RETENTION, TEST_EVENT, to_json},
    object::{ObjectError, row},
    pager::Pager,
};
use mews_store::{
    Op, Read, Rows, Stored, Table,
    events::{QUEUE_MAX, QueueRow, queue_key},
    table::{
        self,
        event::{DeliveredRow, EventRow},
        key,
        names::MetaPrefix,
    },
};
use serde::{Deserialize, Serialize};

use crate::{
    JobOutcome,
    pacing::{TimeSlice, order_for_turn},
    report::note,
    rows::{commit_local, commit_quorum, merge_op, parse_position, remove_op, scan_from},
};

/// How long it is a replica's turn to deliver an event.
const TURN_LENGTH: Duration = Duration::from_mins(1);

/// A delivery does not begin in the last part of a turn. So it has usually ended when another
/// replica takes over.
const TURN_END_MARGIN: Duration = Duration::from_secs(15);

/// Older events are dropped. By then, a webhook needs a new listing of the bucket anyway.
const EVENT_AGE_MAX: Duration = Duration::from_hours(3 * 24);

/// For each webhook.
const CONCURRENT_DELIVERIES: usize = 16;

/// The failures after which a webhook is a problem. A receiver that restarts causes fewer.
const FAILURES_UNTIL_DOWN: u32 = 3;

/// The statuses by which a receiver rejects one event, and may still take the others. After any
/// other status, such as 401 or 503, it must not get the whole queue at once.
const REJECTIONS: [u16; 4] = [400, 413, 415, 422];

/// The time until rejected events are tried again.
const REJECTION_PAUSE: Duration = Duration::from_mins(5);

/// The pauses after failures.
const BACKOFF: Backoff = Backoff::from_secs(1, 300);

/// The pauses after an error status. It may concern one event only, which must not delay the others
/// for long.
const REFUSAL_BACKOFF: Backoff = Backoff::from_secs(1, 10);

/// How this node's deliveries to a webhook went.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRow {
    /// Failures since the last success, without the rejections of single events.
    #[serde(rename = "f")]
    pub failures: u32,
    /// The last failure.
    #[serde(rename = "e")]
    pub error: String,
    #[serde(rename = "u")]
    pub next_attempt: Timestamp,
    /// Where the next attempt begins, so that one refused event does not block the others.
    #[serde(rename = "n", with = "serde_bytes")]
    resume_key: Vec<u8>,
    /// Events that were dropped because of their age.
    #[serde(rename = "x")]
    pub expired: u64,
    /// The number of events that have found the queue full, as last logged.
    #[serde(rename = "d")]
    logged_drops: u64,
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    setback: Option<Setback>,
}

/// The failures of a webhook, for as long as one of their events, or an older one, still waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Setback {
    #[serde(rename = "c")]
    count: u32,
    /// The key after the last event that has failed.
    #[serde(rename = "f", with = "serde_bytes")]
    failed_until: Vec<u8>,
    /// The key after the last rejected event. Rounds begin there, so that new events do not wait.
    #[serde(rename = "r", with = "serde_bytes")]
    rejected_until: Vec<u8>,
    /// When a round begins at the start again. It is set only after a round has reached the end, or
    /// many rejected events could keep all rounds from the new ones.
    #[serde(rename = "t")]
    return_at: Option<Timestamp>,
}

impl StateRow {
    fn record_failure(&mut self, event_key: &[u8], reason: String) -> &mut Setback {
        self.error = reason;
        let setback = self.setback.get_or_insert_default();
        setback.count = setback.count.saturating_add(1);
        setback.failed_until = key::successor(event_key).max(take(&mut setback.failed_until));
        setback
    }

    /// Whether events have failed since the queue was last free of failed ones.
    pub fn has_failed_events(&self) -> bool {
        self.setback.is_some()
    }
}

mews_store::impl_decode!(StateRow);

fn state_row(webhook: &str) -> MetaRow<StateRow> {
    MetaRows::new(MetaPrefix::Webhook).named(webhook)
}

/// The queue of a webhook on this node, and the state of its deliveries.
pub async fn read_state(cx: &Cx, webhook: &str) -> Result<(QueueRow, StateRow), PeerError> {
    let keys =
        [queue_key(webhook), state_row(webhook).key().to_vec()].map(|key| (Table::Meta, key));
    let mut rows = quorum::get_local(cx, keys.to_vec()).await?.into_iter();
    let mut next = || rows.next().flatten().and_then(Stored::sound);
    let queue = table::decode_optional(Table::Meta, next())?.unwrap_or_default();
    Ok((queue, table::decode_optional(Table::Meta, next())?.unwrap_or_default()))
}

/// Delivers what is queued. A slow webhook does not delay the others: they continue until it is
/// done.
pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    prune_delivered(cx).await?;
    let mut webhooks = list_queued_webhooks(cx).await?;
    if !webhooks.is_empty() && cx.view().ring.version() > 0 {
        serve_webhooks(cx, &webhooks).await?;
        webhooks = list_queued_webhooks(cx).await?;
    }
    let mut problems = Vec::new();
    for webhook in &webhooks {
        problems.extend(find_problem(cx, webhook).await?);
    }
    problem::report(cx, code::WEBHOOK_FAILING, problems).await;
    Ok(JobOutcome::Done)
}

async fn serve_webhooks(cx: &Cx, webhooks: &[QueuedWebhook]) -> Result<(), PeerError> {
    let slice = TimeSlice::begin_with_preparation(cx);
    let busy_webhooks = AtomicUsize::new(webhooks.len());
    let mut window = Window::new(webhooks.len());
    for webhook in webhooks {
        window.push(serve_webhook(cx, webhook, slice, &busy_webhooks));
    }
    let mut ended = Ok(());
    while let Some(each) = window.next().await {
        ended = ended.and(each);
    }
    ended
}

async fn find_problem(cx: &Cx, webhook: &QueuedWebhook) -> Result<Option<Problem>, PeerError> {
    let QueuedWebhook { name, first_key } = webhook;
    let (queue, state) = read_state(cx, name).await?;
    let is_down = |it: &Setback| it.count >= FAILURES_UNTIL_DOWN && *first_key < it.failed_until;
    let reason = if !cx.view().config.has_webhook(name) {
        format!("it is not in the configuration of {}", format_id(cx.view().node))
    } else if state.setback.as_ref().is_some_and(is_down) {
        clean_text(&state.error)
    } else if queue.waiting >= QUEUE_MAX / 10 * 9 {
        "it takes them too slowly, and its queue is nearly full".to_owned()
    } else {
        return Ok(None);
    };
    let seen = format!("Events are waiting for the webhook {name}: {reason}.");
    let problem = code::WEBHOOK_FAILING.report(Subject::Job(name.clone()), seen);
    Ok(Some(problem.acceptable("failing".to_owned())))
}

/// A webhook with events on this node.
struct QueuedWebhook {
    name: String,
    /// That of its oldest event.
    first_key: Vec<u8>,
}

async fn list_queued_webhooks(cx: &Cx) -> Result<Vec<QueuedWebhook>, PeerError> {
    let mut webhooks = Vec::new();
    let mut from = Some(Vec::new());
    while let Some(start) = from {
        let page = Pager::local(cx, Table::Event, (start, None)).limit(1).first_page().await?;
        let Some((row_key, _)) = page.rows.first() else { break };
        let name = key::webhook_of(row_key).unwrap_or_default();
        (_, from) = key::webhook_range(name);
        webhooks.push(QueuedWebhook { name: name.to_owned(), first_key: row_key.clone() });
    }
    Ok(webhooks)
}

/// Removes old delivery records. A webhook's events are nearly in the order of their deliveries, so
/// a page without old ones is the last.
async fn prune_delivered(cx: &Cx) -> Result<(), PeerError> {
    let now = cx.own_time().date();
    let is_old = |value: &Stored| match table::decode::<DeliveredRow>(Table::Delivered, value) {
        Ok(row) => row.at.after(DELIVERY_RETENTION) < now || now.after(DELIVERY_RETENTION) < row.at,
        Err(_) => true,
    };
    let mut from = Some(Vec::new());
    while let Some(start) = from {
        let page = scan_from(cx, Table::Delivered, &start).await?;
        let Some((first, _)) = page.rows.first() else { break };
        let (_, next_webhook) = key::webhook_range(key::webhook_of(first).unwrap_or(""));
        let old = page.rows.iter().filter(|(_, value)| is_old(value));
        let ops: Vec<Op> = old.map(|(key, _)| remove_op(Table::Delivered, key.clone())).collect();
        from = if ops.is_empty() { next_webhook } else { page.next };
        commit_local(cx, ops).await?;
    }
    Ok(())
}

/// Delivers the events of a webhook, including new ones, until all webhooks have finished their
/// first round.
async fn serve_webhook(
    cx: &Cx,
    webhook: &QueuedWebhook,
    slice: TimeSlice,
    busy_webhooks: &AtomicUsize,
) -> Result<(), PeerError> {
    let queue = WebhookQueue { cx, webhook: &webhook.name, first_key: &webhook.first_key, slice };
    let first = queue.run_round().await;
    busy_webhooks.fetch_sub(1, Relaxed);
    first?;
    while busy_webhooks.load(Relaxed) > 0 && !slice.is_over(cx) {
        cx.sleep(Duration::from_secs(1), Reason("waiting for events")).await;
        queue.run_round().await?;
    }
    Ok(())
}

struct QueuedEvent {
    key: Vec<u8>,
    position: Position,
    event: EventRow,
    /// Whether another replica may have delivered it.
    may_be_delivered: bool,
}

enum DeliveryResult {
    Done,
    /// Too few replicas respond, so it is unknown whether the write is durable.
    NoQuorum,
    /// The webhook responded with one of the [`REJECTIONS`].
    Rejected(String),
    /// The webhook responded with another error status.
    Refused(String),
    /// The webhook did not answer.
    Failed(String),
    /// Says nothing about real events: many receivers fail on a document without `Records`.
    TestFailed,
}

#[derive(Clone, Copy)]
struct WebhookQueue<'a> {
    cx: &'a Cx,
    webhook: &'a str,
    /// That of the oldest event at the start of the run.
    first_key: &'a [u8],
    slice: TimeSlice,
}

impl WebhookQueue<'_> {
    /// Tries each event once, but stops after a failure. The next round begins behind it.
    async fn run_round(self) -> Result<(), PeerError> {
        let Self { cx, webhook, first_key, slice } = self;
        let (queue, mut state) = read_state(cx, webhook).await?;
        let now = cx.own_time().date();
        if state.setback.take_if(|setback| *first_key >= *setback.failed_until).is_some() {
            self.save_state(&state).await?;
        }
        if state.next_attempt.is_pending(now, BACKOFF.max) {
            return Ok(());
        }
        if queue.dropped > state.logged_drops {
            let dropped = queue.dropped - state.logged_drops;
            note!("webhook {webhook}: its queue is full; dropped {dropped} events");
            state.logged_drops = queue.dropped;
            self.save_state(&state).await?;
        }
        let (first, until) = key::webhook_range(webhook);
        let saved = state.clone();
        if let Some(setback) = &mut state.setback
            && setback.return_at.take_if(|at| !at.is_pending(now, REJECTION_PAUSE)).is_some()
        {
            setback.rejected_until.clear();
        }
        let rejected_until = state.setback.as_ref().map_or_default(|it| it.rejected_until.clone());
        let from = first.max(rejected_until).max(take(&mut state.resume_key));
        let mut pager = Pager::local(cx, Table::Event, (from, until));
        while !slice.is_over(cx)
            && let Some(rows) = pager.next_page().await?
        {
            let due = self.collect_due(rows, &mut state).await?;
            if !self.deliver_all(due, &mut state).await? {
                return Ok(());
            }
        }
        if !pager.has_more() {
            if let Some(setback) = state.setback.as_mut().filter(|it| !it.rejected_until.is_empty())
            {
                setback.return_at.get_or_insert(cx.own_time().after(REJECTION_PAUSE));
            }
            if !cx.view().config.has_webhook(webhook) {
                // There are only old events to drop.
                state.next_attempt = cx.own_time().after(BACKOFF.max);
            }
        }
        if state != saved {
            self.save_state(&state).await?;
        }
        Ok(())
    }

    async fn save_state(self, state: &StateRow) -> Result<(), PeerError> {
        state_row(self.webhook).save(self.cx, state).await
    }

    /// The events that this node has to deliver now. Drops old ones, and passes on those that other
    /// nodes hold by now.
    async fn collect_due(
        self,
        rows: Rows,
        state: &mut StateRow,
    ) -> Result<Vec<QueuedEvent>, PeerError> {
        let Self { cx, webhook, .. } = self;
        let mut due = Vec::new();
        let mut ops = Vec::new();
        let mut expired = 0;
        for (row_key, value) in rows {
            let event: EventRow = match table::decode(Table::Event, &value) {
                Ok(event) => event,
                Err(error) => {
                    // Other replicas have it, too.
                    note!("dropping a damaged event for webhook {webhook}: {error}");
                    ops.push(remove_op(Table::Event, row_key));
                    continue;
                }
            };
            let position = parse_position(Table::Event, &event.row_key)?;
            let arrived = event.arrived_at.unwrap_or_default();
            let age = measure_age(arrived, cx.own_time().date());
            let agreed = cx.view().agreed_time(cx.now());
            if age > EVENT_AGE_MAX
                && agreed.is_some_and(|now| now.has_reached(arrived.after(EVENT_AGE_MAX)))
            {
                expired += 1;
                ops.push(remove_op(Table::Event, row_key));
            } else if !cx.view().ring.holds(cx.view().node, position) {
                let event = merge_op(Table::Event, row_key.clone(), value.require(Table::Event)?);
                match commit_quorum(cx, position, vec![event]).await {
                    Ok(()) => ops.push(remove_op(Table::Event, row_key)),
                    Err(error) => log::debug!("an event waits for its new holders: {error}"),
                }
            } else if cx.view().config.has_webhook(webhook)
                && let Some(may_be_delivered) = find_own_turn(cx.view(), position, &row_key, age)
            {
                due.push(QueuedEvent { key: row_key, position, event, may_be_delivered });
            }
        }
        if expired > 0 {
            note!("webhook {webhook}: dropped {expired} events that were three days old");
            state.expired += expired;
            self.save_state(state).await?;
        }
        commit_local(cx, ops).await?;
        Ok(due)
    }

    /// Returns false if a delivery has failed, which ends the round.
    async fn deliver_all(
        self,
        due: Vec<QueuedEvent>,
        state: &mut StateRow,
    ) -> Result<bool, PeerError> {
        // After a failure, one event shows whether the webhook works again.
        let mut window = Window::new(if state.failures > 0 { 1 } else { CONCURRENT_DELIVERIES });
        let mut stopped = None;
        let mut waiting = due.iter();
        let mut sent = due.iter();
        loop {
            while stopped.is_none()
                && !window.is_full()
                // Other webhooks wait for the end of this run.
                && !self.slice.is_over(self.cx)
                && let Some(queued) = waiting.next()
            {
                window.push(self.deliver_event(queued));
            }
            let Some(delivery) = window.next().await else { break };
            let queued = sent.next().expect("results come in order");
            match delivery? {
                DeliveryResult::Done if state.failures > 0 && stopped.is_none() => {
                    if state.failures >= FAILURES_UNTIL_DOWN {
                        log::info!("webhook {}: it accepts events again", self.webhook);
                    }
                    state.failures = 0;
                    self.save_state(state).await?;
                }
                DeliveryResult::Done | DeliveryResult::TestFailed => {}
                DeliveryResult::NoQuorum => {
                    stopped.get_or_insert((queued, None));
                }
                DeliveryResult::Rejected(reason) => {
                    let setback = state.record_failure(&queued.key, reason);
                    // An event that has ended the round must not be skipped with this one.
                    if stopped.is_none() {
                        setback.rejected_until = key::successor(&queued.key);
                    }
                }
                DeliveryResult::Refused(reason) => {
                    stopped.get_or_insert((queued, Some((reason, REFUSAL_BACKOFF))));
                }
                DeliveryResult::Failed(reason) => {
                    stopped.get_or_insert((queued, Some((reason, BACKOFF))));
                }
            }
        }
        let Some((queued, reason)) = stopped else { return Ok(true) };
        if let Some((reason, backoff)) = reason {
            let pause = backoff.delay(state.failures);
            state.failures = state.failures.saturating_add(1);
            if state.failures == FAILURES_UNTIL_DOWN {
                note!("webhook {}: {reason}; its events wait", self.webhook);
            }
            state.record_failure(&queued.key, reason);
            state.next_attempt = self.cx.own_time().after(pause);
        }
        state.resume_key = key::successor(&queued.key);
        self.save_state(state).await?;
        Ok(false)
    }

    async fn deliver_event(self, queued: &QueuedEvent) -> Result<DeliveryResult, PeerError> {
        let Self { cx, webhook, .. } = self;
        let QueuedEvent { key, position, event, may_be_delivered } = queued;
        let delivered = || {
            let value = table::encode(&DeliveredRow { at: cx.own_time().date() });
            vec![merge_op(Table::Delivered, key.clone(), value)]
        };
        let is_sole = quorum::has_single_replica(cx.view(), *position);
        if !is_sole {
            if *may_be_delivered {
                let read = Read::Get(vec![(Table::Delivered, key.clone())]);
                match quorum::read(cx, *position, read).await.map(|found| found.into_values()) {
                    Ok(found) if found == [None] => {}
                    Ok(_) => {
                        commit_local(cx, delivered()).await?;
                        return Ok(DeliveryResult::Done);
                    }
                    Err(_) => return Ok(DeliveryResult::NoQuorum),
                }
            }
            // The write may have reached this replica alone so far. After this read, each recipient
            // of the event finds the object.
            if !is_on_quorum(cx, event).await {
                return Ok(DeliveryResult::NoQuorum);
            }
        }
        let body = to_json(event, &cx.view().config.region).to_string();
        let mut result = match cx.notify_webhook(webhook, body).await {
            Ok(200..=299) => DeliveryResult::Done,
            Ok(status) if REJECTIONS.contains(&status) => {
                DeliveryResult::Rejected(format!("it answered {status}"))
            }
            Ok(status) => DeliveryResult::Refused(format!("it answered {status}")),
            Err(reason) => DeliveryResult::Failed(reason),
        };
        if let DeliveryResult::Rejected(reason)
        | DeliveryResult::Refused(reason)
        | DeliveryResult::Failed(reason) = &result
        {
            cx.view().metrics.events.failed.increment();
            if event.name != TEST_EVENT {
                return Ok(result);
            }
            note!("webhook {webhook}: the test event failed, and is not repeated: {reason}");
            result = DeliveryResult::TestFailed;
        } else {
            cx.view().metrics.events.delivered.increment();
        }
        commit_local(cx, delivered()).await?;
        if !is_sole && let Err(error) = commit_quorum(cx, *position, delivered()).await {
            log::debug!("too few replicas know that an event was delivered: {error}");
        }
        Ok(result)
    }
}

/// Whether the change that the event reports is on a write quorum.
async fn is_on_quorum(cx: &Cx, event: &EventRow) -> bool {
    let target = Target::from_row_key(event.row_key.clone()).filter(|_| event.name != TEST_EVENT);
    let Some(target) = target else { return true };
    // A deleted version has a row of its own.
    let version = event.version.as_deref().filter(|_| event.object.is_none());
    let row_key = match version.and_then(Version::parse) {
        Some(version) => target.version_key(version),
        None => event.row_key.clone(),
    };
    match row::read(cx, &Target { row_key, ..target }, false).await {
        Ok(_) => true,
        // The whole bucket was deleted meanwhile.
        Err(ObjectError::BucketDeleted(_)) => true,
        Err(error) => {
            log::debug!("an event waits: {error}");
            false
        }
    }
}

/// The age of an event. If a wrong clock has dated it in the future, its distance counts instead:
/// with an age of zero, the first replica's turn would never end.
fn measure_age(arrived: Timestamp, now: Timestamp) -> Duration {
    let since =
        if arrived.is_ahead_of(now) { arrived.0 - now.0 } else { now.0.saturating_sub(arrived.0) };
    Duration::from_millis(since)
}

/// Whether it is this node's turn to deliver an event. If so, returns whether it was another one's
/// before.
fn find_own_turn(view: &View, position: Position, event_key: &[u8], age: Duration) -> Option<bool> {
    let holders = view.ring.holders(position);
    if holders.len() < 2 {
        return Some(false);
    }
    // The key ends with a hash, so the holders share the work.
    let first = u128::from(event_key.last().copied().unwrap_or_default());
    let turns = age.as_millis() / TURN_LENGTH.as_millis();
    let holders = order_for_turn(holders, first + turns);
    let is_late =
        age.as_millis() % TURN_LENGTH.as_millis() > (TURN_LENGTH - TURN_END_MARGIN).as_millis();
    let is_ours = !is_late && holders.iter().find(|node| view.is_up(**node)) == Some(&view.node);
    is_ours.then(|| turns > 0 || holders.first() != Some(&view.node))
}

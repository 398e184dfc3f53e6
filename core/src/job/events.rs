//! Delivers events to webhooks.
//!
//! Each replica of an object has queued its event, in the transaction of the write. The replicas take turns: one delivers,
//! and tells the others. If it is away, fails, or lacks the event, the next one tries. So each event is delivered at least
//! once, and rarely twice.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{PAGE, Page, Verdict, commit, commit_local, pace::Slice, position, remove, scan_local};
use crate::{
    domain::{
        data::{Target, Version},
        notification::TEST,
    },
    effect::PeerError,
    flow::Window,
    id::{NodeId, Position},
    quorum,
    s3::{
        error::Code,
        event::{REMEMBERED, document},
        object::row,
    },
    store::{
        Op, Read, Table,
        events::{QueueRow, queue_key},
        is_damaged,
    },
    table::{
        self,
        event::{DeliveredRow, EventRow},
        key,
    },
    task::{Cx, Reason},
    time::Timestamp,
    view::View,
};

/// How long it is a replica's turn to deliver an event.
const TURN: Duration = Duration::from_secs(60);

/// A delivery does not begin in the last part of a turn. So it has usually ended when another replica takes over.
const LAST_PART: Duration = Duration::from_secs(15);

/// Older events are dropped. By then, a webhook needs a new listing of the bucket anyway.
const EXPIRY: Duration = Duration::from_secs(3 * 24 * 3600);

/// For each webhook.
const WINDOW: usize = 16;

/// Consecutive failures after which a webhook is logged as down. A single refused event is not worth a log line.
const AWAY: u32 = 3;

/// The longest pause after failures. The first is a second, and it doubles.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The longest pause after an error status. It may concern one event only, which must not delay the others for long.
const REFUSED_MAX: Duration = Duration::from_secs(10);

/// The value of a row in [`Table::Meta`], keyed by `state_key`: how this node's deliveries to a webhook went.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRow {
    /// Failures since the last success.
    #[serde(rename = "f")]
    pub failures: u32,
    /// The last failure.
    #[serde(rename = "e")]
    pub error: String,
    #[serde(rename = "u")]
    pub until: Timestamp,
    /// Where the next attempt begins, so that one refused event does not block the others.
    #[serde(rename = "n", with = "serde_bytes")]
    from: Vec<u8>,
    /// Events that were dropped because of their age.
    #[serde(rename = "x")]
    pub expired: u64,
    /// The number of events that have found the queue full, as last logged.
    #[serde(rename = "d")]
    logged: u64,
}

fn state_key(webhook: &str) -> Vec<u8> {
    [b"webhook ", webhook.as_bytes()].concat()
}

/// The queue of a webhook on this node, and the state of its deliveries.
pub async fn state(cx: Cx, view: &View, webhook: &str) -> Result<(QueueRow, StateRow), PeerError> {
    let keys = [queue_key(webhook), state_key(webhook)].map(|key| (Table::Meta, key));
    let mut rows = quorum::get_local(cx, view, keys.to_vec()).await?.into_iter();
    let mut next = || rows.next().flatten().filter(|value| !is_damaged(Table::Meta, value));
    let (queue, state) = (next(), next());
    let queue = queue.map(|value| table::decode(Table::Meta, &value)).transpose();
    let state = state.map(|value| table::decode(Table::Meta, &value)).transpose();
    let queue = queue.map_err(PeerError::Store)?.unwrap_or_default();
    Ok((queue, state.map_err(PeerError::Store)?.unwrap_or_default()))
}

/// Delivers what is queued. A slow webhook does not delay the others: they continue until it is done.
pub(super) async fn run(cx: Cx, view: &View) -> Result<Verdict, PeerError> {
    forget(cx, view).await?;
    let webhooks = queued(cx, view).await?;
    if webhooks.is_empty() || view.ring.version() == 0 {
        return Ok(Verdict::Done);
    }
    let (slice, busy) = (Slice::begin(cx, view), AtomicUsize::new(webhooks.len()));
    let mut window = Window::new(webhooks.len());
    webhooks.iter().for_each(|webhook| window.push(serve(cx, view, webhook, slice, &busy)));
    let mut ended = Ok(());
    while let Some(each) = window.next().await {
        ended = ended.and(each);
    }
    ended.map(|()| Verdict::Done)
}

/// The webhooks with events on this node.
async fn queued(cx: Cx, view: &View) -> Result<Vec<String>, PeerError> {
    let (mut webhooks, mut from) = (Vec::new(), Some(Vec::new()));
    while let Some(start) = from {
        let page = scan_local(cx, view, Table::Event, start, None, 1).await?;
        let Some((row_key, _)) = page.rows.first() else { break };
        let webhook = key::webhook_of(row_key).unwrap_or_default();
        from = key::after_prefix(&queue_start(webhook));
        webhooks.push(webhook.to_owned());
    }
    Ok(webhooks)
}

fn queue_start(webhook: &str) -> Vec<u8> {
    [webhook.as_bytes(), &[0]].concat()
}

/// Removes old delivery records. A webhook's events are nearly in the order of their deliveries, so a page without old
/// ones is the last.
async fn forget(cx: Cx, view: &View) -> Result<(), PeerError> {
    let now = cx.now().wall;
    let is_old = |value: &[u8]| match table::decode::<DeliveredRow>(Table::Delivered, value) {
        Ok(row) => row.at.after(REMEMBERED) < now || now.after(REMEMBERED) < row.at,
        Err(_) => true,
    };
    let mut from = Some(Vec::new());
    while let Some(start) = from {
        let page = scan_local(cx, view, Table::Delivered, start, None, PAGE).await?;
        let Some((first, _)) = page.rows.first() else { break };
        let next_webhook = key::after_prefix(&queue_start(key::webhook_of(first).unwrap_or("")));
        let old = page.rows.iter().filter(|(_, value)| is_old(value));
        let ops: Vec<Op> = old.map(|(key, _)| remove(Table::Delivered, key.clone())).collect();
        from = if ops.is_empty() { next_webhook } else { page.next };
        if !ops.is_empty() {
            commit_local(cx, view, ops).await?;
        }
    }
    Ok(())
}

/// Delivers the events of a webhook, including new ones, until all webhooks have finished their first round.
async fn serve(
    cx: Cx,
    view: &View,
    webhook: &str,
    slice: Slice,
    busy: &AtomicUsize,
) -> Result<(), PeerError> {
    let queue = Queue { cx, view, webhook, slice };
    let first = queue.round().await;
    busy.fetch_sub(1, Relaxed);
    first?;
    while busy.load(Relaxed) > 0 && !slice.is_over(cx) {
        cx.sleep(Duration::from_secs(1), Reason("waiting for events")).await;
        queue.round().await?;
    }
    Ok(())
}

struct Queued {
    key: Vec<u8>,
    position: Position,
    event: EventRow,
    /// Whether another replica may have delivered it.
    is_handed_on: bool,
}

enum Delivery {
    Done,
    /// Too few replicas respond, so it is unknown whether the write is durable.
    Undecided,
    /// The webhook responded with an error status.
    Refused(String),
    /// The webhook did not answer.
    Failed(String),
}

#[derive(Clone, Copy)]
struct Queue<'a> {
    cx: Cx,
    view: &'a View,
    webhook: &'a str,
    slice: Slice,
}

impl Queue<'_> {
    /// Tries each event once, but stops after a failure. The next round begins behind it.
    async fn round(self) -> Result<(), PeerError> {
        let Self { cx, view, webhook, slice } = self;
        let (queue, mut state) = state(cx, view, webhook).await?;
        let now = cx.now().wall;
        if now < state.until && state.until < now.after(PAUSE_MAX * 2) {
            return Ok(());
        }
        if queue.dropped > state.logged {
            let dropped = queue.dropped - state.logged;
            log::warn!("webhook {webhook}: its queue is full; dropped {dropped} events");
            state.logged = queue.dropped;
            self.save(&state).await?;
        }
        let until = key::after_prefix(&queue_start(webhook));
        let is_rest = !state.from.is_empty();
        let mut from = queue_start(webhook).max(std::mem::take(&mut state.from));
        while !slice.is_over(cx) {
            let page = scan_local(cx, view, Table::Event, from, until.clone(), PAGE).await?;
            let Page { rows, next } = page;
            let due = self.due(rows, &mut state).await?;
            if !self.deliver(due, &mut state).await? {
                return Ok(());
            }
            let Some(next) = next else {
                let is_configured = view.config.has_webhook(webhook);
                if !is_configured {
                    // There are only old events to drop.
                    state.until = cx.now().wall.after(PAUSE_MAX);
                }
                // The next round begins at the start again.
                return if is_rest || !is_configured { self.save(&state).await } else { Ok(()) };
            };
            from = next;
        }
        Ok(())
    }

    async fn save(self, state: &StateRow) -> Result<(), PeerError> {
        let (table, key, value) = (Table::Meta, state_key(self.webhook), table::encode(state));
        commit_local(self.cx, self.view, vec![Op::Merge { table, key, value, inline: None }]).await
    }

    /// The events that this node has to deliver now. Drops old ones, and passes on those that other nodes hold by now.
    async fn due(
        self,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
        state: &mut StateRow,
    ) -> Result<Vec<Queued>, PeerError> {
        let Self { cx, view, webhook, .. } = self;
        let (mut due, mut ops, mut expired) = (Vec::new(), Vec::new(), 0);
        for (row_key, value) in rows {
            let event: EventRow = match table::decode(Table::Event, &value) {
                Ok(event) => event,
                Err(error) => {
                    // Other replicas have it, too.
                    log::error!("dropping a damaged event for webhook {webhook}: {error}");
                    ops.push(remove(Table::Event, row_key));
                    continue;
                }
            };
            let position = position(Table::Event, &event.row_key)?;
            let arrived = event.arrived.unwrap_or_default();
            let age = Duration::from_millis(cx.now().wall.0.saturating_sub(arrived.0));
            if age > EXPIRY && view.has_reached(arrived.after(EXPIRY), cx.now()) {
                expired += 1;
                ops.push(remove(Table::Event, row_key));
            } else if !view.ring.holds(view.node, position) {
                let (table, key) = (Table::Event, row_key.clone());
                let event = Op::Merge { table, key, value, inline: None };
                match commit(cx, view, position, vec![event]).await {
                    Ok(()) => ops.push(remove(Table::Event, row_key)),
                    Err(error) => log::debug!("an event waits for its new holders: {error}"),
                }
            } else if view.config.has_webhook(webhook)
                && let Some(is_handed_on) = turn(view, position, &row_key, age)
            {
                due.push(Queued { key: row_key, position, event, is_handed_on });
            }
        }
        if expired > 0 {
            log::warn!("webhook {webhook}: dropped {expired} events that were three days old");
            state.expired += expired;
            self.save(state).await?;
        }
        if !ops.is_empty() {
            commit_local(cx, view, ops).await?;
        }
        Ok(due)
    }

    /// Returns false if a delivery has failed, which ends the round.
    async fn deliver(self, due: Vec<Queued>, state: &mut StateRow) -> Result<bool, PeerError> {
        // After a failure, one event shows whether the webhook works again.
        let mut window = Window::new(if state.failures > 0 { 1 } else { WINDOW });
        let mut stopped = None;
        let (mut waiting, mut sent) = (due.iter(), due.iter());
        loop {
            while stopped.is_none()
                && !window.is_full()
                // Other webhooks wait for the end of this run.
                && !self.slice.is_over(self.cx)
                && let Some(queued) = waiting.next()
            {
                window.push(self.one(queued));
            }
            let Some(delivery) = window.next().await else { break };
            let queued = sent.next().expect("results come in order");
            match delivery? {
                Delivery::Done if state.failures > 0 && stopped.is_none() => {
                    if state.failures >= AWAY {
                        log::info!("webhook {}: it accepts events again", self.webhook);
                    }
                    (state.failures, state.error) = (0, String::new());
                    self.save(state).await?;
                }
                Delivery::Done => {}
                Delivery::Undecided => {
                    stopped.get_or_insert((queued, None));
                }
                Delivery::Refused(reason) => {
                    stopped.get_or_insert((queued, Some((reason, REFUSED_MAX))));
                }
                Delivery::Failed(reason) => {
                    stopped.get_or_insert((queued, Some((reason, PAUSE_MAX))));
                }
            }
        }
        let Some((queued, reason)) = stopped else { return Ok(true) };
        if let Some((reason, longest)) = reason {
            let pause = Duration::from_secs(1 << state.failures.min(16)).min(longest);
            state.failures = state.failures.saturating_add(1);
            if state.failures == AWAY {
                log::warn!("webhook {}: {reason}; its events wait", self.webhook);
            }
            state.error = reason;
            state.until = self.cx.now().wall.after(pause);
        }
        state.from = [&queued.key[..], &[0]].concat();
        self.save(state).await?;
        Ok(false)
    }

    async fn one(self, queued: &Queued) -> Result<Delivery, PeerError> {
        let Self { cx, view, webhook, .. } = self;
        let Queued { key, position, event, is_handed_on } = queued;
        let delivered = || {
            let value = table::encode(&DeliveredRow { at: cx.now().wall });
            vec![Op::Merge { table: Table::Delivered, key: key.clone(), value, inline: None }]
        };
        let is_sole = quorum::is_sole(view, *position);
        if !is_sole {
            if *is_handed_on {
                let read = Read::Get(vec![(Table::Delivered, key.clone())]);
                match quorum::read(cx, view, *position, read).await.map(|found| found.into_values())
                {
                    Ok(found) if found == [None] => {}
                    Ok(_) => {
                        commit_local(cx, view, delivered()).await?;
                        return Ok(Delivery::Done);
                    }
                    Err(_) => return Ok(Delivery::Undecided),
                }
            }
            // The write may have reached this replica alone so far. After this read, each recipient of the event finds the object.
            if !is_settled(cx, view, event).await {
                return Ok(Delivery::Undecided);
            }
        }
        let body = document(event, &view.config.region).to_string();
        let failure = match cx.notify(webhook, body).await {
            Ok(200..=299) => {
                view.metrics.events.delivered.increment();
                commit_local(cx, view, delivered()).await?;
                if !is_sole && let Err(error) = commit(cx, view, *position, delivered()).await {
                    log::debug!("too few replicas know that an event was delivered: {error}");
                }
                return Ok(Delivery::Done);
            }
            Ok(status) => Delivery::Refused(format!("it answered {status}")),
            Err(reason) => Delivery::Failed(reason),
        };
        view.metrics.events.failed.increment();
        Ok(failure)
    }
}

/// Whether the change that the event reports is on a write quorum.
async fn is_settled(cx: Cx, view: &View, event: &EventRow) -> bool {
    let target = Target::of_row(event.row_key.clone()).filter(|_| event.name != TEST);
    let Some(target) = target else { return true };
    // A deleted version has a row of its own.
    let version = event.version.as_deref().filter(|_| event.object.is_none());
    let row_key = match version.and_then(Version::parse) {
        Some(version) => target.version_key(version),
        None => event.row_key.clone(),
    };
    match row::read(cx, view, &Target { row_key, ..target }, false).await {
        Ok(_) => true,
        // The whole bucket was deleted meanwhile.
        Err(error) if error.code == Code::NoSuchBucket => true,
        Err(error) => {
            log::debug!("an event waits: {error}");
            false
        }
    }
}

/// Whether it is this node's turn to deliver an event. If so, returns whether it was another one's before.
fn turn(view: &View, position: Position, event_key: &[u8], age: Duration) -> Option<bool> {
    let mut holders = view.ring.holders(position);
    if holders.len() < 2 {
        return Some(false);
    }
    holders.sort_unstable();
    // The key ends with a hash, so the holders share the work.
    let first = usize::from(event_key.last().copied().unwrap_or_default());
    let turns = age.as_millis() / TURN.as_millis();
    let before = usize::try_from(turns % holders.len() as u128).expect("less than their number");
    let first = (first + before) % holders.len();
    holders.rotate_left(first);
    let is_up =
        |node: &&NodeId| **node == view.node || view.peers.get(node).is_some_and(|peer| peer.up);
    let is_late = age.as_millis() % TURN.as_millis() > (TURN - LAST_PART).as_millis();
    let is_ours = !is_late && holders.iter().find(is_up) == Some(&view.node);
    is_ours.then(|| turns > 0 || holders.first() != Some(&view.node))
}

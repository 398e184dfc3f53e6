//! The events during an undo: clients write its keys, a host crashes, and the layout changes.

use std::{collections::BTreeMap, time::Duration};

use mews_core::{
    store::{Snapshot, StoreError, Table},
    time::Instant,
};

use super::{
    BLOCK_SIZE, HOUR,
    requests::with_headers,
    story::{BucketState, Story, WITNESS},
};
use crate::{
    client::{ClientRequest, TestContent},
    host::{ClientEvent, Crash, HttpResponse, SentRequest},
    scripts::{MILLISECOND, SECOND},
};

/// The keys that clients write during one undo, at most.
const WRITES_MAX: u64 = 8;

/// About as long as a page with its writes takes.
const PAGE_TIME: Duration = Duration::from_millis(1500);

#[derive(Clone, Copy, Debug)]
struct Write {
    /// The index of its key in the ledger.
    key: usize,
    content: TestContent,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Write(Write),
    /// A write that waits until the undo has claimed its key. A random moment seldom lies between a
    /// claim and its row.
    RacingWrite(Write),
    Crash,
    /// A crash of the operator's host, soon after the undo has claimed its first key.
    Interruption,
    Boot(usize),
    LayoutChange,
}

/// Runs the cluster while the operator waits.
pub(super) struct Meanwhile {
    /// The events that wait for the work of the undo to begin.
    unscheduled: Vec<Event>,
    agenda: Vec<(Instant, Event)>,
    /// By the number of their request.
    open_writes: BTreeMap<u64, Write>,
    /// The operator's responses, by the number of their request. `None` for a broken connection.
    responses: BTreeMap<u64, Option<HttpResponse>>,
    /// The host of the operator's last request.
    coordinator: usize,
    /// After this time, racing writes no longer wait for a claim.
    race_ends_at: Instant,
    deadline: Instant,
}

impl Meanwhile {
    /// Without any event.
    pub(super) fn calm(story: &Story<'_>) -> Self {
        Self {
            unscheduled: Vec::new(),
            agenda: Vec::new(),
            open_writes: BTreeMap::new(),
            responses: BTreeMap::new(),
            coordinator: 0,
            race_ends_at: story.now(),
            deadline: story.now().after(HOUR),
        }
    }

    pub(super) fn with_interruption(story: &Story<'_>) -> Self {
        Self { unscheduled: vec![Event::Interruption], ..Self::calm(story) }
    }

    pub(super) fn draw(story: &mut Story<'_>) -> Self {
        let mut meanwhile = Self::calm(story);
        if story.stress.rng.one_in(3) {
            meanwhile.unscheduled.push(Event::Crash);
        }
        if story.stress.rng.one_in(4) {
            meanwhile.unscheduled.push(Event::LayoutChange);
        }
        if story.bucket == BucketState::Deleted {
            // The bucket returns without permissions, so no client can write.
            return meanwhile;
        }
        let mut keys: Vec<usize> = (WITNESS + 1..story.ledger.len()).collect();
        keys.retain(|key| story.ledger[*key].concurrent_write.is_none());
        for _ in 0..story.stress.rng.range(1, WRITES_MAX) {
            let key = keys.swap_remove(story.stress.rng.index(keys.len()));
            let len = story.stress.rng.pick(&[48, 48, BLOCK_SIZE as usize + 10]);
            let write = Write { key, content: story.create_content(len) };
            let races = story.stress.rng.one_in(2);
            let event = if races { Event::RacingWrite(write) } else { Event::Write(write) };
            meanwhile.unscheduled.push(event);
        }
        meanwhile
    }

    /// Call before the page that requests snapshots. Most events wait for the pages that write.
    pub(super) fn schedule_some_events(&mut self, story: &mut Story<'_>) {
        self.schedule_events(story, self.unscheduled.len() / 3);
    }

    /// Call before a page that writes.
    pub(super) fn schedule_all_events(&mut self, story: &mut Story<'_>) {
        self.schedule_events(story, self.unscheduled.len());
    }

    fn schedule_events(&mut self, story: &mut Story<'_>, count: usize) {
        let now = story.now();
        self.race_ends_at = now.after(2 * PAGE_TIME);
        let rng = &mut story.stress.rng;
        for _ in 0..count {
            let event = self.unscheduled.swap_remove(rng.index(self.unscheduled.len()));
            let percent: u32 = match event {
                Event::RacingWrite(_) | Event::Interruption => 0,
                Event::Write(_) | Event::Crash | Event::Boot(_) | Event::LayoutChange => {
                    u32::try_from(rng.below(100)).unwrap_or(0)
                }
            };
            self.agenda.push((now.after(PAGE_TIME * percent / 100), event));
        }
    }

    /// Sends a request of the operator, and waits for its response. `None` if the connection
    /// breaks.
    pub(super) fn exchange(
        &mut self,
        story: &mut Story<'_>,
        host: usize,
        sent: SentRequest,
    ) -> Result<Option<HttpResponse>, String> {
        self.coordinator = host;
        let request = story.stress.send_as_is(host, sent);
        loop {
            if let Some(response) = self.responses.remove(&request) {
                return Ok(response);
            }
            self.step(story)?;
        }
    }

    pub(super) fn pause(&mut self, story: &mut Story<'_>, time: Duration) -> Result<(), String> {
        let end = story.now().after(time);
        while self.is_busy() && story.now() < end {
            self.step(story)?;
        }
        if story.now() < end {
            story.stress.run_until(end)?;
            story.wait_awake(2 * SECOND)?;
        }
        Ok(())
    }

    /// Waits until each write is acknowledged, and a crashed host runs again.
    pub(super) fn finish(mut self, story: &mut Story<'_>) -> Result<(), String> {
        while self.is_busy() {
            self.step(story)?;
        }
        Ok(())
    }

    fn is_busy(&self) -> bool {
        !self.agenda.is_empty() || !self.open_writes.is_empty()
    }

    /// Handles the next event of the agenda or of the cluster.
    fn step(&mut self, story: &mut Story<'_>) -> Result<(), String> {
        if story.now() > self.deadline {
            let writes: Vec<&Write> = self.open_writes.values().collect();
            let agenda = &self.agenda;
            return Err(format!("an undo or a write does not end: {writes:?}, {agenda:?}"));
        }
        let cluster = &mut story.stress.cluster;
        let next_at = cluster.next_event_at().ok_or("nothing happens any more")?;
        let first = (0..self.agenda.len()).min_by_key(|index| self.agenda[*index].0);
        if let Some(index) = first
            && self.agenda[index].0 < next_at
        {
            let (at, event) = self.agenda.remove(index);
            cluster.world.now = cluster.world.now.max(at);
            return self.cause_event(story, event);
        }
        let events = cluster.step().unwrap_or_default();
        for event in events {
            if let ClientEvent::Response(request, response) = event {
                self.handle_response(story, request, response);
            }
        }
        Ok(())
    }

    fn cause_event(&mut self, story: &mut Story<'_>, event: Event) -> Result<(), String> {
        let now = story.now();
        match event {
            Event::RacingWrite(write)
                if now < self.race_ends_at && !is_claimed(story, &story.ledger[write.key].name) =>
            {
                self.agenda.push((now.after(2 * MILLISECOND), event));
            }
            Event::Write(write) | Event::RacingWrite(write) => self.send_write(story, write),
            Event::Crash => {
                let host =
                    if story.stress.rng.one_in(2) { self.coordinator } else { story.pick_host() };
                self.crash_host(story, host);
            }
            Event::Interruption if now < self.race_ends_at && !draw_interruption(story) => {
                self.agenda.push((now.after(2 * MILLISECOND), event));
            }
            Event::Interruption => self.crash_host(story, self.coordinator),
            Event::Boot(host) => story.stress.boot(host)?,
            Event::LayoutChange => story.begin_layout_change()?,
        }
        Ok(())
    }

    fn send_write(&mut self, story: &mut Story<'_>, write: Write) {
        let record = &story.ledger[write.key];
        let put = ClientRequest::Put(record.name.clone(), write.content);
        let put = with_headers(record.encryption.list_creation_headers(), put);
        let host = story.pick_host();
        self.open_writes.insert(story.stress.send(host, &put), write);
    }

    fn crash_host(&mut self, story: &mut Story<'_>, host: usize) {
        let how = story.stress.rng.pick(&[Crash::Kill, Crash::Power]);
        story.stress.stop_host(host, how);
        story.has_interrupted_write = true;
        let downtime = Duration::from_millis(story.stress.rng.range(100, 8_000));
        self.agenda.push((story.now().after(downtime), Event::Boot(host)));
    }

    fn handle_response(
        &mut self,
        story: &mut Story<'_>,
        request: u64,
        response: Option<HttpResponse>,
    ) {
        story.stress.request_hosts.remove(&request);
        let Some(write) = self.open_writes.remove(&request) else {
            self.responses.insert(request, response);
            return;
        };
        if response.is_some_and(|response| response.head.status == 200) {
            story.ledger[write.key].concurrent_write = Some(write.content.bytes());
        } else {
            // The client repeats its write, so that no outcome stays unknown.
            story.has_interrupted_write = true;
            self.agenda.push((story.now().after(2 * SECOND), Event::Write(write)));
        }
    }
}

/// Drawn every 2 ms. The mean delay after the first claim is about the five round trips that an
/// object takes.
fn draw_interruption(story: &mut Story<'_>) -> bool {
    let draws = 20 + story.stress.plan.network.far_us / 200;
    is_claimed(story, "") && story.stress.rng.one_in(draws)
}

/// Whether a host has a claim of a conditional write for a key with this suffix. That only times
/// events; no verdict depends on it.
fn is_claimed(story: &Story<'_>, suffix: &str) -> bool {
    let mut hosts = story.stress.cluster.hosts.iter();
    hosts.any(|host| host.peek(|rows| has_claim(rows, suffix.as_bytes())) == Some(true))
}

fn has_claim(rows: &dyn Snapshot, name: &[u8]) -> Result<bool, StoreError> {
    let mut cursor = rows.cursor(Table::Claim, &[], None)?;
    while cursor.advance()? {
        if cursor.key().ends_with(name) {
            return Ok(true);
        }
    }
    Ok(false)
}

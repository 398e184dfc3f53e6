//! A connection to a peer, shared by the tasks that send and serve requests and the loop that moves
//! its bytes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::BytesMut;
use mews_core::{
    effect::PeerError,
    id::NodeId,
    time::{Instant, Now},
    wire::{
        Connection, Event, Message, Priority, RateLimits, Rates, RequestTimeout, StreamId,
        TrafficSchedule, WireError,
    },
};

use crate::mutex::Mutex;

/// The connection. `W` receives a response. `S` is the task that serves a request; dropping it
/// cancels the task.
pub struct SharedConnection<W, S> {
    state: Mutex<ConnectionState<W, S>>,
}

struct ConnectionState<W, S> {
    connection: Connection,
    /// Bounded by the connection, which accepts only so many requests.
    waiting: BTreeMap<StreamId, W>,
    /// Bounded by the connection, too. `None` until the task is set.
    serving: BTreeMap<StreamId, Option<S>>,
    closing: bool,
    /// The node's, while limits apply. Other connections do not contend for its lock.
    schedule: Option<Arc<Mutex<TrafficSchedule>>>,
    /// The last measurements reported.
    rtt: Option<Duration>,
    rates: Rates,
}

/// Events for the loop of a connection.
pub enum LinkEvent<W, S> {
    /// The peer is authenticated, and requests may flow.
    Established { peer: NodeId, protocol: u8, secret: Option<[u8; 32]> },
    /// The smoothed round-trip time has changed.
    RttChanged(Duration),
    /// A rate has a new sample.
    RatesChanged(Rates),
    /// A request of the peer. Requires a [`SharedConnection::respond`].
    Request(StreamId, Priority, Message),
    /// The result of a request, for its waiter.
    Response(W, Result<Message, PeerError>),
    /// The peer has cancelled a request. Drop its task.
    Cancelled(S),
}

/// The events, and the next deadline.
type PollResult<W, S> = (Vec<LinkEvent<W, S>>, Option<Instant>);

impl<W, S> SharedConnection<W, S> {
    pub fn new(connection: Connection) -> Self {
        let waiting = BTreeMap::new();
        let serving = BTreeMap::new();
        let closing = false;
        let rtt = None;
        let rates = Rates::default();
        let state =
            ConnectionState { connection, waiting, serving, closing, schedule: None, rtt, rates };
        Self { state: Mutex::new(state) }
    }

    /// Sends a request. Wake the loop after that.
    pub fn send_request(
        &self,
        now: Now,
        priority: Priority,
        message: Message,
        timeout: RequestTimeout,
        waiter: W,
    ) -> Result<StreamId, PeerError> {
        let mut state = self.state.lock();
        let stream = state.connection.request(now, priority, message, timeout)?;
        state.waiting.insert(stream, waiter);
        Ok(stream)
    }

    pub fn set_limits(&self, limits: RateLimits, schedule: &Arc<Mutex<TrafficSchedule>>) {
        let mut state = self.state.lock();
        state.connection.set_limits(limits);
        state.schedule = (limits != RateLimits::default()).then(|| Arc::clone(schedule));
    }

    /// See [`Connection::last_progress`].
    pub fn last_progress(&self) -> Instant {
        self.state.lock().connection.last_progress()
    }

    /// Cancels a request. Returns true if it had no result yet; then wake the loop.
    pub fn cancel_request(&self, now: Now, stream: StreamId) -> bool {
        let mut state = self.state.lock();
        let waited = state.waiting.remove(&stream).is_some();
        if waited {
            state.connection.cancel(now, stream);
        }
        waited
    }

    /// Sets the task that serves a request. Returns it if the request is over.
    pub fn set_serving_task(&self, stream: StreamId, serving: S) -> Option<S> {
        match self.state.lock().serving.get_mut(&stream) {
            Some(place) => place.replace(serving),
            None => Some(serving),
        }
    }

    /// Responds to a request of the peer, and returns the task that served it. Wake the loop after
    /// that.
    pub fn respond(&self, now: Now, stream: StreamId, message: Message) -> Option<S> {
        let mut state = self.state.lock();
        let serving = state.serving.remove(&stream)?;
        state.connection.respond(now, stream, message);
        serving
    }

    /// Handles received bytes. After an error, [`SharedConnection::close`] the connection.
    pub fn handle_input(&self, now: Now, input: &mut BytesMut) -> Result<(), WireError> {
        self.state.lock().connection.handle_input(now, input)
    }

    /// Runs timeouts, passes events to `handle` and appends to `output`. Returns the next deadline.
    /// After an error, [`SharedConnection::close`] the connection.
    pub fn process_events(
        &self,
        now: impl Fn() -> Now,
        output: &mut BytesMut,
        mut handle: impl FnMut(LinkEvent<W, S>),
    ) -> Result<Option<Instant>, WireError> {
        let (events, timeout) = self.poll_once(now(), output)?;
        if events.is_empty() {
            return Ok(timeout);
        }
        events.into_iter().for_each(&mut handle);
        // Sends immediate responses without delay.
        let (more, timeout) = self.poll_once(now(), output)?;
        more.into_iter().for_each(handle);
        Ok(timeout)
    }

    fn poll_once(&self, now: Now, output: &mut BytesMut) -> Result<PollResult<W, S>, WireError> {
        let mut state = self.state.lock();
        if state.closing {
            return Err(WireError::Closed);
        }
        if state.connection.poll_timeout().is_some_and(|(at, _)| at <= now.mono) {
            state.connection.handle_timeout(now)?;
        }
        let events = state.take_events();
        // More output stays in the connection, where urgent messages can still overtake it.
        if output.is_empty() {
            // One call is enough: the rest is polled once this output is written.
            let ConnectionState { connection, schedule, .. } = &mut *state;
            match schedule {
                Some(schedule) => connection.poll_limited_output(now, output, &mut schedule.lock()),
                None => connection.poll_output(now, output),
            };
        }
        let timeout = state.connection.poll_timeout().map(|(at, _reason)| at);
        Ok((events, timeout))
    }

    /// Makes the loop close the connection. Wake the loop after that.
    pub fn request_close(&self) {
        self.state.lock().closing = true;
    }

    /// Closes the connection. Returns the reason, unless the caller knows a better one, and the
    /// last events.
    pub fn close(&self) -> (WireError, Vec<LinkEvent<W, S>>) {
        let mut state = self.state.lock();
        let error = state.connection.close();
        let mut events = state.take_events();
        // These requests can no longer be answered.
        let serving = std::mem::take(&mut state.serving);
        events.extend(serving.into_values().flatten().map(LinkEvent::Cancelled));
        (error, events)
    }
}

impl<W, S> ConnectionState<W, S> {
    fn take_events(&mut self) -> Vec<LinkEvent<W, S>> {
        let mut events = Vec::new();
        while let Some(event) = self.connection.poll_event() {
            events.extend(match event {
                Event::Established { peer, protocol } => Some(LinkEvent::Established {
                    peer,
                    protocol,
                    secret: self.connection.proven_secret(),
                }),
                Event::Request { stream, priority, message } => {
                    self.serving.insert(stream, None);
                    Some(LinkEvent::Request(stream, priority, message))
                }
                Event::Response { stream, result } => {
                    let waiter = self.waiting.remove(&stream);
                    waiter.map(|waiter| LinkEvent::Response(waiter, result))
                }
                Event::Cancelled { stream } => {
                    self.serving.remove(&stream).flatten().map(LinkEvent::Cancelled)
                }
            });
        }
        let rtt = self.connection.rtt();
        if rtt != std::mem::replace(&mut self.rtt, rtt) {
            events.extend(rtt.map(LinkEvent::RttChanged));
        }
        let rates = self.connection.rates();
        if rates != std::mem::replace(&mut self.rates, rates) {
            events.push(LinkEvent::RatesChanged(rates));
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use mews_core::{seed::Seed, wire::Identity};

    use super::*;

    struct TestEnd {
        shared: SharedConnection<&'static str, &'static str>,
        input: BytesMut,
        output: BytesMut,
        log: Vec<String>,
        requests: Vec<StreamId>,
    }

    impl TestEnd {
        fn new(connection: Connection) -> Self {
            let input = BytesMut::new();
            let output = BytesMut::new();
            Self {
                shared: SharedConnection::new(connection),
                input,
                output,
                log: vec![],
                requests: vec![],
            }
        }

        fn log_event(
            log: &mut Vec<String>,
            asked: &mut Vec<StreamId>,
            events: LinkEvent<&str, &str>,
        ) {
            log.push(match events {
                LinkEvent::Established { .. } => "up".to_owned(),
                LinkEvent::RttChanged(rtt) => format!("{rtt:?} away"),
                LinkEvent::RatesChanged(rates) => format!("{rates:?}"),
                LinkEvent::Request(stream, _, message) => {
                    asked.push(stream);
                    format!("asked {}", String::from_utf8_lossy(&message.head))
                }
                LinkEvent::Response(waiter, answer) => {
                    let answer = answer.map(|message| message.head);
                    format!("{waiter}: {answer:?}")
                }
                LinkEvent::Cancelled(serving) => format!("{serving} is not wanted"),
            });
        }

        fn process_events(&mut self) -> Result<(), WireError> {
            let Self { shared, output, log, requests, .. } = self;
            shared
                .process_events(Now::default, output, |events| {
                    Self::log_event(log, requests, events)
                })
                .map(drop)
        }

        fn close(&mut self) -> WireError {
            let (error, events) = self.shared.close();
            events
                .into_iter()
                .for_each(|events| Self::log_event(&mut self.log, &mut self.requests, events));
            error
        }
    }

    fn text_message(text: &'static str) -> Message {
        Message { head: Bytes::from_static(text.as_bytes()), payload: Bytes::new() }
    }

    /// Two connected ends.
    fn connect_pair() -> [TestEnd; 2] {
        let identity = |name| Identity::new([name; 32], [9; 32], true);
        let seed = |name| Seed::new([name; 32]);
        let now = Now::default();
        let mut ends = [
            TestEnd::new(Connection::dial(&identity(1), Some(identity(2).id), seed(1), now)),
            TestEnd::new(Connection::accept(&identity(2), seed(2), now)),
        ];
        exchange_until_idle(&mut ends);
        for end in &mut ends {
            assert_eq!(std::mem::take(&mut end.log), ["up", "0ns away"]);
        }
        ends
    }

    fn exchange_until_idle([a, b]: &mut [TestEnd; 2]) {
        loop {
            a.process_events().unwrap();
            b.process_events().unwrap();
            if a.output.is_empty() && b.output.is_empty() {
                return;
            }
            b.input.unsplit(a.output.split());
            a.input.unsplit(b.output.split());
            a.shared.handle_input(Now::default(), &mut a.input).unwrap();
            b.shared.handle_input(Now::default(), &mut b.input).unwrap();
        }
    }

    fn send_request(end: &TestEnd) -> StreamId {
        let timeout = Duration::from_secs(1).into();
        let asked = end.shared.send_request(
            Now::default(),
            Priority::Request,
            text_message("well?"),
            timeout,
            "asker",
        );
        asked.unwrap()
    }

    #[test]
    fn response_reaches_its_waiter_once() {
        let mut ends = connect_pair();
        let request = send_request(&ends[0]);
        exchange_until_idle(&mut ends);
        assert_eq!(ends[1].log, ["asked well?"]);
        let asked = ends[1].requests[0];
        assert_eq!(ends[1].shared.set_serving_task(asked, "server"), None);
        let respond = |end: &TestEnd| end.shared.respond(Now::default(), asked, text_message("so"));
        assert_eq!(respond(&ends[1]), Some("server"));
        assert_eq!(respond(&ends[1]), None, "it is answered");
        exchange_until_idle(&mut ends);
        assert_eq!(ends[0].log, ["asker: Ok(b\"so\")"]);
        assert!(!ends[0].shared.cancel_request(Now::default(), request), "it has its answer");
    }

    #[test]
    fn cancelled_request_drops_its_serving_task() {
        let mut ends = connect_pair();
        let requests = [send_request(&ends[0]), send_request(&ends[0])];
        exchange_until_idle(&mut ends);
        let asked = ends[1].requests.clone();
        assert_eq!(ends[1].shared.set_serving_task(asked[0], "server"), None);
        ends[1].log.clear();
        for request in requests {
            assert!(ends[0].shared.cancel_request(Now::default(), request));
            assert!(!ends[0].shared.cancel_request(Now::default(), request));
        }
        exchange_until_idle(&mut ends);
        assert_eq!(ends[1].log, ["server is not wanted"]);
        // The second one was cancelled before its task was set: the task is returned, to be
        // dropped.
        assert_eq!(ends[1].shared.set_serving_task(asked[1], "late"), Some("late"));
        assert_eq!(ends[1].shared.respond(Now::default(), asked[0], text_message("so")), None);
        exchange_until_idle(&mut ends);
        assert!(ends[0].log.is_empty());
    }

    #[test]
    fn close_fails_waiters_and_cancels_serving_tasks() {
        let mut ends = connect_pair();
        send_request(&ends[0]);
        exchange_until_idle(&mut ends);
        assert_eq!(ends[1].shared.set_serving_task(ends[1].requests[0], "server"), None);
        ends[1].log.clear();
        ends[0].shared.request_close();
        assert_eq!(ends[0].process_events(), Err(WireError::Closed));
        for end in &mut ends {
            assert_eq!(end.close(), WireError::Closed);
        }
        assert_eq!(ends[0].log, ["asker: Err(Unreachable)"]);
        assert_eq!(ends[1].log, ["server is not wanted"]);
    }
}

//! The state machine of a connection.

mod input;

use std::{collections::VecDeque, time::Duration};

use bytes::BytesMut;
use mews_base::{
    error::PeerError,
    id::NodeId,
    seed::Seed,
    time::{Instant, Now, Reason},
};

use super::{
    Event, Identity, Message, Priority, RequestTimeout, StreamId, WireError,
    cipher::{RecordCipher, TAG_LEN},
    frame::{
        FAILED_TOO_LONG, FRAME_HEADER_LEN, MessageKind, put_cancel, put_credit, put_failed,
        put_ping, put_pong, put_rate,
    },
    handshake::Handshaker,
    incoming::IncomingRequests,
    keepalive::Keepalive,
    limits::{
        HANDSHAKE_TIMEOUT, LENGTH_FIELD_LEN, MESSAGE_MAX, QUEUE_WINDOWS, RECORD_MAX, STREAMS_MAX,
        WINDOW_BYTES,
    },
    noise::Cipher,
    outgoing::OutgoingRequests,
    rate_meter::{RateMeter, Rates},
    receive::ReceiveWindows,
    send::{Cargo, Outbox},
    throttle::Throttle,
    traffic::{RateLimits, TrafficSchedule, TrafficShare},
};

/// A connection to one peer: encryption, streams, priorities, credit, keepalive. It uses no socket
/// and no clock.
pub struct Connection {
    is_dialer: bool,
    state: ConnectionState,
    /// Bytes of the preamble and the handshake, sent before any record.
    handshake_output: BytesMut,
    outgoing: OutgoingRequests,
    incoming: IncomingRequests,
    outbox: Outbox,
    share: TrafficShare,
    windows: ReceiveWindows,
    /// Short frames about single streams. The number of open streams bounds them: each frame ends a
    /// stream, and no other begins in its place before these frames are written.
    control_frames: VecDeque<ControlFrame>,
    events: VecDeque<QueuedEvent>,
}

enum ConnectionState {
    Handshaking { opening: Box<Handshaker>, deadline: Instant },
    Open(Box<Session>),
    Ended(WireError),
}

struct Session {
    peer: NodeId,
    preferred_secret: Option<[u8; 32]>,
    version: u8,
    encrypt: RecordCipher,
    decrypt: RecordCipher,
    keepalive: Keepalive,
    rate_meter: RateMeter,
    throttle: Throttle,
    /// When paced output can continue.
    resume_at: Option<Instant>,
    /// At the dialer, the deadline for the peer's first record. Until then, it is unknown whether
    /// the peer accepts the secret.
    auth_deadline: Option<Instant>,
}

enum ControlFrame {
    Cancel(u64),
    TooLong(u64),
}

/// An event, and the credit to return when it is taken.
struct QueuedEvent {
    event: Event,
    credit: Option<(Priority, u32)>,
}

impl From<Event> for QueuedEvent {
    fn from(event: Event) -> Self {
        Self { event, credit: None }
    }
}

impl Connection {
    /// The end that opened the TCP connection. `expected` is the peer's id, if known. `seed` must
    /// be secret and fresh, because the keys of the handshake derive from it.
    pub fn dial(identity: &Identity, expected: Option<NodeId>, seed: Seed, now: Now) -> Self {
        Self::new(identity, true, expected, seed, now)
    }

    /// The end that accepted the TCP connection; see [`Connection::dial`] for `seed`.
    pub fn accept(identity: &Identity, seed: Seed, now: Now) -> Self {
        Self::new(identity, false, None, seed, now)
    }

    fn new(
        identity: &Identity,
        is_dialer: bool,
        expected: Option<NodeId>,
        seed: Seed,
        now: Now,
    ) -> Self {
        let mut handshake_output = BytesMut::new();
        let opening =
            Box::new(Handshaker::new(identity, is_dialer, expected, seed, &mut handshake_output));
        Self {
            is_dialer,
            state: ConnectionState::Handshaking {
                opening,
                deadline: now.mono.after(HANDSHAKE_TIMEOUT),
            },
            handshake_output,
            outgoing: OutgoingRequests::new(is_dialer),
            incoming: IncomingRequests::new(),
            outbox: Outbox::new(is_dialer),
            share: TrafficShare::default(),
            windows: ReceiveWindows::new(),
            control_frames: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// Appends encrypted records to `out`, up to 64 KiB. False if there is nothing to send now.
    pub fn poll_output(&mut self, now: Now, out: &mut BytesMut) -> bool {
        self.poll_limited_output(now, out, &mut TrafficSchedule::default())
    }

    /// Sets the limits for [`Connection::poll_limited_output`].
    pub fn set_limits(&mut self, limits: RateLimits) {
        self.share.limits = limits;
    }

    /// Like [`Connection::poll_output`], for a connection with limits. All connections of a node
    /// share `schedule`.
    pub fn poll_limited_output(
        &mut self,
        now: Now,
        out: &mut BytesMut,
        schedule: &mut TrafficSchedule,
    ) -> bool {
        let before = out.len();
        out.extend_from_slice(&self.handshake_output);
        self.handshake_output = BytesMut::new();
        if self.is_dialer && self.session().is_none() {
            return out.len() > before;
        }
        let plain_max = self.outbox.record_capacity(RECORD_MAX, LENGTH_FIELD_LEN + TAG_LEN);
        while out.len() < before + self.rates().limit_unsent_bytes() {
            let start = out.len();
            out.extend_from_slice(&[0; LENGTH_FIELD_LEN]);
            while self.write_frame(now, out, start, plain_max, schedule) {}
            if out.len() == start + LENGTH_FIELD_LEN {
                out.truncate(start);
                break;
            }
            let ConnectionState::Open(session) = &mut self.state else { break };
            session.encrypt.encrypt(out, start);
        }
        out.len() > before
    }

    /// Appends the most urgent frame to the record that begins at `start`, if it fits into
    /// `plain_max` plain bytes. False if no frame was written.
    fn write_frame(
        &mut self,
        now: Now,
        out: &mut BytesMut,
        start: usize,
        plain_max: usize,
        schedule: &mut TrafficSchedule,
    ) -> bool {
        let ConnectionState::Open(session) = &mut self.state else { return false };
        let plain = out.len() - start - LENGTH_FIELD_LEN;
        let room = plain_max.saturating_sub(plain);
        // The longest short frame, a pong, has a body of eight bytes.
        if room < FRAME_HEADER_LEN + 8 {
            return false;
        }
        let pieces = self.share.find_pieces(now.mono, session.throttle.find_piece(now.mono));
        let frame_start = out.len();
        let mut cargo = Cargo::Urgent;
        if let Some((token, arrived_at)) = session.keepalive.take_pong() {
            put_pong(out, token, arrived_at);
        } else if let Some(token) = session.keepalive.take_ping(now, session.throttle.sent_bytes) {
            put_ping(out, token);
        } else if let Some(rate) = session.rate_meter.take_report() {
            put_rate(out, rate);
        } else if let Some(control) = self.control_frames.pop_front() {
            match control {
                ControlFrame::Cancel(stream) => put_cancel(out, stream),
                ControlFrame::TooLong(stream) => {
                    put_failed(out, stream, FAILED_TOO_LONG);
                    self.incoming.finish_response(stream);
                }
            }
        } else if let Some((kind, priority, bytes)) = self.windows.take_credit_update() {
            put_credit(out, kind, priority, bytes);
        } else if let Some(written) = self.outbox.write_frame(out, room, plain == 0, pieces) {
            cargo = written.cargo;
            if cargo == Cargo::BackgroundBlock
                && session.throttle.record_sent(now.mono, out.len() - frame_start)
            {
                session.keepalive.schedule_extra_ping();
            }
            self.outgoing.record_frame_sent(now, written.priority);
            if let Some(number) = written.wire_number {
                self.outgoing.set_wire_number(written.stream, number);
            }
            match written.kind {
                MessageKind::Request if written.is_last => {
                    self.outgoing.mark_sent(now, written.stream)
                }
                MessageKind::Response if written.is_last => {
                    self.incoming.finish_response(written.stream)
                }
                MessageKind::Request | MessageKind::Response => {}
            }
        } else {
            let waiting = || self.outbox.list_waiting();
            session.resume_at = waiting().filter_map(|cargo| pieces.get(cargo).err()).min();
            self.share.record_waiting_rows(now.mono, waiting().any(|cargo| cargo == Cargo::Rows));
            return false;
        }
        let overhead = if plain == 0 { LENGTH_FIELD_LEN + TAG_LEN } else { 0 };
        self.share.record_frame(now.mono, schedule, cargo, out.len() - frame_start + overhead);
        true
    }

    /// Sends a request, which times out after `timeout`. May be called before the connection is
    /// established.
    ///
    /// # Errors
    /// [`PeerError::Busy`] if too much is queued to this peer, [`PeerError::Unreachable`] if the
    /// connection has ended, [`PeerError::Malformed`] if the message is longer than
    /// [`MESSAGE_MAX`].
    pub fn request(
        &mut self,
        now: Now,
        priority: Priority,
        message: Message,
        timeout: impl Into<RequestTimeout>,
    ) -> Result<StreamId, PeerError> {
        if matches!(self.state, ConnectionState::Ended(_)) {
            return Err(PeerError::Unreachable);
        }
        if message.len() > MESSAGE_MAX {
            return Err(PeerError::Malformed);
        }
        let streams = QUEUE_WINDOWS * usize::from(STREAMS_MAX[priority as usize]);
        let bytes = QUEUE_WINDOWS * WINDOW_BYTES[priority as usize] as usize;
        let unsent = self.outbox.unsent(MessageKind::Request, priority);
        // A single message may be longer than the queue.
        if self.outgoing.count(priority) >= streams
            || (unsent > 0 && unsent + message.len() > bytes)
        {
            return Err(PeerError::Busy);
        }
        let stream =
            self.outgoing.begin(now, priority, timeout.into(), !message.payload.is_empty());
        self.outbox.push(MessageKind::Request, stream, priority, message);
        Ok(StreamId(stream))
    }

    /// Responds to a request of the peer. Ignored if the peer has cancelled it or the connection
    /// has ended. A response longer than [`MESSAGE_MAX`] makes the peer's request fail with
    /// [`PeerError::Malformed`].
    pub fn respond(&mut self, _now: Now, stream: StreamId, message: Message) {
        let Some(priority) = self.incoming.begin_response(stream.0, &mut self.windows) else {
            return;
        };
        if message.len() > MESSAGE_MAX {
            self.control_frames.push_back(ControlFrame::TooLong(stream.0));
        } else {
            self.outbox.push(MessageKind::Response, stream.0, priority, message);
        }
    }

    /// Cancels a request of this end: no event will follow for it.
    pub fn cancel(&mut self, _now: Now, stream: StreamId) {
        if self.abort_request(stream.0) {
            return;
        }
        // Its result may be in the queue of events.
        let is_its_response = |queued: &QueuedEvent| {
            matches!(&queued.event, Event::Response { stream: answered, .. }
                if *answered == stream)
        };
        let queued =
            self.events.iter().position(is_its_response).and_then(|at| self.events.remove(at));
        if let Some((priority, charge)) = queued.and_then(|queued| queued.credit) {
            self.windows.release(MessageKind::Response, priority, charge);
        }
    }

    /// Ends a request of this end that has no result yet; false if there is none.
    fn abort_request(&mut self, stream: u64) -> bool {
        let Some((priority, number)) = self.outgoing.end(stream, &mut self.windows) else {
            return false;
        };
        self.outbox.remove_message(MessageKind::Request, priority, stream);
        if let Some(number) = number {
            self.outbox.end_stream(priority);
            self.control_frames.push_back(ControlFrame::Cancel(number));
        }
        true
    }

    /// The next event, if any. Call it after every other call that changes the connection,
    /// [`Connection::poll_output`] included: the peer's requests wait while their class has a
    /// window of unsent responses.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event> {
        if let Some(QueuedEvent { event, credit }) = self.events.pop_front() {
            if let Some((priority, charge)) = credit {
                self.windows.release(MessageKind::Response, priority, charge);
            }
            return Some(event);
        }
        let outbox = &self.outbox;
        let has_room = |priority: Priority| {
            outbox.unsent(MessageKind::Response, priority)
                < WINDOW_BYTES[priority as usize] as usize
        };
        let (stream, priority, message) = self.incoming.take_next(has_room)?;
        Some(Event::Request { stream, priority, message })
    }

    /// Schedules pings and times out requests. After an error the connection has ended; take its
    /// last events.
    pub fn handle_timeout(&mut self, now: Now) -> Result<(), WireError> {
        while let Some(stream) = self.outgoing.find_overdue(now) {
            self.abort_request(stream);
            let result = Err(PeerError::TimedOut);
            self.events.push_back(Event::Response { stream: StreamId(stream), result }.into());
        }
        let alive = match &mut self.state {
            ConnectionState::Handshaking { deadline, .. } if now.mono >= *deadline => {
                Err(WireError::HandshakeTimedOut)
            }
            ConnectionState::Handshaking { .. } => Ok(()),
            ConnectionState::Open(session) => match session.auth_deadline {
                Some(deadline) if now.mono >= deadline => Err(WireError::HandshakeTimedOut),
                Some(_) => Ok(()),
                None => {
                    session.resume_at.take_if(|at| *at <= now.mono);
                    session.keepalive.handle_timeout(now)
                }
            },
            ConnectionState::Ended(error) => Err(error.clone()),
        };
        self.end_on_error(alive)
    }

    /// The next deadline for [`Connection::handle_timeout`], and its reason. `None` once the
    /// connection has ended.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let own = match &self.state {
            ConnectionState::Handshaking { deadline, .. } => (*deadline, Reason("handshake")),
            ConnectionState::Open(session) => match session.auth_deadline {
                Some(deadline) => (deadline, Reason("handshake")),
                None => match (session.resume_at, session.keepalive.poll_timeout()) {
                    (Some(at), (ping, _)) if at < ping => (at, Reason("pacing")),
                    (_, keepalive) => keepalive,
                },
            },
            ConnectionState::Ended(_) => return None,
        };
        match self.outgoing.first_deadline() {
            Some((deadline, _)) if deadline < own.0 => Some((deadline, Reason("patience"))),
            _ => Some(own),
        }
    }

    /// Ends the connection, after the socket has closed or when the node no longer needs it. Open
    /// requests fail with [`PeerError::Unreachable`], by events that can still be taken. Returns
    /// the earlier error, or the error for a closed socket in this state.
    pub fn close(&mut self) -> WireError {
        let error = match &self.state {
            ConnectionState::Ended(error) => return error.clone(),
            ConnectionState::Open(session) if session.auth_deadline.is_some() => WireError::Refused,
            ConnectionState::Handshaking { opening, .. } if opening.awaits_dialer_proof() => {
                WireError::Abandoned
            }
            ConnectionState::Open(_) | ConnectionState::Handshaking { .. } => WireError::Closed,
        };
        self.end(error.clone());
        error
    }

    fn end_on_error(&mut self, result: Result<(), WireError>) -> Result<(), WireError> {
        if let Err(error) = &result
            && !matches!(self.state, ConnectionState::Ended(_))
        {
            self.end(error.clone());
        }
        result
    }

    fn end(&mut self, error: WireError) {
        self.state = ConnectionState::Ended(error);
        self.handshake_output.clear();
        self.control_frames.clear();
        self.outbox = Outbox::new(self.is_dialer);
        for stream in self.outgoing.drain() {
            let result = Err(PeerError::Unreachable);
            self.events.push_back(Event::Response { stream: StreamId(stream), result }.into());
        }
        for stream in self.incoming.drain() {
            self.events.push_back(Event::Cancelled { stream }.into());
        }
    }

    /// When a frame of a class with blocks was last sent or received.
    pub fn last_progress(&self) -> Instant {
        self.outgoing.last_progress()
    }

    /// The smoothed round-trip time, once measured.
    pub fn rtt(&self) -> Option<Duration> {
        self.session().and_then(|session| session.keepalive.rtt())
    }

    pub fn rates(&self) -> Rates {
        let Some(session) = self.session() else { return Rates::default() };
        Rates { yielded_at: session.throttle.yielded_at, ..session.rate_meter.rates }
    }

    /// The peer's id, once it is authenticated.
    pub fn peer(&self) -> Option<NodeId> {
        self.session().map(|session| session.peer)
    }

    /// The [preferred secret](Identity::preferred_secrets) that the peer has proven to know, if
    /// any.
    pub fn proven_secret(&self) -> Option<[u8; 32]> {
        self.session()?.preferred_secret
    }

    /// The negotiated protocol version and cipher.
    pub fn negotiated(&self) -> Option<(u8, Cipher)> {
        self.session().map(|session| (session.version, session.encrypt.cipher()))
    }

    fn session(&self) -> Option<&Session> {
        let ConnectionState::Open(session) = &self.state else { return None };
        session.auth_deadline.is_none().then_some(&**session)
    }

    /// The bytes that this connection uses in memory: its own, its tables' and its messages'.
    /// Shared memory (the parts of own messages) is counted in full.
    pub fn memory_bytes(&self) -> usize {
        let stage = match &self.state {
            ConnectionState::Handshaking { .. } => {
                size_of::<Handshaker>() + Handshaker::NOISE_STATE_BYTES
            }
            ConnectionState::Open(session) => {
                size_of::<Session>()
                    + session.keepalive.memory_bytes()
                    + session.throttle.memory_bytes()
            }
            ConnectionState::Ended(_) => 0,
        };
        let queued = |queued: &QueuedEvent| match &queued.event {
            Event::Response { result: Ok(message), .. } => message.len(),
            Event::Response { .. }
            | Event::Request { .. }
            | Event::Established { .. }
            | Event::Cancelled { .. } => 0,
        };
        size_of::<Self>()
            + stage
            + self.handshake_output.capacity()
            + self.outgoing.memory_bytes()
            + self.incoming.memory_bytes()
            + self.outbox.memory_bytes()
            + self.control_frames.capacity() * size_of::<ControlFrame>()
            + self.events.capacity() * size_of::<QueuedEvent>()
            + self.events.iter().map(queued).sum::<usize>()
    }

    /// For tests that violate the protocol.
    #[cfg(any(test, feature = "fuzz"))]
    pub(super) fn into_send_cipher(self) -> RecordCipher {
        match self.state {
            ConnectionState::Open(session) => session.encrypt,
            ConnectionState::Handshaking { .. } | ConnectionState::Ended(_) => {
                panic!("not established")
            }
        }
    }
}

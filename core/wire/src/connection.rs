//! The state machine of a connection.

use std::{collections::VecDeque, time::Duration};

use bytes::{Buf, BytesMut};
use mews_base::{
    error::PeerError,
    id::NodeId,
    seed::Seed,
    time::{Instant, Now, Reason},
};

use super::{
    Event, Identity, Message, Patience, Priority, StreamId, WireError,
    cipher::{Half, TAG},
    frame::{
        self, FAILED_TOO_LONG, Frame, HEADER, Kind, put_cancel, put_credit, put_failed, put_ping,
        put_pong, put_rate,
    },
    gauge::{Gauge, Rates},
    incoming::{Cancelled, Served},
    limits::{
        HANDSHAKE_PATIENCE, LENGTH, MESSAGE_MAX, OUTPUT, QUEUE_WINDOWS, RECORD_MAX, STREAMS,
        WINDOWS,
    },
    noise::Cipher,
    opening::{Opened, Opening},
    outgoing::{Answered, Outgoing},
    pulse::Pulse,
    receive::Windows,
    send::Outbox,
    throttle::Throttle,
};

/// A connection to one peer: encryption, streams, priorities, credit, keepalive. It uses no socket and no clock.
pub struct Connection {
    dialer: bool,
    stage: Stage,
    /// Bytes of the preamble and the handshake, sent before any record.
    pending: BytesMut,
    asked: Outgoing,
    served: Served,
    outbox: Outbox,
    windows: Windows,
    /// Short frames about single streams. The number of open streams bounds them: each frame ends a stream, and no
    /// other begins in its place before these frames are written.
    notes: VecDeque<Note>,
    events: VecDeque<Told>,
}

enum Stage {
    Opening { opening: Box<Opening>, deadline: Instant },
    Open(Box<Session>),
    Ended(WireError),
}

struct Session {
    peer: NodeId,
    version: u8,
    encrypt: Half,
    open: Half,
    pulse: Pulse,
    gauge: Gauge,
    throttle: Throttle,
    /// At the dialer, the deadline for the peer's first record. Until then, it is unknown whether the peer accepts the
    /// secret.
    unproven: Option<Instant>,
}

enum Note {
    Cancel(u64),
    TooLong(u64),
}

/// An event, and the credit to return when it is taken.
struct Told {
    event: Event,
    credit: Option<(Priority, u32)>,
}

impl From<Event> for Told {
    fn from(event: Event) -> Self {
        Self { event, credit: None }
    }
}

impl Connection {
    /// The end that opened the TCP connection. `expected` is the peer's id, if known. `seed` must be secret and fresh,
    /// because the keys of the handshake derive from it.
    pub fn dial(identity: &Identity, expected: Option<NodeId>, seed: Seed, now: Now) -> Self {
        Self::new(identity, true, expected, seed, now)
    }

    /// The end that accepted the TCP connection; see [`Connection::dial`] for `seed`.
    pub fn accept(identity: &Identity, seed: Seed, now: Now) -> Self {
        Self::new(identity, false, None, seed, now)
    }

    fn new(
        identity: &Identity,
        dialer: bool,
        expected: Option<NodeId>,
        seed: Seed,
        now: Now,
    ) -> Self {
        let mut pending = BytesMut::new();
        let opening = Box::new(Opening::new(identity, dialer, expected, seed, &mut pending));
        Self {
            dialer,
            stage: Stage::Opening { opening, deadline: now.mono.after(HANDSHAKE_PATIENCE) },
            pending,
            asked: Outgoing::new(dialer),
            served: Served::new(),
            outbox: Outbox::new(dialer),
            windows: Windows::new(),
            notes: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    /// Handles bytes from the socket, in pieces of any size. Consumes all complete records and leaves the rest (less
    /// than one record, 16 KiB) in `input`, for the next bytes to be appended. After an error the connection has ended;
    /// take its last events.
    pub fn handle_input(&mut self, now: Now, input: &mut BytesMut) -> Result<(), WireError> {
        let taken = self.take_input(now, input);
        self.or_end(taken)
    }

    fn take_input(&mut self, now: Now, input: &mut BytesMut) -> Result<(), WireError> {
        if let Stage::Opening { opening, deadline } = &mut self.stage {
            let deadline = *deadline;
            match opening.handle_input(input, &mut self.pending)? {
                Some(opened) => self.open(now, opened, deadline),
                None => return Ok(()),
            }
        }
        while let Some(len) = record(input)? {
            let Stage::Open(session) = &mut self.stage else { break };
            let Session { open, pulse, .. } = &mut **session;
            let mut plain = open.open(&mut input[LENGTH..LENGTH + len])?;
            pulse.heard();
            if session.unproven.take().is_some() {
                let (peer, protocol) = (session.peer, session.version);
                self.events.push_back(Event::Established { peer, protocol }.into());
            }
            let mut last_piece = None;
            while !plain.is_empty() {
                let frame = frame::next(&mut plain)?;
                if let Frame::Begin { kind, stream, .. } | Frame::More { kind, stream, .. } = frame
                {
                    last_piece = Some((kind, stream));
                }
                self.handle_frame(now, frame)?;
            }
            let is_more_due = last_piece.is_some_and(|(kind, stream)| match kind {
                Kind::Request => self.served.is_arriving(stream),
                // A complete response has ended its request.
                Kind::Response => self.asked.find_priority(stream).is_some(),
            });
            if let Stage::Open(session) = &mut self.stage {
                session.gauge.note_record(now.mono, LENGTH + len, is_more_due);
            }
            input.advance(LENGTH + len);
        }
        match &self.stage {
            Stage::Ended(error) => Err(error.clone()),
            Stage::Opening { .. } | Stage::Open(_) => Ok(()),
        }
    }

    fn open(&mut self, now: Now, opened: Opened, deadline: Instant) {
        let Opened { peer, hello, version, encrypt, open } = opened;
        self.outbox.open(hello);
        let pulse = Pulse::new(now);
        if !self.dialer {
            self.events.push_back(Event::Established { peer, protocol: version }.into());
        }
        let unproven = self.dialer.then_some(deadline);
        let (gauge, throttle) = (Gauge::default(), Throttle::new(now.mono));
        let session = Session { peer, version, encrypt, open, pulse, gauge, throttle, unproven };
        self.stage = Stage::Open(Box::new(session));
    }

    fn handle_frame(&mut self, now: Now, frame: Frame<'_>) -> Result<(), WireError> {
        if let Some(priority) = self.find_priority(&frame) {
            self.asked.note_received(now, priority);
        }
        let Stage::Open(session) = &mut self.stage else { return Ok(()) };
        let answered = match frame {
            Frame::Begin { kind: Kind::Request, stream, priority, head, payload, data } => {
                let lengths = (head, payload);
                let windows = &mut self.windows;
                return self.served.request(self.dialer, stream, priority, lengths, data, windows);
            }
            Frame::Begin { kind: Kind::Response, stream, priority, head, payload, data } => {
                self.asked.response(stream, priority, (head, payload), data, &mut self.windows)?
            }
            Frame::More { data: [], .. } => return Err(WireError::Protocol("an empty frame")),
            Frame::More { kind: Kind::Request, stream, data } => {
                return self.served.more(stream, data);
            }
            Frame::More { kind: Kind::Response, stream, data } => self.asked.more(stream, data)?,
            Frame::Failed { stream, code } => self.asked.failed(stream, code)?,
            Frame::Cancel { stream } => return self.handle_cancel(stream),
            Frame::Credit { kind, priority, bytes } => {
                let taken = self.outbox.give(kind, priority, bytes);
                return taken.then_some(()).ok_or(WireError::Protocol("credit for nothing"));
            }
            Frame::Ping { token } => {
                session.pulse.ping(token);
                None
            }
            Frame::Pong { token } => {
                if let Some(rtt) = session.pulse.pong(now, token) {
                    session.throttle.end_round(now.mono, rtt);
                }
                None
            }
            Frame::Rate { bytes_per_second } => {
                session.gauge.note_report(now.mono, bytes_per_second);
                None
            }
            Frame::Unknown => None,
        };
        if let Some(Answered { stream, priority, result, charge }) = answered {
            self.outbox.end(priority);
            let event = Event::Response { stream, result };
            self.events.push_back(Told { event, credit: Some((priority, charge)) });
        }
        Ok(())
    }

    /// The class of the message to which a frame belongs.
    fn find_priority(&self, frame: &Frame<'_>) -> Option<Priority> {
        match frame {
            Frame::Begin { priority, .. } => Some(*priority),
            Frame::More { kind: Kind::Request, stream, .. } => self.served.find_priority(*stream),
            Frame::More { kind: Kind::Response, stream, .. } => self.asked.find_priority(*stream),
            Frame::Cancel { .. }
            | Frame::Failed { .. }
            | Frame::Credit { .. }
            | Frame::Ping { .. }
            | Frame::Pong { .. }
            | Frame::Rate { .. }
            | Frame::Unknown => None,
        }
    }

    fn handle_cancel(&mut self, stream: u64) -> Result<(), WireError> {
        match self.served.cancel(self.dialer, stream, &mut self.windows)? {
            Cancelled::Unseen => {}
            Cancelled::Handed => {
                self.events.push_back(Event::Cancelled { stream: StreamId(stream) }.into());
            }
            Cancelled::Answering(priority) => {
                self.outbox.take_back(Kind::Response, priority, stream);
            }
        }
        Ok(())
    }

    /// Appends encrypted records to `out`, up to 64 KiB. False if there is nothing to send now.
    pub fn poll_output(&mut self, now: Now, out: &mut BytesMut) -> bool {
        let before = out.len();
        out.extend_from_slice(&self.pending);
        self.pending = BytesMut::new();
        if self.dialer && self.unproven() {
            return out.len() > before;
        }
        let most = self.outbox.record(RECORD_MAX, LENGTH + TAG);
        while out.len() < before + OUTPUT {
            let start = out.len();
            out.extend_from_slice(&[0; LENGTH]);
            while self.write_frame(now, out, start, most) {}
            if out.len() == start + LENGTH {
                out.truncate(start);
                break;
            }
            let Stage::Open(session) = &mut self.stage else { break };
            session.encrypt.encrypt(out, start);
        }
        out.len() > before
    }

    fn unproven(&self) -> bool {
        !matches!(&self.stage, Stage::Open(session) if session.unproven.is_none())
    }

    /// Appends the most urgent frame to the record that begins at `start`, if it fits into `most` plain bytes. False if
    /// no frame was written.
    fn write_frame(&mut self, now: Now, out: &mut BytesMut, start: usize, most: usize) -> bool {
        let Stage::Open(session) = &mut self.stage else { return false };
        let plain = out.len() - start - LENGTH;
        let room = most.saturating_sub(plain);
        // The longest short frame, a credit, has a body of six bytes.
        if room < HEADER + 6 {
            return false;
        }
        if session.throttle.needs_round() {
            session.pulse.want_ping();
        }
        if let Some(token) = session.pulse.take_pong() {
            put_pong(out, token);
        } else if let Some(token) = session.pulse.take_ping(now) {
            put_ping(out, token);
        } else if let Some(rate) = session.gauge.take_report() {
            put_rate(out, rate);
        } else if let Some(note) = self.notes.pop_front() {
            match note {
                Note::Cancel(stream) => put_cancel(out, stream),
                Note::TooLong(stream) => {
                    put_failed(out, stream, FAILED_TOO_LONG);
                    self.served.answered(stream);
                }
            }
        } else if let Some((kind, priority, bytes)) = self.windows.credit() {
            put_credit(out, kind, priority, bytes);
        } else if let Some(written) =
            self.outbox.write(out, room, plain == 0, session.throttle.is_open())
        {
            session.throttle.note_sent(written.throttled);
            self.asked.note_sent(now, written.priority);
            if let Some(number) = written.began {
                self.asked.began(written.stream, number);
            }
            match written.kind {
                Kind::Request if written.ended => self.asked.sent(now, written.stream),
                Kind::Response if written.ended => self.served.answered(written.stream),
                Kind::Request | Kind::Response => {}
            }
        } else {
            return false;
        }
        true
    }

    /// Sends a request, which times out after `patience`. May be called before the connection is established.
    ///
    /// # Errors
    /// [`PeerError::Busy`] if too much is queued to this peer, [`PeerError::Unreachable`] if the connection has ended,
    /// [`PeerError::Malformed`] if the message is longer than [`MESSAGE_MAX`].
    pub fn request(
        &mut self,
        now: Now,
        priority: Priority,
        message: Message,
        patience: impl Into<Patience>,
    ) -> Result<StreamId, PeerError> {
        if matches!(self.stage, Stage::Ended(_)) {
            return Err(PeerError::Unreachable);
        }
        if message.len() > MESSAGE_MAX {
            return Err(PeerError::Malformed);
        }
        let streams = QUEUE_WINDOWS * usize::from(STREAMS[priority as usize]);
        let bytes = QUEUE_WINDOWS * WINDOWS[priority as usize] as usize;
        let unsent = self.outbox.unsent(Kind::Request, priority);
        // A single message may be longer than the queue.
        if self.asked.count(priority) >= streams || (unsent > 0 && unsent + message.len() > bytes) {
            return Err(PeerError::Busy);
        }
        let stream = self.asked.begin(now, priority, patience.into(), !message.payload.is_empty());
        self.outbox.push(Kind::Request, stream, priority, message);
        Ok(StreamId(stream))
    }

    /// Responds to a request of the peer. Ignored if the peer has cancelled it or the connection has ended. A response
    /// longer than [`MESSAGE_MAX`] makes the peer's request fail with [`PeerError::Malformed`].
    pub fn respond(&mut self, _now: Now, stream: StreamId, message: Message) {
        let Some(priority) = self.served.respond(stream.0, &mut self.windows) else { return };
        if message.len() > MESSAGE_MAX {
            self.notes.push_back(Note::TooLong(stream.0));
        } else {
            self.outbox.push(Kind::Response, stream.0, priority, message);
        }
    }

    /// Cancels a request of this end: no event will follow for it.
    pub fn cancel(&mut self, _now: Now, stream: StreamId) {
        if self.give_up(stream.0) {
            return;
        }
        // Its result may be in the queue of events.
        let of = |told: &Told| matches!(&told.event, Event::Response { stream: of, .. } if *of == stream);
        let told = self.events.iter().position(of).and_then(|at| self.events.remove(at));
        if let Some((priority, charge)) = told.and_then(|told| told.credit) {
            self.windows.give_back(Kind::Response, priority, charge);
        }
    }

    /// Ends a request of this end that has no result yet; false if there is none.
    fn give_up(&mut self, stream: u64) -> bool {
        let Some((priority, number)) = self.asked.end(stream, &mut self.windows) else {
            return false;
        };
        self.outbox.take_back(Kind::Request, priority, stream);
        if let Some(number) = number {
            self.outbox.end(priority);
            self.notes.push_back(Note::Cancel(number));
        }
        true
    }

    /// The next event, if any. Call it after every other call that changes the connection, [`Connection::poll_output`]
    /// included: the peer's requests wait while their class has a window of unsent responses.
    #[must_use]
    pub fn poll_event(&mut self) -> Option<Event> {
        if let Some(Told { event, credit }) = self.events.pop_front() {
            if let Some((priority, charge)) = credit {
                self.windows.give_back(Kind::Response, priority, charge);
            }
            return Some(event);
        }
        let outbox = &self.outbox;
        let may = |priority: Priority| {
            outbox.unsent(Kind::Response, priority) < WINDOWS[priority as usize] as usize
        };
        let (stream, priority, message) = self.served.next(may)?;
        Some(Event::Request { stream, priority, message })
    }

    /// Schedules pings and times out requests. After an error the connection has ended; take its last events.
    pub fn handle_timeout(&mut self, now: Now) -> Result<(), WireError> {
        while let Some(stream) = self.asked.find_overdue(now) {
            self.give_up(stream);
            let result = Err(PeerError::TimedOut);
            self.events.push_back(Event::Response { stream: StreamId(stream), result }.into());
        }
        let alive = match &mut self.stage {
            Stage::Opening { deadline, .. } if now.mono >= *deadline => {
                Err(WireError::HandshakeTimedOut)
            }
            Stage::Opening { .. } => Ok(()),
            Stage::Open(session) => match session.unproven {
                Some(deadline) if now.mono >= deadline => Err(WireError::HandshakeTimedOut),
                Some(_) => Ok(()),
                None => session.pulse.handle_timeout(now),
            },
            Stage::Ended(error) => Err(error.clone()),
        };
        self.or_end(alive)
    }

    /// The next deadline for [`Connection::handle_timeout`], and its reason. `None` once the connection has ended.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(Instant, Reason)> {
        let own = match &self.stage {
            Stage::Opening { deadline, .. } => (*deadline, Reason("handshake")),
            Stage::Open(session) => match session.unproven {
                Some(deadline) => (deadline, Reason("handshake")),
                None => session.pulse.poll_timeout(),
            },
            Stage::Ended(_) => return None,
        };
        match self.asked.first_deadline() {
            Some((deadline, _)) if deadline < own.0 => Some((deadline, Reason("patience"))),
            _ => Some(own),
        }
    }

    /// Ends the connection, after the socket has closed or when the node no longer needs it. Open requests fail with
    /// [`PeerError::Unreachable`], by events that can still be taken. Returns the earlier error, or the error
    /// for a closed socket in this state.
    pub fn close(&mut self) -> WireError {
        let error = match &self.stage {
            Stage::Ended(error) => return error.clone(),
            Stage::Open(session) if session.unproven.is_some() => WireError::Refused,
            Stage::Open(_) | Stage::Opening { .. } => WireError::Closed,
        };
        self.end(error.clone());
        error
    }

    fn or_end(&mut self, result: Result<(), WireError>) -> Result<(), WireError> {
        if let Err(error) = &result
            && !matches!(self.stage, Stage::Ended(_))
        {
            self.end(error.clone());
        }
        result
    }

    fn end(&mut self, error: WireError) {
        self.stage = Stage::Ended(error);
        self.pending.clear();
        self.notes.clear();
        self.outbox = Outbox::new(self.dialer);
        for stream in self.asked.drain() {
            let result = Err(PeerError::Unreachable);
            self.events.push_back(Event::Response { stream: StreamId(stream), result }.into());
        }
        for stream in self.served.drain() {
            self.events.push_back(Event::Cancelled { stream }.into());
        }
    }

    /// When a frame of a class with blocks was last sent or received.
    pub fn last_progress(&self) -> Instant {
        self.asked.last_progress()
    }

    /// The smoothed round-trip time, once measured.
    pub fn rtt(&self) -> Option<Duration> {
        self.session().and_then(|session| session.pulse.rtt())
    }

    pub fn rates(&self) -> Rates {
        self.session().map(|session| session.gauge.rates).unwrap_or_default()
    }

    /// The peer's id, once it is authenticated.
    pub fn peer(&self) -> Option<NodeId> {
        self.session().map(|session| session.peer)
    }

    /// The negotiated protocol version and cipher.
    pub fn agreed(&self) -> Option<(u8, Cipher)> {
        self.session().map(|session| (session.version, session.encrypt.cipher()))
    }

    fn session(&self) -> Option<&Session> {
        match &self.stage {
            Stage::Open(session) if session.unproven.is_none() => Some(session),
            Stage::Open(_) | Stage::Opening { .. } | Stage::Ended(_) => None,
        }
    }

    /// The bytes that this connection uses in memory: its own, its tables' and its messages'. Shared memory (the parts
    /// of own messages) is counted in full.
    pub fn footprint(&self) -> usize {
        let stage = match &self.stage {
            Stage::Opening { .. } => size_of::<Opening>() + Opening::HANDSHAKE,
            Stage::Open(_) => size_of::<Session>(),
            Stage::Ended(_) => 0,
        };
        let told = |told: &Told| match &told.event {
            Event::Response { result: Ok(message), .. } => message.len(),
            Event::Response { .. }
            | Event::Request { .. }
            | Event::Established { .. }
            | Event::Cancelled { .. } => 0,
        };
        size_of::<Self>()
            + stage
            + self.pending.capacity()
            + self.asked.footprint()
            + self.served.footprint()
            + self.outbox.footprint()
            + self.notes.capacity() * size_of::<Note>()
            + self.events.capacity() * size_of::<Told>()
            + self.events.iter().map(told).sum::<usize>()
    }

    /// For tests that violate the protocol.
    #[cfg(any(test, feature = "fuzz"))]
    pub(super) fn into_seal(self) -> Half {
        match self.stage {
            Stage::Open(session) => session.encrypt,
            Stage::Opening { .. } | Stage::Ended(_) => panic!("not established"),
        }
    }
}

/// The length of the first record in `input`, without its length field; `None` if the record is incomplete.
fn record(input: &[u8]) -> Result<Option<usize>, WireError> {
    let [high, low, ..] = input else { return Ok(None) };
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    if !(TAG + HEADER..=RECORD_MAX - LENGTH).contains(&len) {
        return Err(WireError::Protocol("a record of a length there is not"));
    }
    Ok((input.len() >= LENGTH + len).then_some(len))
}

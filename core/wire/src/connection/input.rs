//! Bytes from the peer: the end of the handshake, records, and their frames.

use bytes::{Buf, BytesMut};
use mews_base::time::{Instant, Now};

use super::{Connection, ConnectionState, QueuedEvent, Session};
use crate::{
    Event, Priority, StreamId, WireError,
    cipher::TAG_LEN,
    frame::{self, FRAME_HEADER_LEN, Frame, MessageKind},
    handshake::HandshakeResult,
    incoming::CancelOutcome,
    keepalive::Keepalive,
    limits::{LENGTH_FIELD_LEN, RECORD_MAX},
    outgoing::CompletedRequest,
    rate_meter::RateMeter,
    throttle::Throttle,
};

impl Connection {
    /// Handles bytes from the socket, in pieces of any size. Consumes all complete records and
    /// leaves the rest (less than one record, 16 KiB) in `input`, for the next bytes to be
    /// appended. After an error the connection has ended; take its last events.
    pub fn handle_input(&mut self, now: Now, input: &mut BytesMut) -> Result<(), WireError> {
        let taken = self.process_input(now, input);
        self.end_on_error(taken)
    }

    fn process_input(&mut self, now: Now, input: &mut BytesMut) -> Result<(), WireError> {
        if let ConnectionState::Handshaking { opening, deadline } = &mut self.state {
            let deadline = *deadline;
            match opening.handle_input(input, &mut self.handshake_output)? {
                Some(opened) => self.start_session(now, opened, deadline),
                None => return Ok(()),
            }
        }
        while let Some(len) = peek_record_len(input)? {
            let ConnectionState::Open(session) = &mut self.state else { break };
            let Session { decrypt, keepalive, .. } = &mut **session;
            let mut plain =
                decrypt.decrypt(&mut input[LENGTH_FIELD_LEN..LENGTH_FIELD_LEN + len])?;
            keepalive.mark_alive();
            if session.auth_deadline.take().is_some() {
                let peer = session.peer;
                let protocol = session.version;
                self.events.push_back(Event::Established { peer, protocol }.into());
            }
            let mut last_piece = None;
            while !plain.is_empty() {
                let frame = frame::decode_frame(&mut plain)?;
                if let Frame::Begin { kind, stream, .. }
                | Frame::Continuation { kind, stream, .. } = frame
                {
                    last_piece = Some((kind, stream));
                }
                self.handle_frame(now, frame)?;
            }
            let incomplete = last_piece.and_then(|(kind, stream)| match kind {
                MessageKind::Request => self
                    .incoming
                    .find_priority(stream)
                    .filter(|_| self.incoming.is_arriving(stream)),
                // A complete response has ended its request.
                MessageKind::Response => self.outgoing.find_priority(stream),
            });
            if let ConnectionState::Open(session) = &mut self.state {
                session.rate_meter.record_arrival(now.mono, LENGTH_FIELD_LEN + len, incomplete);
            }
            input.advance(LENGTH_FIELD_LEN + len);
        }
        match &self.state {
            ConnectionState::Ended(error) => Err(error.clone()),
            ConnectionState::Handshaking { .. } | ConnectionState::Open(_) => Ok(()),
        }
    }

    fn start_session(&mut self, now: Now, opened: HandshakeResult, deadline: Instant) {
        let HandshakeResult { peer, hello, preferred_secret, version, encrypt, decrypt } = opened;
        self.outbox.set_peer_limits(hello);
        let keepalive = Keepalive::new(now);
        if !self.is_dialer {
            self.events.push_back(Event::Established { peer, protocol: version }.into());
        }
        let auth_deadline = self.is_dialer.then_some(deadline);
        let rate_meter = RateMeter::default();
        let throttle = Throttle::new();
        let session = Session {
            peer,
            preferred_secret,
            version,
            encrypt,
            decrypt,
            keepalive,
            rate_meter,
            throttle,
            resume_at: None,
            auth_deadline,
        };
        self.state = ConnectionState::Open(Box::new(session));
    }

    fn handle_frame(&mut self, now: Now, frame: Frame<'_>) -> Result<(), WireError> {
        if let Some(priority) = self.find_priority(&frame) {
            self.outgoing.record_frame_received(now, priority);
        }
        let ConnectionState::Open(session) = &mut self.state else { return Ok(()) };
        let response = match frame {
            Frame::Begin { kind: MessageKind::Request, stream, priority, head, payload, data } => {
                let lengths = (head, payload);
                let windows = &mut self.windows;
                return self.incoming.handle_first_frame(
                    self.is_dialer,
                    stream,
                    priority,
                    lengths,
                    data,
                    windows,
                );
            }
            Frame::Begin { kind: MessageKind::Response, stream, priority, head, payload, data } => {
                let lengths = (head, payload);
                let windows = &mut self.windows;
                self.outgoing.handle_first_frame(stream, priority, lengths, data, windows)?
            }
            Frame::Continuation { data: [], .. } => {
                return Err(WireError::Protocol("an empty frame"));
            }
            Frame::Continuation { kind: MessageKind::Request, stream, data } => {
                return self.incoming.handle_continuation(stream, data);
            }
            Frame::Continuation { kind: MessageKind::Response, stream, data } => {
                self.outgoing.handle_continuation(stream, data)?
            }
            Frame::Failed { stream, code } => self.outgoing.handle_failure(stream, code)?,
            Frame::Cancel { stream } => return self.handle_cancel(stream),
            Frame::Credit { kind, priority, bytes } => {
                let is_valid = self.outbox.add_credit(kind, priority, bytes);
                return is_valid.ok_or(WireError::Protocol("credit for nothing"));
            }
            Frame::Ping { token } => {
                session.keepalive.handle_ping(now, token);
                None
            }
            Frame::Pong { token, arrived_at } => {
                if let Some(echo) = session.keepalive.handle_pong(now, token, arrived_at) {
                    session.throttle.handle_echo(now.mono, echo);
                    // Measure the line before uploads fill it.
                    if session.throttle.needs_samples() {
                        session.keepalive.schedule_ping();
                    }
                }
                None
            }
            Frame::Rate { bytes_per_second } => {
                session.rate_meter.handle_report(now.mono, bytes_per_second);
                // Frames that the kernel took long ago are still arriving.
                self.outgoing.record_frame_sent(now, crate::Priority::Bulk);
                None
            }
            Frame::Unknown => None,
        };
        if let Some(CompletedRequest { stream, priority, result, charge }) = response {
            self.outbox.end_stream(priority);
            let event = Event::Response { stream, result };
            self.events.push_back(QueuedEvent { event, credit: Some((priority, charge)) });
        }
        Ok(())
    }

    /// The class of the message to which a frame belongs.
    fn find_priority(&self, frame: &Frame<'_>) -> Option<Priority> {
        match frame {
            Frame::Begin { priority, .. } => Some(*priority),
            Frame::Continuation { kind: MessageKind::Request, stream, .. } => {
                self.incoming.find_priority(*stream)
            }
            Frame::Continuation { kind: MessageKind::Response, stream, .. } => {
                self.outgoing.find_priority(*stream)
            }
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
        match self.incoming.cancel(self.is_dialer, stream, &mut self.windows)? {
            CancelOutcome::NoAction => {}
            CancelOutcome::InProgress => {
                self.events.push_back(Event::Cancelled { stream: StreamId(stream) }.into());
            }
            CancelOutcome::Responding(priority) => {
                self.outbox.remove_message(MessageKind::Response, priority, stream);
            }
        }
        Ok(())
    }
}

/// The length of the first record in `input`, without its length field; `None` if the record is
/// incomplete.
fn peek_record_len(input: &[u8]) -> Result<Option<usize>, WireError> {
    let [high, low, ..] = input else { return Ok(None) };
    let len = usize::from(u16::from_be_bytes([*high, *low]));
    if !(TAG_LEN + FRAME_HEADER_LEN..=RECORD_MAX - LENGTH_FIELD_LEN).contains(&len) {
        return Err(WireError::Protocol("a record of a length there is not"));
    }
    Ok((input.len() >= LENGTH_FIELD_LEN + len).then_some(len))
}

//! Tests of the memory that a peer can make this end use.

use std::assert_matches;

use super::*;
use crate::{
    cipher::{RecordCipher, TAG_LEN},
    frame::{self, MessageKind, put_begin, put_continuation},
    limits::{MESSAGE_MAX, RECORD_MAX, STREAMS_MAX, WINDOW_BYTES},
    receive::ReceiveWindows,
    send::Outbox,
};

#[test]
fn receive_window_admits_its_size_or_one_oversized_message() {
    let mut windows = ReceiveWindows::new();
    for priority in Priority::ALL {
        for kind in MessageKind::ALL {
            let window = WINDOW_BYTES[priority as usize];
            let charge = windows.charge(kind, priority, MESSAGE_MAX).expect("it goes alone");
            assert_eq!(charge, window);
            assert!(windows.charge(kind, priority, 1).is_err(), "{kind:?} {priority:?}");
            windows.release(kind, priority, charge);
            assert!(windows.charge(kind, priority, 1).is_err(), "the peer is not yet told");
            assert_eq!(windows.take_credit_update(), Some((kind, priority, window)));
            let half = windows.charge(kind, priority, window as usize / 2).expect("room again");
            windows.charge(kind, priority, window as usize / 2).expect("room again");
            assert!(windows.charge(kind, priority, 1).is_err());
            windows.release(kind, priority, half);
            assert!(windows.take_credit_update().is_some());
        }
    }
    let all = WINDOW_BYTES.iter().sum::<u32>();
    assert_eq!(windows.held(), all, "half of all windows, twice");
    assert_eq!(all, 37 << 20, "as the table in the room's documentation says");
}

#[test]
fn unread_responses_apply_backpressure_to_requests() {
    let mut pair = ConnectionPair::established();
    let block = new_message(b"", 1 << 20);
    let mut held = 0;
    // The peer keeps sending requests and reads nothing.
    for _ in 0..200 {
        let asked = pair.dialer.request(pair.now, Priority::Bulk, new_message(b"", 10), TIMEOUT);
        assert!(asked.is_ok() || held > 0);
        pair.dialer.poll_output(pair.now, &mut pair.to_acceptor);
        pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("within the rules");
        if let Some(Event::Request { stream, .. }) = pair.acceptor.poll_event() {
            pair.acceptor.respond(pair.now, stream, block.clone());
            held += block.len();
        }
    }
    assert_eq!(held, WINDOW_BYTES[2] as usize, "one window and not a byte more");
    assert_eq!(pair.echo_requests().len(), 2 * usize::from(STREAMS_MAX[2]), "and then all goes on");
}

#[test]
fn block_is_sent_in_bounded_chunks_without_waiting_for_the_peer() {
    let mut pair = ConnectionPair::established();
    pair.request(Priority::Bulk, new_message(b"", 8 << 20));
    let mut chunks = 0;
    while pair.dialer.poll_output(pair.now, &mut pair.to_acceptor) {
        assert!(pair.to_acceptor.len() <= (64 << 10) + RECORD_MAX);
        pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
        assert!(pair.to_acceptor.len() < RECORD_MAX, "whole records are consumed");
        chunks += 1;
    }
    assert!(chunks > 100);
    assert_matches!(pair.acceptor.poll_event(), Some(Event::Request { .. }), "all of it is there");
}

/// A malicious peer that knows the secret: it encrypts arbitrary frames.
pub(super) struct MaliciousPeer {
    pub victim: Connection,
    encrypt: RecordCipher,
    pub now: Now,
}

impl MaliciousPeer {
    pub fn new() -> Self {
        let pair = ConnectionPair::established();
        let dialer = pair.dialer;
        let victim = pair.acceptor;
        let now = pair.now;
        Self { victim, encrypt: dialer.into_send_cipher(), now }
    }

    /// Sends one record of `frames`.
    pub fn send(&mut self, frames: &[u8]) -> Result<(), WireError> {
        let mut record = BytesMut::from(&[0, 0][..]);
        record.extend_from_slice(frames);
        self.encrypt.encrypt(&mut record, 0);
        self.victim.handle_input(self.now, &mut record)
    }
}

fn begin_frame(stream: u64, priority: Priority, payload: u32, data: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    put_begin(&mut out, MessageKind::Request, stream, priority, (0, payload), data.len());
    out.extend_from_slice(data);
    out
}

fn more_frame(kind: MessageKind, stream: u64, data: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    put_continuation(&mut out, kind, stream, data.len());
    out.extend_from_slice(data);
    out
}

#[test]
fn every_protocol_violation_ends_the_connection() {
    let bulk = Priority::Bulk;
    let one = begin_frame(5, bulk, 10, b"x");
    let mut response = BytesMut::new();
    put_begin(&mut response, MessageKind::Response, 2, bulk, (0, 0), 0);
    let mut credit = BytesMut::new();
    frame::put_credit(&mut credit, MessageKind::Request, bulk, 1);
    let mut class = begin_frame(5, bulk, 0, b"");
    class[11] = 4;
    let cases: Vec<(&str, Vec<BytesMut>)> = vec![
        ("longer than it said", vec![one.clone(), more_frame(MessageKind::Request, 5, &[0; 10])]),
        ("longer than it said at once", vec![begin_frame(5, bulk, 1, b"xx")]),
        ("a stream twice", vec![one.clone(), one.clone()]),
        ("numbers that go down", vec![one.clone(), begin_frame(3, bulk, 0, b"")]),
        ("our own numbers", vec![begin_frame(4, bulk, 0, b"")]),
        ("more for nothing", vec![more_frame(MessageKind::Request, 7, b"x")]),
        ("an empty frame", vec![one.clone(), more_frame(MessageKind::Request, 5, b"")]),
        ("longer than any", vec![begin_frame(5, bulk, u32::MAX, b"")]),
        ("a response to nothing", vec![response]),
        ("more of a response to nothing", vec![more_frame(MessageKind::Response, 2, b"x")]),
        ("credit for nothing", vec![credit]),
        ("a class there is not", vec![class]),
        ("a cut frame", vec![one[..8].into()]),
        (
            "over the window",
            vec![begin_frame(5, bulk, WINDOW_BYTES[2], b""), begin_frame(7, bulk, 1, b"")],
        ),
    ];
    for (what, records) in cases {
        let mut peer = MaliciousPeer::new();
        let (last, before) = records.split_last().expect("each has one");
        for record in before {
            assert_eq!(peer.send(record), Ok(()), "{what}");
        }
        let ended = peer.send(last);
        assert_matches!(ended, Err(WireError::Protocol(_)), "{what}: {ended:?}");
        assert_eq!(peer.victim.poll_event(), None, "{what}");
        assert_eq!(peer.send(&one), ended, "{what}: it stays ended");
    }
}

#[test]
fn exceeding_the_stream_limit_is_a_protocol_error() {
    for priority in Priority::ALL {
        let mut peer = MaliciousPeer::new();
        let most = u64::from(STREAMS_MAX[priority as usize]);
        for stream in 0..most {
            assert_eq!(peer.send(&begin_frame(2 * stream + 1, priority, 1, b"")), Ok(()));
        }
        let ended = peer.send(&begin_frame(2 * most + 1, priority, 1, b""));
        assert_matches!(ended, Err(WireError::Protocol(_)), "{priority:?}");
    }
}

#[test]
fn records_with_an_invalid_length_are_rejected() {
    let mut peer = MaliciousPeer::new();
    let len = u16::try_from(RECORD_MAX - 1).expect("small");
    let mut record = BytesMut::from(&len.to_be_bytes()[..]);
    let ended = peer.victim.handle_input(peer.now, &mut record);
    assert_matches!(ended, Err(WireError::Protocol(_)));
    let mut peer = MaliciousPeer::new();
    let mut short = BytesMut::from(&(TAG_LEN as u16).to_be_bytes()[..]);
    assert!(peer.victim.handle_input(peer.now, &mut short).is_err());
}

#[test]
fn ping_flood_gets_one_pong_per_record() {
    let mut peer = MaliciousPeer::new();
    let mut out = BytesMut::new();
    peer.victim.poll_output(peer.now, &mut out);
    let mut pings = BytesMut::new();
    for token in 0..1000 {
        frame::put_ping(&mut pings, token);
    }
    peer.send(&pings).expect("pinging is allowed");
    out.clear();
    peer.victim.poll_output(peer.now, &mut out);
    assert!(out.len() < 100, "{} bytes for a record of pings", out.len());
}

#[test]
fn idle_connection_uses_less_than_8_kib() {
    // Most of it is the keys of both directions. Buffers and tables are empty.
    let pair = ConnectionPair::established();
    assert!(pair.dialer.memory_bytes() < 8 << 10, "{} bytes", pair.dialer.memory_bytes());
}

#[test]
fn outbox_sends_nothing_before_the_handshake() {
    let mut outbox = Outbox::new(true);
    outbox.push(MessageKind::Request, 1, Priority::Control, new_message(b"early", 0));
    let pieces = crate::TrafficShare::default().find_pieces(Instant(0), Ok(RECORD_MAX));
    assert_eq!(outbox.write_frame(&mut BytesMut::new(), RECORD_MAX, true, pieces), None);
}

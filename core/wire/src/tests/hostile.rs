//! Fuzzing with arbitrary input: no panic, no endless loop, and no more memory than the bounds
//! allow.

use std::collections::BTreeSet;

use mews_golden::search;
use proptest::{collection::vec, prelude::*};

use super::{bounds::MaliciousPeer, *};
use crate::{
    frame::{
        MessageKind, put_begin, put_cancel, put_continuation, put_credit, put_failed, put_ping,
        put_pong,
    },
    limits::RECORD_MAX,
};

/// A well-formed frame, often with valid contents.
fn any_frame() -> impl Strategy<Value = Vec<u8>> {
    let stream = prop_oneof![0..12u64, any::<u64>()];
    let size = prop_oneof![0..3000u32, Just(4 << 20), any::<u32>()];
    (0..9u8, stream, 0..4usize, any::<bool>(), size.clone(), size, vec(any::<u8>(), 0..600))
        .prop_map(|(code, stream, class, request, head, payload, data)| {
            let kind = if request { MessageKind::Request } else { MessageKind::Response };
            let priority = Priority::ALL[class];
            let mut out = BytesMut::new();
            match code {
                0..3 => {
                    put_begin(&mut out, kind, stream, priority, (head, payload), data.len());
                    out.extend_from_slice(&data);
                }
                3 => {
                    put_continuation(&mut out, kind, stream, data.len());
                    out.extend_from_slice(&data);
                }
                4 => put_cancel(&mut out, stream),
                5 => put_failed(&mut out, stream, data.first().copied().unwrap_or(1)),
                6 => put_credit(&mut out, kind, priority, head),
                7 => put_ping(&mut out, stream),
                _ => put_pong(&mut out, stream, Instant(stream.wrapping_neg())),
            }
            out.to_vec()
        })
}

/// An action of this end meanwhile.
#[derive(Clone, Debug)]
enum FuzzStep {
    Frames(Vec<u8>),
    Request(usize, usize),
    Respond(usize),
    Cancel(usize),
    Output,
    Sleep(u64),
}

fn any_step() -> impl Strategy<Value = FuzzStep> {
    prop_oneof![
        6 => vec(any_frame(), 1..6).prop_map(|frames| FuzzStep::Frames(frames.concat())),
        2 => vec(any::<u8>(), 1..100).prop_map(FuzzStep::Frames),
        2 => (0..4usize, 0..70_000usize).prop_map(|(class, size)| FuzzStep::Request(class, size)),
        2 => (0..70_000usize).prop_map(FuzzStep::Respond),
        1 => (0..20usize).prop_map(FuzzStep::Cancel),
        3 => Just(FuzzStep::Output),
        1 => (0..20_000u64).prop_map(FuzzStep::Sleep),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(search::size(32, 256))
    })]

    #[test]
    fn arbitrary_frames_from_an_authenticated_peer_keep_invariants(steps in vec(any_step(), 1..60)) {
        let mut peer = MaliciousPeer::new();
        let mut asked = Vec::new();
        let mut served = Vec::new();
        let mut handed = BTreeSet::new();
        let mut out = BytesMut::new();
        for step in steps {
            match step {
                FuzzStep::Frames(frames) if frames.len() < RECORD_MAX - 18 => {
                    let _ended = peer.send(&frames);
                }
                FuzzStep::Frames(_) => {}
                FuzzStep::Request(class, size) => {
                    let message = new_message(b"", size);
                    let wait = Duration::from_secs(20);
                    let stream = peer.victim.request(peer.now, Priority::ALL[class], message, wait);
                    asked.extend(stream.ok());
                }
                FuzzStep::Respond(size) => {
                    if let Some(stream) = served.pop() {
                        peer.victim.respond(peer.now, stream, new_message(b"", size));
                    }
                }
                FuzzStep::Cancel(at) => {
                    if at < asked.len() {
                        peer.victim.cancel(peer.now, asked.swap_remove(at));
                    }
                }
                FuzzStep::Output => {
                    out.clear();
                    let more = peer.victim.poll_output(peer.now, &mut out);
                    prop_assert_eq!(more, !out.is_empty());
                    prop_assert!(out.len() <= (64 << 10) + RECORD_MAX);
                }
                FuzzStep::Sleep(millis) => {
                    peer.now.mono = peer.now.mono.after(Duration::from_millis(millis));
                    let _ended = peer.victim.handle_timeout(peer.now);
                }
            }
            for _ in 0..10_000 {
                match peer.victim.poll_event() {
                    Some(Event::Request { stream, .. }) => {
                        prop_assert!(handed.insert(stream), "handed out twice");
                        served.push(stream);
                    }
                    Some(Event::Response { stream, .. }) => {
                        prop_assert!(asked.contains(&stream), "a second result");
                        asked.retain(|of| *of != stream);
                    }
                    Some(Event::Cancelled { stream }) => {
                        prop_assert!(handed.contains(&stream), "nobody was at it");
                        served.retain(|of| *of != stream);
                    }
                    Some(Event::Established { .. }) => prop_assert!(false, "established twice"),
                    None => break,
                }
            }
            prop_assert!(peer.victim.memory_bytes() < 80 << 20, "{}", peer.victim.memory_bytes());
        }
        peer.victim.close();
        let last = std::iter::from_fn(|| peer.victim.poll_event());
        let last = last.filter(|event| matches!(event, Event::Response { .. })).count();
        prop_assert_eq!(last, asked.len(), "exactly one result for each request");
    }

    #[test]
    fn arbitrary_bytes_never_establish_a_session(
        bytes in vec(any::<u8>(), 0..2000),
        greeting in any::<bool>(),
        cuts in vec(1..300usize, 0..20),
        dialled in any::<bool>(),
    ) {
        let pair = ConnectionPair::new(&identity_of(1), &identity_of(2), None);
        let mut end = if dialled { pair.dialer } else { pair.acceptor };
        let mut all = if greeting { b"MEWS\x01\x01\x03\x00".to_vec() } else { Vec::new() };
        all.extend(bytes);
        let mut input = BytesMut::new();
        let mut cuts = cuts.into_iter();
        let mut rest = &all[..];
        while !rest.is_empty() {
            let (now, later) = rest.split_at(cuts.next().unwrap_or(rest.len()).min(rest.len()));
            input.extend_from_slice(now);
            rest = later;
            if end.handle_input(pair.now, &mut input).is_err() {
                break;
            }
            end.poll_output(pair.now, &mut BytesMut::new());
        }
        prop_assert_eq!(end.peer(), None);
        prop_assert_eq!(end.poll_event(), None);
        prop_assert!(end.memory_bytes() < 16 << 10);
    }

    #[test]
    fn tampered_records_never_deliver_forged_or_duplicate_messages(
        sizes in vec(0..40_000usize, 1..8),
        at in any::<prop::sample::Index>(),
        change in 0..5u8,
        cut in 1..5000usize,
    ) {
        let mut pair = ConnectionPair::established();
        let asked = sizes.iter().map(|size| new_message(b"", *size)).collect::<Vec<_>>();
        for message in &asked {
            pair.request(Priority::Request, message.clone());
        }
        let mut sent = BytesMut::new();
        while pair.dialer.poll_output(pair.now, &mut sent) {}
        let mut bytes = sent.to_vec();
        let at = at.index(bytes.len());
        match change {
            0 => bytes[at] ^= 1 << (cut % 8),
            1 => bytes.truncate(at),
            2 => { bytes.remove(at); }
            3 => {
                // Replay a part of the bytes.
                let again = bytes[at..].to_vec();
                bytes.extend(again);
            }
            _ => bytes.rotate_left(at),
        }
        let mut input = BytesMut::new();
        for piece in bytes.chunks(cut) {
            input.extend_from_slice(piece);
            if pair.acceptor.handle_input(pair.now, &mut input).is_err() {
                break;
            }
        }
        // Each message that arrives was sent, and none arrives twice. Small ones may overtake
        // others.
        let mut left = asked.clone();
        while let Some(event) = pair.acceptor.poll_event() {
            if let Event::Request { message, .. } = event {
                let found = left.iter().position(|of| *of == message);
                prop_assert!(found.is_some(), "a message nobody sent");
                found.map(|found| left.remove(found));
            }
        }
    }

    #[test]
    fn messages_arrive_exactly_once_however_bytes_are_split(
        sizes in vec((0..4usize, prop_oneof![0..200usize, 0..60_000usize]), 1..40),
        cuts in vec(1..40_000usize, 1..50),
    ) {
        let mut pair = ConnectionPair::established();
        let mut expected = Vec::new();
        for (at, (class, size)) in sizes.iter().enumerate() {
            let message = new_message(&at.to_be_bytes(), *size);
            let asked = pair.dialer.request(pair.now, Priority::ALL[*class], message.clone(), TIMEOUT);
            if let Ok(stream) = asked {
                expected.push((stream, Ok(message)));
            }
        }
        let mut cuts = cuts.iter().cycle();
        let mut wire = BytesMut::new();
        let mut back = BytesMut::new();
        let mut got = Vec::new();
        loop {
            let moved = pair.dialer.poll_output(pair.now, &mut wire)
                | pair.acceptor.poll_output(pair.now, &mut back);
            while !wire.is_empty() || !back.is_empty() {
                let cut = *cuts.next().expect("endless");
                let piece = wire.split_to(cut.min(wire.len()));
                pair.to_acceptor.extend_from_slice(&piece);
                let piece = back.split_to(cut.min(back.len()));
                pair.to_dialer.extend_from_slice(&piece);
                pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
                pair.dialer.handle_input(pair.now, &mut pair.to_dialer).expect("honest");
            }
            let mut busy = moved;
            while let Some(event) = pair.acceptor.poll_event() {
                if let Event::Request { stream, message, .. } = event {
                    pair.acceptor.respond(pair.now, stream, message);
                    busy = true;
                }
            }
            while let Some(event) = pair.dialer.poll_event() {
                if let Event::Response { stream, result } = event {
                    got.push((stream, result));
                    busy = true;
                }
            }
            if !busy {
                break;
            }
        }
        got.sort_by_key(|(stream, _)| *stream);
        prop_assert_eq!(got, expected);
    }
}

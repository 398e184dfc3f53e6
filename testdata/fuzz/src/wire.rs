//! Frames from a peer that knows the secret. Memory stays bounded, and each own request gets
//! exactly one result.
//!
//! The input is a list of steps: a byte for the action, a byte for a size, and for a record so many
//! bytes of frames.

use std::{collections::BTreeSet, time::Duration};

use bytes::BytesMut;
use mews_core::time::Now;
use mews_wire::{Event, Message, Priority, fuzz::FuzzPeer};

const FOOTPRINT_MAX: usize = 80 << 20;

pub fn check_input(mut input: &[u8]) {
    let mut now = Now::default();
    let mut insider = FuzzPeer::connect(now).expect("an honest handshake");
    let mut own_requests = BTreeSet::new();
    let mut peer_requests = BTreeSet::new();
    while let [action, size, rest @ ..] = input {
        input = rest;
        let size = usize::from(*size);
        let make_message =
            || Message { payload: vec![0; size * size].into(), ..Message::default() };
        let victim = &mut insider.victim;
        match action % 8 {
            0 => {
                let timeout = Duration::from_secs(20);
                own_requests.extend(
                    victim.request(now, Priority::ALL[size % 4], make_message(), timeout).ok(),
                );
            }
            1 => peer_requests
                .pop_first()
                .map_or((), |stream| victim.respond(now, stream, make_message())),
            2 => own_requests.pop_first().map_or((), |stream| victim.cancel(now, stream)),
            3 => while victim.poll_output(now, &mut BytesMut::new()) {},
            4 => {
                now.mono = now.mono.after(Duration::from_millis(100 * size as u64));
                drop(victim.handle_timeout(now));
            }
            _ => {
                let frames;
                (frames, input) = input.split_at(size.min(input.len()));
                drop(insider.send(now, frames));
            }
        }
        while let Some(event) = insider.victim.poll_event() {
            match event {
                Event::Request { stream, .. } => assert!(peer_requests.insert(stream)),
                Event::Response { stream, .. } => assert!(own_requests.remove(&stream)),
                Event::Cancelled { stream } => drop(peer_requests.remove(&stream)),
                Event::Established { .. } => panic!("established twice"),
            }
        }
        assert!(insider.victim.memory_bytes() < FOOTPRINT_MAX);
    }
    insider.victim.close();
    let events = std::iter::from_fn(|| insider.victim.poll_event());
    assert_eq!(
        events.filter(|event| matches!(event, Event::Response { .. })).count(),
        own_requests.len()
    );
}

pub fn list_samples() -> Vec<Vec<u8>> {
    let make_record = |kind: u8, stream: u64, body: &[u8]| {
        let len = u8::try_from(body.len()).expect("a short frame");
        [&[7, 11 + len, kind, 0, len][..], &stream.to_be_bytes(), body].concat()
    };
    // A class, the lengths of head and payload, and two of their three bytes.
    let begin = [1, 0, 0, 0, 1, 0, 0, 0, 2, b'a', b'b'];
    let request = make_record(1, 1, &begin);
    let response = make_record(2, 2, &begin);
    let ask = vec![0, 5];
    let respond = vec![1, 9];
    let output = vec![3, 0];
    vec![
        [request.clone(), make_record(3, 1, b"c"), respond, output.clone()].concat(),
        [ask.clone(), output.clone(), response, make_record(4, 2, b"c")].concat(),
        [ask, output, make_record(6, 2, &[1]), make_record(7, 0, &[0, 1, 0, 0, 0, 1])].concat(),
        [
            request,
            make_record(5, 1, &[]),
            make_record(8, 1, &[]),
            vec![4, 200],
            make_record(9, 1, &[]),
        ]
        .concat(),
    ]
}

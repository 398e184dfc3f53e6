//! Tests of requests and responses: sizes, concurrency, cancellation and timeouts.

use mews_golden::search;

use super::*;
use crate::limits::{MESSAGE_MAX, QUEUE_WINDOWS, STREAMS_MAX, WINDOW_BYTES};

fn expect_response(event: &Event) -> (StreamId, Result<Message, PeerError>) {
    match event {
        Event::Response { stream, result } => (*stream, result.clone()),
        other => panic!("not a response: {other:?}"),
    }
}

#[test]
fn messages_of_every_size_round_trip() {
    let mut pair = ConnectionPair::established();
    for size in [0, 1, 4095, 4096, 4097, 16_300, 16_384, 100_000, 1 << 20, (8 << 20) + 5] {
        for priority in Priority::ALL {
            for message in [new_message(b"", size), new_message(&vec![7; size], 3)] {
                let stream = pair.request(priority, message.clone());
                let events = pair.echo_requests();
                assert_eq!(events.len(), 1, "{size} bytes, {priority:?}");
                assert_eq!(expect_response(&events[0]), (stream, Ok(message)), "{size} bytes");
            }
        }
    }
    assert_eq!(pair.acceptor.poll_event(), None);
}

#[test]
fn simultaneous_requests_from_both_ends_do_not_deadlock() {
    let mut pair = ConnectionPair::established();
    // More than both windows, each way: responses must get through although requests have used all
    // their credit.
    let mut expected = 0;
    for _ in 0..12 {
        let asked = [
            pair.dialer.request(pair.now, Priority::Bulk, new_message(b"", 1 << 20), TIMEOUT),
            pair.acceptor.request(pair.now, Priority::Bulk, new_message(b"", 1 << 20), TIMEOUT),
        ];
        expected += asked.iter().filter(|asked| asked.is_ok()).count();
    }
    assert_eq!(expected, 24);
    let mut done = 0;
    for _ in 0..1000 {
        pair.flush().expect("an honest pair");
        for end in [&mut pair.dialer, &mut pair.acceptor] {
            while let Some(event) = end.poll_event() {
                match event {
                    Event::Request { stream, message, .. } => {
                        end.respond(pair.now, stream, message);
                    }
                    Event::Response { result, .. } => {
                        assert_eq!(result, Ok(new_message(b"", 1 << 20)));
                        done += 1;
                    }
                    other => panic!("unexpected {other:?}"),
                }
            }
        }
    }
    assert_eq!(done, expected);
}

#[test]
fn urgent_messages_overtake_partially_sent_blocks() {
    let mut pair = ConnectionPair::established();
    pair.request(Priority::Background, new_message(b"back", 1 << 20));
    pair.request(Priority::Bulk, new_message(b"bulk", 1 << 20));
    // One full output is in flight before the urgent requests.
    assert!(pair.dialer.poll_output(pair.now, &mut pair.to_acceptor));
    pair.request(Priority::Request, new_message(b"rows", 100));
    pair.request(Priority::Control, new_message(b"gossip", 100));
    assert!(pair.dialer.poll_output(pair.now, &mut pair.to_acceptor));
    pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
    let mut order = Vec::new();
    for _ in 0..2 {
        while let Some(event) = pair.acceptor.poll_event() {
            let Event::Request { message, .. } = event else { panic!("unexpected {event:?}") };
            order.push(message.head);
        }
        pair.flush().expect("honest");
    }
    assert_eq!(order, ["gossip", "rows", "bulk", "back"]);
}

#[test]
fn response_after_the_request_timeout_is_ignored() {
    let mut pair = ConnectionPair::established();
    let asked = pair.dialer.request(
        pair.now,
        Priority::Request,
        new_message(b"?", 0),
        Duration::from_millis(500),
    );
    let asked = asked.expect("room");
    pair.flush().expect("honest");
    let Some(Event::Request { stream, .. }) = pair.acceptor.poll_event() else { panic!("asked") };
    assert_eq!(pair.dialer.poll_timeout().map(|(at, _)| at), Some(at_ms(501).mono));
    pair.now = at_ms(501);
    pair.dialer.handle_timeout(pair.now).expect("alive");
    let late = Event::Response { stream: asked, result: Err(PeerError::TimedOut) };
    assert_eq!(pair.dialer.poll_event(), Some(late));
    // The response crosses the cancellation.
    pair.acceptor.respond(pair.now, stream, new_message(b"!", 100_000));
    pair.flush().expect("what crosses is no offence");
    assert_eq!(pair.dialer.poll_event(), None);
    assert_eq!(pair.acceptor.poll_event(), None);
    pair.request(Priority::Request, new_message(b"again", 0));
    assert_eq!(pair.echo_requests().len(), 1);
}

#[test]
fn cancellation_is_delivered_to_the_serving_peer() {
    let mut pair = ConnectionPair::established();
    let stream = pair.request(Priority::Bulk, new_message(b"", 1000));
    pair.flush().expect("honest");
    let Some(Event::Request { stream: served, .. }) = pair.acceptor.poll_event() else {
        panic!("asked")
    };
    pair.dialer.cancel(pair.now, stream);
    pair.flush().expect("honest");
    assert_eq!(pair.acceptor.poll_event(), Some(Event::Cancelled { stream: served }));
    pair.acceptor.respond(pair.now, served, new_message(b"nobody listens", 0));
    pair.flush().expect("honest");
    assert_eq!(pair.dialer.poll_event(), None);
}

#[test]
fn cancelling_at_any_point_gives_all_credit_back() {
    let block = new_message(b"", WINDOW_BYTES[2] as usize);
    for steps in (0..140).step_by(search::size(13, 1)) {
        let mut pair = ConnectionPair::established();
        let stream = pair.request(Priority::Bulk, block.clone());
        for _ in 0..steps {
            pair.dialer.poll_output(pair.now, &mut pair.to_acceptor);
            pair.acceptor.handle_input(pair.now, &mut pair.to_acceptor).expect("honest");
            if let Some(Event::Request { stream, message, .. }) = pair.acceptor.poll_event() {
                pair.acceptor.respond(pair.now, stream, message);
            }
            pair.acceptor.poll_output(pair.now, &mut pair.to_dialer);
            pair.dialer.handle_input(pair.now, &mut pair.to_dialer).expect("honest");
        }
        pair.dialer.cancel(pair.now, stream);
        pair.flush().expect("honest");
        while pair.acceptor.poll_event().is_some() {}
        assert_eq!(pair.dialer.poll_event(), None, "after {steps} steps");
        // A message that uses the whole window gets through only if all credit has been returned.
        let again = pair.request(Priority::Bulk, block.clone());
        let events = pair.echo_requests();
        assert_eq!(events.len(), 1, "after {steps} steps");
        assert_eq!(expect_response(&events[0]), (again, Ok(block.clone())));
    }
}

#[test]
fn oversized_response_fails_only_its_request() {
    let mut pair = ConnectionPair::established();
    let stream = pair.request(Priority::Bulk, new_message(b"", 1));
    pair.flush().expect("honest");
    let Some(Event::Request { stream: served, .. }) = pair.acceptor.poll_event() else {
        panic!("asked")
    };
    let long = Message { head: Bytes::new(), payload: Bytes::from(vec![0; MESSAGE_MAX + 1]) };
    pair.acceptor.respond(pair.now, served, long.clone());
    pair.flush().expect("honest");
    assert_eq!(
        expect_response(&pair.dialer.poll_event().expect("told")),
        (stream, Err(PeerError::Malformed))
    );
    let refused = pair.dialer.request(pair.now, Priority::Bulk, long, TIMEOUT);
    assert_eq!(refused, Err(PeerError::Malformed));
    pair.request(Priority::Bulk, new_message(b"again", 0));
    assert_eq!(pair.echo_requests().len(), 1);
}

#[test]
fn closing_a_connection_fails_each_open_request_once() {
    let mut pair = ConnectionPair::established();
    let sent = pair.request(Priority::Control, new_message(b"sent", 0));
    pair.flush().expect("honest");
    let Some(Event::Request { stream: served, .. }) = pair.acceptor.poll_event() else {
        panic!("asked")
    };
    let queued = pair.request(Priority::Bulk, new_message(b"queued", 1 << 20));
    assert_eq!(pair.dialer.close(), WireError::Closed);
    let mut lost = Vec::new();
    while let Some(event) = pair.dialer.poll_event() {
        lost.push(expect_response(&event));
    }
    assert_eq!(lost, [sent, queued].map(|stream| (stream, Err(PeerError::Unreachable))));
    assert_eq!(pair.acceptor.close(), WireError::Closed);
    assert_eq!(pair.acceptor.poll_event(), Some(Event::Cancelled { stream: served }));
    assert_eq!(pair.acceptor.poll_event(), None);
    let refused = pair.dialer.request(pair.now, Priority::Bulk, new_message(b"", 1), TIMEOUT);
    assert_eq!(refused, Err(PeerError::Unreachable));
    assert_eq!(pair.dialer.poll_timeout(), None);
    assert!(!pair.dialer.poll_output(pair.now, &mut pair.to_acceptor));
}

#[test]
fn full_send_queue_rejects_only_requests_of_its_priority() {
    let mut pair = ConnectionPair::established();
    for priority in Priority::ALL {
        let class = priority as usize;
        let mut bytes = 0;
        let mut asked = 0;
        let one = new_message(b"", 64 << 10);
        while pair.dialer.request(pair.now, priority, one.clone(), TIMEOUT).is_ok() {
            bytes += one.len();
            asked += 1;
            assert!(bytes <= QUEUE_WINDOWS * WINDOW_BYTES[class] as usize, "{priority:?}");
            assert!(asked <= QUEUE_WINDOWS * usize::from(STREAMS_MAX[class]), "{priority:?}");
        }
        assert!(asked > 16, "{priority:?} takes some");
    }
    assert!(pair.echo_requests().len() > 64, "and all goes through once it reads");
}

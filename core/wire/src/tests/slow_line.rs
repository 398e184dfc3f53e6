//! A line of 1 Mbit/s in each direction, in virtual time.

use std::{assert_matches, collections::BTreeMap};

use super::*;
use crate::{RequestTimeout, limits::QUEUE_WAIT_MAX};

const STEP: Duration = Duration::from_millis(10);
const BYTES_PER_STEP: usize = 1250;
const BLOCK_BYTES: usize = 1 << 20;

/// The timeouts that nodes use.
const BLOCK_TIMEOUT: RequestTimeout = RequestTimeout::Idle(Duration::from_mins(1));
const ROW_TIMEOUT: RequestTimeout = RequestTimeout::Total(Duration::from_secs(10));

/// The acceptor answers `load` with a block, `hang` never, and all else with nothing.
struct SlowLink {
    pair: ConnectionPair,
    /// Bytes that have crossed the line, at the acceptor and at the dialer.
    arrived: [BytesMut; 2],
    /// The result of each request, and its time in whole seconds.
    results: BTreeMap<StreamId, (Result<(), PeerError>, u64)>,
}

impl SlowLink {
    fn new() -> Self {
        Self {
            pair: ConnectionPair::established(),
            arrived: Default::default(),
            results: BTreeMap::new(),
        }
    }

    fn send_request(
        &mut self,
        priority: Priority,
        head: &[u8],
        len: usize,
        timeout: RequestTimeout,
    ) -> StreamId {
        self.pair
            .dialer
            .request(self.pair.now, priority, new_message(head, len), timeout)
            .expect("room")
    }

    fn store_blocks(&mut self, count: usize) -> Vec<StreamId> {
        (0..count)
            .map(|_| self.send_request(Priority::Bulk, b"store", BLOCK_BYTES, BLOCK_TIMEOUT))
            .collect()
    }

    fn pass_seconds(&mut self, seconds: u64) {
        for _ in 0..100 * seconds {
            let ConnectionPair { dialer, acceptor, to_acceptor, to_dialer, now } = &mut self.pair;
            now.mono = now.mono.after(STEP);
            carry_bytes(*now, (dialer, to_acceptor), (acceptor, &mut self.arrived[0]));
            while let Some(event) = acceptor.poll_event() {
                if let Event::Request { stream, message: request, .. } = event
                    && request.head != "hang"
                {
                    let len = if request.head == "load" { BLOCK_BYTES } else { 0 };
                    acceptor.respond(*now, stream, new_message(b"", len));
                }
            }
            carry_bytes(*now, (acceptor, to_dialer), (dialer, &mut self.arrived[1]));
            while let Some(Event::Response { stream, result }) = dialer.poll_event() {
                self.results.insert(stream, (result.map(drop), now.mono.0 / 1_000_000_000));
            }
        }
    }
}

fn carry_bytes(
    now: Now,
    (sender, unsent): (&mut Connection, &mut BytesMut),
    (receiver, arrived): (&mut Connection, &mut BytesMut),
) {
    if unsent.len() < BYTES_PER_STEP {
        sender.poll_output(now, unsent);
    }
    arrived.extend_from_slice(&unsent.split_to(unsent.len().min(BYTES_PER_STEP)));
    receiver.handle_input(now, arrived).expect("an honest peer");
    receiver.handle_timeout(now).expect("a peer that is heard");
}

#[test]
fn blocks_arrive_one_after_the_other_and_none_times_out_in_the_queue() {
    for (head, len) in [(&b"store"[..], BLOCK_BYTES), (b"load", 0)] {
        let mut line = SlowLink::new();
        let ask = |_| line.send_request(Priority::Bulk, head, len, BLOCK_TIMEOUT);
        let blocks: Vec<_> = (0..20).map(ask).collect();
        line.pass_seconds(180);
        for (count, block) in (1..).zip(blocks) {
            let (result, second) = &line.results[&block];
            // A block needs 8.4 s.
            assert!(
                result.is_ok() && *second <= 9 * count,
                "block {count}: {result:?} at {second} s"
            );
        }
    }
}

#[test]
fn short_blocks_and_background_rows_do_not_wait_for_uploads() {
    for (priority, head, len, timeout) in [
        (Priority::Bulk, vec![], 100_000, BLOCK_TIMEOUT),
        (Priority::Background, vec![0; 100], 0, ROW_TIMEOUT),
        (Priority::Background, vec![0; 100_000], 0, ROW_TIMEOUT),
    ] {
        let mut line = SlowLink::new();
        line.store_blocks(20);
        line.pass_seconds(1);
        let short = line.send_request(priority, &head, len, timeout);
        line.pass_seconds(3);
        assert_matches!(line.results.get(&short), Some((Ok(()), _)), "{priority:?}, {len}");
    }
}

#[test]
fn a_background_block_yields_to_uploads_without_timing_out() {
    let mut line = SlowLink::new();
    let background = line.send_request(Priority::Background, b"store", BLOCK_BYTES, BLOCK_TIMEOUT);
    let uploads = line.store_blocks(10);
    line.pass_seconds(100);
    let (result, second) = &line.results[&background];
    assert!(result.is_ok() && *second > line.results[&uploads[9]].1);
}

#[test]
fn unanswered_block_upload_times_out_despite_other_traffic() {
    let mut line = SlowLink::new();
    let hanging = line.send_request(Priority::Bulk, b"hang", BLOCK_BYTES, BLOCK_TIMEOUT);
    line.store_blocks(15);
    line.pass_seconds(70);
    assert_matches!(line.results[&hanging], (Err(PeerError::TimedOut), 67..=69));
}

#[test]
fn unanswered_block_download_times_out_when_idle_or_at_the_wait_limit() {
    for (is_busy, limit) in [(false, 60), (true, QUEUE_WAIT_MAX.as_secs())] {
        let mut line = SlowLink::new();
        let hanging = line.send_request(Priority::Bulk, b"hang", 0, BLOCK_TIMEOUT);
        for _ in 0..=limit / 30 {
            let priority = if is_busy { Priority::Bulk } else { Priority::Request };
            line.send_request(priority, b"other", 0, ROW_TIMEOUT);
            line.pass_seconds(30);
        }
        assert_eq!(line.results[&hanging], (Err(PeerError::TimedOut), limit));
    }
}

#[test]
fn stretched_timeout_grows_only_while_blocks_move() {
    let [usual, most] = [10, 20].map(Duration::from_secs);
    for (blocks, limit) in [(0, 10), (5, 20)] {
        let mut line = SlowLink::new();
        line.store_blocks(blocks);
        let timeout = RequestTimeout::Stretched { usual, most };
        let hanging = line.send_request(Priority::Request, b"hang", 0, timeout);
        line.pass_seconds(21);
        assert_eq!(line.results[&hanging], (Err(PeerError::TimedOut), limit));
    }
}

#[test]
fn a_thin_line_gets_one_record_at_a_time() {
    let mut line = SlowLink::new();
    line.store_blocks(1);
    line.pass_seconds(2);
    let mut output = BytesMut::new();
    line.pair.dialer.poll_output(line.pair.now, &mut output);
    assert_eq!(output.len(), crate::limits::RECORD_MAX);
}

#[test]
fn total_request_timeout_includes_queueing_time() {
    let mut line = SlowLink::new();
    let ask = |_| line.send_request(Priority::Request, b"commit", BLOCK_BYTES, ROW_TIMEOUT);
    let commits: Vec<_> = (0..2).map(ask).collect();
    line.store_blocks(2);
    line.pass_seconds(20);
    assert_eq!(line.results[&commits[1]], (Err(PeerError::TimedOut), 10));
}

#[test]
fn short_messages_do_not_starve_a_window_sized_message() {
    let mut pair = ConnectionPair::established();
    pair.request(Priority::Control, new_message(b"short", 200_000));
    pair.request(Priority::Control, new_message(b"long", BLOCK_BYTES));
    pair.flush().expect("an honest pair");
    pair.request(Priority::Control, new_message(b"later", 10_000));
    let heads = pair.echo_requests().into_iter().map(|event| match event {
        Event::Response { result: Ok(message), .. } => message.head,
        other => panic!("{other:?}"),
    });
    assert_eq!(heads.take(2).collect::<Vec<_>>(), ["short", "long"]);
}

#[test]
fn both_ends_measure_the_link_rate_excluding_pauses() {
    let mut line = SlowLink::new();
    assert_eq!(line.pair.dialer.rates(), crate::Rates::default());
    for _ in 0..2 {
        line.store_blocks(1);
        line.pass_seconds(30);
        let rates = [line.pair.dialer.rates().outgoing, line.pair.acceptor.rates().incoming];
        for rate in rates.map(|rate| rate.expect("measured").bytes_per_second) {
            assert!((110_000..140_000).contains(&rate), "{rate}");
        }
    }
}

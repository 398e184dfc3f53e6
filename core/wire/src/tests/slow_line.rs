//! A line of 1 Mbit/s in each direction, in virtual time.

use std::collections::BTreeMap;

use super::*;
use crate::{Patience, limits::WAIT_MAX};

const STEP: Duration = Duration::from_millis(100);
const BYTES_PER_STEP: usize = 12_500;
const BLOCK: usize = 1 << 20;

/// The timeouts that nodes use.
const FOR_BLOCKS: Patience = Patience::Stalled(Duration::from_secs(60));
const FOR_ROWS: Patience = Patience::Total(Duration::from_secs(10));

/// The acceptor answers `load` with a block, `hang` never, and all else with nothing.
struct SlowLine {
    pair: Pair,
    /// Bytes that have crossed the line, at the acceptor and at the dialer.
    arrived: [BytesMut; 2],
    /// The result of each request, and its time in whole seconds.
    results: BTreeMap<StreamId, (Result<(), PeerError>, u64)>,
}

impl SlowLine {
    fn new() -> Self {
        Self { pair: Pair::open(), arrived: Default::default(), results: BTreeMap::new() }
    }

    fn send_request(
        &mut self,
        priority: Priority,
        head: &[u8],
        len: usize,
        patience: Patience,
    ) -> StreamId {
        self.pair
            .dialer
            .request(self.pair.now, priority, message(head, len), patience)
            .expect("room")
    }

    fn store_blocks(&mut self, count: usize) -> Vec<StreamId> {
        (0..count).map(|_| self.send_request(Priority::Bulk, b"store", BLOCK, FOR_BLOCKS)).collect()
    }

    fn pass_seconds(&mut self, seconds: u64) {
        for _ in 0..10 * seconds {
            let Pair { dialer, acceptor, to_acceptor, to_dialer, now } = &mut self.pair;
            now.mono = now.mono.after(STEP);
            carry_bytes(*now, (dialer, to_acceptor), (acceptor, &mut self.arrived[0]));
            while let Some(event) = acceptor.poll_event() {
                if let Event::Request { stream, message: request, .. } = event
                    && request.head != "hang"
                {
                    let len = if request.head == "load" { BLOCK } else { 0 };
                    acceptor.respond(*now, stream, message(b"", len));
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
    for (head, len) in [(&b"store"[..], BLOCK), (b"load", 0)] {
        let mut line = SlowLine::new();
        let ask = |_| line.send_request(Priority::Bulk, head, len, FOR_BLOCKS);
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
    for (priority, head, len, patience) in [
        (Priority::Bulk, vec![], 100_000, FOR_BLOCKS),
        (Priority::Background, vec![0; 100], 0, FOR_ROWS),
        (Priority::Background, vec![0; 100_000], 0, FOR_ROWS),
    ] {
        let mut line = SlowLine::new();
        line.store_blocks(20);
        line.pass_seconds(1);
        let short = line.send_request(priority, &head, len, patience);
        line.pass_seconds(3);
        assert!(matches!(line.results.get(&short), Some((Ok(()), _))), "{priority:?}, {len}");
    }
}

#[test]
fn a_background_block_yields_to_uploads_without_timing_out() {
    let mut line = SlowLine::new();
    let background = line.send_request(Priority::Background, b"store", BLOCK, FOR_BLOCKS);
    let uploads = line.store_blocks(10);
    line.pass_seconds(100);
    let (result, second) = &line.results[&background];
    assert!(result.is_ok() && *second > line.results[&uploads[9]].1);
}

#[test]
fn a_block_without_an_answer_times_out_although_others_move() {
    let mut line = SlowLine::new();
    let hanging = line.send_request(Priority::Bulk, b"hang", BLOCK, FOR_BLOCKS);
    line.store_blocks(15);
    line.pass_seconds(70);
    assert!(matches!(line.results[&hanging], (Err(PeerError::TimedOut), 67..=69)));
}

#[test]
fn a_load_without_an_answer_times_out_once_nothing_moves_or_at_the_limit() {
    for (is_busy, limit) in [(false, 60), (true, WAIT_MAX.as_secs())] {
        let mut line = SlowLine::new();
        let hanging = line.send_request(Priority::Bulk, b"hang", 0, FOR_BLOCKS);
        for _ in 0..=limit / 30 {
            let priority = if is_busy { Priority::Bulk } else { Priority::Request };
            line.send_request(priority, b"other", 0, FOR_ROWS);
            line.pass_seconds(30);
        }
        assert_eq!(line.results[&hanging], (Err(PeerError::TimedOut), limit));
    }
}

#[test]
fn the_time_limit_for_rows_includes_their_queue() {
    let mut line = SlowLine::new();
    let ask = |_| line.send_request(Priority::Request, b"commit", BLOCK, FOR_ROWS);
    let commits: Vec<_> = (0..2).map(ask).collect();
    line.store_blocks(2);
    line.pass_seconds(20);
    assert_eq!(line.results[&commits[1]], (Err(PeerError::TimedOut), 10));
}

#[test]
fn short_messages_leave_the_credit_to_one_that_needs_the_whole_window() {
    let mut pair = Pair::open();
    pair.ask(Priority::Control, message(b"short", 200_000));
    pair.ask(Priority::Control, message(b"long", BLOCK));
    pair.settle().expect("an honest pair");
    pair.ask(Priority::Control, message(b"later", 10_000));
    let heads = pair.echo().into_iter().map(|event| match event {
        Event::Response { result: Ok(message), .. } => message.head,
        other => panic!("{other:?}"),
    });
    assert_eq!(heads.take(2).collect::<Vec<_>>(), ["short", "long"]);
}

#[test]
fn both_ends_learn_the_rate_of_the_line_and_pauses_do_not_lower_it() {
    let mut line = SlowLine::new();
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

use std::collections::VecDeque;

use super::*;

const BLOCK: u64 = 1 << 20;

/// 5 Mbit/s.
const RATE: u64 = 625_000;

fn after_seconds(seconds: u64) -> Instant {
    Instant(0).after(Duration::from_secs(seconds))
}

fn build_turn(upload: u8, blocks_unread: u64) -> UplinkTurn {
    UplinkTurn {
        request: RequestId([upload; 8]),
        tenant: Tenant::default(),
        bytes: BLOCK,
        unread: blocks_unread * BLOCK,
        rate: RATE,
        is_urgent: false,
    }
}

fn build_first_turn(copy: u8) -> UplinkTurn {
    UplinkTurn { is_urgent: true, ..build_turn(copy, 3) }
}

/// An uplink with three blocks of upload 0 under way.
fn fill_uplink() -> Uplink {
    let mut uplink = Uplink::default();
    for _ in 0..3 {
        assert_eq!(uplink.take_turn(Instant(0), build_turn(0, 50)), Admission::Now);
    }
    uplink
}

/// Queues all turns, ends one block, and returns the upload that gets the next turn.
fn pass_turn(uplink: &mut Uplink, second: u64, ended: u8, turns: &[UplinkTurn]) -> u8 {
    let now = after_seconds(second);
    turns.iter().for_each(|turn| assert_eq!(uplink.take_turn(now, *turn), ASK_AGAIN));
    uplink.end_turn(now, build_turn(ended, 0));
    let winner = turns.iter().find(|turn| uplink.take_turn(now, **turn) == Admission::Now);
    winner.expect("a place is free").request.0[0]
}

#[test]
fn shortest_upload_goes_first_without_starving_the_others() {
    let mut uplink = fill_uplink();
    let turns = [build_turn(1, 9), build_turn(2, 8), build_turn(3, 2)];
    assert_eq!(pass_turn(&mut uplink, 1, 0, &turns), 3);
    let mut winner = 3;
    let winners = [10, 21, 22, 23, 24, 25].map(|second| {
        winner = pass_turn(&mut uplink, second, winner, &turns);
        winner
    });
    assert_eq!(winners, [3, 1, 3, 2, 3, 3]);
}

/// Ten parts of eight blocks. A client may notice only every second block, and gives up after a
/// minute.
#[test]
fn admitted_parts_keep_moving_and_fill_a_line_of_two_megabits() {
    const TICKS_PER_BLOCK: u64 = 42;
    let mut uplink = Uplink::default();
    let mut line = VecDeque::new();
    let mut parts = [(8, None); 10];
    for tick in 0..80 * TICKS_PER_BLOCK {
        let now = Instant(0).after(Duration::from_millis(100 * tick));
        for (part, (left, moved_at)) in (0..).zip(&mut parts).filter(|(_, (left, _))| *left > 0) {
            let turn = |unread| UplinkTurn { rate: 250_000, ..build_turn(part, unread) };
            let Some(at) = *moved_at else {
                *moved_at = (uplink.admit_upload(now, turn(8)) == Admission::Now).then_some(now);
                continue;
            };
            assert!(now.since(at) < Duration::from_secs(25), "part {part} at {now:?}");
            if uplink.take_turn(now, turn(*left - 1)) == Admission::Now {
                *left -= 1;
                *moved_at = Some(now);
                line.push_back(turn(*left));
            }
        }
        if (tick + 1) % TICKS_PER_BLOCK == 0 {
            uplink.end_turn(now, line.pop_front().expect("the line is never idle"));
        }
    }
}

#[test]
fn admission_waits_for_no_other_tenant_no_far_longer_upload_and_no_slow_client() {
    let admit = |second, turn| fill_uplink().admit_upload(after_seconds(second), turn);
    let similar = build_turn(1, 40);
    assert_eq!(admit(0, similar), ASK_LATER);
    assert_eq!(admit(0, UplinkTurn { tenant: Tenant::of("other"), ..similar }), Admission::Now);
    assert_eq!(admit(0, build_turn(1, 8)), Admission::Now);
    assert_eq!(admit(1, similar), Admission::Now);
}

#[test]
fn a_request_that_has_ended_frees_its_turns() {
    let mut uplink = fill_uplink();
    assert_eq!(uplink.take_turn(Instant(0), build_turn(1, 9)), ASK_AGAIN);
    uplink.forget_request(build_turn(0, 0).request);
    assert_eq!(uplink.take_turn(Instant(0), build_turn(1, 9)), Admission::Now);
}

#[test]
fn only_new_uploads_are_refused_once_five_minutes_of_blocks_wait() {
    let mut uplink = fill_uplink();
    let mut ask = |upload| uplink.take_turn(Instant(0), build_turn(upload, 9));
    let admitted = (1..=255).take_while(|upload| ask(*upload) == ASK_AGAIN).count() as u64;
    assert_eq!(admitted, (300 * RATE).div_ceil(BLOCK));
    assert_eq!([ask(255), ask(1)], [Admission::Refused, ASK_AGAIN]);
    let copy = UplinkTurn { is_urgent: true, ..build_turn(255, 9) };
    assert_eq!(uplink.take_turn(Instant(0), copy), Admission::Refused);
    let other = UplinkTurn { tenant: Tenant::of("other"), ..build_turn(255, 9) };
    assert_eq!(uplink.take_turn(Instant(0), other), ASK_AGAIN);
}

#[test]
fn one_long_upload_gets_as_many_turns_as_eight_short_ones_of_another_tenant() {
    let mut uplink = fill_uplink();
    let mut turns: Vec<_> = (1..=8).map(|upload| build_turn(upload, 2)).collect();
    turns.push(UplinkTurn { tenant: Tenant::of("other"), ..build_turn(9, 100) });
    let mut winner = 0;
    let won = (0..40).filter(|turn| {
        winner = pass_turn(&mut uplink, 2 * turn, winner, &turns);
        winner == 9
    });
    assert_eq!(won.count(), 20);
}

#[test]
fn first_blocks_of_copies_go_at_once_and_starve_no_upload() {
    let mut uplink = fill_uplink();
    for copy in 1..=10 {
        assert_eq!(uplink.take_turn(Instant(0), build_first_turn(copy)), Admission::Now);
    }
    assert_eq!(pass_turn(&mut uplink, 1, 0, &[build_turn(1, 2), build_turn(20, 9)]), 20);
}

/// Ten first blocks take 42 s at 2 Mbit/s. With five other blocks among them, a client times out.
#[test]
fn concurrent_copies_send_all_first_blocks_before_any_later_one() {
    let mut uplink = Uplink::default();
    let mut line = VecDeque::new();
    let mut blocks_left = [4; 10];
    for sent in 0..40 {
        for (copy, left) in (0..).zip(&mut blocks_left) {
            while *left > 0 {
                let turn = UplinkTurn {
                    is_urgent: *left == 4,
                    rate: 250_000,
                    ..build_turn(copy, *left - 1)
                };
                if uplink.take_turn(after_seconds(4 * sent), turn) != Admission::Now {
                    break;
                }
                *left -= 1;
                line.push_back(turn);
            }
        }
        // Also the end of the queue counts: a block overtakes those for another holder.
        assert!(line.iter().all(|turn| turn.is_urgent == (sent < 10)), "after {sent}: {line:?}");
        let stored = line.pop_front().expect("the line is never idle");
        uplink.end_turn(after_seconds(4 * (sent + 1)), stored);
    }
}

#[test]
fn a_copy_waits_for_no_first_block_of_a_newer_or_cancelled_copy() {
    let mut uplink = Uplink::default();
    assert_eq!(uplink.take_turn(after_seconds(0), build_first_turn(1)), Admission::Now);
    assert_eq!(uplink.take_turn(after_seconds(1), build_first_turn(2)), Admission::Now);
    uplink.end_turn(after_seconds(2), build_first_turn(1));
    assert_eq!(uplink.take_turn(after_seconds(3), build_first_turn(3)), Admission::Now);
    assert_eq!(uplink.take_turn(after_seconds(3), build_turn(1, 2)), ASK_AGAIN);
    uplink.forget_request(build_first_turn(2).request);
    assert_eq!(uplink.take_turn(after_seconds(3), build_turn(1, 2)), Admission::Now);
}

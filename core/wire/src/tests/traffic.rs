//! Two connections of one node under its limits, on a line without a limit of its own.

use super::*;
use crate::{RateLimits, TrafficSchedule};

const RATE: u64 = 100_000;
const TOTAL: RateLimits = RateLimits { total: Some(RATE), background: None };

struct LimitedNode {
    pairs: [ConnectionPair; 2],
    schedule: TrafficSchedule,
}

impl LimitedNode {
    /// Each connection has a long block of its class to send.
    fn new(limits: RateLimits, classes: [Priority; 2]) -> Self {
        let pairs = classes.map(|class| {
            let mut pair = ConnectionPair::established();
            pair.dialer.set_limits(limits);
            pair.request(class, new_message(b"block", 500_000));
            pair
        });
        Self { pairs, schedule: TrafficSchedule::default() }
    }

    /// Returns the percentage of [`RATE`] that each has sent. After the first step, only their
    /// timers drive them.
    fn pass_millis(&mut self, millis: u64) -> [u64; 2] {
        let mut bytes = [0; 2];
        for step in 0..millis {
            for (pair, bytes) in self.pairs.iter_mut().zip(&mut bytes) {
                let ConnectionPair { dialer, acceptor, to_acceptor, to_dialer, now } = pair;
                now.mono = now.mono.after(Duration::from_millis(1));
                if step == 0 || dialer.poll_timeout().unwrap().0 <= now.mono {
                    dialer.handle_timeout(*now).unwrap();
                    while dialer.poll_limited_output(*now, to_acceptor, &mut self.schedule) {}
                    *bytes += to_acceptor.len() as u64;
                    acceptor.handle_input(*now, to_acceptor).unwrap();
                    acceptor.poll_output(*now, to_dialer);
                    dialer.handle_input(*now, to_dialer).unwrap();
                }
            }
        }
        bytes.map(|bytes| bytes * 100_000 / (RATE * millis))
    }
}

#[test]
fn connections_share_the_limits_and_clients_go_first() {
    use Priority::{Background, Bulk};
    let background = RateLimits { total: None, background: Some(RATE) };
    for (limits, classes, expected) in [
        (TOTAL, [Bulk, Bulk], [50, 50]),
        (TOTAL, [Background, Background], [50, 50]),
        (TOTAL, [Background, Bulk], [3, 97]),
        (background, [Background, Background], [50, 50]),
        (background, [Background, Bulk], [100, 125]),
        (RateLimits { background: Some(RATE / 2), ..TOTAL }, [Background, Background], [25, 25]),
    ] {
        let shares = LimitedNode::new(limits, classes).pass_millis(4000);
        let is_near = shares.iter().zip(expected).all(|(share, it)| share.abs_diff(it) <= 2);
        assert!(is_near, "{limits:?}, {classes:?}: {shares:?}");
    }
}

#[test]
fn small_messages_never_wait_and_rows_never_until_their_timeout() {
    let mut node = LimitedNode::new(TOTAL, [Priority::Bulk; 2]);
    for (len, least, most) in [(4000, 0, 1), (1 << 20, 2900, 3100), (20_000, 300, 1200)] {
        node.pass_millis(100);
        node.pairs[0].request(Priority::Request, new_message(&vec![0; len], 0));
        let has_arrived = |_: &u64| {
            node.pass_millis(1);
            node.pairs[0].acceptor.poll_event().is_some()
        };
        assert!((0..most).find(has_arrived) >= Some(least), "{len} bytes");
    }
}

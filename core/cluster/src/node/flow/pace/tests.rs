//! Rests of background work depend on the waiting times of requests, within bounds.

use proptest::{collection::vec, prelude::*};

use super::*;

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

fn build_waits(operation: Operation, took: Duration) -> Waits {
    let mut waits = Waits::default();
    waits.add(operation, took);
    waits
}

/// A pacer with its clock.
struct TestPacer {
    pacer: Pacer,
    now: Instant,
}

impl TestPacer {
    fn new() -> Self {
        Self { pacer: Pacer::new(Instant(0)), now: Instant(0) }
    }

    /// For this number of seconds, ten requests per second whose commits take `took`.
    fn serve_requests(&mut self, seconds: u32, took: Duration) {
        for _ in 0..seconds * 10 {
            self.now = self.now.after(SECOND / 10);
            self.pacer.record_waits(self.now, &build_waits(Operation::Commit, took));
        }
    }

    /// Lets time pass without requests.
    fn advance_time(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    fn query_rest(
        &mut self,
        pace: Pace,
        work: WorkKind,
        took: Duration,
        rested: Duration,
    ) -> RestAdvice {
        self.pacer.compute_rest(self.now, pace, 0, RestQuery { work, took, rested })
    }

    /// The total rest after a step of this duration, in the present state.
    fn total_rest(&mut self, pace: Pace, took: Duration) -> Duration {
        self.query_rest(pace, WorkKind::Maintenance, took, Duration::ZERO);
        self.pacer.last_rest
    }
}

#[test]
fn rest_equals_step_time_at_baseline_latency() {
    let mut machine = TestPacer::new();
    assert_eq!(machine.total_rest(Pace::Normal, 20 * MILLI), 20 * MILLI);
    machine.serve_requests(60, 3 * MILLI);
    assert_eq!(machine.total_rest(Pace::Normal, 20 * MILLI), 20 * MILLI);
    machine.advance_time(2 * SECOND);
    assert_eq!(machine.total_rest(Pace::Idle, 20 * MILLI), 180 * MILLI);
    assert_eq!(machine.total_rest(Pace::Fast, 20 * MILLI), Duration::ZERO);
}

#[test]
fn rest_grows_and_shrinks_with_request_latency() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, 3 * MILLI);
    let usual = machine.total_rest(Pace::Normal, 10 * MILLI);
    let mut rests = vec![usual];
    for _ in 0..3 {
        machine.serve_requests(2, 30 * MILLI);
        rests.push(machine.total_rest(Pace::Normal, 10 * MILLI));
    }
    assert!(rests.is_sorted_by(|a, b| a < b), "{rests:?}");
    assert!(rests[3] >= 32 * usual, "{rests:?}");
    // The disk is fast again, and requests continue: the rest shrinks slowly.
    machine.serve_requests(10, 3 * MILLI);
    let later = machine.total_rest(Pace::Normal, 10 * MILLI);
    assert!(usual < later && later < rests[3], "{later:?}");
    // Without requests, it shrinks soon.
    machine.advance_time(8 * SECOND);
    assert_eq!(machine.total_rest(Pace::Normal, 10 * MILLI), usual);
}

#[test]
fn lasting_slowdown_becomes_the_baseline() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, 3 * MILLI);
    machine.serve_requests(60, 9 * MILLI);
    assert!(machine.total_rest(Pace::Normal, 10 * MILLI) > 100 * MILLI);
    machine.serve_requests(1200, 9 * MILLI);
    assert_eq!(machine.total_rest(Pace::Normal, 10 * MILLI), 10 * MILLI);
}

#[test]
fn each_operation_has_a_baseline_of_its_own() {
    let mut machine = TestPacer::new();
    for _ in 0..300 {
        machine.advance_time(SECOND / 10);
        for (operation, took) in [(Operation::Read, 1), (Operation::LoadBlock, 40)] {
            machine.pacer.record_waits(machine.now, &build_waits(operation, took * MILLI));
        }
    }
    assert_eq!(machine.total_rest(Pace::Normal, 10 * MILLI), 10 * MILLI);
    let status = machine.pacer.status(Pace::Normal);
    let of = |operation| status.waits.iter().find(|waited| waited.operation == operation);
    assert_eq!(of(Operation::Read).map(|waited| waited.baseline), Some(MILLI));
    assert_eq!(of(Operation::LoadBlock).map(|waited| waited.recent), Some(40 * MILLI));
    assert_eq!(of(Operation::Commit).map(|waited| waited.recent), Some(Duration::ZERO));
}

#[test]
fn submillisecond_slowdown_does_not_lengthen_rests() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, MILLI / 100);
    machine.serve_requests(30, MILLI / 2);
    assert_eq!(machine.total_rest(Pace::Normal, 10 * MILLI), 10 * MILLI);
}

#[test]
fn idle_pace_yields_to_running_and_recent_requests() {
    let mut machine = TestPacer::new();
    machine.pacer.record_request(machine.now);
    assert_eq!(machine.total_rest(Pace::Idle, MILLI), REST_MAX);
    machine.advance_time(SECOND / 2);
    assert_eq!(machine.total_rest(Pace::Idle, MILLI), REST_MAX);
    let turn = machine.query_rest(Pace::Idle, WorkKind::Maintenance, MILLI, SECOND / 2);
    assert_eq!(turn, RestAdvice { rest: REST_SLICE, ask_again: true });
    // The first question after the load has fallen ends the rest.
    machine.advance_time(SECOND / 2);
    let turn = machine.query_rest(Pace::Idle, WorkKind::Maintenance, MILLI, SECOND);
    assert_eq!(turn, RestAdvice { rest: Duration::ZERO, ask_again: false });
    let ask = RestQuery { work: WorkKind::Maintenance, took: MILLI, rested: SECOND };
    let turn = machine.pacer.compute_rest(machine.now, Pace::Idle, 1, ask);
    assert!(turn.ask_again, "a request that hangs is under way, too");
}

#[test]
fn rest_of_backlog_work_is_capped_under_load() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, 3 * MILLI);
    machine.serve_requests(30, 300 * MILLI);
    for pace in [Pace::Idle, Pace::Normal] {
        machine.query_rest(pace, WorkKind::Backlog, 100 * MILLI, Duration::ZERO);
        assert_eq!(machine.pacer.last_rest, REST_BACKLOG_MAX, "{pace:?}");
    }
}

#[test]
fn fetching_missing_copies_does_not_slow_down_under_load() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, 3 * MILLI);
    machine.serve_requests(30, 300 * MILLI);
    for (pace, expected) in
        [(Pace::Idle, 10 * MILLI), (Pace::Normal, 10 * MILLI), (Pace::Fast, Duration::ZERO)]
    {
        machine.query_rest(pace, WorkKind::Recovery, 10 * MILLI, Duration::ZERO);
        assert_eq!(machine.pacer.last_rest, expected, "{pace:?}");
    }
}

/// An event, after this number of milliseconds.
#[derive(Clone, Copy, Debug)]
enum PacerEvent {
    Wait(Operation, u64),
    Request,
    /// A job's step of this number of milliseconds, with this number of requests in flight.
    Step(WorkKind, u64, usize),
}

fn arbitrary_event() -> impl Strategy<Value = (u64, PacerEvent)> {
    let operation = proptest::sample::select(&Operation::ALL[..]);
    let work =
        prop_oneof![Just(WorkKind::Maintenance), Just(WorkKind::Backlog), Just(WorkKind::Recovery)];
    let millis = || prop_oneof![0..50_u64, 0..100_000_u64, Just(u64::MAX / 1_000_000)];
    let what = prop_oneof![
        3 => (operation, millis()).prop_map(|(operation, took)| PacerEvent::Wait(operation, took)),
        1 => Just(PacerEvent::Request),
        2 => (work, millis(), 0..3_usize)
            .prop_map(|(work, took, requests)| PacerEvent::Step(work, took, requests)),
    ];
    (prop_oneof![0..20_u64, 0..5000_u64], what)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mews_golden::search::size(32, 512)))]

    /// In every case, a job that rests as told makes its next step within the bound, after a bounded number of
    /// questions. Equal events lead to equal answers.
    #[test]
    fn rests_are_bounded_and_deterministic(
        pace in proptest::sample::select(&Pace::ALL[..]),
        all in vec(arbitrary_event(), 0..200),
    ) {
        let mut machine = TestPacer::new();
        let mut again = TestPacer::new();
        for (wait, what) in all {
            machine.advance_time(Duration::from_millis(wait));
            again.now = machine.now;
            match what {
                PacerEvent::Wait(operation, took) => {
                    let waits = build_waits(operation, Duration::from_millis(took));
                    machine.pacer.record_waits(machine.now, &waits);
                    again.pacer.record_waits(again.now, &waits);
                }
                PacerEvent::Request => {
                    machine.pacer.record_request(machine.now);
                    again.pacer.record_request(again.now);
                }
                PacerEvent::Step(work, took, requests) => {
                    let most = match (pace, work) {
                        (Pace::Fast, _) => REST_FAST_MAX,
                        (_, WorkKind::Backlog | WorkKind::Recovery) => REST_BACKLOG_MAX,
                        (_, WorkKind::Maintenance) => REST_MAX,
                    };
                    let mut rested = Duration::ZERO;
                    let mut asked = 0;
                    loop {
                        let ask = RestQuery { work, took: Duration::from_millis(took), rested };
                        let turn = machine.pacer.compute_rest(machine.now, pace, requests, ask);
                        prop_assert_eq!(turn, again.pacer.compute_rest(again.now, pace, requests, ask));
                        machine.advance_time(turn.rest);
                        again.now = machine.now;
                        rested += turn.rest;
                        asked += 1;
                        prop_assert!(rested <= most && asked <= 21, "{:?} in {}", rested, asked);
                        if !turn.ask_again {
                            break;
                        }
                    }
                }
            }
        }
    }
}

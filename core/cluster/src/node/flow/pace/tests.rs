//! Rests of background work depend on the presence of clients, within bounds.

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
        self.pacer.compute_rest(self.now, pace, RestQuery { work, took, rested })
    }

    /// The total rest after a step of this duration, in the present state.
    fn total_rest(&mut self, pace: Pace, took: Duration) -> Duration {
        self.query_rest(pace, WorkKind::Maintenance, took, Duration::ZERO);
        self.pacer.last_rest
    }
}

#[test]
fn jobs_rest_only_within_ten_seconds_after_a_client() {
    let mut machine = TestPacer::new();
    assert_eq!(machine.total_rest(Pace::Normal, 20 * MILLI), Duration::ZERO);
    machine.serve_requests(1, 3 * MILLI);
    assert_eq!(machine.total_rest(Pace::Fast, 20 * MILLI), Duration::ZERO);
    machine.advance_time(10 * SECOND - MILLI);
    assert_eq!(machine.total_rest(Pace::Normal, 20 * MILLI), 20 * MILLI);
    machine.advance_time(MILLI);
    assert_eq!(machine.total_rest(Pace::Normal, 20 * MILLI), Duration::ZERO);
}

#[test]
fn slow_requests_do_not_lengthen_rests() {
    let mut machine = TestPacer::new();
    machine.serve_requests(30, 3 * MILLI);
    machine.serve_requests(30, 300 * MILLI);
    assert_eq!(machine.total_rest(Pace::Normal, 10 * MILLI), 10 * MILLI);
}

#[test]
fn idle_pace_rests_without_clients() {
    let mut machine = TestPacer::new();
    for (work, ratio) in
        [(WorkKind::Maintenance, 9), (WorkKind::Backlog, 1), (WorkKind::Recovery, 1)]
    {
        let advice = machine.query_rest(Pace::Idle, work, 10 * MILLI, Duration::ZERO);
        assert_eq!(advice.rest, ratio * 10 * MILLI, "{work:?}");
    }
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
    let status = machine.pacer.status(machine.now, Pace::Normal);
    let of = |operation| status.waits.iter().find(|waited| waited.operation == operation);
    assert_eq!(of(Operation::Read).map(|waited| waited.baseline), Some(MILLI));
    assert_eq!(of(Operation::LoadBlock).map(|waited| waited.recent), Some(40 * MILLI));
    assert_eq!(of(Operation::Commit).map(|waited| waited.recent), Some(Duration::ZERO));
}

#[test]
fn idle_pace_yields_to_running_and_recent_requests() {
    let mut machine = TestPacer::new();
    machine.serve_requests(1, MILLI);
    assert_eq!(machine.total_rest(Pace::Idle, MILLI), REST_MAX);
    machine.advance_time(SECOND / 2);
    assert_eq!(machine.total_rest(Pace::Idle, MILLI), REST_MAX);
    let turn = machine.query_rest(Pace::Idle, WorkKind::Maintenance, MILLI, SECOND / 2);
    assert_eq!(turn, RestAdvice { rest: REST_SLICE, ask_again: true });
    // The first question after the load has fallen ends the rest.
    machine.advance_time(SECOND / 2);
    let turn = machine.query_rest(Pace::Idle, WorkKind::Maintenance, MILLI, SECOND);
    assert_eq!(turn, RestAdvice { rest: Duration::ZERO, ask_again: false });
    machine.pacer.begin_client_request();
    machine.advance_time(60 * SECOND);
    let turn = machine.query_rest(Pace::Idle, WorkKind::Maintenance, MILLI, SECOND);
    assert!(turn.ask_again, "a request that hangs is under way, too");
}

#[test]
fn rest_of_backlog_and_recovery_is_capped() {
    let mut machine = TestPacer::new();
    machine.serve_requests(1, 3 * MILLI);
    for pace in [Pace::Idle, Pace::Normal] {
        for work in [WorkKind::Backlog, WorkKind::Recovery] {
            machine.query_rest(pace, work, 5 * SECOND, Duration::ZERO);
            assert_eq!(machine.pacer.last_rest, REST_BACKLOG_MAX, "{pace:?}, {work:?}");
        }
    }
}

/// An event, after this number of milliseconds.
#[derive(Clone, Copy, Debug)]
enum PacerEvent {
    Wait(Operation, u64),
    Request,
    /// A job's step of this number of milliseconds.
    Step(WorkKind, u64),
}

fn arbitrary_event() -> impl Strategy<Value = (u64, PacerEvent)> {
    let operation = proptest::sample::select(&Operation::ALL[..]);
    let work =
        prop_oneof![Just(WorkKind::Maintenance), Just(WorkKind::Backlog), Just(WorkKind::Recovery)];
    let millis = || prop_oneof![0..50_u64, 0..100_000_u64, Just(u64::MAX / 1_000_000)];
    let what = prop_oneof![
        3 => (operation, millis()).prop_map(|(operation, took)| PacerEvent::Wait(operation, took)),
        1 => Just(PacerEvent::Request),
        2 => (work, millis()).prop_map(|(work, took)| PacerEvent::Step(work, took)),
    ];
    (prop_oneof![0..20_u64, 0..5000_u64], what)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(mews_golden::search::size(32, 512)))]

    /// In every case, a job that rests as told makes its next step within the bound, after a
    /// bounded number of questions. Equal events lead to equal answers.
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
                    for pacer in [&mut machine.pacer, &mut again.pacer] {
                        pacer.begin_client_request();
                        pacer.end_client_request(machine.now);
                    }
                }
                PacerEvent::Step(work, took) => {
                    let most = match (pace, work) {
                        (Pace::Fast, _) => Duration::ZERO,
                        (_, WorkKind::Backlog | WorkKind::Recovery) => REST_BACKLOG_MAX,
                        (_, WorkKind::Maintenance) => REST_MAX,
                    };
                    let mut rested = Duration::ZERO;
                    let mut asked = 0;
                    loop {
                        let ask = RestQuery { work, took: Duration::from_millis(took), rested };
                        let turn = machine.pacer.compute_rest(machine.now, pace, ask);
                        prop_assert_eq!(turn, again.pacer.compute_rest(again.now, pace, ask));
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

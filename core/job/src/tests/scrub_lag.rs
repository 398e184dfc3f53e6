//! The problem `slow-scrub`.

use std::assert_matches;

use mews_cluster::problem::code;

use super::{passes::run_slowly, *};
use crate::block::scrub::{DEFAULT_INTERVAL, ScrubRequest, store_command};

const HOUR: Duration = Duration::from_hours(1);

/// A node that has begun a pass at midnight, and scrubs only from two to three o'clock.
fn begin_nightly_pass() -> Host {
    let mut host = bare_host(1);
    variables::Variable::ScrubHours
        .set_in(&mut host.view_mut().config.tuning, "2-3 UTC+0")
        .unwrap();
    host.elapse(Duration::from_secs(86_400 - host.now.wall.seconds() % 86_400));
    host.put_data(POSITION, test_id(1), &(0..200).map(test_block).collect::<Vec<_>>());
    host.run(Job::Scrub);
    host
}

/// Gives the scrub one page in each of these hours. Returns whether it was reported as slow in any.
fn run_day(host: &mut Host, hours: std::ops::Range<u32>) -> bool {
    let mut is_slow = false;
    for hour in 0..24 {
        let end = host.now.mono.after(HOUR);
        if hours.contains(&hour) {
            run_slowly(host, Job::Scrub);
            is_slow |= host.find_problem(code::SLOW_SCRUB).is_some();
        }
        host.elapse(end.since(host.now.mono));
    }
    is_slow
}

#[test]
fn scrub_without_time_is_reported_despite_daily_restarts() {
    let mut host = begin_nightly_pass();
    let first_day = (0..10).position(|_| {
        host.crash();
        run_day(&mut host, 4..24)
    });
    assert_matches!(first_day, Some(4 | 5));
    host.view_mut().config.tuning.scrub_hours = None;
    assert_eq!(host.run(Job::Scrub), JobOutcome::Done);
    assert_eq!(host.find_problem(code::SLOW_SCRUB), None);
}

#[test]
fn scrub_that_catches_up_for_days_is_no_problem() {
    let delays: [fn(&mut Host); 3] = [
        |host| host.elapse(3 * DEFAULT_INTERVAL),
        |host| host.set_date(host.now.wall.after(3 * DEFAULT_INTERVAL)),
        |host| {
            let pause = ScrubRequest::Pause(6 * 24 * HOUR);
            host.run_flow(move |cx| async move { store_command(&cx, pause).await }).unwrap();
        },
    ];
    for delay in delays {
        let mut host = begin_nightly_pass();
        delay(&mut host);
        assert_eq!((0..10).position(|_| run_day(&mut host, 0..24)), None);
    }
}

use mews_base::time::{Instant, Timestamp};

use super::*;

fn build_success(key: &str) -> TraceEntry {
    TraceEntry {
        ended: Now::default(),
        duration: Duration::ZERO,
        request: None,
        outcome: RequestOutcome { api: Api::S3, operation: "GetObject", status: 200 },
        transferred: TransferredBytes::default(),
        facts: RequestFacts { actor_id: key.to_owned(), is_verified: true, ..Default::default() },
    }
}

fn build_failure(key: &str, is_verified: bool, cause: &'static str) -> TraceEntry {
    let mut entry = build_success(key);
    entry.facts.is_verified = is_verified;
    entry.facts.failure = Some(RequestFailure::with_reason(cause, "a reason"));
    entry
}

#[test]
fn no_flood_displaces_the_last_refusals_of_a_key() {
    let mut trace = Trace::new(1, Now::default());
    let refusal = build_failure("app", true, "Denied");
    (0..10).for_each(|_| trace.record_request(refusal.clone()));
    for mut entry in [
        build_success("app"),
        build_failure("app", true, "NoSuchKey"),
        build_failure("app", false, "Denied"),
        build_failure("other", true, "Denied"),
        build_failure("", false, "UnknownKey"),
    ] {
        entry.facts.key = vec![b'k'; 60_000];
        entry.facts.bucket = "€".repeat(20_000);
        (0..1000).for_each(|_| trace.record_request(entry.clone()));
    }
    let kept = trace.find_requests(&TraceFilter::default()).entries;
    assert!(kept[..10].iter().all(|entry| entry.facts == refusal.facts));
    let bytes: usize = kept.iter().map(TraceEntry::measure_memory).sum();
    assert!(bytes <= SUCCESS_BYTES_MAX + FAILURE_BYTES_MAX, "{bytes}");
}

#[test]
fn among_too_many_keys_the_newest_stay_and_the_counted_time_shrinks() {
    let mut trace = Trace::new(1, Now::default());
    for number in 1..=2000 {
        let mut entry = build_failure(&number.to_string(), true, "Denied");
        entry.ended.mono = Instant(number);
        trace.record_request(entry);
    }
    let kept = trace.find_requests(&TraceFilter::default()).entries;
    assert!(kept.len() < 1000);
    assert_eq!(kept[0].ended.mono.0, 2001 - kept.len() as u64);
    let KeyTraffic { keys, complete_since, .. } = &trace.traffic;
    assert!((700..1200).contains(&keys.len()), "{}", keys.len());
    for number in 1..=2000 {
        assert_eq!(keys.contains_key(&*number.to_string()), Instant(number) > *complete_since);
    }
}

#[test]
fn a_position_continues_whatever_the_clock_and_reports_gaps() {
    let start = Now { mono: Instant(0), wall: Timestamp(5000) };
    let mut trace = Trace::new(1, start);
    trace.record_request(TraceEntry { ended: start, ..build_success("app") });
    let after = Some(trace.end);
    let follow = |trace: &Trace, is_failed| {
        let found = trace.find_requests(&TraceFilter { after, is_failed, ..Default::default() });
        (found.entries.len(), found.gap)
    };
    assert_eq!(follow(&trace, false), (0, None));
    trace.record_request(build_failure("app", true, "Denied"));
    assert_eq!(follow(&trace, false), (1, None));
    (0..2000).for_each(|_| trace.record_request(build_success("app")));
    assert_eq!(follow(&trace, false).1, Some(TraceGap::Displaced));
    assert_eq!(follow(&trace, true), (1, None));
    for mut restarted in [Trace::new(2, start), Trace::new(1, Now::default())] {
        restarted.record_request(build_success("app"));
        assert_eq!(follow(&restarted, false), (1, Some(TraceGap::Restarted)));
    }
}

use super::*;

fn read_step(request: u64) -> KeyStep {
    KeyStep::Read(Some(SeenWrites { origin: request, writer: request }))
}

/// Performs these reads in order. Returns whether all answers are possible.
fn is_linearizable(timeline: &mut KeyTimeline, steps: &[KeyStep]) -> bool {
    for step in steps {
        let began = timeline.tick();
        timeline.record_read("k", began, step.clone());
    }
    timeline.find_violations().is_empty()
}

fn history_with_puts(requests: &[u64]) -> KeyTimeline {
    let mut timeline = KeyTimeline::default();
    // Concurrent, so that their order is unknown.
    let writes =
        requests.iter().map(|request| timeline.begin_write("k", KeyStep::Put(*request, 5)));
    let writes: Vec<_> = writes.collect();
    writes.iter().for_each(|write| timeline.record_success(write));
    timeline
}

#[test]
fn reads_must_show_an_acknowledged_write() {
    assert!(is_linearizable(&mut history_with_puts(&[1]), &[read_step(1), read_step(1)]));
    assert!(!is_linearizable(&mut history_with_puts(&[1]), &[KeyStep::Read(None)]));
    assert!(!is_linearizable(&mut history_with_puts(&[1]), &[read_step(2)]), "nobody wrote that");
    assert!(!is_linearizable(&mut history_with_puts(&[1]), &[KeyStep::List(ListingEntry::Absent)]));
    assert!(!is_linearizable(
        &mut history_with_puts(&[1]),
        &[KeyStep::List(ListingEntry::ExactLen(6))]
    ));
    assert!(is_linearizable(
        &mut history_with_puts(&[1]),
        &[KeyStep::List(ListingEntry::ExactLen(5))]
    ));
}

#[test]
fn a_write_takes_effect_once() {
    assert!(is_linearizable(&mut history_with_puts(&[1, 2]), &[read_step(1), read_step(1)]));
    assert!(!is_linearizable(&mut history_with_puts(&[1, 2]), &[read_step(1), read_step(2)]));
    let mut timeline = history_with_puts(&[1]);
    timeline.begin_write("k", KeyStep::Put(2, 5));
    assert!(is_linearizable(&mut timeline, &[read_step(1), read_step(2), read_step(2)]));
    assert!(!is_linearizable(&mut timeline, &[read_step(1)]), "it was replaced");
}

#[test]
fn an_unacknowledged_write_takes_effect_late_or_never() {
    let mut timeline = history_with_puts(&[1]);
    timeline.begin_write("k", KeyStep::Delete);
    let again = timeline.begin_write("k", KeyStep::Put(3, 5));
    timeline.record_success(&again);
    assert!(is_linearizable(&mut timeline, &[read_step(3), KeyStep::Read(None)]));
    assert!(!is_linearizable(&mut timeline, &[read_step(3)]));
    let mut timeline = KeyTimeline::default();
    timeline.begin_write("k", KeyStep::Put(1, 5));
    timeline.record_crash();
    assert!(is_linearizable(&mut timeline, &[KeyStep::Read(None)]));
    assert!(
        !is_linearizable(&mut timeline, &[read_step(1)]),
        "its process had ended, and it was not there"
    );
    let mut timeline = KeyTimeline::default();
    timeline.begin_write("k", KeyStep::Put(1, 5));
    timeline.record_crash();
    assert!(is_linearizable(&mut timeline, &[read_step(1), read_step(1)]));
}

#[test]
fn self_copy_must_not_undo_a_concurrent_write() {
    let mut timeline = history_with_puts(&[1]);
    let copy = timeline.begin_write("k", KeyStep::SelfCopy(2));
    let put = timeline.begin_write("k", KeyStep::Put(3, 5));
    timeline.record_success(&put);
    timeline.record_success(&copy);
    let seen = |origin| KeyStep::Read(Some(SeenWrites { origin, writer: 2 }));
    assert!(!is_linearizable(&mut timeline, &[seen(1)]));
    let mut timeline = history_with_puts(&[1]);
    let copy = timeline.begin_write("k", KeyStep::SelfCopy(2));
    timeline.record_success(&copy);
    assert!(is_linearizable(&mut timeline, &[seen(1)]));
    assert!(!is_linearizable(&mut timeline, &[read_step(1)]));
}

#[test]
fn copy_must_match_its_source_at_the_time_of_the_copy() {
    for (copies_late, fits) in [(false, true), (true, false)] {
        let mut timeline = history_with_puts(&[1]);
        let copy = |timeline: &mut KeyTimeline| {
            let step = KeyStep::Copy { request: 3, from: "k".to_owned(), bytes: None };
            let copy = timeline.begin_write("copy", step);
            timeline.record_success(&copy);
        };
        if !copies_late {
            copy(&mut timeline);
        }
        let put = timeline.begin_write("k", KeyStep::Put(2, 5));
        timeline.record_success(&put);
        if copies_late {
            copy(&mut timeline);
        }
        let began = timeline.tick();
        timeline.record_read(
            "copy",
            began,
            KeyStep::Read(Some(SeenWrites { origin: 1, writer: 3 })),
        );
        assert_eq!(timeline.find_violations().is_empty(), fits);
    }
}

#[test]
fn self_copy_may_reveal_bytes_of_an_unacknowledged_copy() {
    let mut timeline = KeyTimeline::default();
    timeline.begin_write("k", KeyStep::Copy { request: 2, from: "source".to_owned(), bytes: None });
    let relabel = timeline.begin_write("k", KeyStep::SelfCopy(3));
    timeline.record_success(&relabel);
    assert!(is_linearizable(
        &mut timeline,
        &[KeyStep::Read(Some(SeenWrites { origin: 1, writer: 3 }))]
    ));
}

#[test]
fn with_two_replicas_reads_may_flicker_until_a_write_is_acknowledged() {
    let mut timeline = history_with_puts(&[1]);
    timeline.reads_may_flicker = true;
    let write = timeline.begin_write("k", KeyStep::Put(2, 5));
    assert!(is_linearizable(
        &mut timeline,
        &[read_step(2), read_step(1), read_step(2), read_step(1)]
    ));
    timeline.record_success(&write);
    assert!(is_linearizable(&mut timeline, &[read_step(2)]));
    assert!(!is_linearizable(&mut timeline, &[read_step(1)]));
}

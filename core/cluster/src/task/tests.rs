//! A task's effects, timers and client.

use std::assert_matches;

use mews_base::time::Stamp;
use mews_store::{Answer, Read};

use super::*;
use crate::{
    effect::{PeerEffect, PeerError, PulledChunk},
    flow::{Either, either},
    node::pace::Waits,
};

const NODE: NodeId = NodeId([1; 32]);

fn start_task<F: Future<Output = ()> + Send + 'static>(flow: impl FnOnce(Cx) -> F) -> Task {
    let mut task = Task::new("test", Seed::new([0; 32]), single_view(), flow);
    task.start(Now::default());
    task
}

fn single_view() -> Arc<View> {
    Arc::new(View::single(NODE, 1, crate::view::Config::default()))
}

fn at_nanos(nanos: u64) -> Now {
    Now { mono: Instant(nanos), ..Now::default() }
}

fn read_nothing(cx: &Cx) -> Wait<Result<Answer, PeerError>> {
    cx.read(NODE, Read::Get(Vec::new()))
}

fn empty_completion() -> Completion {
    Completion::Read(Ok(Answer::Values(Vec::new())))
}

#[test]
fn a_dropped_wait_cancels_its_effect_and_its_late_answer_is_ignored() {
    let mut task = start_task(|cx| async move {
        match either(read_nothing(&cx), cx.sleep(Duration::from_nanos(5), Reason("patience"))).await
        {
            Either::Left(_) => panic!("nobody answered"),
            Either::Right(()) => cx.sleep(Duration::from_nanos(5), Reason("more")).await,
        }
    });
    let (id, effect) = task.poll_effect().expect("the read");
    assert_matches!(effect, Effect::At(_, PeerEffect::Read(_)));
    assert_eq!(task.waiting_for(), [("Read", Instant(0))]);
    assert_eq!(task.poll_timeout(), Some((Instant(5), Reason("patience"))));
    task.handle_timeout(at_nanos(5));
    assert_matches!(task.poll_effect(), Some((cancelled, Effect::Cancel(of))) if cancelled == of && of == id);
    task.handle_event(at_nanos(6), id, empty_completion());
    assert!(!task.is_done());
    task.handle_timeout(at_nanos(10));
    assert!(task.is_done());
    assert_eq!(task.poll_timeout(), None);
}

#[test]
fn answers_that_arrive_together_cost_one_step() {
    let mut task = start_task(|cx| async move {
        let mut both = std::pin::pin!(crate::flow::join(read_nothing(&cx), read_nothing(&cx)));
        let mut polls = 0;
        let (first, second) = std::future::poll_fn(|context| {
            polls += 1;
            both.as_mut().poll(context)
        })
        .await;
        assert!(first.is_ok() && second.is_ok());
        assert_eq!(polls, 2);
    });
    let answers = std::iter::from_fn(|| task.poll_effect()).map(|(id, _)| (id, empty_completion()));
    let answers = answers.collect();
    task.handle_events(at_nanos(1), answers);
    assert!(task.is_done());
}

#[test]
fn timeouts_that_come_too_early_do_nothing() {
    let mut task = start_task(|cx| async move {
        cx.sleep(Duration::from_nanos(5), Reason("five")).await;
    });
    task.handle_timeout(at_nanos(4));
    assert!(!task.is_done());
    assert_eq!(task.poll_timeout(), Some((Instant(5), Reason("five"))));
}

#[test]
fn task_is_notified_of_a_client_disconnect() {
    let mut task = start_task(|cx| async move {
        assert_matches!(
            either(read_nothing(&cx), cx.wait_for_disconnect()).await,
            Either::Right(())
        );
    });
    assert!(task.poll_effect().is_some());
    task.handle_disconnect(at_nanos(1));
    assert!(task.is_done());
    assert_matches!(task.poll_effect(), Some((_, Effect::Cancel(_))));
}

#[test]
#[should_panic(expected = "not an effect")]
fn waiting_for_anything_but_an_effect_panics() {
    start_task(|_| std::future::pending());
}

#[test]
fn panic_in_a_task_does_not_affect_the_next_on_its_thread() {
    let bad = std::panic::catch_unwind(|| start_task(|_| async { panic!("on purpose") }));
    assert!(bad.is_err());
    let mut good = start_task(|cx| async move {
        assert!(read_nothing(&cx).await.is_ok());
    });
    let (id, _) = good.poll_effect().expect("the read");
    good.handle_event(at_nanos(1), id, empty_completion());
    assert!(good.is_done());
}

#[test]
fn the_same_seed_gives_the_same_ids() {
    let ids = || {
        let (send, receive) = std::sync::mpsc::channel();
        start_task(move |cx| async move {
            let sent = send.send([cx.new_version_after(Stamp(0)), cx.new_version_after(Stamp(9))]);
            sent.expect("the test listens");
        });
        receive.recv().expect("the task has run")
    };
    assert_eq!(ids(), ids());
    assert_eq!(ids()[1].stamp(), Stamp(10));
}

#[test]
fn tasks_may_move_between_threads() {
    fn is_send<T: Send>() {}
    is_send::<Task>();
}

/// Runs a task with reads of these durations, in the foreground or background. Returns its reports
/// of waits.
fn collect_wait_reports(serves: bool, reads: &[u64]) -> Vec<(u64, Waits)> {
    let count = reads.len();
    let mut task = Task::new("test", Seed::new([0; 32]), single_view(), |cx| async move {
        if serves {
            cx.set_request(RequestId([1; 8]));
        }
        for _ in 0..count {
            read_nothing(&cx).await.expect("rows");
        }
    });
    task = task.with_metrics(NODE, Arc::default());
    let mut now = 0;
    let mut reports = Vec::new();
    task.start(at_nanos(now));
    let mut reads = reads.iter();
    while let Some((id, effect)) = task.poll_effect() {
        match effect {
            Effect::At(_, PeerEffect::Read(_)) => {
                // A second poll finds nothing more to report.
                if let Some((_, Effect::Waited(waits))) = task.poll_effect() {
                    reports.push((now, waits));
                }
                now += reads.next().expect("one for each read") * 1_000_000;
                task.handle_event(at_nanos(now), id, empty_completion());
            }
            Effect::Waited(waits) => reports.push((now, waits)),
            other => panic!("{other:?}"),
        }
    }
    assert!(task.is_done());
    reports
}

#[test]
fn request_task_reports_its_waits_every_second_and_at_its_end() {
    let sum = |reads: &[u64]| {
        let mut waits = Waits::default();
        for millis in reads {
            waits.add(Operation::Read, Duration::from_millis(*millis));
        }
        waits
    };
    let second = 1_000_000_000;
    let expected = vec![(second, sum(&[400, 600])), (second + second / 2, sum(&[500]))];
    assert_eq!(collect_wait_reports(true, &[400, 600, 500]), expected);
    assert_eq!(collect_wait_reports(true, &[]), []);
    assert_eq!(collect_wait_reports(false, &[400, 600, 500]), []);
}

#[test]
fn a_slow_request_blames_only_the_waits_that_held_it_up() {
    let needed = NodeId([2; 32]);
    let unneeded = NodeId([3; 32]);
    let task = Task::new("test", Seed::new([0; 32]), single_view(), |cx| async move {
        cx.pull_chunk(1, 1).await.expect("a chunk");
        let [own, second, third] =
            [NODE, needed, unneeded].map(|at| cx.read(at, Read::Get(Vec::new())));
        own.await.expect("rows");
        cx.sleep(Duration::from_secs(1), Reason("a hedge")).await;
        either(second, third).await;
        let expected = "2000 ms: node 0202020202020202 1690 ms, client 200 ms, queue 100 ms, \
             metadata disk 10 ms";
        assert_eq!(cx.report_slowness(Duration::from_secs(2)), expected);
    });
    let mut task = task.with_request_id(false).with_metrics(NODE, Arc::default());
    let at = |millis: u64| at_nanos(millis * 1_000_000);
    task.start(at(0));
    let pulled = PulledChunk {
        chunk: crate::effect::Chunk::None,
        end: None,
        queued: Duration::from_millis(100),
    };
    task.handle_event(at(300), EffectId(0), Completion::Pulled(Ok(pulled)));
    task.handle_event(at(310), EffectId(1), empty_completion());
    task.handle_timeout(at(1310));
    task.handle_event(at(2000), EffectId(2), empty_completion());
    let Some((_, Effect::Waited(waits))) = std::iter::from_fn(|| task.poll_effect()).last() else {
        panic!("no report")
    };
    assert_eq!(waits.held_up_by, Some(WaitCause::Peer(needed)));
}

#[test]
fn the_wait_for_answers_that_arrive_together_counts_once() {
    let task = Task::new("test", Seed::new([0; 32]), single_view(), |cx| async move {
        let (first, second) = crate::flow::join(read_nothing(&cx), read_nothing(&cx)).await;
        assert!(first.is_ok() && second.is_ok());
        let report = cx.report_slowness(Duration::from_secs(2));
        assert_eq!(report, "2000 ms: metadata disk 2000 ms");
    });
    let mut task = task.with_request_id(false).with_metrics(NODE, Arc::default());
    task.start(at_nanos(0));
    let answers = [0, 1].map(|id| (EffectId(id), empty_completion()));
    task.handle_events(at_nanos(2_000_000_000), answers.into());
    assert!(task.is_done());
}

//! The few combinators that handlers need. They re-poll every child at each step, because the core
//! polls with a no-op waker. A wake-driven set (`FuturesUnordered`, `join_all`) would never poll
//! its children again.

use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::{Context, Poll},
};

/// A future that is compiled in the crate that returns it. An `async fn` is compiled in each crate
/// that awaits it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The outcome of [`either`].
#[derive(Debug, PartialEq, Eq)]
pub enum Either<A, B> {
    Left(A),
    /// The second future was ready, the first was not.
    Right(B),
}

/// The output of the first future to be ready. Left-biased, so that the order is deterministic. The
/// other one is dropped, which cancels its effects.
pub async fn either<A: Future, B: Future>(a: A, b: B) -> Either<A::Output, B::Output> {
    let mut a = pin!(a);
    let mut b = pin!(b);
    poll_fn(|cx| match a.as_mut().poll(cx) {
        Poll::Ready(value) => Poll::Ready(Either::Left(value)),
        Poll::Pending => b.as_mut().poll(cx).map(Either::Right),
    })
    .await
}

/// Both outputs, once both are ready.
pub async fn join<A: Future, B: Future>(a: A, b: B) -> (A::Output, B::Output) {
    let mut a = pin!(a);
    let mut b = pin!(b);
    let mut left = None;
    let mut right = None;
    poll_fn(|cx| {
        if left.is_none()
            && let Poll::Ready(value) = a.as_mut().poll(cx)
        {
            left = Some(value);
        }
        if right.is_none()
            && let Poll::Ready(value) = b.as_mut().poll(cx)
        {
            right = Some(value);
        }
        match (left.take(), right.take()) {
            (Some(left), Some(right)) => Poll::Ready((left, right)),
            (l, r) => {
                left = l;
                right = r;
                Poll::Pending
            }
        }
    })
    .await
}

/// Runs all futures at once, and returns their outputs in the order of the futures.
pub async fn join_all<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    let mut window = Window::new(futures.len().max(1));
    futures.into_iter().for_each(|future| window.push(future));
    let mut outputs = Vec::new();
    while let Some(output) = window.next().await {
        outputs.push(output);
    }
    outputs
}

/// The outputs of all `calls`, in order of arrival, or the first error. The calls still open are
/// then dropped, which cancels them.
pub async fn try_join_all<T, E, F>(mut calls: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>> + Unpin,
{
    let mut answers = Vec::with_capacity(calls.len());
    poll_fn(|cx| {
        let mut at = 0;
        while let Some(call) = calls.get_mut(at) {
            if let Poll::Ready(answer) = Pin::new(call).poll(cx) {
                drop(calls.remove(at));
                answers.push(answer?);
            } else {
                at += 1;
            }
        }
        if calls.is_empty() { Poll::Ready(Ok(std::mem::take(&mut answers))) } else { Poll::Pending }
    })
    .await
}

/// The small calls to other nodes that one request may have in flight: half of the streams that a
/// connection has for them.
pub const CONCURRENT_CALLS: usize = 128;

/// The outputs of all `calls` in their order, or the first error in that order. At most
/// [`CONCURRENT_CALLS`] run at a time.
pub async fn try_join_bounded<T, E, F>(calls: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    try_join_weighted(calls.into_iter().map(|call| (1, call)).collect()).await
}

/// Like [`try_join_bounded`], for futures that each make this many concurrent calls. One that
/// exceeds the bound runs alone.
pub async fn try_join_weighted<T, E, F>(calls: Vec<(usize, F)>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut outputs = Vec::with_capacity(calls.len());
    let mut window = Window::new(CONCURRENT_CALLS);
    let mut weights = VecDeque::new();
    for (weight, call) in calls {
        let weight = weight.clamp(1, CONCURRENT_CALLS);
        while weights.iter().sum::<usize>() + weight > CONCURRENT_CALLS {
            outputs.extend(window.next().await.transpose()?);
            weights.pop_front();
        }
        weights.push_back(weight);
        window.push(call);
    }
    while let Some(output) = window.next().await {
        outputs.push(output?);
    }
    Ok(outputs)
}

/// A sliding window of futures that run concurrently and return their results in order.
///
/// It bounds the work in flight of a request to `max` futures. [`Window::push`] may only be called
/// while [`Window::is_full`] is false.
pub struct Window<F: Future> {
    max: usize,
    entries: VecDeque<WindowEntry<F>>,
}

enum WindowEntry<F: Future> {
    Running(Pin<Box<F>>),
    Ready(F::Output),
}

impl<F: Future> Window<F> {
    pub fn new(max: usize) -> Self {
        assert!(max > 0, "a window of nothing never moves");
        Self { max, entries: VecDeque::with_capacity(max) }
    }

    /// The number of futures that may be open.
    pub fn max(&self) -> usize {
        self.max
    }

    /// Changes the maximum. If more futures are open, the window is full until enough results are
    /// taken.
    pub fn resize(&mut self, max: usize) {
        assert!(max > 0, "a window of nothing never moves");
        self.max = max;
    }

    /// Whether a result must be taken before the next push.
    pub fn is_full(&self) -> bool {
        self.entries.len() >= self.max
    }

    /// The number of results still to be taken.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn push(&mut self, future: F) {
        assert!(!self.is_full(), "the window is full");
        self.entries.push_back(WindowEntry::Running(Box::pin(future)));
    }

    fn poll_all(&mut self, cx: &mut Context<'_>) {
        for slot in &mut self.entries {
            if let WindowEntry::Running(future) = slot
                && let Poll::Ready(output) = future.as_mut().poll(cx)
            {
                *slot = WindowEntry::Ready(output);
            }
        }
    }

    /// The output of another future, while those of the window make progress. While a window is not
    /// empty, await only this or [`Window::next`]: otherwise nobody would poll a due timer of one
    /// of its futures.
    pub async fn run_during<G: Future>(&mut self, other: G) -> G::Output {
        let mut other = pin!(other);
        poll_fn(|cx| {
            self.poll_all(cx);
            other.as_mut().poll(cx)
        })
        .await
    }

    /// The result of the oldest future, once it is ready; the others make progress meanwhile.
    /// `None` if the window is empty.
    pub async fn next(&mut self) -> Option<F::Output> {
        poll_fn(|cx| {
            self.poll_all(cx);
            match self.entries.pop_front() {
                None => Poll::Ready(None),
                Some(WindowEntry::Ready(output)) => Poll::Ready(Some(output)),
                Some(running @ WindowEntry::Running(_)) => {
                    self.entries.push_front(running);
                    Poll::Pending
                }
            }
        })
        .await
    }

    /// Like [`Window::next`], but for the first future to be ready.
    pub async fn next_ready(&mut self) -> Option<F::Output> {
        poll_fn(|cx| {
            self.poll_all(cx);
            let ready = self.entries.iter().position(|slot| matches!(slot, WindowEntry::Ready(_)));
            match ready.and_then(|at| self.entries.remove(at)) {
                Some(WindowEntry::Ready(output)) => Poll::Ready(Some(output)),
                None if self.entries.is_empty() => Poll::Ready(None),
                Some(WindowEntry::Running(_)) | None => Poll::Pending,
            }
        })
        .await
    }
}

// `Running` futures are boxed and pinned on their own; the window itself may move.
impl<F: Future> Unpin for Window<F> {}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    fn poll_once<F: Future>(future: F) -> Option<F::Output> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    #[test]
    fn either_prefers_the_left() {
        assert_eq!(poll_once(either(async { 1 }, async { 2 })), Some(Either::Left(1)));
        let right = poll_once(either(std::future::pending::<()>(), async { 2 }));
        assert_eq!(right, Some(Either::Right(2)));
    }

    #[test]
    fn join_waits_for_both() {
        assert_eq!(poll_once(join(async { 1 }, async { 2 })), Some((1, 2)));
        assert_eq!(poll_once(join(async { 1 }, std::future::pending::<()>())), None);
    }

    #[test]
    fn try_join_all_returns_all_outputs_or_the_first_error() {
        let calls = |answers: &[Result<u8, &'static str>]| {
            answers.iter().copied().map(std::future::ready).collect::<Vec<_>>()
        };
        assert_eq!(poll_once(try_join_all(calls(&[Ok(1), Ok(3)]))), Some(Ok(vec![1, 3])));
        assert_eq!(poll_once(try_join_all(calls(&[Ok(1), Err("a"), Err("b")]))), Some(Err("a")));
    }

    #[test]
    fn bounded_join_keeps_the_order_and_its_bound() {
        let calls = (0..300).map(|number| std::future::ready(Ok::<_, ()>(number)));
        assert_eq!(poll_once(try_join_bounded(calls.collect())), Some(Ok((0..300).collect())));
        for (weight, expected) in [(0, CONCURRENT_CALLS), (50, 2), (usize::MAX, 1)] {
            let started = std::cell::Cell::new(0);
            let call = || async {
                started.set(started.get() + 1);
                std::future::pending::<Result<(), ()>>().await
            };
            let calls = (0..300).map(|_| (weight, call())).collect();
            assert_eq!(poll_once(try_join_weighted(calls)), None);
            assert_eq!(started.get(), expected);
        }
    }

    #[test]
    fn window_is_polled_while_another_future_runs() {
        let mut polled = 0;
        let mut window = Window::new(1);
        window.push(poll_fn(|_| {
            polled += 1;
            Poll::<()>::Pending
        }));
        assert_eq!(poll_once(window.run_during(std::future::ready(7))), Some(7));
        drop(window);
        assert_eq!(polled, 1);
    }

    #[test]
    fn window_gives_results_in_order() {
        let mut window = Window::new(2);
        window.push(std::future::ready(1));
        window.push(std::future::ready(2));
        assert!(window.is_full());
        assert_eq!(poll_once(window.next()), Some(Some(1)));
        window.push(std::future::ready(3));
        assert_eq!(poll_once(window.next()), Some(Some(2)));
        assert_eq!(poll_once(window.next()), Some(Some(3)));
        assert_eq!(poll_once(window.next()), Some(None));
    }

    #[test]
    fn a_resized_window_keeps_its_futures() {
        let mut window = Window::new(1);
        window.push(std::future::ready(1));
        window.resize(2);
        window.push(std::future::ready(2));
        window.resize(1);
        assert_eq!(poll_once(window.next()), Some(Some(1)));
        assert!(window.is_full());
        assert_eq!(poll_once(window.next()), Some(Some(2)));
        assert!(!window.is_full());
    }
}

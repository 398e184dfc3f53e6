//! Waiting for an effect.

use std::{
    future::Future,
    marker::PhantomData,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use mews_http::decode::BodyError;
use mews_store::{
    Answer, Outcome,
    block::{Payload, chore::ChoreReport, pieces::LoadedRange},
};

use super::{try_with_context, with_context};
use crate::{
    acme::{AcmeError, AcmeReport},
    alert::Receipt,
    effect::{
        ClientGone, Completion, Effect, EffectId, PeerError, PulledChunk, SnapshotListing, Unsent,
    },
    history::search::SearchResult,
    lease::Lease,
    node::control::AnyAnswer,
};

/// The result types of [`Wait`].
trait FromCompletion: Sized {
    fn from_completion(completion: Completion) -> Self;
}

macro_rules! completes {
    ($($variant:ident => $answer:ty),* $(,)?) => { $(
        impl FromCompletion for $answer {
            fn from_completion(completion: Completion) -> Self {
                #[allow(clippy::wildcard_enum_match_arm)]
                match completion {
                    Completion::$variant(answer) => answer,
                    other => panic!("the shell owed {} and gave {other:?}", stringify!($variant)),
                }
            }
        }
    )* };
}

completes!(
    Read => Result<Answer, PeerError>,
    Committed => Result<Outcome, PeerError>,
    Loaded => Result<Payload, PeerError>,
    LoadedRange => Result<LoadedRange, PeerError>,
    Held => Result<Vec<bool>, PeerError>,
    Chore => Result<ChoreReport, PeerError>,
    Snapshots => Result<SnapshotListing, PeerError>,
    Acme => Result<AcmeReport, AcmeError>,
    Control => AnyAnswer,
    Asked => Result<Result<String, String>, PeerError>,
    Notified => Result<u16, String>,
    Alerted => Result<Receipt, String>,
    Initialized => Result<(), String>,
    Pulled => Result<PulledChunk, BodyError>,
    Collected => Result<Bytes, BodyError>,
    Reserved => bool,
    Leased => Option<Lease>,
    Searched => Result<SearchResult, String>,
    Share => u32,
    Sent => Result<Option<Unsent>, ClientGone>,
);

/// An effect under way: the only leaf future of the core. Dropping it cancels the effect.
#[must_use]
pub struct Wait<T> {
    id: EffectId,
    done: bool,
    _answer: PhantomData<fn() -> T>,
}

#[allow(private_bounds)]
impl<T: FromCompletion> Future for Wait<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<T> {
        let id = self.id;
        let completion = with_context(|a| {
            let completion = a.pending.get_mut(&id)?.completion.take();
            if completion.is_some() {
                a.pending.remove(&id);
            }
            completion
        });
        match completion {
            Some(completion) => {
                self.done = true;
                Poll::Ready(T::from_completion(*completion))
            }
            None => Poll::Pending,
        }
    }
}

impl<T> Wait<T> {
    pub(super) fn new(id: EffectId) -> Self {
        Self { id, done: false, _answer: PhantomData }
    }

    /// Lets the effect continue in the background, even after the task's end: a write that has its
    /// quorum still goes to the other replicas.
    pub fn detach(mut self) {
        self.done = true;
        with_context(|a| a.pending.remove(&self.id));
    }
}

impl<T> Drop for Wait<T> {
    fn drop(&mut self) {
        if !self.done {
            let id = self.id;
            try_with_context(|a| {
                if a.pending.remove(&id).is_some() {
                    a.outbox.push_back((id, Effect::Cancel(id)));
                }
            });
        }
    }
}

/// A [command](crate::node::control) under way, whose answer is a `T`.
#[must_use]
pub struct CommandWait<T> {
    wait: Wait<AnyAnswer>,
    _answer: PhantomData<fn() -> T>,
}

impl<T> CommandWait<T> {
    pub(super) fn new(wait: Wait<AnyAnswer>) -> Self {
        Self { wait, _answer: PhantomData }
    }

    /// See [`Wait::detach`].
    pub fn detach(self) {
        self.wait.detach();
    }
}

impl<T: 'static> Future for CommandWait<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        Pin::new(&mut self.wait).poll(context).map(AnyAnswer::downcast)
    }
}

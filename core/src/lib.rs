//! The pure core of Mews, a lightweight, geo-distributed, S3-compatible object store.
//!
//! The core makes all decisions and performs no IO: it has no clock, source of randomness, thread, socket, file or
//! runtime. It requests work with an [`Effect`](effect::Effect), and learns the result from a
//! [`Completion`](effect::Completion). Time and randomness are arguments.
//!
//! # The run loop
//!
//! **After every call that changes a machine, drain its effects before the next such call.**
//!
//! 1. Call `start(now)` once.
//! 2. Call `poll_effect()` until it returns `None`. Perform the effects in any order, or concurrently.
//! 3. `poll_timeout()` returns the latest time for the next step, and its reason.
//! 4. Wait for a completed effect, for that time, or for the client to disconnect.
//! 5. Call `handle_event`, `handle_timeout` or `handle_disconnect` accordingly, with the current time.
//! 6. Repeat from step 2 until `is_done()` returns true and the last effects are drained.
//!
//! A minimal shell, with a flow that reads from its own database and sleeps:
//!
//! ```
//! use std::time::Duration;
//! use mews_core::{
//!     effect::{Completion, Effect, PeerEffect},
//!     id::NodeId,
//!     seed::Seed,
//!     store::{Answer, Read},
//!     task::{Reason, Task},
//!     time::{Instant, Now},
//! };
//!
//! let me = NodeId([7; 32]);
//! let mut task = Task::new("example", Seed::new([0; 32]), |cx| async move {
//!     let rows = cx.read(me, Read::Get(vec![])).await;
//!     assert_eq!(rows, Ok(Answer::Values(vec![])));
//!     cx.sleep(Duration::from_secs(1), Reason("show how")).await;
//! });
//!
//! let mut now = Now::default();
//! task.start(now);
//! while !task.is_done() {
//!     while let Some((id, effect)) = task.poll_effect() {
//!         match effect {
//!             Effect::At(node, PeerEffect::Read(Read::Get(_))) if node == me => {
//!                 task.handle_event(now, id, Completion::Read(Ok(Answer::Values(vec![]))));
//!             }
//!             other => panic!("not in this example: {other:?}"),
//!         }
//!     }
//!     if let Some((at, _reason)) = task.poll_timeout() {
//!         now.mono = at; // a real shell sleeps until then
//!         task.handle_timeout(now);
//!     }
//! }
//! assert_eq!(now.mono, Instant(1_000_000_000));
//! ```

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub use mews_cluster::{acme, effect, flow, node, placement, quorum, rpc, task, view};
pub use mews_http as http;
pub use mews_store as store;
pub use mews_store::{block, table};
pub use mews_wire as wire;

pub use mews_base::{
    api, checksum, error, id, level, metrics, rate, release, seed, shell, size, span, spelling,
    time,
};

pub mod admin;
pub mod daemon;
pub mod domain;
pub mod job;
pub mod request_log;
pub mod s3;
pub mod service;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod web;

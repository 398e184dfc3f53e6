//! The pure core of Mews, a lightweight, geo-distributed, S3-compatible object store.
//!
//! The core makes all decisions and performs no IO: it has no clock, source of randomness, thread,
//! socket, file or runtime. A *shell* performs the IO, and drives two kinds of state machine:
//!
//! * One [`Node`](node::Node) for the life of the process. It knows the peers and the layouts,
//!   admits requests, and schedules background jobs. It requests work with a
//!   [`NodeEffect`](node::NodeEffect), and learns the result from a [`NodeEvent`](node::NodeEvent).
//! * One [`Task`](task::Task) for each request and each run of a job. It requests work with an
//!   [`Effect`](effect::Effect), and learns the result from a [`Completion`](effect::Completion).
//!
//! # The run loop
//!
//! Both are driven in the same way. **After every call that changes a machine, drain its effects
//! before the next such call.**
//!
//! 1. For a task, call `start(now)` once.
//! 2. Call `poll_effect()` until it returns `None`. Perform the effects in any order, or
//!    concurrently.
//! 3. `poll_timeout()` returns the latest time for the next step, and its reason.
//! 4. Wait for a completed effect, for that time, or for a task's client to disconnect.
//! 5. Call `handle_event`, `handle_timeout` or `handle_disconnect` accordingly, with the current
//!    time.
//! 6. Repeat from step 2. A task ends when `is_done()` returns true and its last effects are
//!    drained. A node never ends.
//!
//! # A minimal shell
//!
//! This shell runs a single node, with its rows in memory and a virtual clock. It runs one task at
//! a time.
//!
//! ```
//! use std::{collections::VecDeque, sync::Arc, time::Duration};
//!
//! use bytes::{Bytes, BytesMut};
//! use mews_core::{
//!     admin::auth::Tokens,
//!     api::Api,
//!     effect::{
//!         ClientEffect, Completion, Effect, LocalEffect, PeerEffect, PeerError, ResponseBody,
//!         SnapshotListing,
//!     },
//!     http::RequestHead,
//!     id::NodeId,
//!     node::{Node, NodeEffect, NodeEvent, Setup},
//!     seed::Seed,
//!     service::Service,
//!     store::{apply::{DeletionDelays, apply_batch}, map::MapStore, read::answer_read},
//!     task::Task,
//!     time::{Instant, Now, Timestamp},
//!     view::Config,
//! };
//!
//! struct Shell {
//!     node: Node,
//!     store: MapStore,
//!     now: Now,
//! }
//!
//! impl Shell {
//!     /// Serves one request to the Admin API.
//!     fn serve(&mut self, method: &str, target: &str, body: &[u8]) -> (u16, Bytes) {
//!         let head = RequestHead {
//!             method: method.to_owned(),
//!             target: target.into(),
//!             headers: vec![("authorization".to_owned(), "Bearer secret".into())],
//!             body_len: Some(body.len() as u64),
//!             peer: "127.0.0.1:50000".to_owned(),
//!             is_secure: false,
//!             is_http_1_0: false,
//!         };
//!         let mut task = self.node.admit(Api::Admin, self.now, head);
//!         let response = self.run_task(&mut task, body);
//!         if let Some(entry) = task.take_trace_entry() {
//!             self.node.record_request(entry);
//!         }
//!         self.node.end_request(self.now, task.origin());
//!         response.expect("each request gets a response")
//!     }
//!
//!     /// Drives a task to its end. Returns its response, if it has a client.
//!     fn run_task(&mut self, task: &mut Task, body: &[u8]) -> Option<(u16, Bytes)> {
//!         let mut completions = VecDeque::new();
//!         let mut decoder = None;
//!         let mut response = None;
//!         task.start(self.now);
//!         loop {
//!             while let Some((id, effect)) = task.poll_effect() {
//!                 match effect {
//!                     // In a cluster, an effect for another node goes over the network.
//!                     Effect::At(_node, effect) => completions.push_back((id, self.perform(effect))),
//!                     Effect::Local(LocalEffect::Control(command)) => {
//!                         let answer = self.node.control(self.now, command);
//!                         completions.push_back((id, Completion::Control(answer)));
//!                     }
//!                     Effect::Local(LocalEffect::Chore(_)) => {
//!                         let error = PeerError::Disk("this shell has no block files".to_owned());
//!                         completions.push_back((id, Completion::Chore(Err(error))));
//!                     }
//!                     Effect::Local(LocalEffect::Snapshot(_)) => {
//!                         let none = SnapshotListing { ids: Vec::new(), is_complete: true };
//!                         completions.push_back((id, Completion::Snapshots(Ok(none))));
//!                     }
//!                     Effect::Client(ClientEffect::Open(opened)) => decoder = Some(opened),
//!                     Effect::Client(ClientEffect::Collect { .. }) => {
//!                         let mut decoder = decoder.take().expect("the body is open");
//!                         let mut plain = BytesMut::new();
//!                         let end = decoder.push(body, &mut plain).and_then(|()| decoder.finish(&[]));
//!                         completions.push_back((id, Completion::Collected(end.map(|_| plain.freeze()))));
//!                     }
//!                     Effect::Client(ClientEffect::Respond { head, body: ResponseBody::Full(body) }) => {
//!                         response = Some((head.status, body));
//!                     }
//!                     Effect::Waited(waits) => self.node.record_waits(self.now, &waits),
//!                     Effect::Record(_) | Effect::Cancel(_) => {}
//!                     other => unimplemented!("{}", other.name()),
//!                 }
//!             }
//!             if task.is_done() {
//!                 return response;
//!             } else if let Some((id, completion)) = completions.pop_front() {
//!                 task.handle_event(self.now, id, completion);
//!             } else {
//!                 let (at, _reason) = task.poll_timeout().expect("the task waits for a timer");
//!                 self.sleep_until(at);
//!                 task.handle_timeout(self.now);
//!             }
//!         }
//!     }
//!
//!     /// Performs an effect on this node's store.
//!     fn perform(&mut self, effect: PeerEffect) -> Completion {
//!         match effect {
//!             PeerEffect::Read(read) => {
//!                 Completion::Read(answer_read(&read, &self.store).map_err(PeerError::Store))
//!             }
//!             PeerEffect::Commit(batch) => {
//!                 let config = &self.node.view().config;
//!                 let delays = DeletionDelays { block: config.block_delay, tombstone: config.tombstone_delay };
//!                 let outcome = apply_batch(&batch, &mut self.store, &delays);
//!                 Completion::Committed(outcome.map_err(PeerError::Store))
//!             }
//!             other => unimplemented!("{}", other.name()),
//!         }
//!     }
//!
//!     /// Drives the node, and the jobs that it starts, for a while.
//!     fn run_node(&mut self, duration: Duration) {
//!         let end = self.now.mono.after(duration);
//!         let mut events = VecDeque::new();
//!         loop {
//!             while let Some((id, effect)) = self.node.poll_effect() {
//!                 match effect {
//!                     NodeEffect::Run(mut job) => {
//!                         self.run_task(&mut job, &[]);
//!                         events.push_back((id, NodeEvent::Done));
//!                     }
//!                     // A real shell writes the file, and passes its contents in the next `Setup`.
//!                     NodeEffect::Save { .. } => events.push_back((id, NodeEvent::Saved(Ok(())))),
//!                     other => unimplemented!("{other:?}"),
//!                 }
//!             }
//!             if let Some((id, event)) = events.pop_front() {
//!                 self.node.handle_event(self.now, id, event);
//!             } else if let Some((at, _reason)) = self.node.poll_timeout().filter(|(at, _)| *at <= end) {
//!                 self.sleep_until(at);
//!                 self.node.handle_timeout(self.now);
//!             } else {
//!                 return;
//!             }
//!         }
//!     }
//!
//!     fn sleep_until(&mut self, at: Instant) {
//!         let wait = at.since(self.now.mono);
//!         self.now = Now { mono: self.now.mono.after(wait), wall: self.now.wall.after(wait) };
//!     }
//! }
//!
//! // A real shell reads its clocks, counts its starts, and takes a new random seed for each.
//! let now = Now { mono: Instant(0), wall: Timestamp(1_700_000_000_000) };
//! let setup = Setup::single_node(NodeId([7; 32]), 1, Config::default(), Seed::new([0; 32]));
//! let service = Arc::new(Service::new(Tokens::new(Some("secret"), None)));
//! let mut shell = Shell { node: Node::new(setup, service, now)?, store: MapStore::default(), now };
//!
//! let (status, _) = shell.serve("POST", "/v2/CreateBucket", br#"{"globalAlias": "photos"}"#);
//! assert_eq!(status, 200);
//!
//! shell.run_node(Duration::from_secs(2));
//!
//! let (status, body) = shell.serve("GET", "/v2/ListBuckets", b"");
//! assert_eq!(status, 200);
//! assert!(String::from_utf8_lossy(&body).contains(r#""globalAliases":["photos"]"#));
//! # Ok::<(), String>(())
//! ```
//!
//! # A complete shell
//!
//! A complete shell runs the node and all tasks concurrently, and performs the remaining effects.
//! The documentation of each effect names its completion. `mews-host` and `mews-sim` are two such
//! shells, and these parts help:
//!
//! * **Rows:** [`store::redb`] keeps them on a disk, with a journal.
//! * **Blocks:** [`block::files`] stores them, and [`daemon::chunker`] cuts a request's body into
//!   them.
//! * **Clients:** [`http::check`] turns a parsed HTTP head into a
//!   [`RequestHead`](http::RequestHead).
//! * **Peers:** [`wire::Connection`] is the protocol, and [`rpc`] encodes effects as its messages.
//!   Pass incoming requests to [`Node::serve_peer`](node::Node::serve_peer).

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub use mews_admin as admin;
pub use mews_admin_api as admin_api;
pub use mews_cluster::{
    acme, alert, effect, flow, history, lease, node, options, placement, problem, quorum, rpc,
    task, trace, trust, view,
};
pub use mews_daemon as daemon;
pub use mews_domain as domain;
pub use mews_http as http;
pub use mews_job as job;
pub use mews_s3 as s3;
pub use mews_s3::web;
pub use mews_store as store;
pub use mews_store::{block, table};
pub use mews_wire as wire;

pub use mews_base::{
    api, backoff, checksum, date, error, id, level, metrics, plural, rate, release, secret, seed,
    shell, size, span, spelling, syncfs, text, time,
};

pub mod service;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

//! How the nodes of a cluster work together: placement, membership, messages, and reads and writes
//! by quorum.

#![forbid(unsafe_code)]
// A test that matches one variant treats all others alike, future ones included.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod acme;
pub mod address;
pub mod alert;
mod cbor;
pub mod effect;
pub mod flow;
pub mod history;
pub mod job;
pub mod lease;
pub mod node;
pub mod options;
pub mod placement;
pub mod problem;
pub mod quorum;
pub mod rpc;
pub mod task;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod trace;
pub mod trust;
pub mod view;

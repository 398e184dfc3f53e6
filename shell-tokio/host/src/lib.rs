//! The IO of both daemons: files, locks, threads, clocks, connections. It is generic over the
//! runtime.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may use `Path::exists`"))]

mod alert;
mod buffers;
mod clock;
mod connect;
mod db;
mod disk;
mod drive;
mod export;
mod host;
mod http;
mod mutex;
pub mod peer;
pub mod runtime;
pub mod start;
mod system;
mod tls;

//! The tools for any S3 endpoint, against mock servers.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod bench;
mod doctor;
mod server;

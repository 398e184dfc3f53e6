//! HTTP by hyper on any runtime, with the strict checks of `mews_core::http` on the parsed heads.

mod body;
pub(crate) mod body_reader;
pub mod client;
mod connection;
#[cfg(test)]
mod hyper_tests;
mod outbox;
pub(crate) mod places;
mod request;
pub(crate) mod request_client;
pub mod serve;
pub(crate) mod timed_stream;
pub(crate) mod unproven;
pub mod webhook;

pub use body::IncomingBody;

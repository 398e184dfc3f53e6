//! The S3 API: the protocol, and one file for each operation.

pub mod access;
pub(crate) mod acl;
pub mod auth;
pub mod body;
pub mod body_stream;
pub mod bucket;
pub mod call;
#[cfg(test)]
mod compatibility;
pub mod copy;
pub mod cors;
pub mod date;
pub mod digest;
mod dispatch;
pub mod error;
pub(crate) mod event;
mod health;
pub mod list;
pub mod manifest;
pub mod multipart;
pub mod object;
pub(crate) mod operator;
pub mod post;
mod quota;
mod recent_cache;
pub mod request;
pub(crate) mod resharding;
pub mod serve;
pub mod sign;
pub(crate) mod sse;
pub mod tagging;
#[cfg(test)]
mod tests;
mod unsupported_settings;
pub mod xml;

//! The S3 API: the protocol, and one file for each operation.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod access;
pub mod acl;
pub mod auth;
pub mod body;
pub mod body_stream;
pub mod bucket;
pub mod call;
#[cfg(test)]
mod compatibility;
pub mod copy;
pub mod cors;
mod dispatch;
pub mod early_answer;
pub mod error;
pub mod event;
mod health;
mod history;
pub mod list;
mod minio;
pub mod multipart;
pub mod object;
pub mod operator;
pub mod post;
mod quota;
mod refusal;
pub mod request;
pub mod resharding;
pub mod serve;
pub mod sign;
pub(crate) mod sse;
pub mod task;
#[cfg(test)]
mod tests;
pub mod undo;
mod unsupported_settings;
pub mod web;
pub mod xml;

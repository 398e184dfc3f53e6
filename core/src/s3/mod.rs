//! The S3 API: the protocol, and one file for each operation.

pub mod access;
pub(crate) mod acl;
pub mod auth;
pub mod block_writer;
pub mod body;
pub mod bucket;
pub mod call;
#[cfg(test)]
mod compatibility;
pub mod copy;
pub mod cors;
pub mod date;
pub mod digest;
pub mod egress;
pub mod error;
pub(crate) mod event;
mod health;
mod in_flight;
pub mod list;
pub mod manifest;
pub(crate) mod moving;
pub mod multipart;
pub mod object;
pub(crate) mod operator;
pub mod post;
mod quota;
mod recent;
pub mod request;
pub mod serve;
pub mod sign;
pub(crate) mod sse;
pub mod tagging;
#[cfg(test)]
mod tests;
mod unset;
pub mod xml;

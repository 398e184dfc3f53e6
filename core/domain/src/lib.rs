//! Operations and rules that all APIs share.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod alert;
pub mod backup;
pub mod bucket;
pub mod certificate;
pub mod client;
pub mod clock;
pub mod cors;
pub mod data;
pub mod digest;
pub mod encryption;
mod error;
pub mod expiry;
pub mod index;
pub mod key;
pub mod lifecycle;
pub mod limits;
pub mod loss;
pub mod meta;
pub mod notification;
pub mod object;
pub mod pager;
pub mod pages;
pub mod policy;
pub mod quota;
pub mod recent_cache;
pub mod request_log;
pub mod setting;
pub mod site;
pub mod undo;
pub mod upload;
pub mod version;
pub mod website;

pub use error::Error;

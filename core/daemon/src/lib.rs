//! What both daemons share without IO: arguments, file names, keys, the start, quickstart, limits
//! and all printed texts.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

pub mod args;
pub mod bounds;
pub mod buffers;
pub mod cache_index;
pub mod chunker;
pub mod config;
pub mod connect;
pub mod cuts;
pub mod downloads;
pub mod export;
pub mod folder;
pub mod identity;
pub mod join;
pub mod log_throttle;
pub mod messages;
pub mod moment;

pub mod log;
pub mod owner;
pub mod page_misses;
pub mod plan;
pub mod quickstart;
pub mod reload;
pub mod restore;
pub mod setup;
pub mod snapshots;
pub mod start;
pub mod startup;
pub mod unproven;
pub mod visitors;
pub mod webhook;

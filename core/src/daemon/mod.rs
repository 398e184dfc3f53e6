//! What both daemons share without IO: arguments, file names, keys, the start, quickstart, limits and all printed texts.

pub mod args;
pub mod bounds;
pub mod buffers;
pub mod cache_index;
pub mod chunker;
pub mod config;
pub mod identity;
pub mod log_throttle;
pub mod messages;

pub mod log;
pub mod owner;
pub mod plan;
pub mod quickstart;
pub mod setup;
pub mod snapshots;
pub mod start;
pub mod startup;
pub mod unproven;
pub mod webhook;

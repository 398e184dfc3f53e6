//! What both daemons share without IO: arguments, file names, keys, quickstart, limits and all printed texts.

pub mod args;
pub mod bounds;
pub mod buffers;
pub mod cache_index;
pub mod chunker;
pub mod config;
pub mod identity;

pub mod log;
pub mod owner;
pub mod plan;
pub mod quickstart;
pub mod repeats;
pub mod setup;
pub mod startup;
pub mod texts;
pub mod unproven;
pub mod webhook;

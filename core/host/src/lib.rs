//! The IO of both daemons: files, locks, threads, clocks, connections. It makes no decisions, and is generic over the
//! runtime.

#![forbid(unsafe_code)]

mod abort;
mod acme;
mod ballast;
mod block_cache;
mod blocks;
mod body_reader;
mod buffers;
mod client;
mod clock;
mod commits;
mod config;
pub mod daemon;
mod database_file;
mod disk;
mod drive;
mod file_system;
mod host;
mod http;
mod journal;
mod links;
mod logger;
pub mod loss;
pub mod machine;
mod owner;
pub mod peers;
pub mod process;
mod relay;
mod room;
mod rows;
pub mod runtime;
mod saver;
mod shared_connection;
mod snapshots;
mod space;
mod start;
mod state_files;
mod store_dir;
#[cfg(test)]
mod store_dir_tests;
mod storing;
mod unproven;
mod writer;

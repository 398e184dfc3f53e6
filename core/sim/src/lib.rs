//! The deterministic simulator of Mews: whole nodes from one seed, crashed at every effect.

#![forbid(unsafe_code)]

pub mod body;
pub mod bucket_clients;
pub mod bucket_timeline;
pub mod client;
pub mod clients;
pub mod cluster;
pub mod consistency;
pub mod convergence;
mod copies;
pub mod counter;
pub mod crash_matrix;
pub mod database;
pub mod disaster;
pub mod disk;
pub mod disk_faults;
pub mod disk_image;
mod drop_check;
mod export;
pub mod fault;
pub mod fault_injection;
pub mod host;
mod level_check;
pub mod linearizability;
mod nemesis;
pub mod net;
pub mod operator;
mod pages;
pub mod planted;
pub mod race;
mod rebalance;
pub mod rng;
pub mod round_trips;
pub mod scale;
pub mod scenario;
mod scripts;
pub mod sim;
pub mod stress;
pub mod swarm;
pub mod tags;
pub mod timeline;
pub mod trace;
pub mod undo_faults;
pub mod versions;
pub mod workload;
pub mod world;

//! The deterministic simulator of Mews: whole nodes from one seed, crashed at every effect.

#![forbid(unsafe_code)]

pub mod agree;
pub mod body;
pub mod check;
pub mod client;
pub mod clients;
pub mod cluster;
mod copies;
pub mod counter;
pub mod database;
pub mod disaster;
pub mod disk;
pub mod disk_image;
pub mod fault;
pub mod fault_injection;
pub mod founders;
pub mod history;
pub mod host;
mod level_check;
pub mod linearizability;
pub mod matrix;
pub mod name_history;
mod nemesis;
pub mod net;
pub mod planted;
mod proof;
pub mod race;
mod rebalance;
pub mod rng;
pub mod scale;
pub mod scenario;
mod scripts;
pub mod sim;
pub mod stress;
pub mod swarm;
pub mod tags;
pub mod trace;
pub mod versions;
pub mod workload;
pub mod world;

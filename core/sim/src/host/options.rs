//! How a host is set up.

use std::time::Duration;

use mews_core::{id::NodeId, level::Level, view::Config};

use crate::{database::Engine, fault::PlantedFault};

/// The setup of a simulated machine.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// The configuration of the node.
    pub config: Config,
    /// The kind of database.
    pub engine: Engine,
    /// The number of data directories. If it is set, the node also gets reports of their states.
    pub data_dirs: Option<usize>,
    /// Whether the run has [disk faults](crate::disk_faults). Only then does somebody restart a
    /// process that ends by itself, or that has started without a data directory.
    pub has_failing_disks: bool,
    /// Whether the run checks the holds of daily snapshots.
    pub checks_holds: bool,
    /// Whether each start compacts the database, however small the file is.
    pub compacts_at_start: bool,
    /// Whether downloads must often give their memory back.
    pub shrinks_downloads: bool,
    /// Whether a commit sometimes waits for seconds, while other commits and jobs overtake it.
    pub delays_commits: bool,
    /// Whether the process sometimes crashes just after a job's commit. Only while the random
    /// faults of a cluster go on.
    pub crashes_after_jobs: bool,
    /// Whether each recovery of lost rows, and the hand-over of a node that was declared lost,
    /// drops live data. No [`PlantedFault`], because the product must withstand these drops.
    pub drops_during_recovery: bool,
    /// The lines of one file of the history. Without this number, the host keeps no history.
    pub history_lines: Option<usize>,
    /// Whether it is a single-node cluster.
    pub is_single_node: bool,
    /// The level of its release.
    pub level: Level,
    /// A fault to plant.
    pub fault: Option<PlantedFault>,
    /// Whether to keep the trace's text.
    pub keep_trace: bool,
}

impl Default for HostOptions {
    fn default() -> Self {
        let config = Config {
            // Small blocks, so that objects have many. Short delays, so that they end during a run.
            block_size: 4 << 10,
            inline_max: 64,
            part_min: 1,
            index_shards: 4,
            resharding: None,
            // Only runs that check snapshots pay for them.
            tuning: mews_core::view::Tuning { daily_snapshot: false, ..Default::default() },
            // Longer than a slow client takes for an object.
            block_delay: Duration::from_secs(20),
            tombstone_delay: Duration::from_secs(6),
            ..Config::default()
        };
        Self {
            config,
            engine: Engine::Redb,
            data_dirs: None,
            has_failing_disks: false,
            checks_holds: false,
            compacts_at_start: false,
            shrinks_downloads: false,
            delays_commits: false,
            crashes_after_jobs: false,
            drops_during_recovery: false,
            history_lines: None,
            is_single_node: true,
            level: Level::CURRENT,
            fault: None,
            keep_trace: false,
        }
    }
}

/// How a node of a cluster was set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installation {
    /// With a configuration file that names another node.
    Configured,
    /// By `mewsd quickstart`, with this capacity.
    Quickstart(u64),
    /// By `mewsd join`. Until that is done, with the node that this one replaces.
    Join(Option<NodeId>),
}

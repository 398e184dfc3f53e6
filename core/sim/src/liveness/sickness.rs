//! The faults of the one sick host.

use std::time::Duration;

use crate::{
    disk::{DirFault, METADATA_DIR},
    disk_faults::DiskFault,
    host::Crash,
    stress::Stress,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sickness {
    Killed,
    /// The process is stopped, and its connections stay open.
    Frozen,
    /// Nothing gets through, and nobody is told.
    CutOff,
    /// The line drops, which breaks the connections at once.
    Disconnected,
    MetadataHangs,
    DataHangs,
    MetadataFull,
    DataFull,
}

impl Sickness {
    pub const ALL: [Self; 8] = [
        Self::Killed,
        Self::Frozen,
        Self::CutOff,
        Self::Disconnected,
        Self::MetadataHangs,
        Self::DataHangs,
        Self::MetadataFull,
        Self::DataFull,
    ];

    /// How long the cluster may take to notice the fault.
    pub fn time_to_notice(self) -> Duration {
        Duration::from_secs(if self == Self::DataHangs { 45 } else { 20 })
    }

    pub fn begin(self, stress: &mut Stress, victim: usize) {
        let cluster = &mut stress.cluster;
        let all = Vec::from_iter(0..cluster.hosts.len());
        if matches!(self, Self::Frozen | Self::CutOff | Self::Disconnected) {
            cluster.net.cut(&mut cluster.world, &[victim], &all);
            cluster.net.cut(&mut cluster.world, &all, &[victim]);
        }
        let host = &mut cluster.hosts[victim];
        match self {
            Self::Killed => cluster.crash(victim, Crash::Kill),
            Self::Frozen => host.is_frozen = true,
            Self::CutOff => {}
            Self::Disconnected => {
                cluster.net.reset_connections_of(&mut cluster.world, &mut cluster.hosts, victim);
            }
            Self::MetadataHangs => {
                host.begin_outage(&mut cluster.world, DiskFault::MetadataHangs, &mut stress.rng);
            }
            Self::DataHangs => {
                host.begin_outage(&mut cluster.world, DiskFault::DataHangs, &mut stress.rng);
            }
            Self::MetadataFull => host.disk().set_dir_fault(METADATA_DIR, Some(DirFault::Full)),
            Self::DataFull => {
                host.disk().set_dir_fault(&host.list_data_dirs()[0].path, Some(DirFault::Full));
            }
        }
        cluster.flush();
    }

    pub fn end(self, stress: &mut Stress, victim: usize) -> Result<(), String> {
        let cluster = &mut stress.cluster;
        let host = &mut cluster.hosts[victim];
        match self {
            Self::Killed => {}
            Self::Frozen | Self::CutOff | Self::Disconnected => {
                host.is_frozen = false;
                cluster.net.heal(&mut cluster.world);
            }
            Self::MetadataHangs | Self::DataHangs => host.end_outage(&mut cluster.world),
            Self::MetadataFull => host.disk().set_dir_fault(METADATA_DIR, None),
            Self::DataFull => host.disk().set_dir_fault(&host.list_data_dirs()[0].path, None),
        }
        if cluster.hosts[victim].is_up() { Ok(()) } else { stress.boot(victim) }
    }
}
